cimport cython

from automq_broker.kernel.native cimport Fields13, i64
from automq_broker.log.producers cimport ProducerStates
from automq_broker.log.transactions cimport Transactions

cdef i64 ALL_STABLE, BATCH_LENGTH_MIN, MAGIC, RECORD_BYTES_MIN, SHRINK_MAX, TRANSACTIONAL, ZSTD

@cython.final
cdef class PartitionLog:
    cdef public i64 _after_max_ms, _batch_length_max, _before_max_ms, end_offset, high_watermark, leader_epoch, offset_limit, start_offset
    cdef public bint _is_log_append_time, has_transactions, is_compacted, needs_validation
    cdef public ProducerStates producers
    cdef public Transactions _transactions
    cdef public object _settings, cut_offset, duplicates, gap, link, restored_offset, stream_id

    cpdef i64 prepare_usual(self, Fields13 fields, i64 now_ms)
    cpdef bint durable_to(self, i64 offset)
