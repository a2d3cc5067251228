"""`automq acl`: lists, adds and removes ACLs.

It uses the console's client, because librdkafka knows neither the resource types nor the operations of delegation tokens.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from functools import wraps
from itertools import product
from typing import Any, Final

import click

from automq_broker.commands.common.kafka_client import Cluster, cluster_options
from automq_broker.commands.common.output import confirm, counted, echo, print_json, print_table
from automq_broker.commands.group.non_consumer_groups import run_call
from automq_broker.console import users
from automq_broker.console.kafka.client import Client
from automq_broker.kafka_client.connection import checked
from automq_broker.kernel.errors import Refused
from automq_broker.security.acl_mistakes import mistake_in
from automq_broker.security.acls import (
    ALL,
    ANYBODY,
    ANYWHERE,
    CLUSTER_NAME,
    OPERATIONS,
    Acl,
    AclIndex,
    Kind,
    Operation,
    Pattern,
    Permission,
    applies_to_host,
    applies_to_operation,
)
from automq_broker.security.addresses import address_range, is_in_range, peer_address
from automq_broker.wire.apis import k30_create_acls as k30
from automq_broker.wire.apis import k31_delete_acls as k31

_OPERATIONS: Final = {each.name.title().replace("_", ""): each.value for each in Operation} | {"All": ALL}
_ROLES: Final = {
    "producer": {
        Kind.TOPIC: (Operation.WRITE, Operation.DESCRIBE, Operation.CREATE),
        Kind.TRANSACTIONAL_ID: (Operation.WRITE, Operation.DESCRIBE),
    },
    "consumer": {Kind.TOPIC: (Operation.READ, Operation.DESCRIBE), Kind.GROUP: (Operation.READ,)},
}
"""The operations of --producer and --consumer, as in Kafka's tool."""
_COLUMNS: Final = ("principal", "permission", "operation", "resource_type", "resource_name", "pattern", "host")


@dataclass(frozen=True, slots=True)
class _Selection:
    """The ACLs that a command line names. In a filter, an empty field matches every ACL."""

    principals: Sequence[str]
    hosts: Sequence[str]
    resources: Sequence[tuple[Kind, str, Pattern]]
    operations: Sequence[int]
    roles: Sequence[str]
    is_prefixed: bool
    permission: Permission

    def operations_on(self, kind: int) -> list[int]:
        """Return the operations that are named for a resource type, also through a role."""
        of_roles = [each for role in self.roles for its, given in _ROLES[role].items() if its == kind for each in given]
        return [*self.operations, *of_roles]

    def names(self, acl: Acl) -> bool:
        """Whether the command line names exactly this ACL."""
        return (
            (not self.principals or acl.principal in self.principals)
            and (not self.hosts or acl.host in self.hosts)
            and acl.permission == self.permission
            and (not (self.operations or self.roles) or acl.operation in self.operations_on(acl.kind))
            and (not self.resources or (acl.kind, acl.name, acl.pattern) in self.resources)
            and self._has_pattern(acl)
        )

    def applying(self, acls: Sequence[Acl]) -> list[Acl]:
        """Return the ACLs that the authorizer applies to the named principals, hosts, operations and resources."""
        if self.resources:
            index = AclIndex(acls)
            patterns = [pattern for kind, name, _ in self.resources for pattern in index.covering((kind, name))]
            covering = {acl for pattern in patterns for own in pattern.values() for acl in own}
            acls = [acl for acl in acls if acl in covering]
        return [acl for acl in acls if self._applies(acl)]

    def _applies(self, acl: Acl) -> bool:
        has_operation = any(applies_to_operation(acl, each) for each in self.operations_on(acl.kind))
        return (
            (not self.principals or acl.principal in (*self.principals, ANYBODY))
            and (not self.hosts or any(_applies_to_hosts(acl, each) for each in self.hosts))
            and acl.permission in (self.permission, Permission.DENY)
            and (not (self.operations or self.roles) or has_operation)
            and self._has_pattern(acl)
        )

    def _has_pattern(self, acl: Acl) -> bool:
        """Without a resource, --prefixed selects all prefixes."""
        return bool(self.resources) or not self.is_prefixed or acl.pattern == Pattern.PREFIXED


