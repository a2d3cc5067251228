"""Prepares each AutoMQUser's login: its listener, its password or certificate, and the Secret that clients read."""

import hashlib
from collections.abc import Callable, Container, Sequence
from dataclasses import dataclass, replace
from typing import Final

from automq_broker.contract import admin
from automq_broker.contract.user_names import mistake_in_user_name

from automq_operator import kube, names
from automq_operator.act.signing import sign
from automq_operator.entities.conditions import ReadyCondition
from automq_operator.entities.resources import EntityResources
from automq_operator.entities.users import actions
from automq_operator.entities.users.credentials import kept_certificate, passwords_after
from automq_operator.entities.users.resources import User, secret_in_use
from automq_operator.entities.users.secrets import (
    NotOursError,
    UserSecrets,
    is_renewal_requested,
    is_revocation_requested,
    supplied_text,
    text_of,
)
from automq_operator.kube import ConflictError, ForbiddenError, InvalidError, NotFoundError, Object, UnavailableError
from automq_operator.manifests.client_secret import (
    PASSWORD,
    Connection,
    Passwords,
    RegistryAccess,
    with_certificate,
    with_password,
    with_service_account,
)
from automq_operator.manifests.config import mechanism, protocol
from automq_operator.observe.api.snapshot import ObjectReader
from automq_operator.observe.desired_state import UnreadableError
from automq_operator.observe.pods.brokers import certificate_secrets, common_ports
from automq_operator.observe.secrets.certificates import BadSecretError, read_authority, value
from automq_operator.spec import AutoMQClusterSpec, AutoMQUserSpec, Listener

_SALT_BYTES: Final = 24
_BY_PASSWORD: Final = ("ScramSha256", "ScramSha512")
_BY_CERTIFICATE: Final = ("Tls", "Certificate")
_REFUSALS: Final = (ForbiddenError, InvalidError)
"""The errors with which a quota, an admission policy or `immutable: true` rejects a write of one Secret."""


@dataclass(frozen=True, slots=True)
class Postponed:
    """The result for an AutoMQUser whose credentials could not be checked now, so that it is left to a later reconcile.

    An existing condition for the current spec is kept.
    """

    why: ReadyCondition


