"""Enforces spec.applicationNamespaces, which limits what AutoMQTopics and AutoMQUsers from other namespaces may do."""

from collections.abc import Iterable, Sequence
from itertools import product
from typing import Final, Literal, get_args

from pydantic import ValidationError
from pydantic.alias_generators import to_camel

from automq_operator import names
from automq_operator.kube import Object
from automq_operator.spec import AutoMQUserSpec
from automq_operator.spec.application_namespaces import ApplicationNamespace
from automq_operator.spec.user import Allowed, Quotas

_Prefixes = Literal["user_prefixes", "topic_prefixes", "group_prefixes", "transactional_id_prefixes"]

NOT_ALLOWED: Final = "NotAllowed"
"""The condition reason of a resource that asks for more than its namespace is allowed."""
_READ_ONLY: Final = frozenset({"Read", "Describe", "DescribeConfigs"})
_IN_RULES: Final[tuple[tuple[str, str, _Prefixes], ...]] = (
    ("topics", "topic", "topic_prefixes"),
    ("groups", "group", "group_prefixes"),
    ("transactional_ids", "transactional id", "transactional_id_prefixes"),
)


class NamespacePolicy:
    """The limits that one AutoMQCluster sets on topics and users from other namespaces.

    Each `*_refusal` method returns the message for a status, or "" if the policy allows the request. The class reads
    only the fields that it needs, so it also works while another part of the cluster's spec is invalid.
    """

    def __init__(self, cluster: Object) -> None:
        spec, metadata = cluster["spec"], cluster["metadata"]
        self._title = f"AutoMQCluster {metadata['namespace']}/{metadata['name']}"
        authorization = (spec.get("security") or {}).get("authorization") or {}
        self._super_users = {each.strip() for each in authorization.get("superUsers") or ()}
        methods = {each for listener in spec.get("listeners") or () for each in listener.get("authentication") or ()}
        self._takes_service_accounts = "ServiceAccount" in methods
        self._entries: dict[str, ApplicationNamespace] = {}
        self._invalid: dict[str, str] = {}
        for each in spec.get("applicationNamespaces") or ():
            try:
                entry = ApplicationNamespace.model_validate(each)
            except ValidationError as error:
                self._invalid[each["name"]] = error.errors()[0]["msg"].removeprefix("Value error, ")
                continue
            if why := _overlap(entry, self._entries.values()):
                self._invalid[entry.name] = why
            else:
                self._entries[entry.name] = entry

    @property
    def namespaces(self) -> frozenset[str]:
        """The application namespaces that are allowed."""
        return frozenset(self._entries)

    def user_prefixes(self, namespaces: Iterable[str]) -> tuple[str, ...]:
        """Return the user name prefixes of these allowed namespaces, plain, as certificate subjects and as ServiceAccounts."""
        entries = [self._entries[each] for each in namespaces]
        prefixes = [prefix for each in entries for prefix in each.user_prefixes]
        accounts = [names.service_account_user(each.name, "") for each in entries]
        return (*prefixes, *(f"CN={each}" for each in prefixes), *accounts)

    def namespace_refusal(self, namespace: str) -> str:
        """Check that the namespace is listed. The other methods require that it is."""
        if namespace in self._invalid:
            return f"the entry for namespace {namespace} in {self._title} is invalid: {self._invalid[namespace]}"
        if namespace not in self._entries:
            return f"{self._title} does not list namespace {namespace} in spec.applicationNamespaces"
        return ""

    def topic_refusal(self, namespace: str, topic: str) -> str:
        """Check that the namespace may create, change and delete the topic."""
        return self._name_refusal(namespace, "topic_prefixes", "topic", topic)

    def user_refusal(self, namespace: str, principal: str, spec: AutoMQUserSpec) -> str:
        """Check that the namespace may have a user of this name. For a certificate, the prefix applies to its CN."""
        is_subject = spec.authentication.type in ("Tls", "Certificate")
        name = principal.removeprefix("CN=") if is_subject else principal
        if {principal, name} & self._super_users:  # mapping rules may reduce a subject to its CN
            return f"user {principal} is a super user of {self._title}"
        if spec.authentication.type == "ServiceAccount":
            return self._service_account_refusal(namespace, principal)
        is_own = name.startswith(names.service_account_user(namespace, ""))  # may be an OAuth user from another cluster
        if self._takes_service_accounts and name.startswith(names.SERVICE_ACCOUNT_USERS) and not is_own:
            # SAFETY: a prefix such as "system" must not give a password or a certificate the ACLs of another team's pods.
            return f"user {name} is a ServiceAccount, and needs authentication.type: ServiceAccount"
        return self._name_refusal(namespace, "user_prefixes", "user", name)

    def _service_account_refusal(self, namespace: str, principal: str) -> str:
        """A namespace that may have users may name each of its own ServiceAccounts, whatever its prefixes."""
        if not principal.startswith(names.service_account_user(namespace, "")):
            return f"user {principal} is not a ServiceAccount of namespace {namespace}"
        if not self._entries[namespace].user_prefixes:
            return f"namespace {namespace} may have no users, because it has no userPrefixes"
        return ""

    def restrict(self, namespace: str, spec: AutoMQUserSpec) -> tuple[AutoMQUserSpec, list[str]]:
        """Return the part of a user's spec that the namespace may have, and the reason for each part that is left out."""
        refusals = ["adopt is allowed only in the cluster's namespace"] if spec.adopt else []
        allow = [self._restrict_rule(namespace, each, refusals) for each in spec.allow]
        quotas = _restrict_quotas(spec.quotas or Quotas(), self._entries[namespace].quotas or Quotas(), refusals)
        return spec.model_copy(update={"adopt": False, "allow": allow, "quotas": quotas}), list(dict.fromkeys(refusals))

    def _restrict_rule(self, namespace: str, rule: Allowed, refusals: list[str]) -> Allowed:
        if rule.cluster:
            refusals.append("ACLs on the cluster are allowed only in the cluster's namespace")
        read_only = tuple(self._entries[namespace].read_only_topic_prefixes)
        kept: dict[str, list[str]] = {field: [] for field, _, _ in _IN_RULES}
        for field, noun, prefixes in _IN_RULES:
            for name in getattr(rule, field):
                refusal = self._name_refusal(namespace, prefixes, noun, name)
                if refusal and field == "topics" and name.startswith(read_only):
                    is_reading = _READ_ONLY.issuperset(rule.to)
                    refusal = "" if is_reading else f"topic {name} allows only Read, Describe and DescribeConfigs"
                if refusal:
                    refusals.append(refusal)
                else:
                    kept[field].append(name)
        return rule.model_copy(update={**kept, "cluster": False})

    def _name_refusal(self, namespace: str, prefixes: _Prefixes, noun: str, name: str) -> str:
        """Check a name, or a pattern that ends with *. No prefix contains a *, so a broader pattern matches none."""
        own: Sequence[str] = getattr(self._entries[namespace], prefixes)
        if name.startswith(tuple(own)):
            return ""
        return (
            f"{noun} {name} is outside the {to_camel(prefixes)} of namespace {namespace} ({', '.join(own) or 'none'})"
        )


