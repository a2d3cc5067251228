"""The AutoMQUsers of one cluster: each with its password, its Secret and its rights, all told to the cluster at once."""

import hashlib
import re
from collections.abc import Callable, Container, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cache, partial
from typing import Any, Final

from automq_broker.contract import admin
from pydantic import ValidationError

from automq_operator import kube, names
from automq_operator.act import users as acts
from automq_operator.act.context import Brokers
from automq_operator.act.signing import sign
from automq_operator.broker_api import check_size
from automq_operator.decide.verdicts import Verdict, first_of
from automq_operator.kube import ConflictError, ForbiddenError, InvalidError, NotFoundError, Object, UnavailableError
from automq_operator.observe.certificates import BadSecretError, read_authority, value
from automq_operator.observe.frame import UnreadableError, spec_of
from automq_operator.platforms.kubernetes.claim_reconciler import CALM_S, SOON_S, ClaimReconciler
from automq_operator.platforms.kubernetes.claims import each_of
from automq_operator.platforms.kubernetes.user_credentials import kept_certificate, passwords_after, principal_name
from automq_operator.platforms.kubernetes.user_secrets import NotOursError, UserSecrets, is_renewal_asked, text_of
from automq_operator.shapes.client_secret import PASSWORD, Connection, Passwords, with_certificate, with_password
from automq_operator.shapes.config import mechanism, protocol
from automq_operator.spec import AutoMQClusterSpec, AutoMQUserSpec, Listener
from automq_operator.status import AutoMQUserStatus

_SALT_BYTES: Final = 24
_UID: Final = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
"""Owners of another form are other programs that use the admin API, and their users are not ours to end."""
_REFUSALS: Final = (ForbiddenError, InvalidError)
"""What a quota, an admission policy or `immutable: true` make of a write of one Secret."""
_WITHOUT_SECRET: Final = ("Certificate", "OAuth")
_NO_LISTENER: Final = Verdict(
    False, "NoListener", "no listener of the AutoMQCluster takes such a login: set listeners[].authentication"
)


@dataclass(frozen=True, slots=True, kw_only=True)
class User:
    """An AutoMQUser. `about` is the name that it logs in with."""

    uid: str
    name: str
    about: str
    made_at: str
    is_going: bool
    spec: AutoMQUserSpec

    @property
    def secret(self) -> str:
        """Name of its Secret."""
        return self.spec.secret_name or self.name


@dataclass(frozen=True, slots=True)
class _Postponed:
    """Nothing new is known of the user's login, so what it was told of its present spec stays."""

    why: Verdict


