cimport cython

from automq_broker.kernel.native cimport i64

@cython.final
cdef class Transactions:
    cdef public i64 first_unstable
    cdef public object _aborted, _ended, _ending, _unstable, aborted_from
