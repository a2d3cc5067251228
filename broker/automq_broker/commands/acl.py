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
    EVERY,
    OPERATIONS,
    Acl,
    Kind,
    Operation,
    Pattern,
    Permission,
)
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

    def matches(self, acl: Acl, *, is_exact: bool) -> bool:
        """Whether an ACL is selected. Unless `is_exact`, so are deny rules, wildcards and prefixes that apply too."""
        return (
            (not self.principals or acl.principal in self.principals or (not is_exact and acl.principal == ANYBODY))
            and (not self.hosts or acl.host in self.hosts or (not is_exact and acl.host == ANYWHERE))
            and (acl.permission == self.permission or (not is_exact and acl.permission == Permission.DENY))
            and (
                not (self.operations or self.roles)
                or acl.operation in self.operations_on(acl.kind)
                or (not is_exact and acl.operation == ALL)
            )
            and self._has_resource(acl, is_exact=is_exact)
        )

    def _has_resource(self, acl: Acl, *, is_exact: bool) -> bool:
        if not self.resources:
            return not self.is_prefixed or acl.pattern == Pattern.PREFIXED
        if is_exact:
            return (acl.kind, acl.name, acl.pattern) in self.resources
        names = [name for kind, name, _ in self.resources if kind == acl.kind]
        if acl.pattern == Pattern.PREFIXED:
            return any(name.startswith(acl.name) for name in names)
        return any(acl.name in (name, EVERY) for name in names)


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

    A filter also shows the wildcards, prefixes and deny rules that match.
    """
    _show([acl for acl in _stored(cluster) if selection.matches(acl, is_exact=False)], as_json)


@command.command(epilog="\b\nExamples:\n  automq acl add --principal User:alice --producer --topic orders- --prefixed")
@_selection_options
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@cluster_options
def add(cluster: Cluster, selection: _Selection, as_json: bool) -> None:
    """Add ACLs.

    Options with a value can be repeated. An ACL that could never apply is refused.
    """
    acls = _new_acls(selection)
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
    acls = [acl for acl in _stored(cluster) if selection.matches(acl, is_exact=True)]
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
    for principal in selection.principals:
        if not principal.startswith("User:") or principal == "User:":
            raise click.UsageError(f"the principal {principal!r} matches no client; write User:NAME")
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