class UserReconciler(ClaimReconciler):
    """AutoMQUsers."""

    kind = kube.USER
    finalizer = names.USER_FINALIZER

    def __init__(self, **given: Any) -> None:
        super().__init__(**given)
        self._secrets = UserSecrets(self.api, self.namespace, self.now, self.random)
        self._proofs: dict[str, tuple[bytes, list[admin.Credential]]] = {}
        """What is kept of each password, which takes long to compute, by uid; and for which password that is."""
        self._owners: dict[str, str] | None = None
        """The users that resources have in the cluster, by uid, as of its last answer; None before the first."""

    def has_leftovers(self) -> bool:
        """See ClaimReconciler: a resource can leave by its label, or without its finalizer, and only the cluster knows."""
        return self._owners != {}

    async def settle(self, resources: list[Object], owner: Object, brokers: Brokers, answering: Sequence[int]) -> float:
        """See ClaimReconciler: the cluster is told of all users, and changes only what differs."""
        by_uid = {each["metadata"]["uid"]: each for each in resources}
        users, wrong = _read_all(resources)
        cluster = cache(partial(spec_of, owner))
        first = await self._first(users, brokers, answering)
        live = [each for each in users if first.get(each.about) is each]
        verdicts: dict[str, Verdict | _Postponed] = {}
        wanted: list[admin.WantedUser] = []

        async def prepare(user: User) -> None:
            resource = by_uid[user.uid]
            # ORDER: a user is made once its resource waits for it, so that no end of the resource is missed.
            await self.claims.hold(resource, self.finalizer, is_held=True)
            verdicts[user.uid], found = await self._tried(user, resource, owner, cluster)
            if found is not None:
                wanted.append(found)

        if any(each.spec.authentication.type == "Tls" for each in live):
            # Once for all of them: another authority may sign by now.
            await self._secrets.read(names.authority_secret(self.cluster), is_fresh=True)
        await each_of(live, prepare)
        going = [uid for uid, each in by_uid.items() if "deletionTimestamp" in each["metadata"]]
        asked = [*wanted, *_rights_of_others(live, wanted, by_uid, self._owners or {})]
        # Without an answer it is not known which users there are.
        gone, self._owners = (*going, *self._left_over(by_uid, users)), None
        conflicts, owners = await acts.apply(brokers, answering, asked, gone)
        self._note(owners)
        for uid, why in conflicts.items():
            verdicts[uid] = Verdict(False, "Conflict", why)

        async def tell(user: User) -> None:
            if user.is_going:
                await self.claims.hold(by_uid[user.uid], self.finalizer, is_held=False)
                return
            await self._tell_all(by_uid[user.uid], user, verdicts.get(user.uid, _taken(user, first[user.about])))

        before = {uid: _conditions(each) for uid, each in by_uid.items()}
        await each_of(users, tell)
        await each_of(wrong.items(), lambda each: self.tell_wrong(by_uid[each[0]], each[1]))
        await self.claims.announce(
            (each, told["reason"], told["message"], told["status"] != "True")
            for uid, each in by_uid.items()
            for told in _conditions(each)
            if told not in before[uid]
        )
        return SOON_S if self._left_over(by_uid, users) or len(wanted) < len(live) else CALM_S

    async def _first(self, users: Sequence[User], brokers: Brokers, answering: Sequence[int]) -> dict[str, User]:
        """Who has the say about each name: the one whose user it is, since brokers hear no other; else the oldest."""
        staying, oldest = [each for each in users if not each.is_going], first_of(users)
        if self._owners is None and len(oldest) < len(staying):
            self._note((await acts.apply(brokers, answering, (), ()))[1])
        return oldest | {each.about: each for each in staying if (self._owners or {}).get(each.uid) == each.about}

    def _note(self, owners: Mapping[str, str]) -> None:
        self._owners = {uid: name for uid, name in owners.items() if _UID.fullmatch(uid)}

    def _left_over(self, uids: Container[str], users: Sequence[User]) -> list[str]:
        """Owners of users in the cluster whose resources are not there any more, or are about another name by now.

        SAFETY: the old name ends whether or not the new one can be had.
        """
        about = {each.uid: each.about for each in users if not each.is_going}
        return [uid for uid, name in (self._owners or {}).items() if uid not in uids or about.get(uid, name) != name]

    async def _tried(
        self, user: User, resource: Object, owner: Object, cluster: Callable[[], AutoMQClusterSpec]
    ) -> tuple[Verdict | _Postponed, admin.WantedUser | None]:
        """As `_prepared`. What keeps one user from its Secret must keep no other from its end."""
        try:
            return await self._prepared(user, resource, owner, cluster())
        except (NotOursError, ConflictError, NotFoundError) as error:
            return Verdict(False, "SecretMissing", str(error)), None
        except _REFUSALS as error:
            return _refused(error), None
        except UnavailableError as error:
            self.claims.trouble = error
            return _Postponed(_refused(error)), None
        except UnreadableError as error:
            why = f"AutoMQCluster {self.cluster} is not understood: {error}"
            return _Postponed(Verdict(False, "NoCluster", why)), None

    async def _prepared(
        self, user: User, resource: Object, owner: Object, cluster: AutoMQClusterSpec
    ) -> tuple[Verdict, admin.WantedUser]:
        """Its Secret is written, and what the cluster is to be told of it. Raises NotOursError or KubeError."""
        kind, rights = user.spec.authentication.type, acts.wanted(user.uid, user.about, user.spec)
        if kind == "Certificate":
            return _well(cluster, "logs in by a certificate"), rights
        if kind == "OAuth":
            return (_well(cluster, "logs in by a token") if _listener(cluster, user.spec) else _NO_LISTENER), rights
        user, not_moved = await self._moved(user, resource)
        secret = await self._secrets.own(resource, user.secret, user.about, is_fresh=not self.claims.is_told(resource))
        if kind == "Tls":
            verdict, wanted = await self._with_certificate(user, resource, secret, owner, cluster), rights
        else:
            verdict, passwords = await self._with_password(user, resource, secret, owner, cluster)
            wanted = acts.wanted(user.uid, user.about, user.spec, *self._proofs_of(user, passwords))
        if secret is None and verdict.is_ready and _secret_in_use(resource):
            # The condition reads as before, though clients may hold a password that logs in no more.
            note = f"its Secret was gone: {user.secret} is made anew, and clients have to load it"
            await self.claims.announce([(resource, "SecretMadeAnew", note, True)])
        return not_moved or verdict, wanted

    async def _moved(self, user: User, resource: Object) -> tuple[User, Verdict | None]:
        """Another secretName keeps the login. While that Secret cannot be had: the user with the one before, and why."""
        before = _secret_in_use(resource)
        if before in ("", user.secret):
            return user, None
        try:
            await self._secrets.carry_over(resource, before, user.secret, user.about)
        except NotOursError as error:
            why = Verdict(False, "SecretMissing", str(error))
        except _REFUSALS as error:
            why = _refused(error)
        else:
            return user, None
        return replace(user, spec=user.spec.model_copy(update={"secret_name": before})), why

    async def _with_password(
        self, user: User, resource: Object, secret: Object | None, owner: Object, cluster: AutoMQClusterSpec
    ) -> tuple[Verdict, Passwords]:
        """Where the Secret cannot be written, the password in it goes on counting: rights must follow the resource still."""
        how, listener = user.spec.authentication, _listener(cluster, user.spec)
        kept = passwords_after(secret, text_of(secret, PASSWORD), self.now(), how.previous_password_seconds)
        if (given := how.password_secret) is None:
            password = self._secrets.made(resource, secret)
        else:
            password = await self._secrets.given(given.name, given.key, is_fresh=not self.claims.is_told(resource))
            if not password:
                why = f"Secret {given.name} with a password in its key {given.key} is waited for"
                if not kept.current:
                    raise NotOursError(why)
                return Verdict(False, "SecretMissing", why), kept
        if listener is None:
            return _NO_LISTENER, kept if given is None else Passwords(password)
        passwords = passwords_after(secret, password, self.now(), how.previous_password_seconds)
        connection = await self._connection(owner, cluster, listener, secret)
        texts = with_password(connection, _mechanism(listener, how.type), user.about, passwords)
        # ORDER: a password that the cluster knows must not be lost.
        try:
            await self._secrets.write(resource, user.secret, texts)
        except _REFUSALS as error:
            if not kept.current:
                raise
            return _refused(error), kept
        return _well(cluster, f"Secret {user.secret} has what a client needs"), passwords

    async def _with_certificate(
        self, user: User, resource: Object, secret: Object | None, owner: Object, cluster: AutoMQClusterSpec
    ) -> Verdict:
        listener, tls = _listener(cluster, user.spec), cluster.security.tls
        if listener is None:
            why = "no listener of the AutoMQCluster has clientAuthentication: Tls and no other authentication"
            return Verdict(False, "NoListener", why)
        signer = await self._secrets.read(names.authority_secret(self.cluster))
        if tls is None or tls.generated is None or signer is None:
            return Verdict(
                False, "NoAuthority", "the AutoMQCluster has no authority of its own: security.tls.generated"
            )
        try:
            pair = kept_certificate(secret, read_authority(signer), self.now())
            if pair is None or is_renewal_asked(resource, secret):
                pair = sign(signer, user.about.removeprefix("CN="), None, self.now(), tls.generated.certificate_days)
        except BadSecretError as error:
            return Verdict(False, "NoAuthority", f"the cluster's authority cannot be used: {error}")
        connection = await self._connection(owner, cluster, listener, secret)
        texts = with_certificate(connection, pair.key.decode(), pair.certificate.decode())
        try:
            await self._secrets.write(resource, user.secret, texts)
        except _REFUSALS as error:
            return _refused(error)
        return _well(cluster, f"Secret {user.secret} has what a client needs")

    def _proofs_of(self, user: User, passwords: Passwords) -> list[admin.Credential]:
        kind, texts = user.spec.authentication.type, [each for each in (passwords.current, passwords.previous) if each]
        about = hashlib.sha256(repr((kind, user.about, texts)).encode()).digest()
        known = self._proofs.get(user.uid)
        if known is None or known[0] != about:
            # The same for the same user, so that the cluster sees no change where there is none.
            salt = hashlib.sha256(f"{user.uid}/{user.about}".encode()).digest()[:_SALT_BYTES]
            known = self._proofs[user.uid] = (about, [acts.credential(kind, each, salt) for each in texts])
        return known[1]

    async def _connection(
        self, owner: Object, cluster: AutoMQClusterSpec, listener: Listener, secret: Object | None
    ) -> Connection:
        authorities = await self._authorities(cluster) if listener.tls else ""
        if authorities is None:
            # Brokers go on with the certificate that they have, so clients go on trusting whom they did.
            authorities = value(secret or {}, names.CA_KEY).decode(errors="replace")
        return Connection(bootstrap=_bootstrap(owner, listener), protocol=protocol(listener), authorities=authorities)

    async def _authorities(self, cluster: AutoMQClusterSpec) -> str | None:
        """Whom clients of TLS listeners are to trust, as far as anybody says so; None while what would say so is missing."""
        tls = cluster.security.tls
        if tls is not None and tls.generated is not None:
            maps = await self.shared.views.of(kube.CONFIG_MAP, self.namespace, self.cluster)
            name = names.authorities(self.cluster)
            data: Object = next((each.get("data") or {} for each in maps if each["metadata"]["name"] == name), {})
            return data.get(names.CA_KEY) or None
        name = (tls.certificate_secret if tls is not None else None) or names.tls_secret(self.cluster)
        source = await self._secrets.read(name)
        return None if source is None else text_of(source, names.CA_KEY)

    async def _tell_all(self, resource: Object, user: User, verdict: Verdict | _Postponed) -> None:
        if isinstance(verdict, _Postponed):
            await self.tell_new([resource], verdict.why)
            return
        has_secret = user.spec.authentication.type not in _WITHOUT_SECRET
        secret = user.secret if verdict.is_ready else _secret_in_use(resource)
        status = AutoMQUserStatus(
            observed_generation=resource["metadata"].get("generation"),
            username=user.about,
            secret=secret if has_secret else "",
        )
        told = status.model_dump(mode="json", by_alias=True, exclude_none=True, exclude={"conditions"})
        await self.claims.tell(resource, told | {"conditions": self.claims.condition(resource, verdict)})


