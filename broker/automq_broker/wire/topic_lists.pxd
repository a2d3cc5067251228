cimport cython

from automq_broker.kernel.native cimport Layout, i64

cdef i64 _SHORT, _INDEX_BYTES, _NO_TAGGED_FIELDS, _UNKNOWN, _UNPACKERS_MAX
cdef Layout _INT16, _INT32
cdef dict _unpackers

@cython.locals(
    _=i64, count=i64, count_at=i64, end=i64, found=list, indexes=list, is_simple=bint, items_left=i64, name=bytes,
    name_bytes=i64, start=i64,
)
cpdef list _read_many(item_class, str name_field, str indexes_field, bint is_flexible, read_generic, cursor, i64 items)

@cython.locals(shape=i64)
cdef _unpacker(i64 name_bytes, i64 count, bint is_flexible)
