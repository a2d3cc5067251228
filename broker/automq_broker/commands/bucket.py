"""`automq bucket`: test whether an object store can hold a cluster."""

from collections.abc import Sequence
from typing import TYPE_CHECKING

import click

from automq_broker.commands.common.bucket_access import run_offline
from automq_broker.commands.common.output import print_json
from automq_broker.kernel.errors import Refused

if TYPE_CHECKING:
    from automq_broker.adapters.bucket.selftest import Result

_NOT_TESTED = (
    "Conditions while the store is degraded. MinIO is known to ignore them without read quorum (docs/deploy/stores.md).",
    "Whether an acknowledged write survives the loss of the store's disks, nodes or zone.",
    "Consistency between several gateways, sites or regions: this check is one client.",
    "Rare races, and latency and throttling under load.",
)


@click.group(
    epilog="""\b
Examples:
  automq bucket check 's3://orders?region=eu-west-1'
"""
)
def command() -> None:
    """Test an object store."""


@command.command(
    epilog="""\b
Examples:
  automq bucket check 's3://orders?region=eu-west-1'
  automq bucket check 's3://orders?endpoint=https://minio.example.com:9000&pathStyle=true&caFile=ca.pem'
"""
)
@click.argument("uri")
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
def check(uri: str, as_json: bool) -> None:
    """Test whether a bucket can hold a cluster.

    Runs the checks of a new cluster, and lists what no test can show. It uses the same
    credentials as a broker. It writes and deletes a few small objects below selftest/, so it is safe beside a running
    cluster.

    MinIO is known to fail one test: it accepts a compare-and-swap on a missing key. Brokers run on it with a warning.

    Exit codes: 0 the bucket is usable, 1 it is unsafe or cannot be reached.
    """
    from automq_broker.adapters.bucket.probes import Severity  # noqa: PLC0415

    results, warnings = run_offline(_examine(uri))
    failed = {each.probe.severity for each in results if each.problem is not None}
    is_usable = failed <= {Severity.MINOR}
    if as_json:
        tests = [
            {"test": each.probe.title, "passed": each.problem is None, "problem": each.problem} for each in results
        ]
        print_json({"usable": is_usable, "tests": tests, "warnings": list(warnings), "not_tested": list(_NOT_TESTED)})
    else:
        _print_report(results, warnings)
    if Severity.REQUIRED in failed:
        raise Refused("this bucket cannot hold a cluster: a broker refuses to start on it")
    if not is_usable:
        raise Refused("do not use this bucket: a cluster can lose records on it, and a new one refuses it")
    if not as_json:
        click.echo(f"The bucket is usable{', with the limits above' if failed or warnings else ''}.")


async def _examine(uri: str) -> "tuple[list[Result], Sequence[str]]":
    """Return the probes' results and the warnings about optional features. Raises Refused."""
    import uuid  # noqa: PLC0415

    from automq_broker.adapters.bucket.selftest import detect_features, examine_bucket  # noqa: PLC0415
    from automq_broker.adapters.bucket.uri import DirectoryLocation, open_bucket, parse_bucket_uri  # noqa: PLC0415
    from automq_broker.bucket_client.retries import retry_briefly  # noqa: PLC0415
    from automq_broker.ports import BucketUnavailable  # noqa: PLC0415

    location = parse_bucket_uri(uri)
    if isinstance(location, DirectoryLocation) and not location.path.is_dir():
        raise Refused(f"there is no directory {location.path}; the URI of an S3 bucket starts with s3://")
    bucket, nonce = open_bucket(uri), uuid.uuid4().hex
    try:
        return await retry_briefly(lambda: examine_bucket(bucket, nonce)), await detect_features(bucket, nonce)
    except BucketUnavailable as error:
        raise Refused(f"the bucket does not answer: {error}") from error
    finally:
        await bucket.close()


def _print_report(results: "Sequence[Result]", warnings: Sequence[str]) -> None:
    for result in results:
        click.echo(f"{'passed' if result.problem is None else 'FAILED'}  {result.probe.title}")
        if result.problem is not None:
            click.echo(f"        {result.problem}")
    for warning in warnings:
        click.echo(f"Warning: {warning}")
    click.echo("\nThis check cannot show:")
    for line in _NOT_TESTED:
        click.echo(f"  - {line}")
    click.echo()
