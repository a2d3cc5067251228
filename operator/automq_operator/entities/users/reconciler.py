"""Reconciles one cluster's AutoMQUsers: resolves name conflicts, sends the users to the cluster and writes their statuses."""

import re
from collections.abc import Container, Mapping, Sequence
from functools import cache, partial
from typing import Any, Final

from automq_broker.contract import admin

from automq_operator import kube, names
from automq_operator.act.context import Brokers
from automq_operator.entities.conditions import ReadyCondition, first_of
from automq_operator.entities.namespace_policy import NOT_ALLOWED, NamespacePolicy
from automq_operator.entities.reconciler import IDLE_S, SOON_S, EntityReconciler
from automq_operator.entities.resources import each_of, is_from_application_namespace
from automq_operator.entities.users import actions
from automq_operator.entities.users.logins import Logins, Postponed
from automq_operator.entities.users.owners import UserOwners
from automq_operator.entities.users.resources import User, read, read_all, secret_in_use
from automq_operator.entities.users.secrets import UserSecrets
from automq_operator.kube import Object
from automq_operator.observe.desired_state import spec_of
from automq_operator.status import AutoMQUserStatus

_UID: Final = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
"""The format of a Kubernetes uid.

Owners in other formats are other admin API clients, whose users the operator must not delete.
"""
_WITHOUT_SECRET: Final = ("Certificate", "OAuth")
_EXTERNAL_CREDENTIAL: Final = (*_WITHOUT_SECRET, "ServiceAccount")
"""The authentication types whose credential does not come from the user's Secret."""


class UserReconciler(EntityReconciler):
    """Creates, updates and deletes a cluster's Kafka users to match its AutoMQUser resources."""

    kind = kube.USER
    finalizer = names.USER_FINALIZER

    def __init__(self, **given: Any) -> None:
        super().__init__(**given)
        secrets = UserSecrets(self.api, self.now, self.random, self.entities.scheduler)
        self._logins = Logins(
            secrets, self.entities, self.shared.views, namespace=self.namespace, cluster=self.cluster, now=self.now
        )
        self._owners: dict[str, str] | None = None
        """By resource uid, the user names in the cluster's last response; None before the first response."""
        self._unread_prefixes: tuple[str, ...] = ()
        """The user name prefixes of allowed namespaces that are unreadable in this reconcile."""

    def has_leftovers(self) -> bool:
        """See EntityReconciler.

        A resource can be relabelled or deleted without a finalizer, and then only the cluster knows its user.
        """
        return self._owners != {}

    def refusal(self, resource: Object, policy: NamespacePolicy) -> ReadyCondition | None:
        """See EntityReconciler.

        SAFETY: an invalid spec is refused too, or it would keep ACLs that the policy has withdrawn.
        """
        try:
            user = read(resource)
        except ValueError as error:
            return ReadyCondition(False, "SpecNotUnderstood", str(error))
        why = policy.user_refusal(resource["metadata"]["namespace"], user.about, user.spec)
        return ReadyCondition(False, NOT_ALLOWED, why) if why else None

    async def settle(self, resources: list[Object], owner: Object, brokers: Brokers, answering: Sequence[int]) -> float:
        """See EntityReconciler. All users are sent to the cluster, which changes only what differs."""
        by_uid = {each["metadata"]["uid"]: each for each in resources}
        policy = NamespacePolicy(owner)
        self._unread_prefixes = policy.user_prefixes(self.entities.unread(policy.namespaces))
        users, wrong = await read_all(resources, policy)
        cluster = cache(partial(spec_of, owner))
        api = UserOwners(owner, brokers, answering)
        await api.read_inherited()
        taken = await self._check_owners(users, by_uid, api)
        first = await self._first(users, api)
        chosen = [each for each in users if first.get(each.about) is each]
        live = [each for each in chosen if each.uid not in taken]
        verdicts: dict[str, ReadyCondition | Postponed] = {
            each.uid: ReadyCondition(False, "Conflict", f"the user {each.about} belongs to somebody else")
            for each in chosen
            if each.uid in taken
        }
        wanted: list[admin.WantedUser] = []

        async def prepare(user: User) -> None:
            resource = by_uid[user.uid]
            # ORDER: the finalizer is added before the user is created, so that no deletion of the resource is missed.
            # No finalizer may block an application namespace, so only `_left_over` finds deleted resources there.
            # The same holds for a cluster's own user, which is deleted after the cluster, when no operator may be left.
            is_held = not is_from_application_namespace(resource) and not names.is_part_of_cluster(resource)
            await self.entities.hold(resource, self.finalizer, is_held=is_held)
            restored_in = api.cluster_id if user.about in api.inherited else ""
            verdicts[user.uid], found = await self._logins.prepare(user, resource, cluster, restored_in)
            if found is not None:
                wanted.append(found)

        await self._logins.begin_round(live)
        await each_of(live, prepare)
        going = [uid for uid, each in by_uid.items() if "deletionTimestamp" in each["metadata"]]
        requested = [*wanted, *_rights_of_others(live, wanted, by_uid, self._owners or {})]
        # If the request fails, the cluster's users are unknown.
        gone, self._owners = (*going, *self._left_over(by_uid, users)), None
        conflicts, owners = await api.apply(requested, gone)
        self._note(owners)
        for uid, why in conflicts.items():
            verdicts[uid] = ReadyCondition(False, "Conflict", why)

        async def set_status(user: User) -> None:
            if user.is_going:
                await self.entities.hold(by_uid[user.uid], self.finalizer, is_held=False)
                return
            await self._write_status(by_uid[user.uid], user, verdicts.get(user.uid, _taken(user, first[user.about])))

        before = {uid: _conditions(each) for uid, each in by_uid.items()}
        await each_of(users, set_status)
        await each_of(wrong.items(), lambda each: self.report_invalid(by_uid[each[0]], each[1]))
        await self.entities.announce(
            (each, reported["reason"], reported["message"], reported["status"] != "True")
            for uid, each in by_uid.items()
            for reported in _conditions(each)
            if reported not in before[uid]
        )
        return SOON_S if self._left_over(by_uid, users) or len(wanted) < len(chosen) else IDLE_S

    async def _check_owners(self, users: Sequence[User], by_uid: Mapping[str, Object], api: UserOwners) -> set[str]:
        """Delete users without a resource; return the uids of application namespaces' users whose name has another owner.

        ORDER: before any Secret is touched. A certificate for another owner's name could not be revoked, and nothing in
        a team's Secrets may delay the withdrawal of its permission.
        """
        known = self._owners or {}
        gone = self._left_over(by_uid, ())
        new = [
            each
            for each in users
            if is_from_application_namespace(by_uid[each.uid]) and known.get(each.uid) != each.about
        ]
        if not gone and not new:
            return set()
        _, owners = await api.apply((), gone)
        self._note(owners)
        holders = {name: uid for uid, name in owners.items()}
        return {each.uid for each in new if holders.get(each.about, each.uid) != each.uid}

    async def _first(self, users: Sequence[User], api: UserOwners) -> dict[str, User]:
        """Return the owning resource of each name: the one that already has the user, because brokers accept no other, or
        else the oldest.
        """
        staying, oldest = [each for each in users if not each.is_going], first_of(users)
        if self._owners is None and len(oldest) < len(staying):
            self._note((await api.apply((), ()))[1])
        return oldest | {each.about: each for each in staying if (self._owners or {}).get(each.uid) == each.about}

    def _note(self, owners: Mapping[str, str]) -> None:
        self._owners = {uid: name for uid, name in owners.items() if _UID.fullmatch(uid)}

    def _left_over(self, uids: Container[str], users: Sequence[User]) -> list[str]:
        """Return the owner uids of users whose resource is gone or now names a different user.

        SAFETY: the old name is deleted even if the new name is unavailable. A resource in an unreadable namespace may
        still exist.
        """
        about = {each.uid: each.about for each in users if not each.is_going}
        return [
            uid
            for uid, name in (self._owners or {}).items()
            if (about.get(uid, name) != name if uid in uids else not name.startswith(self._unread_prefixes))
        ]

    async def _write_status(self, resource: Object, user: User, verdict: ReadyCondition | Postponed) -> None:
        if isinstance(verdict, Postponed):
            await self.set_status_if_outdated([resource], verdict.why)
            return
        has_secret = user.spec.authentication.type not in _WITHOUT_SECRET
        secret = user.secret if verdict.is_ready else secret_in_use(resource)
        if user.refusals:
            verdict = _partly_refused(verdict, user.refusals)
        status = AutoMQUserStatus(
            observed_generation=resource["metadata"].get("generation"),
            username=user.about,
            secret=secret if has_secret else "",
        )
        reported = status.model_dump(mode="json", by_alias=True, exclude_none=True, exclude={"conditions"})
        await self.entities.set_status(resource, reported | {"conditions": self.entities.condition(resource, verdict)})


