"""Seeded random actions of users, machines and Kubernetes on a cluster, and the end of all faults."""

import random
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from automq_operator import names
from automq_operator.kube import InvalidError, KubeError, Object
from automq_operator.manifests.zones import bases, wanted_node_ids
from automq_operator.observe.pods import brokers as pods
from automq_operator.platforms.kubernetes.reconciler import Reconciler
from fakes.kubernetes.restarts import RestartChecker
from fakes.kubernetes.world import S3, KubeWorld

FIRST, IMAGE, MISSING = "automq/broker:0.1.0", "automq/broker:0.2.0", "automq/broker:nowhere"
TYPO = "typo.example"
DRAINED = "karpenter.sh/disrupted"
BASELINE = 937 * 125_000.0
"""Network bandwidth of the fake machines, in bytes per second."""
SKEWS_S = (0.0, 0.0, 3600.0, -3600.0)


class KilledError(Exception):
    """The simulated operator process was killed at a write."""


@dataclass
class RandomFaults:
    """A seeded sequence of faults and changes for one cluster. `history` lists them, for debugging a failure."""

    seed: int
    history: list[str] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.chance = random.Random(self.seed)
        self.zones = self.chance.choice((("a",), ("a", "b"), ("a", "b", "c")))
        self._machines = self.chance.randint(4, 7)
        self.world = KubeWorld.of(nodes=self._machines, zones=self.zones)
        spec: Object = {"brokers": {"replicas": self.chance.randint(1, 5)}}
        if self.chance.random() < 0.5:
            spec["zones"] = list(self.zones)
        if self.chance.random() < 0.25:
            spec["wal"] = {"type": "S3"}
        elif self.chance.random() < 0.3:
            spec["wal"] = {"retain": {"whenScaled": "Retain"}}
        if self.chance.random() < 0.5:
            spec["failover"] = {"restartGraceSeconds": 10, "proof": {"cloudApi": "EC2"}}
        if self.seed % 3 == 0:
            spec["failover"] = spec.get("failover", {}) | {"unattended": False}
        self.world.controllers.not_ready_after_s = 50.0 * (self.seed % 2)
        if self.chance.random() < 0.3:
            spec["autoscaling"] = {"mode": "Watermark", "minReplicas": 2, "maxReplicas": 5}
            spec["brokers"]["replicas"] = self.chance.randint(2, 5)
        self.drained: set[int] = set()
        """Brokers that an administrator drained and wants to stay drained."""
        spec["image"] = FIRST
        self._stores = 0
        """How many times the bucket has moved."""
        self._image_wanted = IMAGE
        """An image that the bucket does not deny. Images stand for keys."""
        self.world.controllers.dead_endpoints[TYPO] = 0.0
        spec["storage"] = _at(TYPO if self.chance.random() < 0.15 else self._store)
        self.history.append(f"create {spec}")
        self.world.create(**spec)
        self.restarts = RestartChecker(self.world)
        self.reconciler = self.world.operator()

    def turns(self, count: int, seconds: float) -> None:
        """Run some reconciles. A failed reconcile is retried, as in the operator."""
        for _ in range(count):
            with self.restarts.watched(self.wanted()):
                with suppress(KubeError):
                    self.world.run(self.reconciler, 1, seconds=0.0)
                self.world.pass_time(seconds)

    def happen(self) -> None:
        """Apply one random event."""
        by_users = (self._scale, self._change, self._image, self._annotate, self._pause, self._grow, self._cordon)
        by_machines = (self._power, self._power, self._replace, self._drain, self._full)
        by_pods = (self._pod, self._pod, self._crash)
        what = self.chance.choice(
            (
                *by_users,
                self._zones,
                self._restart,
                self._traffic,
                *by_machines,
                *by_pods,
                self._slow,
                self._api,
                self._refuse,
                self._quota,
                self._lag,
                self._restart_operator,
                self._cut,
                self._endpoint,
                self._move,
                self._revoke,
            )
        )
        self._tell(what)

    def work(self) -> None:
        """Apply one routine change. Faults mostly halt a rollout, whereas these changes meet it halfway."""
        by_users = (self._annotate, self._annotate, self._scale, self._pause, self._restart, self._cordon, self._zones)
        self._tell(self.chance.choice((*by_users, self._annotate, self._scale, self._drain, self._pod, self._cut)))

    def _tell(self, what: Callable[[], str]) -> None:
        at = self.world.api.now - 1.7e9
        try:
            self.history.append(f"{at:.0f} {what()}")
        except InvalidError as error:
            self.history.append(f"{at:.0f} refused: {error}")

    # --- users

    def _spec(self, part: str, **changes: Any) -> str:
        self.world.change(**{part: self.world.resource["spec"].get(part, {}) | changes})
        return f"{part} {changes}"

    def _scale(self) -> str:
        return self._spec("brokers", replicas=self.chance.randint(1, 6))

    def _change(self) -> str:
        name = self.chance.choice(("num.partitions", "automq.log.level"))
        value = str(self.chance.randint(1, 3)) if name == "num.partitions" else self.chance.choice(("info", "debug"))
        return self._spec("brokers", config={name: value})

    def _image(self) -> str:
        image = self.chance.choice((self._image_wanted, MISSING))
        self.world.controllers.missing_images = {MISSING}
        self.world.change(image=image)
        return f"image {image}"

    def _annotate(self) -> str:
        resource = self.world.resource
        resource["metadata"].setdefault("annotations", {})[names.RESTART] = str(self.world.api.now)
        self.world.api.put(resource)
        return "restart all"

    def _pause(self) -> str:
        if self.chance.random() < 0.5:
            return self._spec("brokers", paused=self.chance.sample(range(4), self.chance.randint(0, 2)))
        is_paused = self.chance.random() < 0.5
        self.world.change(paused=is_paused)
        return f"paused {is_paused}"

    def _grow(self) -> str:
        if self.world.resource["spec"]["wal"]["type"] == "S3":
            return "nothing"
        size = int(self.world.resource["spec"]["wal"]["size"][:-2]) + 1
        return self._spec("wal", size=f"{size}Gi")

    def _cordon(self) -> str:
        """Cordon a broker, as `automq cluster drain` does."""
        node_id, broker = self.chance.choice(sorted(self.world.brokers.items()) or [(0, None)])
        if broker is None:
            return "nothing"
        broker.cordoned, broker.cordoned_by = node_id not in self.drained, ""
        self.drained ^= {node_id}
        return f"drained by people: {sorted(self.drained)}"

    def _zones(self) -> str:
        if not self.world.resource["spec"]["zones"]:
            return "nothing"
        zones = self.chance.sample(self.zones, self.chance.randint(1, len(self.zones)))
        self.world.change(zones=zones)
        return f"zones {zones}"

    def _restart(self) -> str:
        pod = self._any_pod()
        if pod is None or pods.node_id_of(pod) is None:
            return "nothing"
        pod["metadata"]["annotations"] = pod["metadata"]["annotations"] | {names.RESTART_BROKER: "true"}
        return f"restart {pod['metadata']['name']}"

    def _traffic(self) -> str:
        ratio = self.chance.choice((0.1, 0.6, 0.95))
        self.world.traffic = ratio * BASELINE
        return f"utilisation {ratio}"

    # --- the bucket

    @property
    def _store(self) -> str:
        return f"store{self._stores}.example"

    def _endpoint(self) -> str:
        host = self.chance.choice((self._store, TYPO))
        self.world.change(storage=_at(host))
        return f"endpoint {host}"

    def _move(self) -> str:
        """Move the bucket permanently. Only a change of the resource helps."""
        self.world.controllers.dead_endpoints[self._store] = self.world.api.now
        self._stores += 1
        return f"the bucket moves to {self._store}"

    def _revoke(self) -> str:
        """Revoke the key permanently."""
        self.world.controllers.denied_images |= {FIRST, self._image_wanted}
        revoked, self._image_wanted = self._image_wanted, f"{self._image_wanted}.1"
        return f"the bucket denies {revoked}"

    # --- machines

    def _nodes(self) -> list[str]:
        return [each["metadata"]["name"] for each in self.world.api.of("Node")]

    def _power(self) -> str:
        controllers, name = self.world.controllers, self.chance.choice(self._nodes())
        if name in controllers.dead | controllers.frozen:
            if name in controllers.dead and self.chance.random() < 0.3:
                controllers.taint(name, names.OUT_OF_SERVICE)
                return f"{name} is declared out of service"
            controllers.boot_node(name)
            return f"{name} is back"
        if self.chance.random() < 0.6:
            controllers.kill_node(name)
            return f"{name} is off"
        controllers.freeze_node(name)
        return f"{name} is cut off"

    def _drain(self) -> str:
        name = self.chance.choice(self._nodes())
        node = self.world.controllers.node(name)
        if node["spec"].get("taints"):
            node["spec"]["taints"] = [each for each in node["spec"]["taints"] if each["key"] != DRAINED]
            return f"{name} stays"
        self.world.controllers.taint(name, DRAINED)
        return f"{name} is to leave"

    def _full(self) -> str:
        self.world.controllers.full ^= {self.chance.choice(self._nodes())}
        return f"full: {sorted(self.world.controllers.full)}"

    def _replace(self) -> str:
        """Remove a machine permanently, and add another in its zone."""
        name = self.chance.choice(self._nodes())
        zone = self.world.controllers.node(name)["metadata"]["labels"][names.TOPOLOGY_ZONE]
        self.world.controllers.kill_node(name)
        self.world.controllers.delete_node(name)
        self._machines += 1
        self.world.controllers.add_node(f"n{self._machines}", zone)
        return f"n{self._machines} comes in place of {name}"

    def _slow(self) -> str:
        controllers = self.world.controllers
        controllers.is_resizing, controllers.is_reclaiming = self.chance.random() < 0.5, self.chance.random() < 0.5
        return f"volumes grow: {controllers.is_resizing}, disks can be deleted: {controllers.is_reclaiming}"

    # --- Kubernetes

    def _any_pod(self) -> Object | None:
        found = [each for each in self.world.api.of("Pod") if each["spec"].get("nodeName")]
        return self.chance.choice(found) if found else None

    def _pod(self) -> str:
        pod = self._any_pod()
        if pod is None:
            return "nothing"
        name = pod["metadata"]["name"]
        if self.chance.random() < 0.4 and pods.node_id_of(pod) is not None:
            self.world.controllers.disrupted[pod["metadata"]["uid"]] = "EvictionByEvictionAPI"
            return f"{name} is about to be evicted"
        self.world.api.remove(pod)
        return f"{name} is deleted"

    def _crash(self) -> str:
        pod = self._any_pod()
        if pod is not None and pods.node_id_of(pod) is not None:
            self.world.controllers.crashing ^= {pod["metadata"]["name"]}
        return f"crashing: {sorted(self.world.controllers.crashing)}"

    def _api(self) -> str:
        self.world.api.fault_rate = self.chance.choice((0.0, 0.3))
        return f"calls fail: {self.world.api.fault_rate}"

    def _refuse(self) -> str:
        """Make the API server reject the pod template, as it does for requests above the limits."""
        self.world.api.denied ^= {("apply", "StatefulSet")}
        return f"refused: {sorted(self.world.api.denied)}"

    def _quota(self) -> str:
        """Switch a quota that refuses all new pods on or off."""
        controllers = self.world.controllers
        controllers.cores_max = None if controllers.cores_max is not None else -1
        return f"pods are refused: {controllers.cores_max is not None}"

    def _lag(self) -> str:
        controllers = self.world.controllers
        controllers.is_careful, controllers.has_driver = self.chance.random() < 0.5, self.chance.random() < 0.5
        return f"stuck pods stay: {controllers.is_careful}, volumes are made: {controllers.has_driver}"

    def _restart_operator(self) -> str:
        skew_s = self.chance.choice(SKEWS_S)
        self.reconciler: Reconciler = self.world.operator(ahead_s=skew_s)
        return f"another operator, its clock is ahead by {skew_s:.0f} s"

    def _cut(self) -> str:
        """Kill the operator at one of its next writes, and start another."""
        left = self.chance.randint(0, 6)
        watch = self.world.api.before_write

        def count(*call: Any) -> None:
            nonlocal left
            left -= 1
            if left < 0:
                raise KilledError
            if watch is not None:
                watch(*call)

        self.world.api.before_write = count
        try:
            self.turns(3, 5.0)
        except KilledError:
            pass
        self.world.api.before_write = watch
        self.reconciler = self.world.operator()
        return "the operator was killed in the middle"

    # --- the end

    def heal(self, lasting: float) -> None:
        """End all faults. The users' changes stay, except for a nonexistent image, key or endpoint.

        `lasting` is the probability that a fault which needs no fix stays: a node that is cordoned, full or proven
        dead, or volumes that cannot grow. Each zone then gets a machine with free capacity.
        """
        world, controllers = self.world, self.world.controllers
        self.history.append(f"{world.api.now - 1.7e9:.0f} faults end")
        world.api.fault_rate, world.api.denied = 0.0, frozenset()
        controllers.crashing, controllers.disrupted = set(), {}
        controllers.is_resizing |= self.chance.random() >= lasting
        controllers.is_reclaiming = controllers.has_driver = True
        controllers.cores_max = None
        world.traffic = 0.6 * BASELINE
        for name in self._nodes():
            if self.chance.random() >= lasting or self._is_in_doubt(name):
                self._mend(name)
            else:
                self.history.append(f"{name} stays as it is")
        for number, zone in enumerate(self.zones if lasting else (), start=self._machines + 1):
            controllers.add_node(f"n{number}", zone)
        wanted = world.resource["spec"]["brokers"] | {"paused": []}
        is_bad = world.resource["spec"].get("image") in {MISSING, *controllers.denied_images}
        image = {"image": self._image_wanted} if is_bad else {}
        world.change(paused=False, brokers=wanted, storage=_at(self._store), **image)

    def _is_in_doubt(self, name: str) -> bool:
        """Whether the node needs an administrator: it is unresponsive without proof of death, or is back despite such
        proof.
        """
        controllers = self.world.controllers
        taints = controllers.node(name)["spec"].get("taints", ())
        is_declared = any(each["key"] == names.OUT_OF_SERVICE for each in taints)
        if name in controllers.dead:
            return not is_declared and self.world.resource["spec"]["failover"]["proof"].get("cloudApi") != "EC2"
        return is_declared or name in controllers.frozen

    def _mend(self, name: str) -> None:
        controllers = self.world.controllers
        if name in controllers.dead | controllers.frozen:
            controllers.boot_node(name)
        controllers.full.discard(name)
        controllers.node(name)["spec"]["taints"] = []

    def lift_awaited_cordon(self) -> None:
        """Lift a manual cordon in the only wait that needs an administrator, and check that the status names the cordons.

        In that wait, every remaining broker is cordoned manually and the departing brokers hold the partitions. The
        operator could only override the administrator or leave partitions unserved.
        """
        world, staying = self.world, sorted(self.wanted())
        serving = {node_id for node_id, each in world.brokers.items() if each.status == "ACTIVE" and each.open}
        asked = f"lift the cordon of broker {' or '.join(map(str, staying))}"
        is_asked = world.condition("Progressing").get("message", "").endswith(asked)
        if is_asked and self.drained.issuperset(staying) and serving.difference(staying):
            world.brokers[staying[0]].cordoned = False
            self.drained.remove(staying[0])
            self.history.append(f"{world.api.now - 1.7e9:.0f} as asked, people lift the cordon of {staying[0]}")

    def wanted(self) -> set[int]:
        """Return the brokers that should run."""
        spec, status = self.world.resource["spec"], self.world.status
        desired = status.get("scaling", {}).get("desired") if spec["autoscaling"]["mode"] == "Watermark" else None
        first = bases(spec["zones"], {each["name"]: each["base"] for each in status.get("zones", ())})
        return set(wanted_node_ids(desired or spec["brokers"]["replicas"], spec["zones"], first))

    def leaving(self) -> set[int]:
        """Return the desired brokers to be drained because their nodes are cordoned; none if no other can take partitions."""
        tainted = {each["metadata"]["name"] for each in self.world.api.of("Node") if each["spec"].get("taints")}
        there = {pods.node_id_of(each) for each in self.world.api.of("Pod") if each["spec"].get("nodeName") in tainted}
        return self.wanted() & there if self.wanted() - there - self.drained else set()


def _at(host: str) -> Object:
    return {"s3": S3 | {"endpoint": f"http://{host}:9000"}}
