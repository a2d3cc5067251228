"""A timeline of a takeover that merges all sources on one clock, to explain slow runs."""

import json
import socket
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from typing import Any

from automq_broker.wire.apis.k03_metadata import MetadataRequest, MetadataRequestTopic
from automq_broker.wire.frames import WireError, decode_response, encode_request

from e2e.cluster.kubectl import Kubectl, KubectlError
from e2e.csi.disks import Disks
from e2e.support.brokers import SELECTOR, brokers, operator_pods, status
from e2e.support.load import TOPIC, Load
from e2e.support.paths import DISKS

Moment = tuple[float, str]
"""Seconds since 1970, and what happened."""

_METADATA, _VERSION = 3, 4
_KAFKA_PORT = 9092
_ASK_EVERY_S = 0.5
_SLOW_EVERY_S = 2.0
"""One disk stall makes dozens of requests slow, and only one of them is listed."""
_WIDTH = 220


class Timeline:
    """A timeline that starts at its creation. It follows pods and leaders live, and reads logs and histories at the end."""

    def __init__(self, kubectl: Kubectl, clients: Load, lost: str) -> None:
        self._kubectl = kubectl
        self._clients = clients
        pods = [pod for pod in kubectl.list("pods", SELECTOR) if pod["metadata"]["name"] != lost]
        self._survivors = {pod["metadata"]["name"]: pod["status"]["podIP"] for pod in pods}
        self._lost_node = brokers(kubectl)[lost]
        self._began = time.time()
        self._lost = self._began
        self._moments: list[Moment] = []
        self._last: dict[str, str] = {}
        self._is_over = threading.Event()
        self._watch = kubectl.watch("pods")
        self._threads = [threading.Thread(target=each, daemon=True) for each in (self._pods, self._leaders)]
        for each in self._threads:
            each.start()

    def lost(self, at: float) -> None:
        """Record the monotonic time of the node's loss, from which all times count."""
        self._lost = _wall(at)
        self._moments.append((self._lost, "test: the fault begins"))

    def note(self, what: str) -> None:
        """Record an action of the test at the current time."""
        self._moments.append((time.time(), f"test: {what}"))

    def end(self) -> list[tuple[float, str]]:
        """Stop following, and return each event with its seconds since the loss."""
        self._is_over.set()
        with self._watch:
            self._watch.kill()
            for each in self._threads:
                each.join()
        found = [*self._moments, *self._acks(), *_disks()]
        try:
            found += self._stages()
            operators = [pod for pod, place in operator_pods(self._kubectl).items() if place != self._lost_node]
            for source in (*operators, *self._survivors):
                found += self._log(source)
        except KubectlError as error:
            found.append((time.time(), str(error)))
        return [(at - self._lost, what[:_WIDTH]) for at, what in sorted(found) if at >= self._began]

    def _changed(self, subject: str, state: str) -> None:
        if self._last.get(subject) != state:
            self._last[subject] = state
            self._moments.append((time.time(), f"{subject}: {state}"))

    def _pods(self) -> None:
        for line in self._watch.stdout or ():
            with suppress(json.JSONDecodeError):  # the last line may be cut off
                event = json.loads(line)
                pod = event["object"]
                self._changed(f"pod {pod['metadata']['name']}", "gone" if event["type"] == "DELETED" else _state(pod))

    def _leaders(self) -> None:
        name, address = min(self._survivors.items())
        while not self._is_over.is_set():
            self._changed(f"leaders, as {name} tells", _leaders_at(address))
            self._is_over.wait(_ASK_EVERY_S)

    def _acks(self) -> Iterator[Moment]:
        since = self._lost - _wall(0.0)
        together: dict[tuple[str, float], list[int]] = {}
        for (producer, partition), at in sorted(self._clients.first_acks(since).items()):
            together.setdefault((producer, round(at, 1)), []).append(partition)
        for (producer, at), partitions in together.items():
            yield _wall(at), f"{producer}: first ack in partitions {partitions}"

    def _stages(self) -> Iterator[Moment]:
        for recovery in status(self._kubectl).get("memory", {}).get("recoveries", ()):
            yield from ((at, f"stage: {stage}") for stage, at in recovery["entered"])

    def _log(self, source: str) -> Iterator[Moment]:
        since = f"--since-time={datetime.fromtimestamp(self._began, UTC):%Y-%m-%dT%H:%M:%SZ}"
        slow_at = 0.0
        for line in self._kubectl.run("logs", source, "--timestamps", since, seconds=10).splitlines():
            stamp, _, text = line.partition(" ")
            at, message = datetime.fromisoformat(stamp).timestamp(), _message(text)
            if message.startswith("slow request"):
                if at - slow_at < _SLOW_EVERY_S:
                    continue
                slow_at = at
            yield at, f"{source}: {message}"


@contextmanager
def timeline(kubectl: Kubectl, clients: Load, lost: str, tell: Callable[[str, float], None]) -> Iterator[Timeline]:
    """Record a timeline around the loss of the pod `lost`. All events are reported at the end, even if the block fails."""
    followed = Timeline(kubectl, clients, lost)
    try:
        yield followed
    finally:
        for seconds, what in followed.end():
            tell(what, seconds)


def _wall(monotonic: float) -> float:
    return monotonic + time.time() - time.monotonic()


def _state(pod: dict[str, Any]) -> str:
    reported = pod.get("status", {})
    if not pod["spec"].get("nodeName"):
        return f"no node {' '.join(each.get('message', '') for each in reported.get('conditions', ()))}"
    going = ", to be deleted" if "deletionTimestamp" in pod["metadata"] else ""
    ends = [each["state"].get("terminated", {}).get("message", "") for each in reported.get("containerStatuses", ())]
    return f"{reported.get('phase')} on {pod['spec']['nodeName']}{going} {_report(''.join(ends))}"


def _report(message: str) -> str:
    """Return the seconds per stage from an adopter's final report."""
    try:
        return str(json.loads(message)["seconds"])
    except (json.JSONDecodeError, KeyError):
        return message


def _message(line: str) -> str:
    """Return a log line's message without its timestamp. Brokers write JSON, and the operator writes text."""
    try:
        fields = json.loads(line)
    except json.JSONDecodeError:
        return line.split(": ", 2)[-1]
    return " ".join(str(each) for key, each in fields.items() if key not in ("time", "level", "logger"))


def _leaders_at(address: str) -> str:
    """Return the leader of each partition, or -1.

    No client library is used, because it would follow the advertised names.
    """
    request = MetadataRequest(topics=[MetadataRequestTopic(name=TOPIC)])
    try:
        with socket.create_connection((address, _KAFKA_PORT), timeout=2) as line, line.makefile("rb") as answer:
            line.sendall(encode_request(_METADATA, _VERSION, 1, "timeline", request))
            frame = answer.read(int.from_bytes(answer.read(4)))
        _, response = decode_response(_METADATA, _VERSION, memoryview(frame))
    except (OSError, WireError) as error:
        return f"no answer: {error}"
    return " ".join(str(each.leader_id) for each in response.topics[0].partitions)


def _disks() -> Iterator[Moment]:
    for event in Disks(DISKS).events():
        yield event["at"], f"disk: {event['event']} {event.get('node', '')} {event.get('refused', '')}"