class Logins:
    """Prepares the credentials and client Secrets of one cluster's AutoMQUsers."""

    def __init__(
        self,
        secrets: UserSecrets,
        entities: EntityResources,
        views: ObjectReader,
        *,
        namespace: str,
        cluster: str,
        now: Callable[[], float],
    ) -> None:
        self._secrets = secrets
        self._entities = entities
        self._views = views
        self._namespace = namespace
        self._cluster = cluster
        self._now = now
        self._proofs: dict[str, tuple[bytes, list[admin.Credential]]] = {}
        """By uid: a digest of the passwords, and their verifiers, which are slow to compute."""
        self._mounted: set[str] = set()
        """The certificate Secrets that the broker pods mount, as of this reconcile."""
        self._served: set[str] = set()
        """The listeners that all brokers have, as of this reconcile."""

    async def begin_round(self, users: Sequence[User]) -> None:
        """Start a reconcile of these users, and drop the cached data of all others. Raises KubeError."""
        self._proofs = {each.uid: self._proofs[each.uid] for each in users if each.uid in self._proofs}
        self._secrets.forget_old()
        pods = await self._views.of(kube.POD, self._namespace, self._cluster)
        self._mounted, self._served = certificate_secrets(pods), common_ports(pods)
        if any(each.spec.authentication.type == "Tls" for each in users):
            # Read the CA once for all users, because it may have been rotated.
            await self._secrets.read(self._namespace, names.authority_secret(self._cluster), is_fresh=True)

    async def prepare(
        self, user: User, resource: Object, cluster: Callable[[], AutoMQClusterSpec], restored_in: str
    ) -> tuple[ReadyCondition | Postponed, admin.WantedUser | None]:
        """Run `_prepared` and turn its errors into verdicts.

        One user's Secret must not block the deletion of another user. `restored_in` is the cluster's id if the user came
        from a restore and has not been adopted yet.
        """
        try:
            if restored_in and await self._would_reset_password(user, resource, restored_in):
                return _password_unknown(user, restored_in), None
            return await self._prepared(user, resource, cluster())
        except (NotOursError, ConflictError, NotFoundError) as error:
            return ReadyCondition(False, "SecretMissing", str(error)), None
        except (ForbiddenError, InvalidError, UnavailableError) as error:
            return self._not_written(error), None
        except UnreadableError as error:
            why = f"the spec of AutoMQCluster {self._cluster} is invalid: {error}"
            return Postponed(ReadyCondition(False, "NoCluster", why)), None

    async def _would_reset_password(self, user: User, resource: Object, cluster_id: str) -> bool:
        """Whether a password would be generated although nobody asked for one. Clients may still use the restored one."""
        how = user.spec.authentication
        is_requested = (resource["metadata"].get("annotations") or {}).get(names.NEW_PASSWORD) == cluster_id
        if how.type not in _BY_PASSWORD or how.password_secret or is_requested or names.is_part_of_cluster(resource):
            return False
        secret = await self._secrets.own(resource, secret_in_use(resource) or user.secret, user.about, is_fresh=True)
        return not text_of(secret, PASSWORD)

    def _not_written(self, error: kube.KubeError) -> ReadyCondition | Postponed:
        if not isinstance(error, UnavailableError):
            return _refused(error)
        self._entities.retry_error = error
        return Postponed(_refused(error))

    async def _prepared(
        self, user: User, resource: Object, cluster: AutoMQClusterSpec
    ) -> tuple[ReadyCondition | Postponed, admin.WantedUser]:
        """Write the user's Secret.

        Return the verdict and the user to send to the cluster. Raises NotOursError or KubeError.
        """
        kind, rights = user.spec.authentication.type, actions.wanted(user.uid, user.about, user.spec)
        if kind in ("Certificate", "OAuth"):
            # The ACLs are still stored: they only allow, and an identity provider may really issue such a name.
            if user.about != "*" and (mistake := mistake_in_user_name(user.about)):
                advice = "The username cannot be changed, so replace this resource."
                return ReadyCondition(False, "InvalidUsername", f"{mistake} {advice}"), rights
            how = "logs in by a token" if kind == "OAuth" else "logs in by a certificate"
            is_taken = _listener(cluster, user.spec, self._served) is not None
            return (_ready(cluster, how) if is_taken else _no_listener(cluster, user.spec)), rights
        user, not_moved = await self._moved(user, resource)
        secret = await self._secrets.own(
            resource, user.secret, user.about, is_fresh=not self._entities.has_current_status(resource)
        )
        verdict: ReadyCondition | Postponed
        if kind == "Tls":
            verdict, wanted = await self._with_certificate(user, resource, secret, cluster), rights
        elif kind == "ServiceAccount":
            verdict, wanted = await self._with_service_account(user, resource, secret, cluster), rights
        else:
            verdict, passwords = await self._with_password(user, resource, secret, cluster)
            wanted = actions.wanted(user.uid, user.about, user.spec, *self._proofs_of(user, passwords))
        if secret is None and isinstance(verdict, ReadyCondition) and verdict.is_ready and secret_in_use(resource):
            # The condition does not change, although clients may hold a password that no longer works.
            note = f"Secret {user.secret} was deleted and has been recreated; clients must reload it"
            await self._entities.announce([(resource, "SecretMadeAnew", note, True)])
        return not_moved or verdict, wanted

    async def _moved(self, user: User, resource: Object) -> tuple[User, ReadyCondition | None]:
        """Copy the login to a changed secretName.

        If that fails, return the user with its previous Secret, and the reason.
        """
        before = secret_in_use(resource)
        if before in ("", user.secret):
            return user, None
        try:
            await self._secrets.carry_over(resource, before, user.secret, user.about)
        except NotOursError as error:
            why = ReadyCondition(False, "SecretMissing", str(error))
        except _REFUSALS as error:
            why = _refused(error)
        else:
            return user, None
        return replace(user, spec=user.spec.model_copy(update={"secret_name": before})), why

    async def _with_password(
        self, user: User, resource: Object, secret: Object | None, cluster: AutoMQClusterSpec
    ) -> tuple[ReadyCondition | Postponed, Passwords]:
        """Prepare a password login.

        If the Secret cannot be written, its password stays valid, because ACL changes must still apply.
        """
        how, listener = user.spec.authentication, _listener(cluster, user.spec, self._served)
        is_revoked = is_revocation_requested(resource, secret)
        overlap_s = 0 if is_revoked else how.previous_password_seconds
        kept = passwords_after(secret, text_of(secret, PASSWORD), self._now(), overlap_s)
        if (given := how.password_secret) is None:
            password = self._secrets.made(resource, secret)
        else:
            is_fresh = is_revoked or not self._entities.has_current_status(resource)
            try:
                password = await self._secrets.given(resource, given.name, given.key, is_fresh=is_fresh)
            except NotOursError as error:
                if not kept.current:
                    raise
                return ReadyCondition(False, "SecretMissing", str(error)), kept
        if listener is None:
            return _no_listener(cluster, user.spec), kept if given is None else Passwords(password)
        passwords = passwords_after(secret, password, self._now(), overlap_s)
        connection = await self._connection(cluster, listener, how.type, secret)
        texts = with_password(connection, _mechanism(listener, how.type), user.about, passwords)
        # ORDER: the Secret is written first, so that a password that the cluster knows is never lost.
        try:
            await self._secrets.write(resource, user.secret, texts, user.spec.secret_template)
        except (ForbiddenError, InvalidError, UnavailableError) as error:
            if not kept.current:
                raise
            return self._not_written(error), kept
        return _ready(cluster, f"Secret {user.secret} has what a client needs"), passwords

    async def _with_certificate(
        self, user: User, resource: Object, secret: Object | None, cluster: AutoMQClusterSpec
    ) -> ReadyCondition:
        listener, tls = _listener(cluster, user.spec, self._served), cluster.security.tls
        if listener is None:
            return _no_listener(cluster, user.spec)
        signer = await self._secrets.read(self._namespace, names.authority_secret(self._cluster))
        if tls is None or tls.generated is None or signer is None:
            return ReadyCondition(
                False, "NoAuthority", "the AutoMQCluster has no CA of its own: set security.tls.generated"
            )
        try:
            pair = kept_certificate(secret, read_authority(signer), self._now())
            if pair is None or is_renewal_requested(resource, secret):
                pair = sign(signer, user.about.removeprefix("CN="), None, self._now(), tls.generated.certificate_days)
        except BadSecretError as error:
            return ReadyCondition(False, "NoAuthority", f"the cluster's CA cannot be used: {error}")
        connection = await self._connection(cluster, listener, "Tls", secret)
        texts = with_certificate(connection, pair.key.decode(), pair.certificate.decode())
        try:
            await self._secrets.write(resource, user.secret, texts, user.spec.secret_template)
        except _REFUSALS as error:
            return _refused(error)
        return _ready(cluster, f"Secret {user.secret} has what a client needs")

    async def _with_service_account(
        self, user: User, resource: Object, secret: Object | None, cluster: AutoMQClusterSpec
    ) -> ReadyCondition:
        listener = _listener(cluster, user.spec, self._served)
        if listener is None:
            return _no_listener(cluster, user.spec)
        audience = names.token_audience(self._cluster, self._namespace)
        connection = await self._connection(cluster, listener, "ServiceAccount", secret)
        texts = with_service_account(connection, user.about, audience)
        try:
            await self._secrets.write(resource, user.secret, texts, user.spec.secret_template)
        except _REFUSALS as error:
            return _refused(error)
        return _ready(cluster, f"logs in by a token for the audience {audience}; Secret {user.secret} has the settings")

    def _proofs_of(self, user: User, passwords: Passwords) -> list[admin.Credential]:
        kind, texts = user.spec.authentication.type, [each for each in (passwords.current, passwords.previous) if each]
        about = hashlib.sha256(repr((kind, user.about, texts)).encode()).digest()
        known = self._proofs.get(user.uid)
        if known is None or known[0] != about:
            # The salt is stable for a user, so an unchanged password is no change for the cluster.
            salt = hashlib.sha256(f"{user.uid}/{user.about}".encode()).digest()[:_SALT_BYTES]
            known = self._proofs[user.uid] = (about, [actions.credential(kind, each, salt) for each in texts])
        return known[1]

    async def _connection(
        self, cluster: AutoMQClusterSpec, listener: Listener, kind: str, secret: Object | None
    ) -> Connection:
        registry = self._registry(cluster, kind)
        has_tls = listener.tls or (registry is not None and registry.has_tls)
        authorities = await self._authorities(cluster) if has_tls else ""
        if authorities is None:
            # The brokers keep their current certificate, so clients keep their current CA.
            authorities = value(secret or {}, names.CA_KEY).decode(errors="replace")
        # This comes from the spec, because the cluster's status shows a new listener only later.
        bootstrap = names.bootstrap_address(self._cluster, self._namespace, listener.port)
        return Connection(bootstrap=bootstrap, protocol=protocol(listener), authorities=authorities, registry=registry)

    def _registry(self, cluster: AutoMQClusterSpec, kind: str) -> RegistryAccess | None:
        """Return how a user with this kind of login reaches the schema registry; None if it is off or would refuse it."""
        listener = cluster.registry_listener()
        if listener is None:
            return None
        needs_login = bool(listener.authentication) or listener.client_authentication == "Tls"
        if needs_login and not _takes(listener, kind):
            return None
        url = names.registry_url(self._cluster, self._namespace, has_tls=listener.tls)
        return RegistryAccess(url=url, has_tls=listener.tls, needs_login=needs_login)

    async def _authorities(self, cluster: AutoMQClusterSpec) -> str | None:
        """Return the CA certificates that TLS clients should trust, if any are given; None while their source is missing."""
        tls = cluster.security.tls
        if tls is not None and tls.generated is not None:
            maps = await self._views.of(kube.CONFIG_MAP, self._namespace, self._cluster)
            name = names.authorities(self._cluster)
            data: Object = next((each.get("data") or {} for each in maps if each["metadata"]["name"] == name), {})
            source, wanted = names.certificate_secret(self._cluster), data.get(names.CA_KEY) or None
        else:
            source = (tls.certificate_secret if tls is not None else None) or names.tls_secret(self._cluster)
            wanted = await self._authorities_in(source)
        return None if wanted is None else await self._with_former(wanted, source)

    async def _with_former(self, wanted: str, source: str) -> str:
        """Add the CAs of earlier certificates, which brokers present until they restart. That may take days."""
        found = [await self._authorities_in(each) for each in sorted(self._mounted - {source})]
        former = [each for each in found if each is not None and each != wanted]
        if not former:
            return wanted
        if wanted and all(former):
            return "\n".join([*former, wanted])
        # An empty list means the public CAs, so one list cannot cover both public and private CAs.
        return wanted if source in self._mounted else former[0]

    async def _authorities_in(self, name: str) -> str | None:
        secret = await self._secrets.read(self._namespace, name)
        return None if secret is None else supplied_text(secret, names.CA_KEY)