def _rights_of_others(
    users: Sequence[User], prepared: Sequence[admin.WantedUser], by_uid: Mapping[str, Object], owners: Mapping[str, str]
) -> list[admin.WantedUser]:
    """Return the ACL updates for users whose login could not be prepared.

    SAFETY: a revoked permission must also end for a user whose Secret has another owner or cannot be written. `owners`
    shows who has a user in the cluster. The status may not: it is written last, and not every login has a Secret.
    """
    done = {each.owner for each in prepared}
    return [
        _without_new_login(each, is_there=owners.get(each.uid) == each.about)
        for each in users
        if each.uid not in done
        and (each.uid in owners or secret_in_use(by_uid[each.uid]) or each.spec.authentication.type in _WITHOUT_SECRET)
    ]


def _without_new_login(user: User, *, is_there: bool) -> admin.WantedUser:
    """Return an update that creates no user.

    An existing user keeps its password only if its authentication type has one.
    """
    is_password_ended = is_there and user.spec.authentication.type in _EXTERNAL_CREDENTIAL
    return (actions.wanted if is_password_ended else actions.rights_only)(user.uid, user.about, user.spec)


def _conditions(resource: Object) -> list[Object]:
    return list((resource.get("status") or {}).get("conditions") or ())


def _partly_refused(login: ReadyCondition, refusals: Sequence[str]) -> ReadyCondition:
    left_out = "; ".join(refusals)
    if login.is_ready:
        return ReadyCondition(False, NOT_ALLOWED, f"the user exists, but without these parts of its spec: {left_out}")
    return ReadyCondition(False, login.reason, f"{login.message}; also, {left_out}")


def _taken(user: User, other: User) -> ReadyCondition:
    why = "is older" if other.made_at <= user.made_at else "had it first"
    return ReadyCondition(False, "Conflict", f"AutoMQUser {other.title} already defines user {user.about}, and {why}")
