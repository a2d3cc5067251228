"""From every state that users, machines and Kubernetes bring about, a cluster comes to what its resource says, in bounded time.

People help in one case alone: `Mishaps.lift_awaited_cordon`. One more seed of one's own: `Mishaps(seed)`; `told` has its story.
"""

import pytest
from automq_operator.kube import Object
from twins.kube_mishaps import Mishaps
from unit_operator.test_kubernetes_admission import refuse_adopters

EVENTS = 12
TURNS_MAX = 400


def always_pull(obj: Object) -> None:
    if obj["kind"] == "StatefulSet":
        obj["spec"]["template"]["spec"]["containers"][0]["imagePullPolicy"] = "Always"


def play(seed: int, *, has_policies: bool = False) -> int:
    """Reconciles that it took after the last fault."""
    story = Mishaps(seed)
    if has_policies:
        story.world.api.before_apply, story.world.api.before_create = always_pull, refuse_adopters
    story.turns(10, 3.0)
    for _ in range(EVENTS):
        story.happen()
        story.turns(story.chance.randint(1, 8), 5.0)
    story.heal()
    quiet = 0
    for turn in range(TURNS_MAX):
        writes = len(story.world.api.writes)
        story.turns(1, 5.0)
        quiet = quiet + 1 if not story.lack() and len(story.world.api.writes) == writes else 0
        if len(story.world.api.writes) == writes:
            story.lift_awaited_cordon()
        if quiet == 5:
            harmed = [each for each in story.world.harmed if not each.startswith("delete Pod")]
            assert harmed == [], story.told
            end(story)
            return turn
    last = story.world.api.writes[-8:]
    waits = f"{story.world.status['blocked']} {story.world.condition('Progressing').get('message')}"
    raise AssertionError("\n".join((*story.told, story.lack(), waits, str(last))))


def end(story: Mishaps) -> None:
    """The resource is deleted, and goes with all that belongs to it."""
    story.world.api.remove(story.world.resource)
    for _ in range(30):
        story.turns(1, 5.0)
        if not story.world.api.of("AutoMQCluster") and not story.world.api.of("Pod"):
            return
    raise AssertionError("\n".join((*story.told, f"it does not end: {story.world.status['blocked']}")))


@pytest.mark.parametrize("seed", [*range(12), 2111, 2154, 3100])
def test_once_faults_end_a_cluster_is_what_its_resource_says(seed: int) -> None:
    play(seed)


def test_also_beside_admission_policies_which_never_end() -> None:
    play(12, has_policies=True)