def _password_unknown(user: User, cluster_id: str) -> ReadyCondition:
    return ReadyCondition(
        False,
        "PasswordUnknown",
        f"the restored user keeps its password and ACLs, because Secret {user.secret} is missing: restore that Secret, set "
        f"authentication.passwordSecret, or annotate this resource with {names.NEW_PASSWORD}={cluster_id}",
    )


def _refused(error: Exception) -> ReadyCondition:
    return ReadyCondition(False, "SecretRefused", str(error))


def _ready(cluster: AutoMQClusterSpec, how: str) -> ReadyCondition:
    open_to_all = "" if cluster.security.authorization is not None else "; every user may do everything here"
    return ReadyCondition(True, "AsWanted", f"{how}{open_to_all}")


def _listener(cluster: AutoMQClusterSpec, user: AutoMQUserSpec, served: Container[str]) -> Listener | None:
    """Return the requested listener, or else the first suitable listener with the fewest drawbacks."""
    found = [
        each
        for each in cluster.listeners
        if _takes(each, user.authentication.type) and user.listener in (None, each.name)
    ]
    return min(found, key=lambda each: _drawbacks(each, served), default=None)


def _drawbacks(listener: Listener, served: Container[str]) -> tuple[bool, bool, bool]:
    """Return a sort key, worst drawback first: awaits a rollout, needs a client certificate (a password Secret has none),
    is external.
    """
    return listener.name not in served, listener.client_authentication == "Tls", listener.type != "Internal"


