"""A node's lifecycle: boot, kill, freeze and network partition. Each affects the whole node, as with a real machine."""

import os
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from e2e.build.binaries import binary
from e2e.cluster import cgroups, network, node_files, pki, processes, waiting
from e2e.cluster.layout import INSTANCE_TYPE, REGION, Node
from e2e.csi.disks import Disks, Machine
from e2e.csi.loops import all_loops, detach, label_of, loops_on
from e2e.support.paths import DISKS, LOGS, ROOT

INIT = Path(__file__).resolve().parent / "node_init.sh"
BOOT_SECONDS = 300.0

# The shell first joins every group, because a cgroup namespace is rooted at its creator's group.
_ENTER = """
for group in $GROUPS_OF_NODE; do echo $$ > "$group/cgroup.procs"; done
exec nsenter --net="$NETWORK" unshare --mount --pid --fork --uts --ipc --cgroup --propagation private bash "$INIT"
"""


def boot(node: Node, *, machine: str, images: Sequence[Path]) -> bool:
    """Boot the node, also after a kill. Return False if it already runs. `machine` is its instance id.

    Images that its disk lacks are imported first. Raises TooLate, naming the log.
    """
    if is_running(node):
        return False
    network.lay_node(node)
    network.plug(node, is_in=True)
    home = node_files.folder(node)
    node_files.write(node)
    (home / "booted").unlink(missing_ok=True)
    (home / "pid").unlink(missing_ok=True)
    groups = cgroups.make(node)
    LOGS.mkdir(parents=True, exist_ok=True)
    with (LOGS / f"{node.name}-init.log").open("ab") as log:
        subprocess.Popen(
            ["bash", "-c", _ENTER],
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            start_new_session=True,
            env=_environment(node, machine, groups, images),
        )
    waiting.until((home / "pid").exists, f"{node.name} has a first process", seconds=10)
    waiting.until(lambda: (home / "pid").read_text().strip(), f"{node.name} has a first process", seconds=10)
    processes.remember(node.namespace, int((home / "pid").read_text()))
    return True


def wait_booted(node: Node) -> None:
    """Wait until the node's programs have started. The kubelet registers some seconds later. Raises TooLate."""
    booted = node_files.folder(node) / "booted"
    waiting.until(booted.exists, f"{node.name} has booted, see {LOGS}/{node.name}-*.log", seconds=BOOT_SECONDS)


def kill(node: Node) -> None:
    """Power the node off. Its processes, mounts and devices are gone when this returns.

    Unlike in a power cut, unsynced writes survive and connections are closed, because the node shares the host's
    kernel.
    """
    left_behind = _devices_of_kubelet(node)
    processes.kill(node.namespace)
    cgroups.freeze(node, is_frozen=False)
    processes.stop(node.namespace)
    for device in left_behind:
        detach(device)


def lose_power(node: Node) -> None:
    """Disconnect the node and then kill it, so that its connections hang as after a real power cut."""
    cut_off(node)
    kill(node)


def freeze(node: Node) -> None:
    """Freeze every process, like a hanging machine. The node keeps its disks and continues after `thaw`."""
    cgroups.freeze(node, is_frozen=True)


def thaw(node: Node) -> None:
    """Resume a frozen node."""
    cgroups.freeze(node, is_frozen=False)


def cut_off(node: Node) -> None:
    """Disconnect the node from the network. Its processes and disks keep working."""
    network.plug(node, is_in=False)


def heal(node: Node) -> None:
    """Reconnect the node to the network."""
    network.plug(node, is_in=True)


def remove(node: Node) -> None:
    """Kill the node and remove its control groups and network. Its disk stays."""
    kill(node)
    cgroups.remove(node)
    network.remove(node.namespace)


def is_running(node: Node) -> bool:
    """Whether the node's first process is alive, even if frozen or disconnected."""
    return processes.is_running(node.namespace)


def enter(node: Node, *command: str, check: bool = True) -> str:
    """Run a command on the node and return its output. Raises CalledProcessError."""
    done = subprocess.run(entering(node, *command), check=check, capture_output=True, text=True)
    return done.stdout


def start(node: Node, *command: str) -> subprocess.Popen[bytes]:
    """Start a command on the node without waiting. It dies with the node."""
    return subprocess.Popen(entering(node, *command))


def entering(node: Node, *command: str) -> list[str]:
    """The command line that runs `command` inside the node's namespaces."""
    pid = processes.pid_of(node.namespace)
    return ["nsenter", f"--target={pid}", "--mount", "--net", "--pid", "--uts", "--ipc", "--", *command]


def machine_of(node: Node) -> str:
    """Return the machine id to which the node's disks are attached. Raises LookupError before its first boot."""
    for machine in Disks(DISKS).all(Machine):
        if machine.node == node.name:
            return machine.id
    raise LookupError(f"{node.name} has not been switched on yet")


def _devices_of_kubelet(node: Node) -> list[str]:
    """Return the loop devices that the kubelet stacks on the driver's for raw block volumes.

    On a real machine they would die with the kernel; here nothing frees them. They must be looked up before the kill,
    while their disks are still known.
    """
    drivers = [loop for loop in all_loops() if loop.label == label_of(node.name)]
    return [loop.path for driver in drivers for loop in loops_on(driver.path)]


def _environment(node: Node, machine: str, groups: Sequence[Path], images: Sequence[Path]) -> dict[str, str]:
    labels = {
        "topology.kubernetes.io/zone": node.zone,
        "topology.kubernetes.io/region": REGION,
        "node.kubernetes.io/instance-type": INSTANCE_TYPE,
    }
    own = {
        "GROUPS_OF_NODE": " ".join(map(str, groups)),
        "NETWORK": f"/run/netns/{node.namespace}",
        "INIT": str(INIT),
        "HIERARCHIES": " ".join(cgroups.HIERARCHIES),
        "HOME_FOLDER": str(node_files.folder(node)),
        "LOGS": str(LOGS),
        "ROOT": str(ROOT),
        "KEPT": " ".join(sorted({each for each in (str(ROOT), sys.prefix) if each.startswith("/var/")})),
        "PYTHON": sys.executable,
        "NODE": node.name,
        "ZONE": node.zone,
        "IP": node.ip,
        "MACHINE": machine,
        "PROVIDER_ID": f"aws:///{node.zone}/{machine}",
        "LABELS": ",".join(f"{key}={value}" for key, value in labels.items()),
        "IMAGES": " ".join(map(str, images)),
        "KUBELET": str(binary("kubelet")),
        "KUBELET_CONFIG": str(pki.kubeconfig(f"node-{node.name}")),
        "KUBE_PROXY": str(binary("kube-proxy")),
    }
    return {**os.environ, **own}
