"""The write scheduler: which writes are deferred, kept in memory or dropped while writes hang."""

import asyncio
from contextlib import suppress

from automq_operator import kube
from automq_operator.act.write_scheduler import WriteScheduler
from automq_operator.persisted_state import Memory
from automq_operator.platforms.kubernetes.status_fallback import UnsavedState
from automq_operator.report.events import Outbox, event
from fakes.kubernetes.webhook import FakeWebhookApi, Webhook
from fakes.kubernetes.world import KubeWorld
from fakes.virtual_time import run_virtual


class Rounds:
    """Runs rounds of writes named "kind/name". Writes with the name "odd" hang for ten seconds."""

    def __init__(self) -> None:
        self.now = 0.0
        self._turns = WriteScheduler(lambda: self.now, 3.0)

    def tried(self, *writes: str) -> list[str]:
        self._turns.begin_round()
        found = []
        for each in writes:
            with suppress(kube.UnavailableError), self._turns.take(*each.split("/")):
                found.append(each)
                if each.endswith("/odd"):
                    self.now += 10.0
                    raise kube.UnavailableError("failed calling webhook")
        return found


def test_later_round_waits_for_one_hanging_write_however_many_kinds_hang() -> None:
    rounds, writes = Rounds(), [f"{kind}/odd" for kind in "abcd"]
    assert rounds.tried(*writes) == writes
    for each in writes:
        assert rounds.tried(*writes) == [each]
        rounds.now += 20.0


def test_new_write_bypasses_the_backoff_without_ending_it() -> None:
    rounds = Rounds()
    rounds.tried("a/odd")
    assert rounds.tried("a/new", "b/new", "a/odd") == ["a/new", "b/new"]


def test_unwritten_machine_records_do_not_pass_to_a_recreated_resource() -> None:
    unwritten = UnsavedState("first", Memory(machines=(("n1", "i-1"),)))
    assert unwritten.over({"metadata": {"uid": "first"}}) == unwritten.memory
    assert unwritten.over({"metadata": {"uid": "next"}}) == Memory()


def test_newest_hundred_events_are_kept_while_event_writes_hang() -> None:
    world = KubeWorld.of(fake=FakeWebhookApi)
    resource, outbox = world.create(), Outbox(world.api)
    world.api.webhook = Webhook(bool, error=None)

    async def go() -> None:
        for each in range(150):
            await outbox.post([event(kube.CLUSTER, resource, "ObjectApplied", str(each), 0.0)])
        await asyncio.sleep(2000)

    run_virtual(go())
    assert {int(each["note"]) for each in world.api.of("Event")} == {0, *range(50, 150)}
