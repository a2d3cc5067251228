cimport cython

from automq_broker.kernel.native cimport i64

cdef i64 _SHORT

@cython.final
cdef class OffsetRowEncoder:
    cdef i64 _version
    cdef bint _is_flexible
    cdef bytes _no_tags
    cdef list _name_lengths, _counts, _empty_partitions

    @cython.locals(data=bytes, index=i64, indexes=list, name=str, parts=list, rows=list)
    cpdef list usual_rows(self, list topics, set excepted)
