"""Tests the startup warning about a SASL listener without any users."""

import logging

import pytest
from automq_broker.assembly.security import build_logins
from automq_broker.handlers.listener_auth import SaslLogins
from automq_broker.metadata import keyspaces
from automq_broker.metadata.commands import SetConfigs
from automq_broker.metadata.rows import ResourceType
from automq_broker.security.credentials import Upsertion, plan_alterations
from automq_broker.settings import from_assignments, load_settings
from automq_broker.settings.live import LiveConfigs
from fakes.metadata.meta_port import MetaPort
from fakes.metadata.meta_world import MetaWorld
from fakes.virtual_time import LoopClock


def started(world: MetaWorld, *more: str) -> SaslLogins:
    """Return the SASL logins of a broker with one SASL listener."""
    words = ["listeners=SASL_PLAINTEXT://127.0.0.1:9092", "sasl.enabled.mechanisms=SCRAM-SHA-512", *more]
    metadata = MetaPort(world)
    return build_logins(
        LiveConfigs(load_settings(flags=from_assignments(words)), metadata), metadata, None, LoopClock()
    )  # type: ignore[arg-type]


def test_listener_without_users_warns_at_startup(caplog: pytest.LogCaptureFixture) -> None:
    world = MetaWorld(nodes=1)
    caplog.set_level(logging.WARNING)
    started(world)
    assert "no client can log in" in caplog.text
    caplog.clear()
    alice = Upsertion(user="alice", mechanism=2, iterations=4096, salt=b"s", salted_password=b"p")
    change = plan_alterations({}, [alice], b"secret")
    world.do(
        SetConfigs(
            resource_type=ResourceType.BROKER, resource_name=keyspaces.SCRAM_CREDENTIALS.name, upserts=change.upserts
        )
    )
    assert started(world).mechanisms("SASL_PLAINTEXT") == ("SCRAM-SHA-512",)
    assert not caplog.text
