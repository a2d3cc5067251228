"""The failures that second copies are for, as scripts with seeded timing.

Random phases rarely produce them, because each needs several steps in order. A scenario begins in a healed cluster, and
the operator is paused until it ends, so that progress can be judged.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from random import Random
from typing import Any
from unittest.mock import patch
from uuid import UUID

from automq_broker.contract.durability import TOPIC_CONFIG
from automq_broker.engine.copies import leader as copy_leader
from automq_broker.metadata.commands import AcceptWalLoss, Command, CommitObject, ConfirmWal, SetConfigs, TakeOverNode
from automq_broker.metadata.copies import CloseFromCopy, SetFollower
from automq_broker.metadata.internal_topics import INTERNAL_TOPICS
from automq_broker.metadata.keyspaces import TAKEN_STREAMS, TakenStreams
from automq_broker.metadata.records import NodeRegistered, NodeTakenOver, Record, WalConfirmed
from automq_broker.metadata.rows import ResourceType
from automq_operator.loop import StepFailedError

from sim.checks.history import Key, Violation
from sim.cluster import lasting
from sim.cluster.machine import Machine
from sim.cluster.member import Member
from sim.cluster.moves import order_move, targets
from sim.cluster.world import ClusterWorld
from sim.copies.witness import Witness
from sim.environment.signals import freeze, thaw
from sim.run import LIVENESS_S

_POLL_S = 0.1
_STEP_S = 20.0
"""How long a scenario waits for a step that is likely but not promised."""
_SHORT_OVERRIDE_S = 4.0

Scenario = Callable[[Machine], Awaitable[None]]


class Scenarios:
    """Plays scenarios. With `may_lose_records`, a volume is destroyed even if only it has some visible records."""

    def __init__(self, world: ClusterWorld, witness: Witness, *, may_lose_records: bool) -> None:
        self._world = world
        self._witness = witness
        self._may_lose_records = may_lose_records
        self._rng = Random(f"scenarios {world.options.seed}")
        self._down: Sequence[Machine] = ()
        """The machines whose brokers must not be restarted yet."""
        self._until_loss = ExitStack()
        """The delays of a leader's commands that last until it loses power."""
        self._until_takeover = ExitStack()
        """The delays of a leader's commands that last until a delayed takeover has arrived."""
        self._quiet = ExitStack()
        """The pause of the clients, if there is one."""
        self._is_quiet = False
        self._all: dict[str, Scenario] = {
            "a loss": partial(self._lose, None),
            "a leader that is cut off": self._cut_off,
            "a loss after a pause": partial(self._lose, self._pause),
            "a takeover that arrives while the leader writes": partial(self._late_takeover, self._goes_on),
            "a loss after a failure of the follower": partial(self._lose, self._change_follower),
            "a failure of the follower": self._fail_follower,
            "a loss during a bucket outage": partial(self._lose, self._outage),
            "a takeover that arrives during a recovery": partial(self._late_takeover, self._recovers),
            "a leader without a follower": self._alone,
            "a takeover by a former follower": partial(self._late_takeover, self._pairs_again),
            "a return after a takeover": self._lose_for_a_while,
            "a return of partitions that no producer wrote": partial(self._while_quiet, self._lose_for_a_while),
            "a takeover just before ConfirmWal": partial(self._while_quiet, partial(self._late_takeover, self._scans)),
            "a takeover of partitions that have become zonal": self._take_reopened,
            "a loss and a restart of the follower": self._lose_with_follower,
        }

    async def play_first(self) -> None:
        """Play the scenario that the seed's number selects, so that consecutive seeds play them all."""
        await self._play(list(self._all)[self._world.options.seed % len(self._all)])

    async def play_any(self) -> None:
        """Play a random scenario."""
        await self._play(self._rng.choice(list(self._all)))

    async def _play(self, name: str) -> None:
        world = self._world
        world.spares_processes = True
        await lasting.until(world, self._is_protected, LIVENESS_S, "S4: not every copy is complete and in another zone")
        leader = await self._choose_leader(is_controller=self._all[name] == self._alone or self._rng.random() < 0.3)
        if leader is not None:
            self._note(f"{name}: node {leader.node_id}, follower {self._follower(leader).node_id}")
            self._witness.counts["scenarios"] += 1
            world.operator.is_running.clear()
            await self._all[name](leader)
        self._note("the scenario is over")
        self._quiet.close()
        self._down = ()
        self._witness.expect_takeovers(())
        world.operator.is_running.set()
        world.spares_processes = False

    def _is_protected(self) -> bool:
        def is_protected(machine: Machine) -> bool:
            follower, copied = witness.follower(machine.node_id), witness.copied(machine.node_id)
            is_elsewhere = follower is not None and follower.rack != world.racks[machine.node_id - 1]
            return not copied or (is_elsewhere and len(witness.complete(machine.node_id)) == len(copied))

        world, witness = self._world, self._witness
        return lasting.is_whole(world) and not world.zombies and all(map(is_protected, world.hosts))

    async def _choose_leader(self, *, is_controller: bool) -> Machine | None:
        """Give a broker most partitions, and return it once it has a backlog. Return None if nothing is copied."""
        world, state = self._world, self._world.truth.state
        if not await self._soon(lambda: any(each.is_open and each.is_copied for each in state.streams.values())):
            return None
        await self._sleep(1.0, 2.0)
        others = [each for each in world.hosts if each is not world.controller]
        leader = world.controller if is_controller else self._rng.choice(others)
        streams = [stream_id for stream_id, each in state.streams.items() if each.topic_id not in state.trash]
        await order_move(world, [each for each in streams if self._rng.random() < 0.8], leader.node_id)
        await self._sleep(1.5, 3.0)
        if not self._witness.copied(leader.node_id):
            await order_move(world, streams, leader.node_id)
        is_ready = await self._soon(lambda: self._is_protected() and self._witness.complete(leader.node_id))
        return leader if is_ready else None

    # --- the scenarios

    async def _lose(self, before: Scenario | None, leader: Machine) -> None:
        """Lose a machine or its zone without warning, and destroy the volumes."""
        world, lost = self._world, self._side_of(leader)
        if before is not None:
            await before(leader)
        await self._diverge(leader)
        self._power_off(lost)
        await self._end_outage()
        async with asyncio.TaskGroup() as tasks:
            served = tasks.create_task(self._until_served(lost, is_alive=False))
            if not self._may_lose_records:
                await served
            for machine in lost:
                tasks.create_task(self._give_up_volume(machine, lost))
        world.network.cut.clear()
        for machine in lost:
            machine.repair()

    async def _lose_for_a_while(self, leader: Machine) -> None:
        """Lose a machine, and bring it back with its volume after the takeover."""
        await self._diverge(leader)
        self._power_off([leader])
        await self._until_served([leader], is_alive=False)
        self._world.network.cut.clear()
        leader.repair()
        await self._return(leader)

    async def _lose_with_follower(self, leader: Machine) -> None:
        """Lose a machine, and restart its follower, which then has no copy. The partitions must wait for the volume."""
        follower = self._world.machine(self._follower(leader).node_id)
        self._power_off([leader])
        follower.kill()
        await self._grant(leader, [leader])
        await self._soon(lambda: False, 8.0)
        self._world.network.cut.clear()
        leader.repair()

    async def _while_quiet(self, scenario: Scenario, leader: Machine) -> None:
        """Pause the clients while the disk is ahead of the copy. No later leader then writes past the disk's batches."""
        pair = leader.place, self._world.machine(self._follower(leader).node_id).place
        self._world.network.cut.add(pair)
        await self._sleep(0.5, 0.8)
        self._pause_clients()
        await scenario(leader)

    async def _take_reopened(self, leader: Machine) -> None:
        """Delay a takeover without objects, which still fits the streams' ends after they were closed and opened again."""
        witness = self._witness
        self._pause_clients()
        await self._soon(
            lambda: all(
                each.committed_end >= witness.seen_end(each.stream_id) for each in witness.copied(leader.node_id)
            )
        )
        await self._late_takeover(self._becomes_zonal, leader)

    async def _cut_off(self, leader: Machine) -> None:
        """Cut a broker or its zone off. It keeps its disk, the bucket and some clients."""
        world, side = self._world, self._side_of(leader)
        if 2 * len(side) >= len(world.hosts):  # the larger side would rightly go on without the other
            side = [leader]
        await self._diverge(leader)
        processes = [each.process for each in side if each.process is not None]
        self._note(f"nodes {[each.node_id for each in side]} are cut off")
        world.cut_off(side)
        world.given_up += processes
        self._witness.expect_takeovers([each.node_id for each in side])
        promised = set(self._witness.promises)
        await self._until_served(side, is_alive=True)
        if withdrawn := promised - self._witness.promises.keys():
            raise Violation(f"S3: nodes {withdrawn} gave up their followers while they were cut off")
        await self._sleep(0.5, 2.0)
        world.network.cut.clear()
        for process in processes:
            world.given_up.remove(process)
        await self._return(leader)

    async def _late_takeover(self, meanwhile: Scenario, leader: Machine) -> None:
        """Freeze a leader, and delay its follower's CloseFromCopy until something else has happened."""
        world, process, follower = self._world, leader.process, self._follower(leader)
        await self._diverge(leader)
        self._note(f"node {leader.node_id} is stopped (SIGSTOP), and the takeover is delayed")
        freeze(process)
        world.given_up.append(process)
        self._down = [leader]
        with _delaying(follower, CloseFromCopy) as held:
            if not await self._soon(lambda: held, 2 * world.cluster.session_s + 6):
                await self._grant(leader, [leader])
            if await self._soon(lambda: held):
                await meanwhile(leader)
        for command in held[:1]:
            self._note(f"the takeover arrives: {'accepted' if await self._submit(command, [leader]) else 'refused'}")
        taken = TAKEN_STREAMS.get(world.truth.state, leader.node_id)  # a restarted broker soon clears them
        self._until_takeover.close()
        thaw(process)
        await self._sleep(0.5, 1.5)
        world.network.cut.clear()
        world.given_up.remove(process)
        await self._return(leader, taken)

    async def _fail_follower(self, leader: Machine) -> None:
        """Let the follower fail, and deliver the old SetFollower again after the leader has chosen another."""
        old = self._witness.pairing(leader.node_id)
        with _delaying(leader.process, SetFollower) as proposed:
            await self._disturb_follower(leader)
            if await self._soon(lambda: proposed) and proposed[0].follower_epoch:
                # Until the commit, each of the two followers must be awaited while only the other one confirms.
                await self._sleep(0.3, 0.8)
                self._thaw_all()
                self._world.network.cut.add((leader.place, self._world.machine(proposed[0].follower_id).place))
                await self._sleep(0.3, 0.8)
        await self._soon(lambda: self._witness.pairing(leader.node_id) != old, 6.0)
        self._world.network.cut.clear()
        self._thaw_all()
        await self._sleep(0.5, 1.5)
        late = SetFollower(
            node_id=leader.node_id,
            broker_epoch=old.broker_epoch,
            number=old.number,
            follower_id=old.follower_id,
            follower_epoch=old.follower_epoch,
        )
        await self._submit(late, ())

    async def _alone(self, leader: Machine) -> None:
        """Kill all other brokers. The leader gives up its follower, sooner than in production, and then gets one again."""
        self._down = [each for each in self._world.hosts if each is not leader]
        for machine in self._down:
            machine.kill()

        def has_none() -> bool:
            pairing = self._witness.pairing(leader.node_id)
            return pairing is not None and not pairing.follower_epoch

        with patch.object(copy_leader, "_OVERRIDE_S", _SHORT_OVERRIDE_S):
            await lasting.until(self._world, has_none, LIVENESS_S, "S4: a leader waits for dead followers")
        await self._sleep(2.0, 4.0)

    # --- before a loss

    async def _pause(self, leader: Machine) -> None:
        """Freeze the leader until its follower has uploaded the copy, and let it write again."""
        self._note(f"node {leader.node_id} is stopped (SIGSTOP) for a moment")
        freeze(leader.process)
        await self._sleep(3.4, 4.0)
        self._perhaps_delay_uploads(leader)
        self._thaw_all()
        await self._sleep(0.5, 1.5)

    async def _change_follower(self, leader: Machine) -> None:
        """Wait until a new follower is committed, or a little less. The bucket may not have reached its floors then."""
        old = self._witness.pairing(leader.node_id)
        self._perhaps_delay_uploads(leader)
        await self._disturb_follower(leader)
        await self._soon(lambda: self._witness.pairing(leader.node_id) != old, self._rng.choice((1.0, 6.0, 6.0)), 0.01)
        self._thaw_all()

    def _perhaps_delay_uploads(self, leader: Machine) -> None:
        if self._rng.random() < 0.7:
            self._note(f"node {leader.node_id} commits no more objects")
            self._until_loss.enter_context(_delaying(leader.process, CommitObject))

    async def _outage(self, leader: Machine) -> None:
        """Take the bucket away until the copy has outgrown the follower's memory."""
        if self._rng.random() < 0.4:
            faults = self._world.machine(self._follower(leader).node_id).spill_faults
            self._note(f"spill files: {faults.begin_one(self._rng)}")
        self._note("bucket outage")
        for bucket in self._world.bucket_faults_by_host():
            bucket.outage = True
        await self._sleep(2.0, 8.0)

    async def _end_outage(self) -> None:
        await self._sleep(0.0, 2.0)
        for machine in self._world.hosts:
            machine.bucket_faults.outage = False
            machine.spill_faults.heal()

    async def _disturb_follower(self, leader: Machine) -> None:
        follower = self._follower(leader)
        machine, how = (
            self._world.machine(follower.node_id),
            self._rng.choice(("frozen", "frozen", "killed", "stopped")),
        )
        self._note(f"the follower is {how}")
        if how == "frozen":
            freeze(follower)
        elif how == "killed":
            machine.kill()
        else:
            self._world.start(machine.stop())

    async def _diverge(self, leader: Machine) -> None:
        """Perhaps give the disk batches that the copy lacks, or the copy batches that the disk lacks."""
        follower, how = self._witness.follower(leader.node_id), self._rng.choice(("", "disk", "disk", "copy"))
        if follower is None or not how or self._is_quiet:
            return
        self._note(f"the {how} of node {leader.node_id} gets ahead")
        pair = leader.place, self._world.machine(follower.node_id).place
        if how == "disk":
            self._world.network.cut.add(pair)
        else:
            leader.disk_faults.write_slow, leader.disk_faults.slow_s = 1.0, 2.0
        await self._sleep(0.3, 0.9)
        self._world.network.cut.discard(pair)
        leader.disk_faults.write_slow = 0.0

    # --- while a takeover is delayed

    async def _goes_on(self, leader: Machine) -> None:
        """Let the leader run again. If possible, it reaches its follower but not the controller."""
        world, follower = self._world, self._witness.follower(leader.node_id)
        if follower is not None and world.controller.node_id != follower.node_id:
            world.network.isolate(leader.place, [each.place for each in world.hosts if each.process is not follower])
        self._thaw_all()
        await self._sleep(1.0, 3.0)

    async def _pairs_again(self, leader: Machine) -> None:
        """Let the leader return and write with a new pairing, and then lose its epoch."""
        old = self._witness.pairing(leader.node_id)
        with _delaying(leader.process, CommitObject):  # an upload alone would make the takeover outdated
            self._thaw_all()
            await self._soon(lambda: (now := self._witness.pairing(leader.node_id)) and now.number > old.number, 6.0)
            await self._sleep(0.5, 1.5)
            await self._grant(leader, [leader])

    async def _becomes_zonal(self, leader: Machine) -> None:
        """Let the leader return, reopen a topic as zonal and write to it with the old pairing, and then lose its epoch."""
        state, process = self._world.truth.state, leader.process
        topics = {state.stored_topics[each.topic_id].name: each for each in self._witness.copied(leader.node_id)}
        if process is None or not (names := sorted(topics.keys() - INTERNAL_TOPICS)):
            return
        self._until_takeover.enter_context(_delaying(process, SetFollower))
        self._thaw_all()
        change = partial(SetConfigs, resource_type=ResourceType.TOPIC, resource_name=names[0])
        await self._submit(change(upserts={TOPIC_CONFIG: "zonal"}), ())

        def is_reopened() -> bool:
            stream = self._world.truth.state.streams.get(topics[names[0]].stream_id)
            return stream is not None and stream.is_open and not stream.is_copied

        if await self._soon(is_reopened, 6.0):
            self._note(f"{names[0]} is open as a zonal topic")
        self._until_takeover.enter_context(_delaying(process, CommitObject))
        self._quiet.close()
        await self._sleep(1.5, 3.0)
        await self._grant(leader, [leader])
        await self._submit(change(upserts={}, deletes=(TOPIC_CONFIG,)), [leader])

    async def _scans(self, leader: Machine) -> None:
        """Restart the broker, and let it read its WAL but not confirm it."""
        old = leader.process
        leader.kill()
        self._down = ()
        if await self._soon(lambda: leader.process is not old and hasattr(leader.process, "control"), _STEP_S, 0.001):
            confirmations = self._until_takeover.enter_context(_delaying(leader.process, ConfirmWal))
            await self._soon(lambda: confirmations)

    async def _recovers(self, leader: Machine) -> None:
        """Let the broker or the operator's adopter recover the WAL, up to a random commit."""
        world, reached = self._world, asyncio.Event()
        awaited = self._rng.choice((NodeRegistered | NodeTakenOver, WalConfirmed))

        def judge(record: Record) -> None:
            if isinstance(record, awaited) and record.node_id == leader.node_id:
                reached.set()

        world.truth.judges.append(judge)
        leader.kill()
        if self._rng.random() < 0.5:
            self._down = ()
        else:
            world.operator.is_running.set()
        await self._soon(reached.is_set, _STEP_S, 0.01)
        world.truth.judges.remove(judge)

    # --- after a failure

    async def _until_served(self, failed: Sequence[Machine], *, is_alive: bool) -> None:
        """Check S4. An administrator grants the takeover where the controller may not, and sometimes where it may."""
        world, witness = self._world, self._witness
        failed_ids, served = {each.node_id for each in failed}, set[int]()
        zones = {rack for node_id, rack in enumerate(world.racks, 1) if node_id not in failed_ids}
        is_automatic = 2 * len(failed) < len(world.hosts) and not (is_alive and len(zones) == 1)
        grants = [] if is_automatic and self._rng.random() < 0.8 else [self._grant(each, failed) for each in failed]

        def waiting() -> list[int]:
            state = world.truth.state
            promised = [item for each in witness.promises.values() if each.holds for item in each.epochs.items()]
            for stream_id, epoch in promised:
                stream = state.streams.get(stream_id)
                is_gone = stream is None or stream.topic_id in state.trash
                if is_gone or (stream.is_open and stream.epoch > epoch and stream.owner not in failed_ids):
                    served.add(stream_id)
            return [stream_id for stream_id, _ in promised if stream_id not in served]

        began = world.now()
        await asyncio.gather(*grants)
        if not await self._soon(lambda: not waiting(), LIVENESS_S):
            raise Violation(f"S4: streams {waiting()} have a complete copy, and no leader after {LIVENESS_S:.0f} s")
        self._note(f"{len(served)} copied partitions are served again after {world.now() - began:.1f} s")
        witness.counts["partitions saved"] += len(served)

    async def _give_up_volume(self, machine: Machine, lost: Sequence[Machine]) -> None:
        """Accept the volume's loss as soon as the controller allows it, and replace it with an empty one."""
        world = self._world
        if not self._may_lose_records and self._is_needed(machine):
            return
        deadline = world.now() + 2 * LIVENESS_S
        while (node := world.truth.node(machine.node_id)).volume.handle == machine.volume.handle:
            if world.now() > deadline:
                raise Violation(f"S4: the loss of the volume of node {node.node_id} is never accepted")
            volume = {"volume_uuid": node.volume.uuid, "volume_handle": node.volume.handle}
            await self._submit(AcceptWalLoss(node_id=node.node_id, expected_epoch=node.broker_epoch, **volume), lost)
            await self._soon(lambda: False, 0.5)
        self._witness.counts["volumes destroyed"] += 1
        machine.destroy_volume()

    def _is_needed(self, machine: Machine) -> bool:
        """Whether a volume has the only copy of visible records, or a coordinator would notice its loss."""
        state = self._world.truth.state
        return any(
            self._witness.seen_end(each.stream_id) > each.committed_end
            or state.stored_topics[each.topic_id].name in INTERNAL_TOPICS
            for each in state.open_streams_of(machine.node_id)
        )

    async def _return(self, machine: Machine, taken: TakenStreams | None = None) -> None:
        """Bring a broker back, perhaps with a crash during its start. Give it the taken streams, and let it crash."""
        world, state = self._world, self._world.truth.state
        self._down = ()
        self._witness.expect_takeovers(())
        taken = TAKEN_STREAMS.get(state, machine.node_id) or taken
        if taken is None or world.operator.is_running.is_set():
            return

        def has_confirmed() -> bool:
            return world.truth.node(machine.node_id).confirmed_epoch > taken.broker_epoch

        if self._rng.random() < 0.4 and await self._soon(has_confirmed, _STEP_S, 0.005):
            self._note(f"node {machine.node_id} is killed during its start")
            machine.kill()
        if not await self._soon(lambda: has_confirmed() and machine.node_id in targets(state), _STEP_S, 0.02):
            return
        if (
            self._is_quiet and machine.process is not None
        ):  # without uploads, the trim point stays before the old batches
            self._until_loss.enter_context(_delaying(machine.process, CommitObject))
        await order_move(world, [each for each in taken.stream_ids if each in state.streams], machine.node_id)
        if await self._soon(lambda: any(taken.has(each.stream_id) for each in state.open_streams_of(machine.node_id))):
            if self._is_quiet and self._rng.random() < 0.5:  # retries would often repeat the old batches exactly
                self._quiet.close()
            await self._sleep(0.2, 1.5)
            self._note(f"node {machine.node_id} is killed after it has led taken streams again")
            self._witness.counts["returns"] += 1
            machine.kill()
            await self._soon(lambda: lasting.is_whole(world))
        self._until_loss.close()

    # --- steps

    def _follower(self, leader: Machine) -> Member:
        follower = self._witness.follower(leader.node_id)
        assert follower is not None
        return follower

    def _side_of(self, leader: Machine) -> list[Machine]:
        return self._world.zone_of(leader) if self._rng.random() < 0.5 else [leader]

    def _power_off(self, machines: Sequence[Machine]) -> None:
        self._note(f"the machines of nodes {[each.node_id for each in machines]} lose power")
        self._down = machines
        self._world.cut_off(machines)
        for machine in machines:
            machine.lose()
        self._until_loss.close()
        self._witness.expect_takeovers([each.node_id for each in machines])

    def _pause_clients(self) -> None:
        """Let no client find a leader until `_quiet` is closed."""
        self._note("the clients pause")
        find_leader, is_over = self._world.leader, asyncio.Event()

        async def find_later(key: Key) -> Member:
            await is_over.wait()
            return await find_leader(key)

        self._quiet.enter_context(patch.object(self._world, "leader", find_later))
        self._quiet.callback(is_over.set)
        self._quiet.enter_context(patch.object(self, "_is_quiet", True))

    def _thaw_all(self) -> None:
        for process in list(self._world.processes()):
            thaw(process)

    async def _grant(self, machine: Machine, failed: Sequence[Machine]) -> None:
        """Revoke a broker's epoch, as the operator or an administrator does before it moves the volume."""
        world, key = self._world, UUID(int=self._rng.getrandbits(128))
        epoch, deadline = world.truth.node(machine.node_id).broker_epoch, world.now() + LIVENESS_S
        while world.truth.node(machine.node_id).broker_epoch == epoch and world.now() < deadline:
            if not await self._submit(
                TakeOverNode(node_id=machine.node_id, expected_epoch=epoch, takeover=key), failed
            ):
                await self._soon(lambda: False, 0.5)
        self._note(f"the takeover of node {machine.node_id} is granted")

    async def _submit(self, command: Command[Any], avoided: Sequence[Machine]) -> bool:
        """Submit a command through a broker on another machine, and return whether it succeeded."""
        members = [each for each in self._world.answering() if self._world.machine(each.node_id) not in avoided]
        try:
            await self._world.operator.submit(command, members)
        except StepFailedError:
            return False
        return True

    async def _soon(self, condition: Callable[[], object], limit_s: float = _STEP_S, poll_s: float = _POLL_S) -> bool:
        """Return whether the condition holds within the limit. Meanwhile, restart the brokers that end, as a kubelet does."""
        world = self._world
        deadline = world.now() + limit_s
        while not condition():
            if world.now() >= deadline:
                return False
            for machine in () if world.operator.is_running.is_set() else world.hosts:
                if machine.process is None and machine not in self._down:
                    machine.start()
            await asyncio.sleep(poll_s)
        return True

    async def _sleep(self, low_s: float, high_s: float) -> None:
        await asyncio.sleep(self._rng.uniform(low_s, high_s))

    def _note(self, text: str) -> None:
        self._world.trace.note("fault", text)


@contextmanager
def _delaying(broker: Member, kind: type[Command[Any]]) -> Iterator[list[Any]]:
    """Keep a broker's commands of one kind from the controller until the block ends, and yield them."""
    held: list[Any] = []
    submit, is_over = broker.control.submit, asyncio.Event()

    async def delayed(command: Command[Any]) -> Any:
        if isinstance(command, kind):
            held.append(command)
            await is_over.wait()
        return await submit(command)

    with patch.object(broker.control, "submit", delayed):
        yield held
    is_over.set()
