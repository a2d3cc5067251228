"""`automq topic rewind`: puts a compacted topic back to a time, by appending the values that its keys had then.

It is a Kafka client. `run` has the steps, `plan` decides what each key gets, `records` reads and appends, and `report`
prints the result.
"""

import re
from typing import Any

import click

from automq_broker.commands.common.kafka_client import Cluster, cluster_options
from automq_broker.commands.common.times import TIME_HELP, past_ms

EXIT_INCOMPLETE = 3

_OFFSET = re.compile(r"([0-9]{1,9}):([0-9]{1,18})")


def _offsets(text: str) -> dict[int, int]:
    found = [_OFFSET.fullmatch(each.strip()) for each in text.split(",")]
    offsets = {int(each[1]): int(each[2]) for each in found if each}
    if len(offsets) < len(found):
        raise click.BadParameter("write PARTITION:OFFSET once for each partition, such as 0:1500,3:980")
    return offsets


@click.command(
    "rewind",
    epilog="""\b
Examples:
  automq topic rewind prices --to 30m --dry-run
  automq topic rewind prices --to 2026-05-01T12:00:00Z --history prices-before
""",
)
@click.argument("name")
@click.option("--to", "to_ms", metavar="TIME", type=past_ms, help=f"Undo the records from this time on, {TIME_HELP}.")
@click.option(
    "--to-offsets", metavar="LIST", type=_offsets, help="Undo the records from these offsets on: 0:1500,3:980."
)
@click.option("--history", metavar="TOPIC", help="Take missing values from an imported copy of the topic.")
@click.option("--allow-stale", is_flag=True, help="Also take values from --history that may have changed after it.")
@click.option("--delete-unknown", is_flag=True, help="Delete the keys whose earlier value is unknown.")
@click.option("--revive-deleted", is_flag=True, help="Also restore keys that were deleted, perhaps to erase them.")
@click.option("--release", is_flag=True, help="When done, also release a hold that the topic had before.")
@click.option("--dry-run", is_flag=True, help="Only show the plan.")
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@click.option("--json", "as_json", is_flag=True, help="Print JSON, with every key that is left.")
@cluster_options
def command(cluster: Cluster, **options: Any) -> None:
    """Put a compacted topic back to a time.

    It appends the earlier value of each key that has changed since. Stop the topic's producers first. The topic is on
    hold until the rewind is complete.

    Exit codes: 0 complete, 1 failure, 3 keys are or may be left, or others wrote meanwhile.
    """
    if (options["to_ms"] is None) == (options["to_offsets"] is None):
        raise click.UsageError("use either --to or --to-offsets")
    if options["history"] == options["name"] or (options["allow_stale"] and not options["history"]):
        raise click.UsageError("--history must name another topic, which `automq topic import` has created")
    from automq_broker.commands.topic.rewind import plan, run  # noqa: PLC0415 - commands start fast

    if not run.rewind(cluster, plan.Request(**options)):
        raise click.exceptions.Exit(EXIT_INCOMPLETE)
