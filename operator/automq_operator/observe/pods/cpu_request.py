"""Computes a broker's CPU request for a given record batch size, from benchmark measurements."""

from math import ceil
from typing import Final

from automq_broker.contract import capacity

_STEP: Final = 100
"""The rounding step, in millicores."""

_CPU_S_PER_BYTE: Final = 2.04e-9
_CPU_S_PER_BATCH: Final = 23.7e-6
"""The time to produce records and read them once, without compiled modules. The time per batch is for a slow CPU.

The operator knows neither the node's CPU nor the image's form. These values do not follow the benchmarks, because a
change would restart existing clusters.
"""


def millicores(batch_bytes: int, wal_mib_per_s: int) -> int:
    """Return enough CPU to fill the WAL's throughput and serve one consumer, but no more than one event loop can use."""
    rate = wal_mib_per_s << 20
    cores = rate * _CPU_S_PER_BYTE + rate / batch_bytes * _CPU_S_PER_BATCH
    return ceil(min(cores, capacity.BROKER_CORES) * 1000 / _STEP) * _STEP
