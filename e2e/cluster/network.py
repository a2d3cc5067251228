"""The network: a bridge in the control plane's namespace, with a veth pair to each node and one to the host."""

import subprocess
from collections.abc import Sequence
from pathlib import Path

from e2e.cluster.layout import (
    ALL_NODES,
    BRIDGE,
    CONTROL_PLANE_IP,
    CONTROL_PLANE_NAMESPACE,
    MACHINE_IP,
    MACHINE_LINK,
    POD_NETWORK,
    Node,
)


def ip(command: str, *, namespace: str | None = None) -> None:
    """Run `ip`, in a network namespace if one is given. Raises CalledProcessError."""
    inside = ["-n", namespace] if namespace else []
    subprocess.run(["ip", *inside, *command.split()], check=True)


def exists(namespace: str) -> bool:
    """Whether there is a network namespace of that name."""
    return Path("/run/netns", namespace).exists()


def lay_control_plane() -> None:
    """Create the namespace, the bridge, the routes to all pods and the host's link, unless they exist."""
    namespace = CONTROL_PLANE_NAMESPACE
    if exists(namespace):
        return
    _delete_old_link(MACHINE_LINK)
    ip(f"netns add {namespace}")
    ip("link set lo up", namespace=namespace)
    # Without its own MAC address, a bridge changes it when nodes come and go, and the others' ARP caches go stale.
    ip(f"link add {BRIDGE} address 02:77:00:00:00:01 type bridge", namespace=namespace)
    ip(f"addr add {CONTROL_PLANE_IP}/24 dev {BRIDGE}", namespace=namespace)
    ip(f"link set {BRIDGE} up", namespace=namespace)
    _forward_packets(namespace)
    for node in ALL_NODES:
        ip(f"route add {node.pod_network} via {node.ip}", namespace=namespace)
    ip(f"link add {MACHINE_LINK} type veth peer name machine netns {namespace}")
    ip(f"link set machine master {BRIDGE} up", namespace=namespace)
    ip(f"addr add {MACHINE_IP}/24 dev {MACHINE_LINK}")
    ip(f"link set {MACHINE_LINK} up")
    ip(f"route add {POD_NETWORK} via {CONTROL_PLANE_IP}")


def lay_node(node: Node) -> None:
    """Create the node's namespace, its link and its routes to other nodes' pods, unless they exist."""
    namespace = node.namespace
    if exists(namespace):
        return
    _delete_old_link(node.link, "-n", CONTROL_PLANE_NAMESPACE)
    ip(f"netns add {namespace}")
    ip(f"link add {node.link} type veth peer name eth0 netns {namespace}", namespace=CONTROL_PLANE_NAMESPACE)
    ip(f"link set {node.link} master {BRIDGE} up", namespace=CONTROL_PLANE_NAMESPACE)
    ip("link set lo up", namespace=namespace)
    ip(f"addr add {node.ip}/24 dev eth0", namespace=namespace)
    ip("link set eth0 up", namespace=namespace)
    ip(f"route add default via {CONTROL_PLANE_IP}", namespace=namespace)
    for other in ALL_NODES:
        if other != node:
            ip(f"route add {other.pod_network} via {other.ip}", namespace=namespace)
    _forward_packets(namespace)


def plug(node: Node, *, is_in: bool) -> None:
    """Take the node's link down or up, which partitions exactly this node from all others."""
    ip(f"link set {node.link} {'up' if is_in else 'down'}", namespace=CONTROL_PLANE_NAMESPACE)


def cut_off_zone(zone: str, *, keeps_ports: Sequence[int] = ()) -> None:
    """Drop all packets between the zone's nodes and everything else, except these TCP ports of the control plane.

    The nodes of the zone still reach each other.
    """
    inside = [one for one in ALL_NODES if one.zone == zone and exists(one.namespace)]
    own = [address for one in inside for address in (one.ip, one.pod_network)]
    rules = []
    for chain, link, peer, port in (("PREROUTING", "-i", "-s", "--sport"), ("POSTROUTING", "-o", "-d", "--dport")):
        kept = [f"{peer} {each}" for each in own]
        kept += [f"{peer} {CONTROL_PLANE_IP} -p tcp {port} {each}" for each in keeps_ports]
        rules += [f"-A {chain} {link} eth0 {each} -j ACCEPT" for each in kept]
        rules += [f"-A {chain} {link} eth0 -j DROP"]
    for one in inside:
        _set_zone_rules(one, rules)


def heal_zone(zone: str) -> None:
    """Undo `cut_off_zone`."""
    for one in ALL_NODES:
        if one.zone == zone and exists(one.namespace):
            _set_zone_rules(one, [])


def _set_zone_rules(node: Node, rules: Sequence[str]) -> None:
    """Replace the rules of two chains in the mangle table, which neither kube-proxy nor the pods' network uses."""
    text = "\n".join(["*mangle", "-F PREROUTING", "-F POSTROUTING", *rules, "COMMIT", ""])
    command = ["ip", "netns", "exec", node.namespace, "iptables-restore", "--wait", "--noflush"]
    subprocess.run(command, input=text, text=True, check=True)


def remove(namespace: str) -> None:
    """Delete the namespace with its content, including the far ends of its veth pairs."""
    if exists(namespace):
        ip(f"netns del {namespace}")


def _delete_old_link(name: str, *options: str) -> None:
    """Delete a link if it exists. A deleted namespace keeps its links while it has sockets that are closing."""
    subprocess.run(["ip", *options, "link", "del", name], check=False, capture_output=True)


def _forward_packets(namespace: str) -> None:
    subprocess.run(["ip", "netns", "exec", namespace, "sysctl", "-qw", "net.ipv4.ip_forward=1"], check=True)
