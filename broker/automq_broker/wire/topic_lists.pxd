cimport cython

from automq_broker.kernel.native cimport Layout, i64

cdef i64 _SHORT, _VARINT_BYTES, _INT16_BYTES, _INT32_BYTES, _INDEX_BYTES, _NO_TAGGED_FIELDS, _UNKNOWN, _UNPACKERS_MAX
cdef Layout _INT16, _INT32
cdef dict _unpackers

@cython.locals(
    _=i64, count=i64, count_at=i64, end=i64, found=list, indexes=list, is_simple=bint, items_left=i64, name=bytes,
    name_bytes=i64, start=i64, tags_at=i64, is_flexible=bint, name_field=str, indexes_field=str,
)
cpdef list _read_many(item_format, cursor, i64 items)

@cython.locals(shape=i64)
cdef _unpacker(i64 name_bytes, i64 count, bint is_flexible)
