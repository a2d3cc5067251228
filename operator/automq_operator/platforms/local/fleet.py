"""Starts and monitors the local processes of `automq up`: brokers, and those that recover a dead broker's WAL."""

import asyncio
import re
from dataclasses import dataclass, replace

from automq_broker.contract.data_directory import IDENTITY_FILE
from automq_broker.contract.private_files import make_private_directory

from automq_operator.broker_api import BrokerApi
from automq_operator.persisted_state import RecoveryKey
from automq_operator.platforms.local import clock
from automq_operator.platforms.local.layout import Layout
from automq_operator.platforms.local.processes import AUTOMQ, QUICK_END_S, LockedProcess, find, spawn
from automq_operator.steps import CreateAdopter
from automq_operator.world import Adopter, AdopterState, Instance, InstanceState, Proof

HOST = "this machine"
_SILENCE_S = 6.0
"""Seconds without a response before a broker is suspected; longer than a short stall under load."""
_START_GRACE_S = 60.0
"""Seconds after a start during which a broker need not respond."""
_DRAINING = re.compile(r" draining bytes_left=(\d+) bytes_total=(\d+)(?: seconds_left=([\d.]+))?")
"""The progress line that an adopter logs once a second."""


@dataclass(slots=True)
class _Health:
    """The liveness and recent exits of one local broker process."""

    heard_at: float
    is_silent: bool = False
    since: float = 0.0
    quick_ends: int = 0
    counted: str = ""
    is_starting: bool = False
    """Whether this run started the broker and it has not been ready yet."""
    unready_since: float | None = None

    def note_readiness(self, is_ready: bool, now: float) -> None:
        """Record the result of a readiness check."""
        self.unready_since = None if is_ready else self.unready_since or now
        self.is_starting = self.is_starting and not is_ready


