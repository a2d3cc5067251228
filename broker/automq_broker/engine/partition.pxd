cimport cython

from automq_broker.kernel.native cimport i64
from automq_broker.log.partition cimport PartitionLog

@cython.final
cdef class Partition:
    cdef public PartitionLog log
    cdef public dict waits
    cdef public i64 batches_in, bytes_in, bytes_out, stream_epoch
    cdef public bint is_copied, is_held, is_internal, is_open, takes_markers
    cdef public object stream_id, ending, engine, index, range_epoch, replay_from, topic, topic_id
