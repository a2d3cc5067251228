"""Collects the log cleaner's metric samples."""

from operator import attrgetter

from automq_broker.admin.exposition import SAMPLE_COST
from automq_broker.contract import metrics
from automq_broker.contract.metrics import Sample, Total
from automq_broker.engine.cleaner.cleaner import Cleaner
from automq_broker.kernel.steps import Steps

PARTITIONS_MAX = 5000
"""Only this many partitions, those with the most dirty bytes, get their own rows. This keeps a scrape short."""


def cleaner_samples(*cleaners: Cleaner) -> Steps[list[Sample]]:
    """Return the cleaners' totals, their backlog, and the progress of each partition."""
    served, delay_s, failing = [], 0.0, 0
    for cleaner in cleaners:
        for each in list(cleaner.progress.values()):
            if each.partition.is_open:
                served.append(each)
                delay_s = max(delay_s, cleaners[0].delay_s(each))
                failing += each.is_failing
            yield SAMPLE_COST
    passes = Total(sum(each.passes_total for each in cleaners), sum(each.seconds_total for each in cleaners))
    samples = [
        Sample(metrics.CLEANER_PASSES, passes),
        Sample(metrics.CLEANER_BYTES, sum(each.bytes_total for each in cleaners)),
        Sample(metrics.CLEANER_DELAY, delay_s),
        Sample(metrics.CLEANER_UNCLEANABLE, failing),
    ]
    for each in sorted(served, key=attrgetter("dirt.dirty_bytes"), reverse=True)[:PARTITIONS_MAX]:
        if each.compacted_to is not None:
            labels = (each.partition.topic, str(each.partition.index))
            samples.append(Sample(metrics.CLEANER_OFFSET, each.compacted_to, labels))
            samples.append(Sample(metrics.CLEANER_DIRTY, each.dirt.dirty_bytes, labels))
        yield SAMPLE_COST
    return samples
