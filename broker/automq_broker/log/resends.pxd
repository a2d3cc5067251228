cimport cython

@cython.final
cdef class Resends:
    cdef public dict skipped
    cdef public object _gaps, _opened_at
