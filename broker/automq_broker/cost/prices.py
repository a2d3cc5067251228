"""Cloud prices and sizing assumptions, each with its source, and the TOML file that overrides them.

The list prices were checked in December 2026 against these sources:

- S3 storage: CloudBurn, March 2026, https://cloudburn.io/blog/amazon-s3-pricing
- S3 requests and traffic between zones: AWS's price lists of November 2026, at second hand.
- EBS gp3: `ebs-optimization.md` in https://github.com/aws/agent-toolkit-for-aws, early 2026. The price of its
  throughput is from AWS's price table, at second hand and undated.
- m7g.xlarge: twice the m7g.large of FactualMinds, June 2026,
  https://www.factualminds.com/blog/amazon-ec2-on-demand-pricing-instance-families-2026/
- MSK: `msk_sizing.py` in the same toolkit, October 2026.
"""

import tomllib
from dataclasses import dataclass, fields, replace
from typing import Final

from automq_broker.contract import capacity
from automq_broker.contract.text import NotUtf8Error, decode_text
from automq_broker.cost.terms import Term, given
from automq_broker.kernel.errors import Refused

FILE_BYTES_MAX: Final = 64 * 1024

_LIST = "AWS list price, us-east-1, 2026"
_MEASURED = "measured: docs/reference/benchmarks.md"
_MSK = "AWS's MSK sizing script, us-east-1, October 2026; not confirmed by a bill"
_LEAST, _MOST = 1e-9, 1e9
_SHARES = frozenset({"utilisation", "kafka_disk_fill"})


@dataclass(frozen=True, slots=True, kw_only=True)
class Prices:
    """The prices and sizing assumptions of the cost model.

    The field names are also the names in formulas and in the file.
    """

    storage_price: Term = given("storage_price", 0.023, "$ per GB-month", f"S3 Standard, first tier; {_LIST}")
    put_price: Term = given("put_price", 0.005, "$ per 1000", f"S3 Standard PUT and LIST; {_LIST}")
    get_price: Term = given("get_price", 0.0004, "$ per 1000", f"S3 Standard GET and HEAD; {_LIST}")
    disk_price: Term = given("disk_price", 0.08, "$ per GB-month", f"EBS gp3; {_LIST}")
    disk_speed_price: Term = given("disk_speed_price", 0.04, "$ per MB/s-month", f"EBS gp3; {_LIST}")
    zone_price: Term = given("zone_price", 0.02, "$ per GB", f"between zones, $0.01 at each end; {_LIST}")
    machine_price: Term = given("machine_price", 0.1632, "$ per hour", f"EC2 m7g.xlarge on demand; {_LIST}")
    machine_cores: Term = given("machine_cores", 4, "", "EC2 m7g.xlarge")
    machine_network: Term = given("machine_network", 234, "MB/s", "baseline of EC2 m7g.xlarge, each direction")
    disk_free_speed: Term = given("disk_free_speed", 125, "MB/s", "what an EBS gp3 volume includes")
    utilisation: Term = given("utilisation", 0.7, "", "assumed: target utilisation of a machine at the mean load")
    broker_ingest: Term = given(
        "broker_ingest", 125, "MB/s", "assumed: write rate of one AutoMQ broker, limited by its gp3 volume"
    )
    produced_batch_cpu: Term = given("produced_batch_cpu", capacity.CPU_US_PER_PRODUCED_BATCH, "µs", _MEASURED)
    read_batch_cpu: Term = given("read_batch_cpu", capacity.CPU_US_PER_READ_BATCH, "µs", _MEASURED)
    produced_gb_cpu: Term = given("produced_gb_cpu", capacity.CPU_S_PER_PRODUCED_GB, "s", _MEASURED)
    read_gb_cpu: Term = given("read_gb_cpu", capacity.CPU_S_PER_READ_GB, "s", _MEASURED)
    tls_gb_factor: Term = given("tls_gb_factor", 1.67, "", "CPU per GB with TLS, SCRAM and ACLs; row produce_secured")
    tls_batch_cpu: Term = given(
        "tls_batch_cpu", 1.1, "µs", "added for each batch in or out; fitted to row java_secured"
    )
    cpu_factor: Term = given("cpu_factor", 1, "", "CPU time relative to the compiled broker on an AMD EPYC")
    server_side_copy: Term = given("server_side_copy", 1, "", "S3 has UploadPartCopy; 0 for Azure, GCS and MinIO")
    adopter_cores: Term = given("adopter_cores", 0.5, "", "assumed: free on another node in a zone with one broker")
    wal_size: Term = given("wal_size", 20, "GB", "assumed: the volume of one write-ahead log")
    kafka_disk_fill: Term = given("kafka_disk_fill", 0.7, "", "assumed: the rest is for peaks and for moving replicas")
    kafka_disk_size: Term = given("kafka_disk_size", 64_000, "GB", "assumed: one gp3 volume, of at most 64 TiB")
    kafka_local_hours: Term = given("kafka_local_hours", 4, "h", "assumed: local.retention.ms with tiered storage")
    msk_broker_price: Term = given("msk_broker_price", 0.408, "$ per hour", f"kafka.m7g.xlarge; {_MSK}")
    msk_disk_price: Term = given("msk_disk_price", 0.10, "$ per GB-month", f"Standard brokers' disks; {_MSK}")
    msk_tier_price: Term = given("msk_tier_price", 0.06, "$ per GB-month", f"tiered storage; {_MSK}")
    express_broker_price: Term = given("express_broker_price", 0.816, "$ per hour", f"express.m7g.xlarge; {_MSK}")
    express_storage_price: Term = given("express_storage_price", 0.10, "$ per GB-month", f"Express storage; {_MSK}")
    express_write_price: Term = given("express_write_price", 0.01, "$ per GB", f"data written to Express; {_MSK}")


