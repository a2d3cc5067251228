"""Benchmark results for the CPU time that a broker needs per record batch and per byte.

docs/reference/benchmarks.md has the measurements, which are from an AMD EPYC with the compiled modules.

`automq cost` and the brokers' load reports use these figures.
"""

from typing import Final

CPU_S_PER_PRODUCED_GB: Final = 2.44
"""Seconds for a produced GB in large batches, its upload included."""

CPU_S_PER_READ_GB: Final = 0.4
"""Seconds for a GB that is read from the tail cache in large batches."""

_BATCH_KB: Final = 1.1
_PRODUCED_US: Final = 0.56 * 19.1
_READ_US: Final = 0.39 * 7.1
"""The batch of the row `batch_cpu`, and its times: the ratio to Kafka, multiplied by Kafka's time on the AMD EPYC."""

CPU_US_PER_PRODUCED_BATCH: Final = round(_PRODUCED_US - _BATCH_KB * CPU_S_PER_PRODUCED_GB, 1)
"""Microseconds for a produced batch of any size, its upload included. Its bytes count separately."""

CPU_US_PER_READ_BATCH: Final = round(_READ_US - _BATCH_KB * CPU_S_PER_READ_GB, 1)
"""Microseconds for a batch of any size, for each consumer that reads it."""

BROKER_CORES: Final = 1.0
"""The number of cores that one broker can use, since it has one event loop."""

BATCH_BYTES_MIN: Final = 61
"""Size of a record batch header."""

DEFAULT_BATCH_BYTES: Final = 16_384
"""The batch size assumed if none is given: a full batch at the Java producer's default `batch.size`."""


def cpu_seconds(*, bytes_in: float, batches_in: float, bytes_out: float = 0.0, batches_out: float = 0.0) -> float:
    """Return the CPU seconds needed for this traffic. For rates per second, the result is in cores."""
    for_bytes = (bytes_in * CPU_S_PER_PRODUCED_GB + bytes_out * CPU_S_PER_READ_GB) / 1e9
    for_batches = (batches_in * CPU_US_PER_PRODUCED_BATCH + batches_out * CPU_US_PER_READ_BATCH) / 1e6
    return for_bytes + for_batches
