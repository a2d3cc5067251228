"""What the lag resources tell users with different ACLs, and how they tell users' consumers apart."""

import json
from contextlib import ExitStack, closing
from typing import Any

import pytest
from automq_broker.commands.common.kafka_client import Cluster
from automq_broker.commands.group.non_consumer_groups import run_call
from automq_broker.console.lags import rows_of
from automq_broker.contract import lag_resource
from clients.differential.world import World
from confluent_kafka import Consumer
from console.secured import PASSWORD, SecuredBroker
from fakes.processes.child_process import wait_until


@pytest.mark.thorough
def test_a_member_is_told_from_another_users_consumer_and_only_its_user_sees_it(secured: SecuredBroker) -> None:
    topic = World(host="127.0.0.1", port=secured.port, scope="shared").topic()

    def login(user: str) -> dict[str, str]:
        sasl = {"sasl.mechanism": "SCRAM-SHA-512", "sasl.username": user, "sasl.password": PASSWORD}
        return {"security.protocol": "SASL_SSL", "ssl.ca.location": str(secured.authority.file), **sasl}

    def rows(user: str, resource_name: str) -> Any:
        address = "localhost", int(secured.secure.partition(":")[2])
        return run_call(
            Cluster(secured.secure, login(user)), lambda client, name: rows_of(client, name, address), resource_name
        )

    def reads(user: str, identity: str) -> Any:
        return rows(user, lag_resource.READS + json.dumps([[topic, 0, 0, identity]]))

    with ExitStack() as stack:
        identities = {}
        for user in ("heidi", "judy"):
            secured.user(user)
            secured.allow(user, "READ", "TOPIC", topic)
            secured.allow(user, "READ", "GROUP", user)
            config = {
                "bootstrap.servers": secured.secure,
                "group.id": user,
                "heartbeat.interval.ms": 200,
                **login(user),
            }
            member = stack.enter_context(closing(Consumer(config)))
            member.subscribe([topic])

            def is_fetching(user: str = user, member: Consumer = member) -> bool:
                member.poll(0.5)
                if not (members := (rows(user, lag_resource.GROUP + user) or ())[1:]):
                    return False
                identities[user] = lag_resource.MemberFacts(*members[0]).identity
                return bool(lag_resource.log_facts(reads(user, identities[user])[0]).readers)

            wait_until(is_fetching, 120, "the leader knows the member")
        assert len(lag_resource.log_facts(reads("heidi", identities["heidi"])[0]).readers) == 1
        assert [row[0] for row in rows("heidi", lag_resource.GROUPS)] == ["heidi"]
        assert rows("heidi", lag_resource.GROUP + "judy") is None
        assert rows("heidi", lag_resource.READS + "[[1]]") is None
        secured.user("mallory")
        assert reads("mallory", identities["heidi"]) == rows("mallory", lag_resource.LOGS) == []