_NAMES = tuple(field.name for field in fields(Prices))


def parse_prices(data: bytes, origin: str) -> Prices:
    """Return the built-in prices with a file's overrides. Raises Refused with `origin` and the cause."""
    if len(data) > FILE_BYTES_MAX:
        raise Refused(f"{origin} is larger than {FILE_BYTES_MAX >> 10} KiB: it is no file of prices")
    try:
        table = tomllib.loads(decode_text(data, origin))
    except NotUtf8Error as error:
        raise Refused(f"cannot read {origin}: {error.strerror}") from None
    except (ValueError, RecursionError) as error:
        raise Refused(f"{origin} is not TOML: {error}; a line is like `disk_price = 0.0952`") from error
    source = ", ".join(str(part) for part in (table.pop("source", origin), table.pop("date", "")) if part)
    for name, value in table.items():
        if (fault := _fault(name, value)) is not None:
            raise Refused(f"{origin}: {fault}")
    return with_values(table, source)


def with_values(values: dict[str, float], source: str) -> Prices:
    """Return the built-in prices with these overrides."""
    prices = Prices()
    units = {name: getattr(prices, name).inputs[0].unit for name in values}
    return replace(prices, **{name: given(name, value, units[name], source) for name, value in values.items()})


def prices_file(prices: Prices) -> str:
    """Return the prices as a TOML file that `parse_prices` can read, as a template for users."""
    lines = ["# What is left out keeps its built-in value.", '# source = "our contract"', "# date = 2026-01-31"]
    for name in _NAMES:
        (each,) = getattr(prices, name).inputs
        comment = " ".join("; ".join(filter(None, (each.unit, each.source))).split())
        lines.append(f"{f'{name} = {each.value:.12g}':<30} # {comment}")
    return "\n".join(lines)


def _fault(name: str, value: object) -> str | None:
    if name not in _NAMES:
        return f"{name!r} is no price; allowed: source, date, {', '.join(_NAMES)}"
    if isinstance(value, bool) or not isinstance(value, int | float):
        return f"{name} must be a number, without quotes or a unit"
    if name == "server_side_copy":
        return None if value in (0, 1) else f"{name} must be 0 or 1"
    if value == 0 and name.endswith("_price"):
        return None
    most = 1 if name in _SHARES else _MOST
    return None if _LEAST <= value <= most else f"{name} must be above 0 and at most {most:,.0f}"