class Fleet:
    """Starts, watches and stops the local broker and WAL recovery processes of one `automq up` run.

    That run holds the data directory's lock.
    """

    def __init__(self, layout: Layout, api: BrokerApi, ended: asyncio.Event) -> None:
        self._layout = layout
        self._api = api
        self._ended = ended
        self._health: dict[int, _Health] = {}
        self._waits: set[asyncio.Task[None]] = set()
        self.answering: list[int] = []
        """The brokers that responded to the last health check. No blocking request is sent to the others."""
        self.brokers: dict[int, LockedProcess] = {}
        """The latest process of each broker, including brokers that this run leaves out."""
        self.adopters: dict[str, LockedProcess] = {}
        self._find_leftovers()

    def _find_leftovers(self) -> None:
        for node_id in (*self._layout.ports, *self._layout.left_out):
            folder = self._layout.broker(node_id)
            process = find(folder / "process.lock", folder / "broker.log")
            if process is not None:
                self.brokers[node_id] = process
                # It ended in an earlier run, which may have stopped it or used other settings
                if not process.is_alive():
                    self._health_of(node_id, process, clock.now()).counted = process.uid
        for lock in sorted(self._layout.adopters.glob("*.lock")):
            process = find(lock, lock.with_suffix(".log"))
            if process is not None:
                self.adopters[process.uid] = process

    def alive(self) -> list[int]:
        """Return the brokers whose process is alive, whether it responds or not."""
        return [node_id for node_id, process in sorted(self.brokers.items()) if process.is_alive()]

    async def check_all(self, now: float) -> list[Instance]:
        """Check every broker and return the state of its process."""
        alive = self.alive()
        healthy = dict(zip(alive, await asyncio.gather(*map(self._api.is_healthy, alive)), strict=True))
        self.answering = [node_id for node_id in alive if healthy[node_id]]
        ready = dict(zip(self.answering, await asyncio.gather(*map(self._api.is_ready, self.answering)), strict=True))
        for node_id in alive:
            self._health_of(node_id, self.brokers[node_id], now).note_readiness(ready.get(node_id, False), now)
        return [
            self._instance(node_id, process, healthy.get(node_id, False), now)
            for node_id, process in sorted(self.brokers.items())
        ]

    def starting(self) -> list[int]:
        """Return the live brokers that this run started and that have not been ready yet."""
        return [node_id for node_id in self.alive() if node_id in self._health and self._health[node_id].is_starting]

    def outdated(self) -> list[int]:
        """Return the wanted brokers that an earlier `automq up` started with different settings."""
        digests = {
            each: self.brokers[each].mark.about.get("settings") for each in self.alive() if each in self._layout.ports
        }
        return [each for each, digest in digests.items() if digest not in (None, self._layout.settings_digest(each))]

    def stop_limit_s(self, node_id: int) -> float | None:
        """Return the shutdown timeout with which the broker's process was started, or None if none was set."""
        limit_s: float | None = self.brokers[node_id].mark.about.get("stop_limit_s")
        return limit_s

    def _health_of(self, node_id: int, process: LockedProcess, now: float) -> _Health:
        return self._health.setdefault(node_id, _Health(heard_at=_started_at(process, now) + _START_GRACE_S))

    def _instance(self, node_id: int, process: LockedProcess, is_healthy: bool, now: float) -> Instance:
        health = self._health_of(node_id, process, now)
        state, since, detail, proof = InstanceState.RUNNING, _started_at(process, now), "", None
        if not process.is_alive():
            state, since, detail, proof = self._end_of(health, process)
        elif is_healthy:
            health.heard_at, health.is_silent = now, False
        elif now - health.heard_at > _SILENCE_S:
            if not health.is_silent:
                health.is_silent, health.since = True, health.heard_at
            state, since, detail = InstanceState.SILENT, health.since, "its process is alive but does not respond"
        return Instance(
            node_id=node_id,
            uid=process.uid,
            host=HOST,
            state=state,
            since=since,
            proof=proof,
            detail=detail,
            quick_ends=health.quick_ends,
            unready_since=health.unready_since if state is InstanceState.RUNNING else None,
        )

    def _end_of(self, health: _Health, process: LockedProcess) -> tuple[InstanceState, float, str, Proof]:
        if health.counted != process.uid:
            health.counted = process.uid
            # On a busy machine, or after waiting for a controller, a broker takes longer to find out that it cannot
            # run.
            is_quick = health.is_starting or process.ended_at - process.mark.started_at < QUICK_END_S
            health.quick_ends = health.quick_ends + 1 if is_quick else 0
        return InstanceState.ENDED, process.ended_at, process.how_it_ended(), Proof.PROCESS_ENDED

    async def start_broker(self, node_id: int, cluster_id: str = "") -> None:
        """Start a broker on its own WAL, with the expected cluster id if known. Do nothing if it is already running."""
        process = self.brokers.get(node_id)
        if process is not None and process.is_alive():
            return
        folder = self._layout.broker(node_id)
        if not cluster_id:  # `known_clusters` allows a new cluster in this bucket, which the broker would refuse
            (folder / IDENTITY_FILE).unlink(missing_ok=True)
        command = [
            *AUTOMQ,
            "serve",
            "--config",
            str(self._layout.properties_file(node_id)),
            *(["--set", f"automq.cluster.id={cluster_id}"] if cluster_id else []),
        ]
        # Stored with the process, because the next `automq up` may have different settings.
        about = {"stop_limit_s": self._layout.stop_limit_s(node_id), "settings": self._layout.settings_digest(node_id)}
        started = await spawn(
            command,
            lock=folder / "process.lock",
            log=folder / "broker.log",
            about=about,
            environment=self._layout.environment(node_id),
        )
        self.brokers[node_id] = started
        health = self._health.setdefault(node_id, _Health(heard_at=0.0))
        health.heard_at, health.is_silent = clock.now() + _START_GRACE_S, False
        health.is_starting, health.unready_since = True, None
        self._watch(started)

    def forget_left_out(self, node_id: int) -> None:
        """Forget a dead broker that is left out.

        Nothing depends on its WAL, even if no adopter marked it clean, so shutdown must not ask for it.
        """
        process = self.brokers.get(node_id)
        if node_id in self._layout.left_out and process is not None and not process.is_alive():
            process.lock.unlink(missing_ok=True)
            del self.brokers[node_id]

    async def create_adopter(self, step: CreateAdopter) -> None:
        """Start `automq adopt` for this takeover, once per attempt.

        The adopter reads the location and type of the WAL and the bucket from the broker's own properties file.
        """
        key = step.key
        lock = self._layout.adopters / f"{key.node_id}-{step.granted_epoch}-{step.attempt}.lock"
        # Do not test whether the file exists. A file that a crash left empty names no adopter, and none would ever
        # start.
        if any(each.lock == lock for each in self.adopters.values()):
            return
        command = [*AUTOMQ, "adopt"]
        command += ["--node", str(key.node_id), "--broker-epoch", str(step.granted_epoch)]
        command += ["--config", str(self._layout.properties_file(key.node_id))]
        about = {
            "node_id": key.node_id,
            "broker_epoch": key.broker_epoch,
            "volume": key.volume,
            "granted_epoch": step.granted_epoch,
            "beside": step.beside,
            "attempt": step.attempt,
        }
        make_private_directory(lock.parent)  # users may delete this directory, because it holds old logs
        try:
            process = await spawn(
                command,
                lock=lock,
                log=lock.with_suffix(".log"),
                about=about,
                environment=self._layout.environment(key.node_id),
            )
        except OSError:
            # Otherwise this attempt would count as started.
            lock.unlink(missing_ok=True)
            raise
        self.adopters[process.uid] = process
        self._watch(process)

    async def delete_adopter(self, uid: str) -> None:
        """Forget an adopter, and kill it if it is running. Only its progress is lost."""
        process = self.adopters.get(uid)
        if process is None:
            return
        if await process.kill():
            process.lock.unlink(missing_ok=True)
            del self.adopters[uid]

    def seen_adopters(self) -> list[Adopter]:
        """Return all adopters that have not been deleted."""
        return [self._with_advice(_adopter(uid, process)) for uid, process in sorted(self.adopters.items())]

    def _with_advice(self, adopter: Adopter) -> Adopter:
        """Add advice to a failed adopter.

        A left-out broker keeps the --wal of its last run, and a wrong value makes its WAL seem lost.
        """
        node_id = adopter.key.node_id
        if adopter.state is not AdopterState.FAILED or node_id not in self._layout.left_out:
            return adopter
        advice = (
            f"if the last run with broker {node_id} named the wrong WAL, "
            f"start again with --brokers {node_id} and the --wal under which it served"
        )
        return replace(adopter, detail=f"{adopter.detail}; {advice}")

    def _watch(self, process: LockedProcess) -> None:
        async def wait() -> None:
            await process.wait()
            self._ended.set()

        task = asyncio.create_task(wait(), name=f"end of {process.lock.parent.name}/{process.lock.name}")
        self._waits.add(task)
        task.add_done_callback(self._waits.discard)