class OwnNamespaceOnly(NamespacePolicy):
    """The policy for AutoMQLinks, which refuses every namespace but the cluster's.

    SAFETY: a link makes the brokers connect to any address, and can create any topic and ACL.
    """

    @property
    def namespaces(self) -> frozenset[str]:
        """See NamespacePolicy."""
        return frozenset()

    def namespace_refusal(self, namespace: str) -> str:
        """See NamespacePolicy."""
        return f"a link must be in the namespace of {self._title}, not in {namespace}"


def _overlap(entry: ApplicationNamespace, earlier: Iterable[ApplicationNamespace]) -> str:
    """Return an error if a prefix of the entry extends or shortens an earlier entry's prefix. Equal prefixes are shared."""
    for other, field in product(earlier, get_args(_Prefixes)):
        for own, theirs in product(getattr(entry, field), getattr(other, field)):
            if own != theirs and (own.startswith(theirs) or theirs.startswith(own)):
                return f"{own} in {to_camel(field)} overlaps the prefix {theirs} of namespace {other.name}"
    return ""


def _restrict_quotas(wanted: Quotas, limits: Quotas, refusals: list[str]) -> Quotas:
    lower = {}
    for field, value in wanted.model_dump(exclude_none=True).items():
        limit = getattr(limits, field)
        if limit is None:
            refusals.append(f"quotas.{to_camel(field)} cannot be set, because the namespace has no such quota")
        elif value > limit:
            refusals.append(f"quotas.{to_camel(field)} is above the namespace's {limit}")
        else:
            lower[field] = value
    return limits.model_copy(update=lower)
