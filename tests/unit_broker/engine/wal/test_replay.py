"""A page-wise replay gives the same logs, producer state and tail index as a batch-wise replay."""

from dataclasses import replace
from random import Random

import pytest
from automq_broker.cache.tail import TailCache
from automq_broker.engine.wal.recovered_batches import RecoveredBatches
from automq_broker.engine.wal.replay import BATCHES_PER_MS, replay_batches
from automq_broker.kernel.errors import Corrupt
from automq_broker.log.batch_validation import LogSettings
from automq_broker.log.partition import PartitionLog
from automq_broker.log.producer import SEQUENCE_MAX
from automq_broker.log.producer_budget import ProducerBudget
from automq_broker.wal.format import BLOCK_HEADER_BYTES, RECORD_HEADER_BYTES
from automq_broker.wal.recovery import read_superblocks, recover
from automq_broker.wire import records
from automq_broker.wire.markers import read_marker
from fakes.engine.log_figures import log_figures
from fakes.engine.transactions import NOW, marker
from fakes.storage.memory_wal import MemoryWal
from fakes.storage.wal_driver import drive, flush, fresh_writer, header, scan


def write(device, batches, rng):
    """Append (stream, base offset, batch) to a new WAL, in groups of random size."""
    writer = fresh_writer(device)
    for stream, base, batch in batches:
        stamped = bytearray(batch)
        records.stamp(stamped, base, 3)
        writer.append(header(stream, base, records.read_batch_header(batch).records_count), stamped)
        if rng.random() < 0.02:
            flush(device, writer)
    flush(device, writer)


def random_batches(rng, streams):
    """Plain, idempotent and transactional batches and markers, with new epochs and sequences that wrap."""
    producers, change = rng.choice((1, 4, 40)), rng.choice((0.0, 0.02, 0.3))
    ends, states = dict.fromkeys(streams, 0), {}
    for _ in range(rng.randrange(50, 1500)):
        stream, producer, count = rng.choice(streams), rng.randrange(-1, producers), rng.choice((1, 1, 3))
        epoch, sequence, is_open = states.get((stream, producer), (0, rng.choice((0, SEQUENCE_MAX - 9)), False))
        if producer >= 0 and rng.random() < change:
            epoch += rng.random() < 0.3
            if is_open or rng.random() < 0.1:
                how = {"is_commit": rng.random() < 0.5, "coordinator_epoch": rng.randrange(3)}
                yield stream, ends[stream], marker(producer, epoch, **how)
                ends[stream] += 1
                states[stream, producer] = epoch, sequence, False
                continue
            is_open = rng.random() < 0.7
        value = bytes(70_000 if rng.random() < 0.005 else rng.randrange(200))  # large ones span blocks
        batch = records.encode_batch(
            [records.Record(timestamp=NOW + rng.randrange(1000), value=value)] * count,
            producer_id=producer,
            producer_epoch=epoch,
            base_sequence=sequence,
            is_transactional=is_open,
        )
        yield stream, ends[stream], batch
        ends[stream] += count
        states[stream, producer] = epoch, (sequence + count) & SEQUENCE_MAX, is_open


class Broker:
    """The logs and the index that a replay fills."""

    def __init__(self, ends, *, in_partition=1000, in_broker=1000):
        self.budget = ProducerBudget(in_broker, lambda _: None)
        self.cache = TailCache(1 << 20, record_header_bytes=RECORD_HEADER_BYTES, block_header_bytes=BLOCK_HEADER_BYTES)
        settings = replace(LogSettings(), producers_max=in_partition)
        self.logs = {
            stream: PartitionLog(
                stream_id=stream,
                leader_epoch=4,
                start_offset=0,
                end_offset=end,
                settings=settings,
                producer_budget=self.budget,
            )
            for stream, end in ends.items()
        }

    def replay_pages(self, device, committed, page_batches):
        kept = RecoveredBatches(committed.get, page_batches)
        drive(recover(drive(read_superblocks(), device.read_blocking), kept.add), device.read_blocking)
        kept.close_page()
        return replay_batches(kept, self.logs.get, self.cache, NOW)

    def replay_each(self, device, committed):
        kept = [
            each
            for each in scan(device)[1]
            if each.header.base_offset + each.header.count > committed.get(each.header.stream_id, 1 << 62)
        ]
        replayed = 0
        for place, record in enumerate(kept, 1):
            batch, log = b"".join(record.segments), self.logs.get(record.header.stream_id)
            about = records.read_batch_header(batch)
            if log is not None and about.last_offset >= log.end_offset:
                log.replay(about, NOW - (len(kept) - place) // BATCHES_PER_MS, read_marker(batch))
                place_in_log = about.base_offset, about.last_offset, record.lsn, len(batch)
                self.cache.append(log.stream_id, *place_in_log, about.max_timestamp, about.records_count)
                replayed += 1
        return replayed

    def state(self):
        self.cache.check()
        found = [self.budget.count, self.budget.forgotten_total, self.cache.statistics(), self.cache.end_lsn]
        for stream, log in self.logs.items():
            log.check()
            entries, producers = list(self.cache.uncommitted(stream)), log.producers
            found += [entries, log_figures(log), log.last_stable_offset, producers.transactions.unstable_since_ms]
            found += [producers.active(), [(each.active_ms, list(each.batches())) for each in producers.all()]]
            found += [producers.snapshot(each.last_offset + 1, 0) for each in entries[::-17]]
        return found


@pytest.mark.sampled(8)
@pytest.mark.parametrize("seed", range(60))
def test_a_replay_by_pages_equals_a_replay_of_every_batch(seed):
    rng, device = Random(seed), MemoryWal(16 << 20, is_manual=True)
    streams = list(range(1, rng.choice((2, 4, 12))))
    batches = list(random_batches(rng, streams))
    write(device, batches, rng)
    committed, ends = {}, {}
    for stream in streams:
        bases = [base for of, base, _ in batches if of == stream] or [0]
        # The open may return a later committed end than the scan saw. Some streams are deleted or led by another
        # broker.
        known, opened = sorted(rng.choice((0, rng.choice(bases))) for _ in range(2))
        if rng.random() < 0.9:
            committed[stream] = known
        if rng.random() < 0.9:
            ends[stream] = opened
    bounds = {"in_partition": rng.choice((3, 30, 1000, 1000)), "in_broker": rng.choice((10, 100, 1000, 1000))}
    by_pages, by_batches = Broker(ends, **bounds), Broker(ends, **bounds)
    replayed = by_pages.replay_pages(device, committed, page_batches=rng.choice((1, 200, 10_000)))
    assert replayed == by_batches.replay_each(device, committed)
    assert by_pages.state() == by_batches.state()


@pytest.mark.parametrize("page_batches", [1, 100])
def test_a_gap_counts_only_above_the_end_of_the_log(page_batches):
    """The stream was led elsewhere from offset 2 to offset 10."""
    device, batch = (
        MemoryWal(4 << 20, is_manual=True),
        records.encode_batch([records.Record(timestamp=NOW, value=b"v")]),
    )
    write(device, [(1, base, batch) for base in (0, 1, 10, 11)], Random(0))
    assert Broker({1: 10}).replay_pages(device, {1: 0}, page_batches) == 2
    with pytest.raises(Corrupt, match=r"a batch at offset 10 \(\+0\) follows the log end 2"):
        Broker({1: 0}).replay_pages(device, {1: 0}, page_batches)
