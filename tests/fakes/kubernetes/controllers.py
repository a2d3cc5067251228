"""Fake Kubernetes controllers: StatefulSets, scheduler, volumes, attachments and kubelets. One `step` is one pass.

The rules were observed on Kubernetes 1.34. A ReadWriteOncePod PVC admits one scheduled pod. A volume is attached to one
node. A node that is not ready confirms nothing, so its pods and attachments stay until they are removed by force.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from math import inf

from automq_operator import names
from automq_operator.kube import Object
from automq_operator.manifests import config
from automq_operator.manifests.blocker import is_blocker
from automq_operator.observe.fields import seconds
from automq_operator.observe.nodes import leases
from fakes.kubernetes.api import FakeKubeApi, copied

_ADOPTERS_FIRST = {names.ADOPTER: 0}


@dataclass(slots=True)
class Controllers:
    """The controllers of one fake cluster. `dead` nodes are powered off, and `frozen` nodes run but do not respond."""

    api: FakeKubeApi
    dead: set[str] = field(default_factory=set)
    frozen: set[str] = field(default_factory=set)
    not_ready_after_s: float = 0.0
    """How long a dead or frozen node still looks Ready. Kubernetes' default is 50 s."""
    silent_since: dict[str, float] = field(default_factory=dict)
    """The dead and frozen nodes that still look Ready."""
    holding: set[str] = field(default_factory=set)
    """Nodes whose machine keeps its disks open, so that only a forced detach completes."""
    forced: list[tuple[str, str]] = field(default_factory=list)
    """The PV and the node of each forced detach."""
    forced_at: dict[tuple[str, str], float] = field(default_factory=dict)
    """When each of them was first requested."""
    templates: dict[str, tuple[Object, Object]] = field(default_factory=dict)
    """StatefulSet uid to the current and the new pod template."""
    removed: dict[str, float] = field(default_factory=dict)
    """Deleted nodes, with the time of their deletion."""
    exit_codes: dict[str, int] = field(default_factory=dict)
    """The exit code of containers, by node."""
    pod_network: str = "10.0.0."
    """The prefix of the pods' addresses."""
    is_quick: bool = False
    """Whether a pod disappears as soon as its container has exited."""
    is_resizing: bool = True
    """Whether file systems grow with their volumes."""
    is_reclaiming: bool = True
    """Whether disks can be deleted."""
    detach_s: float = 0.0
    """How long the attacher's finalizer keeps an attachment that was deleted, or that was forced from a hung node."""
    attach_s: float = 0.0
    """How long a pod waits for a new attachment."""
    full: set[str] = field(default_factory=set)
    """Nodes without room for one more pod."""
    tight: set[str] = field(default_factory=set)
    """Nodes with 100m of CPU left."""
    unplaceable: set[str] = field(default_factory=set)
    """Unschedulable pods, as when their volume's zone has no capacity."""
    crashing: set[str] = field(default_factory=set)
    """Pods whose container does not stay up."""
    disrupted: dict[str, str] = field(default_factory=dict)
    """Pods with a termination notice, and its reason."""
    missing_images: set[str] = field(default_factory=set)
    """Images that no registry has."""
    hanging_images: set[str] = field(default_factory=set)
    """Images whose broker runs but never registers, like one that waits for a bucket at a wrong address."""
    unready_images: set[str] = field(default_factory=set)
    """Images whose broker serves and fails its probes."""
    denied_images: set[str] = field(default_factory=set)
    """Images whose brokers the bucket denies, as with a revoked key.

    Running brokers are unready and can neither be drained nor stop gracefully. Other brokers exit at each start.
    """
    dead_endpoints: dict[str, float] = field(default_factory=dict)
    """Host names at which no bucket answers, and since when. Brokers that ran by then stay ready; later ones wait for it."""
    injected: Object | None = None
    """The state in which an injected init container of new pods stays."""
    admitted: set[str] = field(default_factory=set)
    """Uids of the pods that the injecting webhook has seen."""
    missing_secrets: set[str] = field(default_factory=set)
    """Secrets that do not exist."""
    missing_classes: set[str] = field(default_factory=set)
    """StorageClasses that are not there; "" is the default one."""
    driver: str = "ebs.csi.aws.com"
    disk_zones: dict[str, list[str]] = field(default_factory=dict)
    """The zones of a new volume, by the zone of its first pod. Without an entry, the volume is zonal."""
    has_driver: bool = True
    """Whether a provisioner creates the requested volumes."""
    cores_max: int | None = None
    """What a LimitRange allows a container."""
    cores_quota: int | None = None
    """What a ResourceQuota allows all pods together, those without a node included."""
    is_careful: bool = False
    """Whether a StatefulSet recreates no pod while one of its pods is unready, as in early patches of 1.35."""
    start: Callable[[Object], str] = lambda _: ""
    """A hook that starts a pod's process. It returns the process's error line, or "" if it runs."""

    def add_node(self, name: str, zone: str) -> None:
        """Add a Ready node."""
        labels = {names.TOPOLOGY_ZONE: zone, "kubernetes.io/hostname": name, names.INSTANCE_TYPE: "m7g.large"}
        labels["topology.ebs.csi.aws.com/zone"] = zone
        self.api.put(
            {
                "apiVersion": "v1",
                "kind": "Node",
                "metadata": {"name": name, "labels": labels},
                "spec": {"providerID": f"aws:///eu-central-1{zone}/i-{name.removeprefix('n')}"},
                "status": {"conditions": [self._ready()]},
            }
        )

    def _renew_leases(self) -> None:
        """Renew each responsive node's Lease every 10 s, and mark nodes NotReady that have been silent for long."""
        for name in [
            each for each, since in self.silent_since.items() if self.api.now - since >= self.not_ready_after_s
        ]:
            self._mark_unready(name)
        for name in (each["metadata"]["name"] for each in self.api.of("Node")):
            lease = self.api.objects.get(key := ("Lease", leases.NAMESPACE, name))
            if self._is_up(name) and (lease is None or self.api.now - seconds(lease["spec"]["renewTime"]) >= 10):
                metadata = {"name": name, "namespace": leases.NAMESPACE, "managedFields": [{"time": self.api.stamp()}]}
                spec = {"renewTime": self.api.stamp(), "leaseDurationSeconds": 40}
                self.api.objects[key] = {"kind": "Lease", "metadata": metadata, "spec": spec}

    def node(self, name: str) -> Object:
        """Return the stored Node object, not a copy."""
        return self.api.objects["Node", "", name]

    def kill_node(self, name: str) -> None:
        """Power the node off. Its processes stop, and Kubernetes does not learn why."""
        self.dead.add(name)
        self._unready(name)

    def freeze_node(self, name: str) -> None:
        """Make the node unresponsive while its processes keep running."""
        self.frozen.add(name)
        self._unready(name)

    def boot_node(self, name: str) -> None:
        """Make the node respond again. If it was off, its containers restart, except adopters."""
        for pod in [each for each in self.api.of("Pod") if each["spec"].get("nodeName") == name]:
            containers = pod["status"].get("containerStatuses") or [{"state": {}}]
            if name in self.dead and "running" in containers[0]["state"]:
                if pod["spec"].get("restartPolicy") == "Never":
                    self.finish(pod, 137)
                else:
                    self._end(pod, 137)
                    pod["status"]["containerStatuses"][0]["restartCount"] += 1
        if name in self.dead:
            self.node(name)["status"]["nodeInfo"] = {"bootID": self.api.stamp()}
        self.dead.discard(name)
        self.frozen.discard(name)
        self.holding.discard(name)
        self.silent_since.pop(name, None)
        self.node(name)["status"]["conditions"] = [self._ready()]

    def _ready(self) -> Object:
        times = dict.fromkeys(("lastTransitionTime", "lastHeartbeatTime"), self.api.stamp())
        return {"type": "Ready", "status": "True", **times}

    def delete_node(self, name: str) -> None:
        """Delete only the Node object. The machine's processes keep running."""
        self.api.remove(self.node(name))
        self.api.objects.pop(("Lease", leases.NAMESPACE, name), None)
        self.silent_since.pop(name, None)
        self.removed[name] = self.api.now

    def _collect_garbage(self) -> None:
        """Imitate PodGC: delete pods of deleted nodes after the quarantine, and terminating pods of out-of-service nodes at
        once.
        """
        for pod in self.api.of("Pod"):
            node = pod["spec"].get("nodeName")
            if node in self.removed and self.api.now - self.removed[node] > 40:
                self.api.remove(pod, is_forced=True)

    def _unready(self, name: str) -> None:
        self.silent_since[name] = self.api.now
        if not self.not_ready_after_s:
            self._mark_unready(name)

    def _mark_unready(self, name: str) -> None:
        del self.silent_since[name]
        self.node(name)["status"]["conditions"] = [
            {"type": "Ready", "status": "Unknown", "lastTransitionTime": self.api.stamp()}
        ]

    def taint(self, name: str, key: str) -> None:
        """Add a taint, as an administrator does."""
        self.node(name)["spec"].setdefault("taints", []).append({"key": key, "effect": "NoExecute"})

    def delay_like_ebs(self) -> None:
        """Move volumes as slowly as EBS: its driver notices a detach of 10 s after 12 s, and an attach of 5 s after 6 s."""
        self.detach_s, self.attach_s = 12.0, 6.0
        self._detach()

    def step(self) -> None:
        """Run each controller once."""
        self._renew_leases()
        for each in self.api.of("StatefulSet"):
            self._stateful_set(each)
        self._schedule()
        if self.holding:
            self._detach()
        self._attach()
        self._detach()
        self._collect_garbage()
        for pod in self.api.of("Pod"):
            if pod["metadata"].get("labels", {}).get(names.NAME_LABEL) != names.job_selector("")[names.NAME_LABEL]:
                self._inject(pod)  # tests run the pods of Jobs themselves, with fakes.kubernetes.jobs
                self._kubelet(pod)
        for claim in self.api.of("PersistentVolumeClaim"):
            self._expand(claim)
            self._protect(claim)
        self._reclaim()

    def complain(self, about: Object, reason: str, note: str) -> None:
        """Write an Event as Kubernetes' controllers do: a repetition reuses the same object."""
        metadata = about["metadata"]
        event = {
            "apiVersion": "events.k8s.io/v1",
            "kind": "Event",
            "metadata": {"name": f"{metadata['name']}.{reason}", "namespace": metadata["namespace"]},
            "type": "Warning",
            "reason": reason,
            "note": note,
            "regarding": {"kind": about["kind"], "name": metadata["name"], "uid": metadata["uid"]},
            "deprecatedLastTimestamp": self.api.stamp(),
        }
        self.api.objects["Event", metadata["namespace"], event["metadata"]["name"]] = event

    # --- StatefulSets

    def _stateful_set(self, stateful_set: Object) -> None:
        spec, uid = stateful_set["spec"], stateful_set["metadata"]["uid"]
        current, newest = self.templates.get(uid, (None, None))
        if newest != spec["template"]:
            newest = copied(spec["template"])
        current = current or newest
        self.templates[uid] = (current, newest)
        self._adopt(stateful_set)
        pods = {each["metadata"]["name"]: each for each in self.api.of("Pod") if _is_owned(each, uid)}
        start, replicas = spec["ordinals"]["start"], spec["replicas"]
        strategy = spec["updateStrategy"]
        is_rolling = strategy["type"] == "RollingUpdate"
        partition = start + strategy["rollingUpdate"]["partition"] if is_rolling else 0
        wanted = {f"{stateful_set['metadata']['name']}-{start + each}": start + each for each in range(replicas)}
        for name, ordinal in wanted.items():
            if name not in pods:
                self._create(stateful_set, name, ordinal, is_new=ordinal >= partition)
            elif not pods[name]["spec"].get("nodeName"):
                self._make_claims(stateful_set, name)
        # A pod that cannot be created ends the controller's pass, so it deletes no pod for a scale-in or an update.
        is_complete = wanted.keys() <= {each["metadata"]["name"] for each in self.api.of("Pod") if _is_owned(each, uid)}
        for name, pod in pods.items():
            if is_complete and name not in wanted:
                self.api.remove(pod)
        if is_complete and is_rolling:
            self._roll(stateful_set, pods, wanted, partition)
        alive = [each for each in self.api.of("Pod") if _is_owned(each, uid)]
        revision = spec["template"]["metadata"]["annotations"][names.REVISION]
        updated = [each for each in alive if each["metadata"]["annotations"][names.REVISION] == revision]
        # An update is complete only once every pod is ready on the new revision, and never under OnDelete.
        if is_rolling and len(alive) == sum(map(_is_ready, updated)) == replicas:
            current = newest
            self.templates[uid] = (current, newest)
        stateful_set["status"] = {
            "replicas": len(alive),
            "readyReplicas": sum(map(_is_ready, alive)),
            "currentRevision": current["metadata"]["annotations"][names.REVISION],
            "updateRevision": revision,
        }

    def _adopt(self, stateful_set: Object) -> None:
        """Adopt ownerless pods with the StatefulSet's name and labels, including those beyond its replica count."""
        chosen = stateful_set["spec"]["selector"]["matchLabels"].items()
        for metadata in (each["metadata"] for each in self.api.of("Pod")):
            is_free = not metadata.get("ownerReferences") and "deletionTimestamp" not in metadata
            prefix, _, ordinal = metadata["name"].rpartition("-")
            is_named = prefix == stateful_set["metadata"]["name"] and ordinal.isdigit()
            if is_free and is_named and chosen <= metadata.get("labels", {}).items():
                metadata["ownerReferences"] = [_as_owner(stateful_set)]

    def _roll(self, stateful_set: Object, pods: dict[str, Object], wanted: dict[str, int], partition: int) -> None:
        revision = stateful_set["spec"]["template"]["metadata"]["annotations"][names.REVISION]
        if self.is_careful and not all(map(_is_ready, pods.values())):
            return
        for name, ordinal in sorted(wanted.items(), key=lambda each: -each[1]):
            pod = pods.get(name)
            if ordinal < partition or pod is None:
                continue
            if pod["metadata"]["annotations"][names.REVISION] != revision:
                self.api.remove(pod)
                return
            if not _is_ready(pod):
                return

    def _create(self, stateful_set: Object, name: str, ordinal: int, *, is_new: bool) -> None:
        metadata = stateful_set["metadata"]
        template = copied(self.templates[metadata["uid"]][is_new])
        space = metadata["namespace"]
        if ("Pod", space, name) in self.api.objects:
            self.complain(stateful_set, "FailedCreate", f'failed error: pods "{name}" already exists')
            return
        pod_spec = template["spec"]
        for claim in self._make_claims(stateful_set, name):
            volume = {"name": names.CLAIM, "persistentVolumeClaim": {"claimName": claim}}
            pod_spec["volumes"] = [*pod_spec["volumes"], volume]
        if self.cores_max is not None and _cores(template) > self.cores_max:
            refusal = f'pods "{name}" is forbidden: maximum cpu usage per Container is {self.cores_max}'
            self.complain(stateful_set, "FailedCreate", f"create Pod {name} in StatefulSet failed error: {refusal}")
            return
        if self.cores_quota is not None and sum(map(_cores, [template, *self.api.of("Pod")])) > self.cores_quota:
            self.complain(stateful_set, "FailedCreate", f'failed error: pods "{name}" is forbidden: exceeded quota')
            return
        labels = template["metadata"]["labels"] | {names.POD_INDEX: str(ordinal), names.POD_NAME: name}
        labels["controller-revision-hash"] = template["metadata"]["annotations"][names.REVISION]
        self.api.put(
            {
                "apiVersion": "v1",
                "kind": "Pod",
                "metadata": {
                    "name": name,
                    "namespace": space,
                    "labels": labels,
                    "annotations": template["metadata"]["annotations"],
                    "ownerReferences": [_as_owner(stateful_set)],
                },
                "spec": pod_spec,
                "status": {"phase": "Pending"},
            }
        )

    def _make_claims(self, stateful_set: Object, pod: str) -> list[str]:
        """Create the missing PVCs of a pod, and return the names of all its PVCs."""
        found = []
        for each in stateful_set["spec"].get("volumeClaimTemplates") or ():
            claim, space = f"{each['metadata']['name']}-{pod}", stateful_set["metadata"]["namespace"]
            if ("PersistentVolumeClaim", space, claim) not in self.api.objects:
                form = copied(each)
                labels = form["metadata"].get("labels", {}) | stateful_set["spec"]["selector"]["matchLabels"]
                form["metadata"] = {"name": claim, "namespace": space, "labels": labels}
                self.api.put(form)
            found.append(claim)
        return found

    # --- scheduler and volumes

    def _schedule(self) -> None:
        pods = [each for each in self.api.of("Pod") if not each["spec"].get("nodeName")]
        pods.sort(key=lambda each: _ADOPTERS_FIRST.get(each["metadata"]["labels"]["app.kubernetes.io/component"], 1))
        for pod in pods:
            pod["status"].setdefault("phase", "Pending")
            if "deletionTimestamp" in pod["metadata"]:
                continue
            claim = self._claim(pod)
            if not self.has_driver and claim is not None and not claim["spec"].get("volumeName"):
                provisioner = {"volume.kubernetes.io/storage-provisioner": "ebs.csi.aws.com"}
                claim["metadata"]["annotations"] = provisioner
                continue
            node, why = self._place(pod)
            if node:
                pod["spec"]["nodeName"] = node
                self._bind(pod, node)
            condition = {"type": "PodScheduled", "status": "True" if node else "False", "message": why}
            condition |= {"lastTransitionTime": self.api.stamp()} if node else {"reason": "Unschedulable"}
            pod["status"]["conditions"] = [condition]

    def _place(self, pod: Object) -> tuple[str, str]:
        if self.tight and all(self._lacks_cpu(pod, each) for each in _named_nodes(pod)):
            return "", "0 nodes are available: 1 Insufficient cpu"
        if not self._has_claim(pod):
            return self._node_for(pod, [])
        claim = self._claim(pod)
        holders = [
            each
            for each in self.api.of("Pod")
            if each["spec"].get("nodeName")
            and each["status"].get("phase") not in ("Succeeded", "Failed")
            and self._claim(each) is claim
        ]
        if claim is not None and holders:
            return "", "node has pod using PersistentVolumeClaim with the same name and ReadWriteOncePod access mode"
        if claim is None or "deletionTimestamp" in claim["metadata"]:
            return "", "persistentvolumeclaim not found or being deleted"
        if claim["spec"].get("storageClassName", "") in self.missing_classes and not claim["spec"].get("volumeName"):
            if name := claim["spec"].get("storageClassName"):
                self.complain(claim, "ProvisioningFailed", f'storageclass.storage.k8s.io "{name}" not found')
            return "", "pod has unbound immediate PersistentVolumeClaims"
        return self._node_for(pod, self._zones(claim))

    def _lacks_cpu(self, pod: Object, node: str) -> bool:
        return node in self.tight and pod["spec"]["containers"][0]["resources"]["requests"]["cpu"] != "100m"

    def _node_for(self, pod: Object, zones: list[str]) -> tuple[str, str]:
        load = {each["metadata"]["name"]: 0 for each in self.api.of("Node")}
        for each in self.api.of("Pod"):
            if each["spec"].get("nodeName") in load:
                load[each["spec"]["nodeName"]] += 1
        for name in sorted(load, key=lambda each: (load[each], each)):
            node = self.node(name)
            labels = node["metadata"]["labels"]
            chosen = pod["spec"].get("nodeSelector", {})
            is_free = self._looks_up(name) and name not in self.full and not node["spec"].get("taints")
            is_free = is_free and not _is_too_large(pod) and not self._lacks_cpu(pod, name)
            is_free = is_free and pod["metadata"]["name"] not in self.unplaceable
            fits = is_free and chosen.items() <= labels.items() and (not zones or labels[names.TOPOLOGY_ZONE] in zones)
            if fits and _is_allowed(pod, name, labels) and not self._is_repelled(pod, name):
                return name, ""
        return "", "0 nodes are available"

    def _is_repelled(self, pod: Object, node: str) -> bool:
        """Whether the required anti-affinity of an unfinished pod on the node selects this pod."""
        there = (each for each in self.api.of("Pod") if each["spec"].get("nodeName") == node and not _is_over(each))
        rules = (each["spec"].get("affinity", {}).get("podAntiAffinity", {}) for each in there)
        terms = (term for each in rules for term in each.get("requiredDuringSchedulingIgnoredDuringExecution", ()))
        chosen = (term["labelSelector"].get("matchLabels") for term in terms)
        return any(each and each.items() <= pod["metadata"]["labels"].items() for each in chosen)

    def _has_claim(self, pod: Object) -> bool:
        return any("persistentVolumeClaim" in each for each in pod["spec"].get("volumes", ()))

    def _claim(self, pod: Object) -> Object | None:
        for volume in pod["spec"].get("volumes", ()):
            name = volume.get("persistentVolumeClaim", {}).get("claimName")
            if name:
                return self.api.objects.get(("PersistentVolumeClaim", pod["metadata"]["namespace"], name))
        return None

    def _zones(self, claim: Object) -> list[str]:
        volume = self.api.objects.get(("PersistentVolume", "", claim["spec"].get("volumeName", "")))
        if volume is None:
            return []
        terms = volume["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"]
        return [zone for term in terms for zone in term["matchExpressions"][0]["values"]]

    def _bind(self, pod: Object, node: str) -> None:
        claim = self._claim(pod)
        if claim is None or claim["spec"].get("volumeName"):
            return
        zone = self.node(node)["metadata"]["labels"][names.TOPOLOGY_ZONE]
        terms = [
            {"matchExpressions": [{"key": "topology.ebs.csi.aws.com/zone", "operator": "In", "values": [each]}]}
            for each in self.disk_zones.get(zone, [zone])
        ]
        name = f"pv-{claim['metadata']['uid']}"
        claim["spec"]["volumeName"] = name
        self.api.put(
            {
                "apiVersion": "v1",
                "kind": "PersistentVolume",
                "metadata": {"name": name},
                "spec": {
                    "persistentVolumeReclaimPolicy": "Delete",
                    "claimRef": {key: claim["metadata"][key] for key in ("namespace", "name", "uid")},
                    "csi": {"driver": self.driver, "volumeHandle": f"vol-{name}"},
                    "nodeAffinity": {"required": {"nodeSelectorTerms": terms}},
                },
            }
        )

    def _reclaim(self) -> None:
        """Delete the volumes of deleted PVCs, unless their reclaim policy is Retain."""
        claims = {each["metadata"]["uid"] for each in self.api.of("PersistentVolumeClaim")}
        for each in self.api.of("PersistentVolume"):
            spec = each["spec"]
            if spec["claimRef"]["uid"] in claims or spec["persistentVolumeReclaimPolicy"] != "Delete":
                continue
            if self.is_reclaiming:
                self.api.remove(each)
            else:
                each["status"] = {"phase": "Failed", "message": "volume is still attached"}

    def _expand(self, claim: Object) -> None:
        """Grow a volume. The kubelet grows only mounted file systems."""
        is_mounted = any(self._claim(pod) is claim and pod["spec"].get("nodeName") for pod in self.api.of("Pod"))
        if (self.is_resizing and is_mounted) or "status" not in claim:
            claim.setdefault("status", {})["capacity"] = dict(claim["spec"]["resources"]["requests"])

    def delete_claim(self, name: str) -> None:
        """Delete a PVC like kubectl: it stays while a scheduled pod uses it."""
        claim = self.api.objects["PersistentVolumeClaim", "shop", name]
        claim["metadata"]["finalizers"] = ["kubernetes.io/pvc-protection"]
        self.api.remove(claim)

    def _protect(self, claim: Object) -> None:
        is_used = any(self._claim(pod) is claim and pod["spec"].get("nodeName") for pod in self.api.of("Pod"))
        if "deletionTimestamp" in claim["metadata"] and claim["metadata"].get("finalizers") and not is_used:
            claim["metadata"]["finalizers"] = []
            self.api.remove(claim)

    def _attach(self) -> None:
        wanted = {}
        for pod in self.api.of("Pod"):
            claim = self._claim(pod)
            if pod["spec"].get("nodeName") and claim is not None and not _is_over(pod):
                wanted[claim["spec"]["volumeName"]] = pod["spec"]["nodeName"]
        attached = {each["spec"]["source"]["persistentVolumeName"]: each for each in self.api.of("VolumeAttachment")}
        for volume, each in attached.items():
            node = each["spec"]["nodeName"]
            if wanted.get(volume) == node:
                continue
            if node in self.removed:
                is_out = self.api.now - self.removed[node] > 360
            else:
                is_out = any(t["key"] == names.OUT_OF_SERVICE for t in self.node(node)["spec"].get("taints", ()))
                is_out = is_out or self._entry(volume) not in self.node(node)["status"].get("volumesInUse", ())
            if (self._is_up(node) and node not in self.removed) or is_out:
                self.api.remove(each)
        for volume, node in wanted.items():
            if volume not in attached and self._looks_up(node):
                spec = {"attacher": "ebs.csi.aws.com", "nodeName": node, "source": {"persistentVolumeName": volume}}
                metadata = {"name": f"csi-{volume}-{node}"}
                kind = {"apiVersion": "storage.k8s.io/v1", "kind": "VolumeAttachment"}
                self.api.put({**kind, "metadata": metadata, "spec": spec, "status": {"attached": True}})
        for node in self.api.of("Node"):
            if self._is_up(name := node["metadata"]["name"]):
                node["status"]["volumesInUse"] = [self._entry(each) for each in wanted if wanted[each] == name]

    def _entry(self, volume: str) -> str:
        """Return a PV's name in `Node.status.volumesInUse`."""
        return f"kubernetes.io/csi/{self.driver}^vol-{volume}"

    def _detach(self) -> None:
        for each in self.api.of("VolumeAttachment"):
            metadata = each["metadata"]
            asked = metadata.get("deletionTimestamp")
            place = each["spec"]["source"]["persistentVolumeName"], each["spec"]["nodeName"]
            is_held = place[1] in self.holding and self.api.now - self.forced_at.get(place, inf) < self.detach_s
            if asked and self.api.now - seconds(asked) >= self.detach_s and not is_held:
                metadata["finalizers"] = []
                self.api.remove(each)
            elif self.detach_s or is_held:
                metadata["finalizers"] = ["external-attacher/ebs-csi-aws-com"]

    def _inject(self, pod: Object) -> None:
        if pod["metadata"]["uid"] not in self.admitted and self.injected:
            pod["spec"]["initContainers"] = [{"name": "mesh"}]
            pod["status"]["initContainerStatuses"] = [{"name": "mesh", "state": self.injected}]
        self.admitted.add(pod["metadata"]["uid"])

    # --- kubelets

    def _kubelet(self, pod: Object) -> None:
        node = pod["spec"].get("nodeName")
        if not node or not self._is_up(node):
            return
        status = pod["status"]
        containers = status.setdefault("containerStatuses", [])
        running = containers[0]["state"].get("running") if containers else None
        if "deletionTimestamp" in pod["metadata"]:
            if running:
                self._end(pod, 1 if self.lacks_bucket(pod) and not self.hangs(pod) else self.exit_codes.get(node, 0))
            if self.is_quick or not running:
                self.api.remove(pod, is_forced=True)
            return
        if status.get("phase") in ("Succeeded", "Failed"):
            return
        if is_blocker(pod):
            self.finish(pod, 0)
            return
        image, name = (pod["spec"]["containers"][0][key] for key in ("image", "name"))
        if pod["spec"].get("initContainers"):
            waiting = {"waiting": {"reason": "PodInitializing"}}
            status["containerStatuses"] = containers or [{"name": name, "state": waiting}]
            return
        if image in self.missing_images and not running:
            message = f'Back-off pulling image "{image}": not found'
            waiting = {"waiting": {"reason": "ImagePullBackOff", "message": message}}
            if pod["spec"]["containers"][0].get("imagePullPolicy") == "Never":
                message = f'Container image "{image}" is not present with pull policy of Never'
                waiting = {"waiting": {"reason": "ErrImageNeverPull", "message": message}}
            status["containerStatuses"] = [{"name": name, "restartCount": 0, "state": waiting}]
            return
        for lack in self._unmountable(pod):
            if not running:
                note = f'MountVolume.SetUp failed for volume "automq-aws" : {lack} not found'
                self.complain(pod, "FailedMount", note)
                status["containerStatuses"] = [
                    {"name": name, "restartCount": 0, "state": {"waiting": {"reason": "ContainerCreating"}}}
                ]
                return
        is_denied = image in self.denied_images and not running and self._is_attached(pod, node)
        if is_denied and pod["spec"].get("restartPolicy") == "Never":
            self.finish(pod, 1)
            return
        if pod["metadata"]["name"] in self.crashing or is_denied:
            if running or not containers or is_denied:
                self._end(pod, 1)
            containers = status["containerStatuses"]
            containers[0]["restartCount"] += 1
            containers[0]["state"] = {"waiting": {"reason": "CrashLoopBackOff"}}
            return
        if not running and self._is_attached(pod, node):
            if refusal := self.start(pod):
                self._refuse(pod, refusal)
                return
            count = containers[0]["restartCount"] if containers else 0
            last = {"lastState": containers[0].get("lastState", {})} if containers else {}
            status["phase"] = "Running"
            status["podIP"] = f"{self.pod_network}{pod['metadata']['uid'][1:]}"
            status["containerStatuses"] = [
                {"name": name, "restartCount": count, "state": {"running": {"startedAt": self.api.stamp()}}, **last}
            ]
        if "running" in (status.get("containerStatuses") or [{"state": {}}])[0]["state"]:
            ready = next((each for each in status.get("conditions", ()) if each["type"] == "Ready"), None)
            is_ready = str(image not in self.denied_images | self.unready_images and not self.hangs(pod))
            if ready is None or ready["status"] != is_ready:
                ready = {"type": "Ready", "status": is_ready, "lastTransitionTime": self.api.stamp()}
            status["conditions"] = [ready, *self._announced(pod), *_scheduled(pod)]

    def _unmountable(self, pod: Object) -> list[str]:
        sources = (each.get("secret") or {} for each in pod["spec"]["volumes"])
        secrets = {each.get("secretName") for each in sources if not each.get("optional")}
        maps = config.mounted(pod["spec"])[:1] if pod["status"].get("phase") == "Pending" else []
        found = [f'secret "{each}"' for each in sorted(secrets & self.missing_secrets)]
        space = pod["metadata"]["namespace"]
        return found + [f'configmap "{each}"' for each in maps if ("ConfigMap", space, each) not in self.api.objects]

    def _refuse(self, pod: Object, line: str) -> None:
        self._end(pod, 1)
        (container,) = pod["status"]["containerStatuses"]
        container["lastState"]["terminated"]["message"] = f"automq: {line}\n"
        container["restartCount"] += 1
        container["state"] = {"waiting": {"reason": "CrashLoopBackOff"}}

    def lacks_bucket(self, pod: Object) -> bool:
        """Whether the pod's requests to the bucket fail."""
        return pod["spec"]["containers"][0]["image"] in self.denied_images or self._cut_off_since(pod) is not None

    def hangs(self, pod: Object) -> bool:
        """Whether the pod's process never finishes starting."""
        since = self._cut_off_since(pod)
        state = (pod["status"].get("containerStatuses") or [{"state": {}}])[0]["state"]
        is_late = since is not None and seconds(state.get("running", {}).get("startedAt")) > since
        return is_late or pod["spec"]["containers"][0]["image"] in self.hanging_images

    def _cut_off_since(self, pod: Object) -> float | None:
        if not self.dead_endpoints:
            return None
        key = "ConfigMap", pod["metadata"]["namespace"], config.mounted(pod["spec"])[0]
        text = self.api.objects.get(key, {}).get("data", {}).get(names.COMMON_KEY, "")
        return next((since for host, since in self.dead_endpoints.items() if host in text), None)

    def _announced(self, pod: Object) -> list[Object]:
        why = self.disrupted.get(pod["metadata"]["uid"])
        return [{"type": "DisruptionTarget", "status": "True", "reason": why}] if why else []

    def _end(self, pod: Object, code: int) -> None:
        name = pod["spec"]["containers"][0]["name"]
        containers = pod["status"]["containerStatuses"] or [{"name": name, "restartCount": 0, "state": {}}]
        started = containers[0]["state"].get("running", {}).get("startedAt", self.api.stamp())
        ended = {"exitCode": code, "startedAt": started, "finishedAt": self.api.stamp(), "reason": "Completed"}
        pod["status"]["containerStatuses"] = containers
        containers[0] |= {"state": {"terminated": ended}, "lastState": {"terminated": ended}}
        before = pod["status"].get("conditions", ())
        unready = {"type": "Ready", "status": "False", "lastTransitionTime": self.api.stamp()}
        pod["status"]["conditions"] = [next((each for each in before if _is_unready(each)), unready), *_scheduled(pod)]

    def finish(self, pod: Object, code: int) -> None:
        """End an adopter's pod with this exit code."""
        self._end(pod, code)
        pod["status"]["phase"] = "Succeeded" if code == 0 else "Failed"

    def _is_attached(self, pod: Object, node: str) -> bool:
        claim = self._claim(pod)
        name = claim["spec"].get("volumeName") if claim else None
        return not self._has_claim(pod) or any(
            (each["spec"]["nodeName"], each["spec"]["source"]["persistentVolumeName"]) == (node, name)
            and (not self.attach_s or self.api.now - seconds(each["metadata"]["creationTimestamp"]) >= self.attach_s)
            for each in self.api.of("VolumeAttachment")
        )

    def _looks_up(self, node: str) -> bool:
        return self._is_up(node) or node in self.silent_since

    def _is_up(self, node: str) -> bool:
        return node not in self.dead and node not in self.frozen


