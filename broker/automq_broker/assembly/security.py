"""Builds authentication, ACL authorization and quotas from the settings and from the users and rules in the metadata."""

import logging
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from automq_broker.adapters.process.thread_pool import ThreadWorkers
from automq_broker.handlers.authorization import EverythingAllowed
from automq_broker.handlers.context import Authorizer
from automq_broker.handlers.listener_auth import Issuer, SaslListenerConfig, SaslLogins, digest
from automq_broker.kernel.errors import Refused
from automq_broker.metadata import keyspaces
from automq_broker.network.limits.quotas import ClientQuotas
from automq_broker.ports import Clock, LocalClock, Metadata, Workers
from automq_broker.security import delegation
from automq_broker.security.acls import AclAuthorizer
from automq_broker.security.credentials import Credentials
from automq_broker.security.oauth import OAUTHBEARER, ExpectedClaims
from automq_broker.settings import Settings
from automq_broker.settings.live import LiveConfigs
from automq_broker.settings.sections.oauth import OAuthSettings
from automq_broker.settings.sections.sasl import ListenerLogins

log = logging.getLogger("automq.broker")


def build_authorizer(settings: Settings, metadata: Metadata) -> Authorizer:
    """Return the authorizer: ACLs if they are enforced, or else one that allows everything."""
    access = settings.access
    if not access.is_enforced:
        return EverythingAllowed()
    # COST: every decision reads the stored ACLs, and this saves the call of `Keyspace.read`.
    key, no_acls = keyspaces.ACLS.resource, dict[str, str]()
    authorizer = AclAuthorizer(
        lambda: metadata.state.config_rows.get(key, no_acls),
        access.super_principals,
        allows_by_default=access.allow_everyone,
    )
    # Without this, the first request after an idle period would parse the changes of many commits at once.
    metadata.subscribe(lambda _: authorizer.refresh(), lambda _: authorizer.refresh())
    authorizer.refresh()
    return authorizer


def follow_quotas(metadata: Metadata, quotas: ClientQuotas) -> None:
    """Apply the quotas in the metadata, now and after every change."""

    def apply(_: object = None) -> None:
        quotas.hold(keyspaces.QUOTAS.read(metadata.state))

    metadata.subscribe(apply, apply)
    apply()


def login_workers() -> ThreadWorkers:
    """Return a dedicated thread for logins, so that a flood of them uses at most one CPU and takes no worker from uploads."""
    return ThreadWorkers(1)


def build_logins(configs: LiveConfigs, metadata: Metadata, workers: Workers, clock: Clock) -> SaslLogins:
    """Return each listener's authentication, which follows the effective settings."""
    delay_s = configs.settings.sasl.failed_delay_ms / 1000
    logins = SaslLogins(lambda: keyspaces.SCRAM_CREDENTIALS.read(metadata.state), workers, delay_s)

    def offer(settings: Settings) -> None:
        logins.offers = {name: _offer(each) for name, each in settings.logins.items()}

    configs.follow(offer)
    logins.issuers = _issuers(configs.settings, clock.local)
    logins.tokens = _tokens(configs.settings, metadata, clock)
    _warn_if_no_users(logins, metadata)
    return logins


def _tokens(settings: Settings, metadata: Metadata, clock: Clock) -> Callable[[], delegation.Tokens] | None:
    given = settings.delegation
    if not given.secret_key:
        return None
    policy = delegation.TokenPolicy(
        secret=given.secret_key.encode(),
        max_lifetime_ms=given.max_lifetime_ms,
        renewal_ms=given.expiry_time_ms,
        kept_ms=given.kept_ms,
    )
    return lambda: delegation.Tokens(keyspaces.DELEGATION_TOKENS.read(metadata.state), policy, clock.now_ms())


def _issuers(settings: Settings, clock: LocalClock) -> dict[str, Issuer]:
    """Return the keys that validate the tokens of each SASL listener. Listeners with equal settings share them."""
    oauth = {name: settings.oauth_of(name) for name in settings.logins}
    shared = {each: _issuer(each, clock) for each in set(oauth.values())}
    kubernetes = _kubernetes(settings, clock)
    chosen = {name: kubernetes if settings.service_accounts.is_for(name) else shared[oauth[name]] for name in oauth}
    return {name: keys for name, keys in chosen.items() if keys is not None}


def _issuer(oauth: OAuthSettings, clock: LocalClock) -> Issuer | None:
    """Return the OAuth issuer's keys, or None if OAuth is not configured."""
    has_issuer = oauth.issuer or oauth.allows_unverified_issuer
    if not (oauth.jwks_url and has_issuer and (oauth.audience or oauth.allows_unverified_audience)):
        return None
    expected = ExpectedClaims(
        issuer=oauth.issuer or None,
        audience=frozenset(oauth.audience) if oauth.audience else None,
        name_claim=oauth.name_claim,
        skew_s=oauth.clock_skew_s,
    )
    with _optional_imports():
        from automq_broker.adapters.credentials.jwks import IssuerKeys  # noqa: PLC0415
        from automq_broker.adapters.credentials.key_sources import KeysAtUrl  # noqa: PLC0415
    return IssuerKeys(KeysAtUrl(oauth.jwks_url, oauth.ca_file), expected, oauth.refresh_ms / 1000, clock)


def _kubernetes(settings: Settings, clock: LocalClock) -> Issuer | None:
    """Return the keys that sign ServiceAccount tokens, or None if no listener accepts such tokens.

    `iss` is not checked for the API server's keys. They sign only the tokens of this Kubernetes cluster, whose issuer's
    name differs by provider and can change while older tokens are still valid.
    """
    given, oauth = settings.service_accounts, settings.oauth
    if not (given.listeners and given.audience):
        return None
    expected = ExpectedClaims(issuer=None, audience=frozenset({given.audience}), skew_s=oauth.clock_skew_s)
    with _optional_imports():
        from automq_broker.adapters.credentials.service_account_keys import ServiceAccountKeys  # noqa: PLC0415
    return ServiceAccountKeys(given.jwks_url, given.directory, expected, oauth.refresh_ms / 1000, clock)


@contextmanager
def _optional_imports() -> Iterator[None]:
    """Raise Refused if the block lacks a library that only a broker that validates tokens needs."""
    try:
        yield
    except ModuleNotFoundError as missing:
        remedy = "run pip install '.[broker]' in the checkout"
        raise Refused(f"OAUTHBEARER needs the package {missing.name}: {remedy}") from missing


def _warn_if_no_users(logins: SaslLogins, metadata: Metadata) -> None:
    stored = Credentials(keyspaces.SCRAM_CREDENTIALS.read(metadata.state), b"")
    if any(map(stored.of_user, stored.names())):
        return
    locked = sorted(
        name for name, offer in logins.offers.items() if not (offer.plain_users or OAUTHBEARER in offer.mechanisms)
    )
    if locked:
        hint = "apply an AutoMQUser; or stop all brokers, make a user with `automq users add`, start again"
        log.warning("no client can log in: there is no user", extra={"listeners": locked, "hint": hint})


def _offer(logins: ListenerLogins) -> SaslListenerConfig:
    users = logins.plain_users
    return SaslListenerConfig(
        mechanisms=logins.mechanisms,
        session_s=logins.session_ms / 1000,
        plain_users=None if users is None else {name: digest(password) for name, password in users.items()},
    )