def _started_at(process: LockedProcess, now: float) -> float:
    """Return the start time, at most `now`.

    The clock may have been set back since an earlier `automq up` started the process.
    """
    return min(process.mark.started_at, now)


def _adopter(uid: str, process: LockedProcess) -> Adopter:
    about = process.mark.about
    is_alive = process.is_alive()
    done = AdopterState.SUCCEEDED if process.exit_code == 0 else AdopterState.FAILED
    return Adopter(
        key=RecoveryKey(node_id=about["node_id"], broker_epoch=about["broker_epoch"], volume=about["volume"]),
        uid=uid,
        granted_epoch=about["granted_epoch"],
        beside=about["beside"],
        host=HOST,
        is_placed=True,
        state=AdopterState.RUNNING if is_alive else done,
        since=process.mark.started_at if is_alive else process.ended_at,
        attempt=about["attempt"],
        detail=_progress(process.last_line()) if is_alive else process.how_it_ended(),
    )


def _progress(line: str) -> str:
    """Return an adopter's progress from the last line of its log, or "" if that is not a progress line."""
    found = _DRAINING.search(line)
    if found is None:
        return ""
    left, total = (int(each) / (1 << 20) for each in found.group(1, 2))
    time_left = f", about {float(found[3]):.0f} s" if found[3] else ""
    return f"{left:.1f} of {total:.1f} MiB are left{time_left}"
