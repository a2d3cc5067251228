"""A cluster converges to its spec in bounded time from every state that users, machines and Kubernetes cause.

Restarts on the way must pass the restart checker. Cordoned, full and dead nodes may stay for ever. The only manual help
is `lift_awaited_cordon`. To try another seed, pass it to `RandomFaults`, whose history lists the events.
"""

from collections.abc import Callable

import pytest
from automq_operator import names
from automq_operator.kube import Object
from automq_operator.observe.pods import brokers as pods
from fakes.kubernetes.random_faults import RandomFaults
from unit_operator.kubernetes.api.support import refuse_adopters

EVENTS = 12
SECONDS_MAX = 2000.0
GROWING_S = 1800.0
"""Seconds that a rollout waits for volumes that do not grow."""


def always_pull(obj: Object) -> None:
    if obj["kind"] == "StatefulSet":
        obj["spec"]["template"]["spec"]["containers"][0]["imagePullPolicy"] = "Always"


def play(
    seed: int,
    *,
    has_policies: bool = False,
    lasting: float = 0.7,
    event: Callable[[RandomFaults], None] = RandomFaults.happen,
) -> None:
    """Run one random scenario, from the cluster's creation to its deletion."""
    story = RandomFaults(seed)
    if has_policies:
        story.world.api.before_apply, story.world.api.before_create = always_pull, refuse_adopters
    story.turns(10, 3.0)
    for _ in range(EVENTS):
        event(story)
        story.turns(story.chance.randint(1, 8), 5.0)
    story.heal(lasting)
    quiet, seconds, deadline = 0, 5.0, story.world.api.now + SECONDS_MAX
    deadline += 0.0 if story.world.controllers.is_resizing else GROWING_S
    while story.world.api.now < deadline:
        writes = len(story.world.api.writes)
        story.turns(1, seconds)
        # Time passes faster while the operator only waits.
        seconds = min(seconds + 12.0, 50.0) if len(story.world.api.writes) == writes else 5.0
        quiet = quiet + 1 if not lack(story) and len(story.world.api.writes) == writes else 0
        if len(story.world.api.writes) == writes:
            story.lift_awaited_cordon()
        if quiet == 5:
            harmed = [each for each in story.world.harmed if not each.startswith("delete Pod")]
            assert harmed + story.restarts.broken == [], "\n".join((*story.history, *harmed, *story.restarts.broken))
            end(story)
            return
    last = story.world.api.writes[-8:]
    waits = f"{story.world.status['blocked']} {story.world.condition('Progressing').get('message')}"
    raise AssertionError("\n".join((*story.history, lack(story), waits, str(last))))


def lack(story: RandomFaults) -> str:
    """Return how the cluster still differs from its spec, or "" if it has converged."""
    world = story.world
    found = {pods.node_id_of(each): each for each in world.api.of("Pod")}
    wanted, empty = story.wanted(), story.drained | story.leaving()
    if found.keys() != wanted:
        return f"brokers {sorted(wanted)} are wanted, there are {sorted(map(str, found))}"
    used = [each["spec"]["template"] for each in world.api.of("StatefulSet") if each["spec"]["replicas"]]
    revisions = {each["metadata"]["annotations"][names.REVISION] for each in used}
    for node_id, pod in found.items():
        broker = world.brokers.get(node_id)
        if broker is None or broker.status != "ACTIVE" or broker.cordoned != (node_id in empty):
            return f"broker {node_id} is not as it is to be: {broker}, drained by people: {sorted(story.drained)}"
        if not broker.open and not broker.cordoned:
            return f"broker {node_id} has no partitions: {broker}"
        if {pod["metadata"]["annotations"][names.REVISION]} != revisions:
            return f"broker {node_id} is on an old revision"
    if missed := [
        node_id for node_id, each in world.brokers.items() if node_id not in found and each.status != "STOPPED"
    ]:
        return f"brokers {missed} are gone, and the cluster still misses them"
    conditions = {each["type"]: each["status"] for each in world.status["conditions"]}
    progressing = str(bool(story.leaving()))  # the condition names a drained broker
    if (conditions["Ready"], conditions["Progressing"], conditions["Degraded"]) != ("True", progressing, "False"):
        return f"conditions {world.status['conditions']}"
    return ""


def end(story: RandomFaults) -> None:
    """Delete the resource and check that all its objects are deleted. A machine may stop at that moment."""
    if story.world.resource["spec"]["failover"]["proof"].get("cloudApi") == "EC2":
        story.world.controllers.kill_node(story.world.api.of("Pod")[0]["spec"]["nodeName"])
    story.world.api.remove(story.world.resource)
    for _ in range(30):
        story.world.run(story.reconciler, 1, seconds=0.0)
        story.world.pass_time(5.0)
        if not story.world.api.of("AutoMQCluster") and not story.world.api.of("Pod"):
            return
    raise AssertionError("\n".join((*story.history, f"it does not end: {story.world.status['blocked']}")))


@pytest.mark.sampled(1)
@pytest.mark.parametrize("seed", range(12))
def test_cluster_converges_once_faults_end(seed: int) -> None:
    play(seed)


@pytest.mark.thorough
@pytest.mark.parametrize("seed", [2111, 2154, 3100])
def test_cluster_converges_when_every_machine_comes_back(seed: int) -> None:
    play(seed, lasting=0.0)


@pytest.mark.thorough
def test_cluster_converges_when_changes_interrupt_rollouts() -> None:
    play(7006, event=RandomFaults.work)


@pytest.mark.thorough
def test_cluster_converges_under_permanent_admission_policies() -> None:
    play(12, has_policies=True)