def _applies_to_hosts(acl: Acl, hosts: str) -> bool:
    """Whether an ACL applies to an address, or to a part of a range. Ranges overlap if one contains the other's start."""
    return (
        applies_to_host(acl, _first_address(hosts)) or is_in_range(_first_address(acl.host), hosts) or acl.host == hosts
    )


def _first_address(hosts: str) -> str:
    if (found := address_range(hosts)) is not None:
        return str(found.network_address)
    return peer_address(hosts) or hosts


def _selection_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options that name ACLs to a command, which receives `selection` instead."""

    @click.option("--principal", multiple=True, metavar="User:NAME", help="User:* stands for all users.")
    @click.option("--topic", multiple=True, metavar="NAME", help="A topic, or * for all.")
    @click.option("--group", multiple=True, metavar="NAME", help="A group.")
    @click.option("--transactional-id", multiple=True, metavar="NAME", help="A transactional id.")
    @click.option("--cluster", "on_cluster", is_flag=True, help="The cluster.")
    @click.option("--prefixed", is_flag=True, help="The names are prefixes.")
    @click.option(
        "--operation",
        multiple=True,
        metavar="NAME",
        type=click.Choice(list(_OPERATIONS), case_sensitive=False),
        help="Such as Read, DescribeConfigs or All.",
    )
    @click.option(
        "--producer", is_flag=True, help="Write and Describe on topics and transactional ids, Create on topics."
    )
    @click.option("--consumer", is_flag=True, help="Read and Describe on topics, Read on groups.")
    @click.option("--host", multiple=True, metavar="ADDRESS", help="The client's IP address or range. Default: any.")
    @click.option("--deny", is_flag=True, help="Deny rules instead of allow rules.")
    @wraps(command)
    def with_selection(*, on_cluster: bool, prefixed: bool, deny: bool, **options: Any) -> Any:
        pattern = Pattern.PREFIXED if prefixed else Pattern.LITERAL
        kinds = (Kind.TOPIC, Kind.GROUP, Kind.TRANSACTIONAL_ID)
        named = [(kind, name, pattern) for kind in kinds for name in options.pop(kind.name.lower())]
        selection = _Selection(
            principals=options.pop("principal"),
            hosts=options.pop("host"),
            resources=[*named, *([(Kind.CLUSTER, CLUSTER_NAME, Pattern.LITERAL)] if on_cluster else [])],
            operations=[_OPERATIONS[each] for each in options.pop("operation")],
            roles=[role for role in _ROLES if options.pop(role)],
            is_prefixed=prefixed,
            permission=Permission.DENY if deny else Permission.ALLOW,
        )
        return command(selection=selection, **options)

    return with_selection


@click.group(
    epilog="""\b
Examples:
  automq acl add --principal User:alice --consumer --topic orders --group billing
  automq acl list --topic orders
  automq acl remove --principal User:alice
