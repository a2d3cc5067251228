"""Each lasting fault combined with each routine operation: the operation completes, unless `WAITS` lists the pair.

A waiting operation is reported in a condition and completes soon after the fault ends. All times are virtual.
"""

from collections.abc import Callable
from functools import partial
from typing import Any

import pytest
from automq_operator.decide.rollout.revision_health import UNPROVEN_WAIT_S
from automq_operator.kube import InvalidError, Object
from automq_operator.observe.fields import is_ready
from automq_operator.observe.pods import brokers as pods
from fakes.kubernetes.random_faults import BASELINE, DRAINED, FIRST, IMAGE
from fakes.kubernetes.restarts import RestartChecker
from fakes.kubernetes.world import KubeWorld
from unit_operator.kubernetes.listeners.support import CLOSED
from unit_operator.kubernetes.rollout.support import at, lose_node_of

pytestmark = pytest.mark.thorough

TROUBLED, OTHERS = 2, (0, 1)
"""The highest broker, which obstructs most: rollouts and scale-ins begin with it."""
SOON_S = 500.0
LONG_S = 900.0
"""Longer than every wait that ends by timeout, except the wait for volumes."""
POD = f"orders-broker-{TROUBLED}"

End = Callable[[], object]
IsDone = Callable[[], bool]


class Scenario:
    """A cluster of three serving brokers on six nodes."""

    def __init__(self, **spec: Any) -> None:
        self.world = KubeWorld.of(nodes=6)
        self.controllers = self.world.controllers
        self.world.traffic = 0.6 * BASELINE
        self.world.create(image=FIRST, storage=at("old.example"), brokers={"replicas": 3}, **spec)
        self.restarts = RestartChecker(self.world)
        self._reconciler = self.world.operator()
        self.world.run(self._reconciler, 4)

    def change(self, part: str, **changes: Any) -> None:
        self.world.change(**{part: self.world.resource["spec"][part] | changes})

    def node(self, node_id: int) -> str:
        pod = self.world.pod(node_id)
        return pod["spec"].get("nodeName", "") if pod else ""

    def serves(self, node_id: int) -> bool:
        broker, pod = self.world.brokers.get(node_id), self.world.pod(node_id)
        if broker is None or pod is None or self.controllers.lacks_bucket(pod):
            return False
        return broker.status == "ACTIVE" and broker.open > 0 and is_ready(pod)

    def comes_to(self, is_done: IsDone, within_s: float) -> bool:
        """Run until `is_done` or the time limit.

        Time passes faster while only the status is written and no broker changes.
        """
        deadline, seconds = self.world.api.now + within_s, 5.0
        while not is_done():
            if self.world.api.now >= deadline:
                return False
            before = self._state()
            self.turns(1, seconds)
            seconds = min(seconds * 4, self._step_max_s(within_s)) if self._state() == before else 5.0
        return True

    def _step_max_s(self, within_s: float) -> float:
        """Return the longest time step. The watermark treats a longer gap as a pause and resets its window."""
        is_measuring = self.world.resource["spec"]["autoscaling"]["mode"] == "Watermark"
        return 60.0 if is_measuring else within_s / 5

    def _state(self) -> object:
        writes = sum(kind not in ("AutoMQCluster", "Event") for _, kind, _ in self.world.api.writes)
        return writes, [(each.status, each.epoch, each.cordoned) for each in self.world.brokers.values()]

    def turns(self, count: int, seconds: float) -> None:
        for _ in range(count):
            with self.restarts.watched(self.wanted()):
                self.world.run(self._reconciler, 1, seconds=seconds)

    def wanted(self) -> set[int]:
        desired = self.world.status.get("scaling", {}).get("desired")
        return set(range(desired or self.world.resource["spec"]["brokers"]["replicas"]))

    def is_whole(self) -> bool:
        """Whether exactly the desired brokers exist, have one revision and serve."""
        found = self.world.api.of("Pod")
        forms = {pods.revision_of(each) for each in found}
        is_all = {pods.node_id_of(each) for each in found} == self.wanted() and all(map(self.serves, self.wanted()))
        return is_all and len(forms) == 1 and self.world.condition("Ready")["status"] == "True"


# --- faults: each function starts a fault and returns a function that ends it