def _read_all(resources: Sequence[Object]) -> tuple[list[User], dict[str, str]]:
    """What the resources say; and what is wrong with others, by uid."""
    users, wrong = [], {}
    for each in resources:
        metadata = each["metadata"]
        try:
            spec = AutoMQUserSpec.model_validate(each.get("spec") or {})
            about = principal_name(metadata["name"], spec)
            # What the brokers would not even read is told here.
            check_size(acts.wanted(metadata["uid"], about, spec))
        except ValidationError as error:
            wrong[metadata["uid"]] = error.errors(include_url=False)[0]["msg"].removeprefix("Value error, ")
            continue
        except ValueError as error:
            wrong[metadata["uid"]] = str(error)
            continue
        users.append(
            User(
                uid=metadata["uid"],
                name=metadata["name"],
                about=about,
                made_at=metadata.get("creationTimestamp", ""),
                is_going="deletionTimestamp" in metadata,
                spec=spec,
            )
        )
    return users, wrong


def _rights_of_others(
    users: Sequence[User], prepared: Sequence[admin.WantedUser], by_uid: Mapping[str, Object], owners: Mapping[str, str]
) -> list[admin.WantedUser]:
    """SAFETY: rights that are taken away end also for a user whose Secret has become another's, or cannot be written.

    `owners` have a user in the cluster, which a status need not show: it is written last, and not every login has a Secret.
    """
    done = {each.owner for each in prepared}
    return [
        _without_new_login(each, is_there=owners.get(each.uid) == each.about)
        for each in users
        if each.uid not in done
        and (each.uid in owners or _secret_in_use(by_uid[each.uid]) or each.spec.authentication.type in _WITHOUT_SECRET)
    ]


