"""The default image name is never pulled, because it does not belong to the project on Docker Hub."""

import pytest
from fakes.kubernetes.world import KubeWorld


def policies(world: KubeWorld) -> set[str]:
    return {each["spec"]["containers"][0]["imagePullPolicy"] for each in world.api.of("Pod")}


@pytest.mark.parametrize(
    ("spec", "policy"),
    [
        ({}, "Never"),
        ({"imagePullPolicy": "Always"}, "Never"),
        ({"image": "automq/broker"}, "Never"),
        ({"image": f"automq/broker@sha256:{'0' * 64}"}, "Never"),
        ({"image": "registry.example:5000/automq/broker:1"}, "IfNotPresent"),
        ({"image": "docker.io/automq/broker:1", "imagePullPolicy": "Always"}, "Always"),
    ],
)
def test_the_default_name_is_never_pulled_and_other_images_have_the_policy_of_the_spec(spec, policy) -> None:
    world = KubeWorld.of()
    world.create(**spec)
    world.settle(world.operator())
    assert policies(world) == {policy}


@pytest.mark.parametrize(("image", "is_advised"), [("automq/broker:0.2.0", True), ("registry.example/broker:1", False)])
def test_the_status_says_what_to_set_when_a_node_lacks_the_default_image(image, is_advised) -> None:
    world = KubeWorld.of()
    world.controllers.missing_images = {image}
    world.create(image=image, imagePullPolicy="Never")
    world.run(world.operator(), 20)
    ready = world.condition("Ready")
    assert ready["reason"] == "ErrImageNeverPull"
    assert ("set brokerImage.registry" in ready["message"]) == is_advised