def _is_over(pod: Object) -> bool:
    return pod["status"].get("phase") in ("Succeeded", "Failed")


def _is_too_large(pod: Object) -> bool:
    """Whether the pod fits no machine. Machines have at most 64 cores."""
    return _cores(pod) > 64


def _cores(pod: Object) -> int:
    """Return the whole cores that the pod requests. A fraction of a core counts as 0."""
    cores = str(pod["spec"]["containers"][0].get("resources", {}).get("requests", {}).get("cpu", "1"))
    return int(cores) if cores.isdigit() else 0


def _as_owner(stateful_set: Object) -> Object:
    metadata = stateful_set["metadata"]
    return {"kind": "StatefulSet", "name": metadata["name"], "uid": metadata["uid"], "controller": True}


def _is_owned(pod: Object, uid: str) -> bool:
    return any(each["uid"] == uid for each in pod["metadata"].get("ownerReferences", ()))


def _is_ready(pod: Object) -> bool:
    conditions = pod["status"].get("conditions", ())
    is_going = "deletionTimestamp" in pod["metadata"]
    return not is_going and any(each["type"] == "Ready" and each["status"] == "True" for each in conditions)


def _scheduled(pod: Object) -> list[Object]:
    return [each for each in pod["status"].get("conditions", ()) if each["type"] == "PodScheduled"]


def _is_unready(condition: Object) -> bool:
    return (condition["type"], condition["status"]) == ("Ready", "False")


def _required_terms(pod: Object) -> list[Object]:
    affinity = pod["spec"].get("affinity", {}).get("nodeAffinity", {})
    return list(affinity.get("requiredDuringSchedulingIgnoredDuringExecution", {}).get("nodeSelectorTerms", [{}]))


def _named_nodes(pod: Object) -> list[str]:
    return [each["matchFields"][0]["values"][0] if "matchFields" in each else "" for each in _required_terms(pod)]


def _is_allowed(pod: Object, name: str, labels: dict[str, str]) -> bool:
    facts = labels | {"metadata.name": name}
    terms = ([*each.get("matchFields", ()), *each.get("matchExpressions", ())] for each in _required_terms(pod))
    return any(
        all((facts.get(rule["key"]) in rule["values"]) == (rule["operator"] == "In") for rule in term) for term in terms
    )
