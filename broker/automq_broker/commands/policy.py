"""`automq policy`: sets, lists and deletes topic policies through the admin API."""

import re

import click

from automq_broker.commands.cluster.options import client_options, show, table
from automq_broker.commands.common.admin_client import AdminClient
from automq_broker.commands.common.output import size_text
from automq_broker.contract import admin
from automq_broker.contract.admin import topic_policies as api
from automq_broker.contract.admin.values import COUNT_MAX
from automq_broker.kernel.errors import Refused


def _prefix(text: str) -> str:
    if not re.fullmatch(api.PREFIX_PATTERN, text):
        raise ValueError("a prefix has at most 128 letters, digits, '.', '_' and '-', and no wildcard")
    return text


def _owner(text: str) -> str:
    if not re.fullmatch(api.OWNER_PATTERN, text):
        raise ValueError("an owner has at most 64 letters, digits and '-'")
    return text


@click.group(
    epilog="""\b
Examples:
  automq policy set shop. --max-partitions 200 --max-retention-ms 604800000
  automq policy list
  automq policy delete shop.
"""
)
def command() -> None:
    """Limit the partitions and retention of topics by name prefix."""


@command.command(
    "set",
    epilog="""\b
Examples:
  automq policy set shop. --max-partitions 200 --max-retention-bytes 10737418240
  automq policy set '' --max-partitions 20000      all topics together
""",
)
@click.argument("prefix", type=_prefix)
@click.option(
    "--max-partitions", type=click.IntRange(0, COUNT_MAX), metavar="N", help="Limit for all matching topics together."
)
@click.option("--min-retention-ms", type=click.IntRange(1, COUNT_MAX), metavar="MS", help="Keep records this long.")
@click.option("--max-retention-ms", type=click.IntRange(1, COUNT_MAX), metavar="MS", help="Highest retention.ms.")
@click.option(
    "--max-retention-bytes",
    type=click.IntRange(1, COUNT_MAX),
    metavar="BYTES",
    help="Highest retention.bytes, which applies to each partition.",
)
@client_options
def set_policy(client: AdminClient, as_json: bool, prefix: str, **limits: int | None) -> None:
    """Set the policy for the topics that start with PREFIX.

    It replaces all limits that this command set for PREFIX before. Existing topics are reported, never changed.
    """
    given = {name: limit for name, limit in limits.items() if limit is not None}
    if not given:
        raise click.UsageError(
            "Give at least one of --max-partitions, --min-retention-ms, --max-retention-ms and --max-retention-bytes."
        )
    request = api.TopicPoliciesRequest(set=(api.WantedTopicPolicy(prefix=prefix, **given),))
    client.send_request(admin.APPLY_TOPIC_POLICIES, api.TopicPoliciesChanged, request)
    _show(_read(client, prefix), as_json)


@command.command(
    "list",
    epilog="""\b
Examples:
  automq policy list
  automq policy list shop. --json
""",
)
@click.argument("prefix", type=_prefix, required=False)
@client_options
def list_policies(client: AdminClient, as_json: bool, prefix: str | None) -> None:
    """List policies with their usage and violations.

    Shows 10 violations of each policy, or up to 1000 of the policies for PREFIX.
    """
    _show(_read(client, prefix), as_json)


@command.command(
    epilog="""\b
Examples:
  automq policy delete shop.
"""
)
@click.argument("prefix", type=_prefix)
@click.option(
    "--owner",
    default="",
    type=_owner,
    metavar="NAME",
    help="Delete this owner's policy, such as one that an operator left.",
)
@client_options
def delete(client: AdminClient, as_json: bool, prefix: str, owner: str) -> None:
    """Delete the policy for PREFIX. The topics keep their configs."""
    request = api.TopicPoliciesRequest(owner=owner, delete=(prefix,))
    answer = client.send_request(admin.APPLY_TOPIC_POLICIES, api.TopicPoliciesChanged, request)
    others = [each.owner for each in _read(client, prefix).policies]
    remaining = [f"The policy of {_owner_text(each)} for '{prefix}' still applies." for each in others]
    if not answer.deleted:
        advice = ["Remove it from the AutoMQCluster's spec.topicPolicies."] if api.OPERATOR in others else []
        raise Refused(" ".join([f"{_owner_text(owner)} has set no policy for '{prefix}'.", *remaining, *advice]))
    show(answer, as_json, f"Deleted the policy for '{prefix}'.", *remaining)


def _read(client: AdminClient, prefix: str | None) -> api.TopicPolicies:
    query = {} if prefix is None else {"prefix": prefix}
    return client.send_request(admin.TOPIC_POLICIES, api.TopicPolicies, None, **query)


def _show(answer: api.TopicPolicies, as_json: bool) -> None:
    if not answer.policies:
        show(answer, as_json, "No policies.")
        return
    columns = (
        "Prefix",
        "Owner",
        "Topics",
        "Partitions",
        "Min retention.ms",
        "Max retention.ms",
        "Max retention.bytes",
        "Stored",
        "In trash",
    )
    rows = (
        (
            each.prefix or "(all)",
            each.owner or "(command)",
            each.topics,
            each.partitions if each.max_partitions is None else f"{each.partitions} of {each.max_partitions}",
            each.min_retention_ms or "-",
            each.max_retention_ms or "-",
            each.max_retention_bytes or "-",
            size_text(each.stored_bytes),
            size_text(each.trash_bytes),
        )
        for each in answer.policies
    )
    show(answer, as_json, table(columns, rows), *(line for each in answer.policies for line in _violations(each)))


def _violations(policy: api.TopicPolicy) -> list[str]:
    lines = [f"  {each.topic} has {each.config}={each.value}" for each in policy.violations]
    if unlisted := policy.violation_count - len(policy.violations):
        lines.append(f"  and {unlisted} more")
    if policy.max_partitions is not None and policy.partitions > policy.max_partitions:
        lines.insert(0, f"  {policy.partitions} partitions, where {policy.max_partitions} are allowed")
    return (
        ["", f"Violations of the policy of {_owner_text(policy.owner)} for '{policy.prefix}':", *lines] if lines else []
    )


def _owner_text(owner: str) -> str:
    return f"'{owner}'" if owner else "`automq policy`"