def _without_new_login(user: User, *, is_there: bool) -> admin.WantedUser:
    """No user is made. One that is there keeps its password only as long as its type has one."""
    is_password_ended = is_there and user.spec.authentication.type in _WITHOUT_SECRET
    return (acts.wanted if is_password_ended else acts.rights_only)(user.uid, user.about, user.spec)


def _secret_in_use(resource: Object) -> str:
    """The last one that it was ready with."""
    return str((resource.get("status") or {}).get("secret", ""))


def _conditions(resource: Object) -> list[Object]:
    return list((resource.get("status") or {}).get("conditions") or ())


def _taken(user: User, other: User) -> Verdict:
    why = "is older" if other.made_at <= user.made_at else "had it first"
    return Verdict(False, "Conflict", f"AutoMQUser {other.name} is about user {user.about} already, and {why}")


def _refused(error: Exception) -> Verdict:
    return Verdict(False, "SecretRefused", str(error))


def _well(cluster: AutoMQClusterSpec, how: str) -> Verdict:
    open_to_all = "" if cluster.security.authorization is not None else "; every user may do everything here"
    return Verdict(True, "AsWanted", f"{how}{open_to_all}")


def _listener(cluster: AutoMQClusterSpec, user: AutoMQUserSpec) -> Listener | None:
    """The one that was asked for, or the first one: inside Kubernetes if there is one."""
    found = [
        each
        for each in cluster.listeners
        if _takes(each, user.authentication.type) and user.listener in (None, each.name)
    ]
    return next((each for each in found if each.type == "Internal"), found[0] if found else None)


def _takes(listener: Listener, kind: str) -> bool:
    if kind == "Tls":
        return listener.client_authentication == "Tls" and not listener.authentication
    ways = {kind} if kind == "OAuth" else {kind, "Plain"}
    return bool(ways & set(listener.authentication or ()))


def _mechanism(listener: Listener, kind: str) -> str:
    return mechanism(kind if kind in (listener.authentication or ()) else "Plain")


def _bootstrap(owner: Object, listener: Listener) -> str:
    told = owner["status"].get("listeners") or ()
    return next((str(each["bootstrap"]) for each in told if each["name"] == listener.name), "")


__all__ = ["UserReconciler"]
