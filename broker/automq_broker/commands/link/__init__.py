"""`automq link`: copy topics from another cluster with the same offsets, and cut over to this cluster."""

import click

from automq_broker.commands.link.cutover import abort, failover, promote, reverse
from automq_broker.commands.link.definition import check, create, delete
from automq_broker.commands.link.maintenance import drop, move_group, pause, recopy, resume, return_groups
from automq_broker.commands.link.status import list_links, status, verify


@click.group(
    epilog="""\b
Examples:
  automq link check  old --source kafka:9092 --topics 'orders.*'
  automq link create old --source kafka:9092 --topics 'orders.*'
  automq link status old
  automq link verify old
  automq link promote old orders --dry-run
  automq link promote old --all --producers-stopped
"""
)
def command() -> None:
    """Copy topics from another Kafka cluster with the same offsets, and cut over."""


for _each in (check, create, list_links, status, verify, pause, resume, delete):
    command.add_command(_each)
for _each in (promote, abort, failover, reverse, move_group, return_groups, recopy, drop):
    command.add_command(_each)
