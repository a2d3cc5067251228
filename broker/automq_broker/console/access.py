"""Decides who may use a broker's console, and which Kafka listener the console connects to. Imported at the first visit."""

import ssl
from collections.abc import Callable, Sequence
from functools import partial

from automq_broker.admin.token import Token
from automq_broker.console.kafka.client import Client
from automq_broker.console.sessions import AccessPolicy
from automq_broker.contract.http_hosts import is_loopback
from automq_broker.handlers.context import Authorizer
from automq_broker.handlers.listener_auth import SaslLogins
from automq_broker.kafka_client.properties import ClusterEndpoint
from automq_broker.kafka_client.sasl import MECHANISMS
from automq_broker.kernel.errors import Refused
from automq_broker.kernel.ids import NodeId
from automq_broker.ports import Metadata
from automq_broker.security import acls
from automq_broker.security.oauth import OAUTHBEARER
from automq_broker.settings import Settings
from automq_broker.settings.listeners import Listener

TlsOf = Callable[[str], Callable[[], ssl.SSLContext]]
"""Returns the source of the TLS context with which the console connects to the named listener."""

_LOOPBACK_OF = {"": "127.0.0.1", "0.0.0.0": "127.0.0.1", "::": "::1"}


def console_access(
    settings: Settings,
    metadata: Metadata,
    token: Token | None,
    authorizer: Authorizer,
    tls_of: TlsOf,
    logins: SaslLogins | None = None,
) -> AccessPolicy:
    """Return the console's access rules. Raises Refused if there is no client listener.

    Access without a login requires an admin listener that is bound to loopback. The peer's address would prove nothing,
    because behind a sidecar every visitor comes from loopback.
    """
    listener = _listener(settings)
    target = _target(settings, metadata, listener, tls_of)
    address = settings.admin_address
    is_local = settings.node.console_mode == "auto" and address is not None and is_loopback(address[0])
    is_anonymous = not (listener.is_sasl or _wants_certificate(settings, listener))
    name_claim = (
        "sub" if settings.service_accounts.is_for(listener.name) else settings.oauth_of(listener.name).name_claim
    )
    return AccessPolicy(
        target=target,
        is_local=is_local,
        is_open=is_local and is_anonymous,
        shared=Client(target) if is_anonymous else None,
        mechanisms=_mechanisms(settings, listener),
        oauth_name_claim=name_claim if _mechanisms(settings, listener, [OAUTHBEARER]) else None,
        takes_remote_passwords=settings.node.console_mode == "login",
        admits=token.admits if token else None,
        is_bound_to_hosts=partial(_is_bound_to_hosts, authorizer),
        credentials_of=partial(logins.credentials_of, listener.name) if logins else None,
    )


def _listener(settings: Settings) -> Listener:
    """Choose the first listener that accepts passwords, else OAuth tokens; an anonymous one only if no listener
    authenticates.
    """
    for_clients = [each for each in settings.listeners if each.name != settings.inter_broker_listener]
    if not for_clients:
        raise Refused("the console needs a listener for clients, and this broker has none")
    return max(
        for_clients,
        key=lambda each: (
            bool(_mechanisms(settings, each)),
            bool(_mechanisms(settings, each, [OAUTHBEARER])),
            each.is_sasl or _wants_certificate(settings, each),
            not settings.service_accounts.is_for(each.name),
        ),
    )


def _wants_certificate(settings: Settings, listener: Listener) -> bool:
    return listener.is_tls and settings.tls_of(listener.name).client_auth == "required"


def _mechanisms(settings: Settings, listener: Listener, among: Sequence[str] = MECHANISMS) -> list[str]:
    if not listener.is_sasl or _wants_certificate(settings, listener):
        return []
    return [name for name in among if name in settings.logins[listener.name].mechanisms]


def _target(settings: Settings, metadata: Metadata, listener: Listener, tls_of: TlsOf) -> ClusterEndpoint:
    endpoints = metadata.state.nodes[NodeId(settings.node.node_id)].endpoints
    advertised = next(((each.host, each.port) for each in endpoints if each.listener == listener.name), None)
    if advertised is None:
        raise Refused(f"the console connects through the listener {listener.name}, which advertised.listeners lacks")
    bound = _LOOPBACK_OF.get(listener.host, listener.host), listener.port or advertised[1]
    return ClusterEndpoint(
        bootstrap=[advertised], shortcuts={advertised: bound}, tls=tls_of(listener.name) if listener.is_tls else None
    )


def _is_bound_to_hosts(authorizer: Authorizer, user: str) -> bool:
    """Whether any ACL of the user applies only to certain hosts."""
    try:
        index = authorizer.acls()
    except ValueError:
        return True  # an ACL of a later release may name hosts
    return any(acl.host != acls.EVERY for name in (user, "*") for acl in index.of_principal(f"User:{name}"))