"""
)
def command() -> None:
    """List, add and remove ACLs."""


@command.command("list", epilog="\b\nExamples:\n  automq acl list --topic orders")
@_selection_options
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@cluster_options
def list_acls(cluster: Cluster, selection: _Selection, as_json: bool) -> None:
    """List ACLs.

    A filter shows every ACL that applies, including wildcards, prefixes, ranges, implied operations and deny rules.
    """
    _show(selection.applying(_stored(cluster)), as_json)


@command.command(epilog="\b\nExamples:\n  automq acl add --principal User:alice --producer --topic orders- --prefixed")
@_selection_options
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@cluster_options
def add(cluster: Cluster, selection: _Selection, as_json: bool) -> None:
    """Add ACLs.

    Options with a value can be repeated. An ACL that could never apply is refused.
    """
    acls = _new_acls(selection)
    if mistake := run_call(cluster.with_deadline(), users.principal_mistake, selection.principals):
        raise click.UsageError(mistake)
    run_call(cluster.with_deadline(), _create, acls)
    _show(acls, as_json, "Added")


@command.command(epilog="\b\nExamples:\n  automq acl remove --principal User:alice --topic orders- --prefixed")
@_selection_options
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@cluster_options
def remove(cluster: Cluster, selection: _Selection, yes: bool, as_json: bool) -> None:
    """Show the ACLs that match exactly, and remove them.

    An omitted principal, resource, operation or host matches any.
    """
    if not selection.principals and not selection.resources:
        raise click.UsageError("name a --principal or a resource, such as --topic")
    acls = [acl for acl in _stored(cluster) if selection.names(acl)]
    if not acls:
        raise Refused("no ACL matches. A prefix needs --prefixed and a deny rule --deny; see `automq acl list`")
    if not yes:
        echo(*(acl.words() for acl in acls), err=True)
        confirm(f"Remove {counted(len(acls), 'ACL')}?")
    run_call(cluster.with_deadline(), _delete, acls)
    _show(acls, as_json, "Removed")


def _new_acls(selection: _Selection) -> list[Acl]:
    """Return the ACLs to add. Raises a usage error if one of them would have no effect."""
    if not (selection.principals and selection.resources and (selection.operations or selection.roles)):
        raise click.UsageError(
            "give --principal, a resource such as --topic, and --operation, --producer or --consumer"
        )
    if selection.roles and all(kind is not Kind.TOPIC for kind, _, _ in selection.resources):
        raise click.UsageError(f"--{selection.roles[0]} needs --topic")
    if "consumer" in selection.roles and all(kind is not Kind.GROUP for kind, _, _ in selection.resources):
        raise click.UsageError("--consumer needs --group. For a consumer without a group, use --operation Read")
    acls = []
    for (kind, name, pattern), host in product(selection.resources, selection.hosts or [ANYWHERE]):
        if mistake := mistake_in(kind, name, pattern, host):
            raise click.UsageError(mistake)
        operations = selection.operations_on(kind)
        if not operations or not {*operations} <= {*OPERATIONS[kind], ALL}:
            valid = ", ".join(word for word, code in _OPERATIONS.items() if code in (*OPERATIONS[kind], ALL))
            raise click.UsageError(
                f"--{kind.name.lower().replace('_', '-')} needs an --operation from {valid}, and takes no other. "
                "For other operations, run the command again with their resources"
            )
        for principal, operation in product(selection.principals, operations):
            acls.append(Acl(kind, name, pattern, principal, host, operation, selection.permission))
    return list(dict.fromkeys(acls))


def _stored(cluster: Cluster) -> list[Acl]:
    rows = run_call(cluster.with_deadline(), lambda client, _: users.list_acls(client), None)
    fields = ("resource_type", "resource_name", "pattern_type", "principal", "host", "operation", "permission")
    return sorted((Acl(*(row[name] for name in fields)) for row in rows), key=lambda acl: (acl.principal, acl))


async def _create(client: Client, acls: Sequence[Acl]) -> None:
    creations = [
        k30.AclCreation(
            resource_type=acl.kind,
            resource_name=acl.name,
            resource_pattern_type=acl.pattern,
            principal=acl.principal,
            host=acl.host,
            operation=acl.operation,
            permission_type=acl.permission,
        )
        for acl in acls
    ]
    for result in (await client.send_request(k30.CreateAclsRequest(creations=creations))).results:
        checked(result)


async def _delete(client: Client, acls: Sequence[Acl]) -> None:
    """SAFETY: each filter matches one ACL, so an ACL that was added since the listing stays."""
    filters = [
        k31.DeleteAclsFilter(
            resource_type_filter=acl.kind,
            resource_name_filter=acl.name,
            pattern_type_filter=acl.pattern,
            principal_filter=acl.principal,
            host_filter=acl.host,
            operation=acl.operation,
            permission_type=acl.permission,
        )
        for acl in acls
    ]
    for result in (await client.send_request(k31.DeleteAclsRequest(filters=filters))).filter_results:
        for match in checked(result).matching_acls:
            checked(match)


def _show(acls: Sequence[Acl], as_json: bool, title: str = "") -> None:
    operations = {code: word for word, code in _OPERATIONS.items()}
    rows = [
        (
            acl.principal,
            _word(Permission, acl.permission),
            operations.get(acl.operation, str(acl.operation)),
            _word(Kind, acl.kind),
            acl.name,
            _word(Pattern, acl.pattern),
            acl.host,
        )
        for acl in acls
    ]
    if as_json:
        print_json([dict(zip(_COLUMNS, row, strict=True)) for row in rows])
    elif rows:
        print_table(title, [name.replace("_", " ") for name in _COLUMNS], rows)
    else:
        echo("No ACLs.")


def _word(names: Iterable[Any], code: int) -> str:
    return next((each.name.lower().replace("_", "-") for each in names if each == code), str(code))
