cimport cython

from automq_broker.kernel.native cimport Layout, copy_bytes, crc_between, hold, i64, item

cdef Layout _BATCH_START, _BLOCK_CRC, _RECORD
cdef i64 _BATCH, _BATCH_LENGTH_END, _UINT32

cpdef aligned(size)
cpdef encode_batch_record(target, i64 at, i64 stream_id, i64 stream_epoch, i64 broker_epoch, i64 base_offset, i64 count, source, i64 start, i64 size)

@cython.locals(at=i64, covered=i64, crc=i64, first_page=i64, low_generation=i64, page_bytes=i64, place=i64)
cpdef seal_records(block, lsn, generation, positions, dict bodies)