def crashes(story: Scenario) -> End:
    story.controllers.crashing.add(POD)
    return story.controllers.crashing.clear


def has_no_node(story: Scenario) -> End:
    story.controllers.unplaceable.add(POD)
    story.world.api.remove(story.world.pod(TROUBLED))
    return story.controllers.unplaceable.clear


def is_silent(story: Scenario) -> End:
    """The broker's node is silent, and the cluster waits for proof of its death."""
    story.change("failover", unattended=False)
    return loses_node(story)


def loses_node(story: Scenario) -> End:
    node = story.node(TROUBLED)
    story.controllers.freeze_node(node)
    return lambda: story.controllers.boot_node(node)


def is_paused(story: Scenario) -> End:
    story.change("brokers", paused=[TROUBLED])
    return lambda: story.change("brokers", paused=[])


def is_cordoned(story: Scenario) -> End:
    """An administrator cordons the broker."""
    broker = story.world.brokers[TROUBLED]
    broker.cordoned = True
    return lambda: setattr(broker, "cordoned", False)


def window_closed(story: Scenario) -> End:
    """The maintenance window is closed, and a restart waits for it."""
    story.world.change(maintenanceWindows=CLOSED)
    story.change("brokers", resources={"requests": {"cpu": "2"}})
    return lambda: story.world.change(maintenanceWindows=[])


def volumes_grow(story: Scenario) -> End:
    story.controllers.is_resizing = False
    story.change("wal", size="100Gi")
    return lambda: setattr(story.controllers, "is_resizing", True)


def setting_refused(story: Scenario) -> End:
    story.world.refuses = "log.retention.ms"
    story.change("brokers", config={"log.retention.ms": "604800000", "log.retention.hours": "500"})
    return lambda: setattr(story.world, "refuses", "")


def form_refused(story: Scenario) -> End:
    def admit(obj: Object) -> None:
        if "forbidden-class" in str(obj):
            raise InvalidError("no such priority class")

    story.world.api.before_apply = story.world.api.before_create = admit
    story.change("brokers", template={"priorityClassName": "forbidden-class"})
    return lambda: story.change("brokers", template={})


# --- operations: each function requests one and returns a check for its completion


def scale_out(story: Scenario) -> IsDone:
    story.change("brokers", replicas=4)
    return lambda: story.serves(3)


def watermark(story: Scenario) -> IsDone:
    story.world.traffic = 0.95 * BASELINE

    def is_done() -> bool:
        if len(story.wanted()) > 3:
            story.world.traffic = 0.6 * BASELINE
        return story.serves(3)

    return is_done


def scale_in(story: Scenario) -> IsDone:
    story.change("brokers", replicas=2)
    return lambda: story.world.pod(TROUBLED) is None


def setting(story: Scenario) -> IsDone:
    config = story.world.resource["spec"]["brokers"]["config"]
    story.change("brokers", config=config | {"automq.log.level": "debug"})
    return lambda: story.world.configs.get("automq.log.level") == "debug"


def new_image(story: Scenario) -> IsDone:
    story.world.change(image=IMAGE)

    def has_it(node_id: int) -> bool:
        return story.serves(node_id) and story.world.pod(node_id)["spec"]["containers"][0]["image"] == IMAGE

    return lambda: all(map(has_it, OTHERS))


def new_key(story: Scenario) -> IsDone:
    """Set a new key after the old one was revoked. Images stand for keys."""
    story.controllers.denied_images.add(FIRST)
    return new_image(story)


def moved_bucket(story: Scenario) -> IsDone:
    """Move the bucket. This operation is not in the table, because it takes the same path as a new key."""
    story.controllers.dead_endpoints["old.example"] = story.world.api.now
    story.world.change(storage=at("new.example"))
    return lambda: all(map(story.serves, OTHERS))


def node_drain(story: Scenario) -> IsDone:
    story.controllers.taint(story.node(1), DRAINED)
    node = story.node(1)

    def is_done() -> bool:
        if story.node(1) == node and not story.world.brokers[1].open:
            story.world.api.remove(story.world.pod(1))  # the eviction
        return story.node(1) != node and story.serves(1)

    return is_done


def failover(story: Scenario) -> IsDone:
    node = story.node(1)
    lose_node_of(story.world, 1)
    return lambda: story.node(1) != node and story.serves(1)