def _no_listener(cluster: AutoMQClusterSpec, user: AutoMQUserSpec) -> ReadyCondition:
    """Explain why no listener fits. If the user names a listener, the fault may be in that name and not in the cluster."""
    known = [each.name for each in cluster.listeners]
    if user.listener in known:
        why = f"the AutoMQCluster's listener {user.listener} takes no such login: see spec.listener"
    elif user.listener is not None:
        why = f"the AutoMQCluster has no listener {user.listener!r}, only {', '.join(known)}: see spec.listener"
    elif user.authentication.type in _BY_CERTIFICATE:
        why = "no listener of the AutoMQCluster has clientAuthentication: Tls and no other authentication"
    else:
        why = "no listener of the AutoMQCluster takes such a login: set listeners[].authentication"
    return ReadyCondition(False, "NoListener", why)


def _takes(listener: Listener, kind: str) -> bool:
    if kind in _BY_CERTIFICATE:
        return listener.client_authentication == "Tls" and not listener.authentication
    ways = {kind} if kind in ("OAuth", "ServiceAccount") else {kind, "Plain"}
    return bool(ways & set(listener.authentication or ()))


def _mechanism(listener: Listener, kind: str) -> str:
    return mechanism(kind if kind in (listener.authentication or ()) else "Plain")