FAULTS = (
    crashes,
    has_no_node,
    is_silent,
    loses_node,
    is_paused,
    is_cordoned,
    window_closed,
    volumes_grow,
    setting_refused,
    form_refused,
)
WORK = (scale_out, watermark, scale_in, setting, new_image, new_key, node_drain, failover)

Fault = Callable[[Scenario], End]
Work = Callable[[Scenario], IsDone]

HALTED = ("RolloutHalted", "broker 2 is not healthy")
NOT_STORED = ("Degraded", "no such priority class")

WAITS: dict[tuple[Fault, Work], tuple[str, str]] = {
    # The new revision may be why a broker is down, and a bad revision must cost at most one broker.
    (crashes, new_image): HALTED,
    (crashes, new_key): HALTED,
    (has_no_node, new_image): HALTED,
    (has_no_node, new_key): HALTED,
    (is_silent, new_image): HALTED,
    # Further pods would find no node either.
    (has_no_node, watermark): ("ScalingLimited", "no machine for broker 2"),
    # The broker's WAL may hold the only copy of records, and its share of the load is unknown.
    (is_silent, scale_in): ("FencingPending", "broker 2"),
    (is_silent, watermark): ("ScalingLimited", "broker 2 is being recovered"),
    # An administrator requested these.
    (is_paused, scale_in): ("Progressing", "broker 2 is paused"),
    (is_paused, new_image): ("RolloutHalted", "2 are paused"),
    (window_closed, new_image): ("RolloutHalted", "maintenance window"),
    # A larger volume is used from the next start on; half an hour at most.
    (volumes_grow, new_image): ("RolloutHalted", "still growing"),
    # Settings change together or not at all, and a restart could shorten the retention meanwhile.
    (setting_refused, setting): ("ConfigNotApplied", "log.retention.ms"),
    (setting_refused, new_image): ("RolloutHalted", "log.retention.ms"),
    # These are part of the pod revision.
    (form_refused, new_image): NOT_STORED,
    (form_refused, new_key): NOT_STORED,
}
"""The combinations that wait by design, with the condition that reports the wait and part of its message."""


@pytest.mark.parametrize("work", WORK)
@pytest.mark.parametrize("fault", FAULTS)
def test_operation_completes_during_a_lasting_fault_or_reports_its_wait(fault: Fault, work: Work) -> None:
    story = Scenario(autoscaling={"mode": "Watermark", "minReplicas": 3, "maxReplicas": 6} if work is watermark else {})
    end = fault(story)
    story.turns(4, 15.0)
    is_done = work(story)
    if (fault, work) in WAITS:
        assert not story.comes_to(is_done, LONG_S), "it waits no more: take it out of the table"
        kind, words = WAITS[fault, work]
        reported = story.world.condition(kind)
        assert reported.get("status") == "True", story.world.status["conditions"]
        assert words in reported["message"]
    else:
        assert story.comes_to(is_done, SOON_S), story.world.status["blocked"]
    end()
    assert story.comes_to(lambda: is_done() and story.is_whole(), SOON_S), story.world.status["blocked"]
    assert story.restarts.broken == []
    # Brokers without their bucket cannot be drained.
    undrained = ("delete Pod",) if work is new_key else ()
    assert [each for each in story.world.harmed if not each.startswith(undrained)] == []


@pytest.mark.parametrize("work", [new_key, moved_bucket])
@pytest.mark.parametrize("fault", [crashes, has_no_node])
def test_deleting_pods_gives_brokers_the_new_bucket_while_another_broker_is_down(fault: Fault, work: Work) -> None:
    story = Scenario()
    fault(story)
    is_done = work(story)
    assert not story.comes_to(is_done, SOON_S)
    for node_id in OTHERS:
        (wait,) = (each for each in story.world.status["blocked"] if each["subject"] == f"broker {node_id}")
        assert wait["reason"].endswith(f"delete the pod of broker {node_id}")
        story.world.api.remove(story.world.pod(node_id))
        assert story.comes_to(partial(story.serves, node_id), UNPROVEN_WAIT_S + LONG_S), story.world.status["blocked"]
        story.turns(1, 5.0)
    assert is_done()
