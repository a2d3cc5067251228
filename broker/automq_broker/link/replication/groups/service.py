"""Runs the group sync and the moves of every link on this broker, and answers the admin API about groups."""

import asyncio
import contextlib
import json
from collections.abc import Collection, Iterable, Iterator, Sequence
from enum import IntEnum
from functools import partial
from typing import Any, Final

from automq_broker.contract import metrics
from automq_broker.contract.metrics import Sample
from automq_broker.coordinators.groups import GroupCoordinators
from automq_broker.groups.offsets_topic import GROUPS_TOPIC
from automq_broker.kernel.errors import ClientFault, NotMine, Retry
from automq_broker.kernel.ids import NodeId
from automq_broker.link.replication.groups import unnamed
from automq_broker.link.replication.groups.local import LocalGroups
from automq_broker.link.replication.groups.mover import GroupMover, Obstacles
from automq_broker.link.replication.groups.sync import GroupSync
from automq_broker.link.replication.linking import Linking, SendRequest
from automq_broker.link.rules.groups import FOLLOWED, MOVED, NEEDS_MOVE, Concern, Detail, GroupReport, GroupStatus
from automq_broker.link.rules.notes import Notes
from automq_broker.link.source import SourceError
from automq_broker.metadata import keyspaces, links
from automq_broker.metadata.commands import CATCH_UP
from automq_broker.metadata.links import Link
from automq_broker.metadata.records import ConfigsChanged, Record
from automq_broker.metadata.rows import NodeStatus
from automq_broker.ports import Clock, Metadata, PeerDenied, PeerUnavailable
from automq_broker.wire.apis.k20021_linked_groups import LinkedGroupsRequest, LinkedGroupsResponse
from automq_broker.wire.codes import ErrorCode

SYNC_INTERVAL_S: Final = 5.0
_FIRST_INTERVAL_S: Final = 0.25
"""The first rounds follow each other faster, because the link's topics and `__consumer_offsets` are still being created."""
_CHECK_INTERVAL_S: Final = 0.2
"""The minimum time between two checks of the source for waiting clients."""
_WAITING_SHOWN_S: Final = 30.0
_WAITING_MAX: Final = 10_000
_REPORT_S: Final = 2.0
_MOVE_S: Final = 15.0
_NOT_COVERED: Final = "the link does not cover it"
_PASSING: Final = (SourceError, NotMine, Retry, ClientFault)
"""The errors after which a later attempt may succeed."""


class _Action(IntEnum):
    """What a LinkedGroups request asks a coordinator to do."""

    REPORT = 0
    MOVE = 1
    MOVE_BACK = 2


class _LinkRunner:
    """The loops of one link's groups on this broker. They end once `is_stopped` is set."""

    def __init__(self, local: LocalGroups) -> None:
        self.local = local
        self.mover = GroupMover(local)
        self.sync = GroupSync(local, self.mover)
        self.link: Link | None = None
        """The link's settings when they were last applied."""
        self.is_stopped = False
        self.has_news = asyncio.Event()
        self._requested: dict[str, bool] = {}
        """The groups whose clients were refused since the last check, and whether one of those wanted to join."""
        self._checking: set[str] = set()
        self._waiting: dict[str, tuple[float, str, int | None]] = {}
        """When each group was last checked, why it did not move, and its move time then."""

    def refused(self, group_id: str, *, is_join: bool) -> str:
        """Schedule a check of the group, and return what its last check found.

        SAFETY: each refusal causes one check. So a client that has given up cannot cause a move later.
        """
        if len(self._requested) < _WAITING_MAX:
            self._requested[group_id] = is_join or self._requested.get(group_id, False)
            self.has_news.set()
        return self._waiting.get(group_id, (0.0, "", None))[1]

    def details(self) -> dict[str, Detail]:
        """Return the groups that this broker knows of."""
        self._drop_old_waits()
        waiting = {
            group_id: (Concern.BLOCKED if why == NEEDS_MOVE else Concern.WAITING, f"a client waits here, but {why}")
            for group_id, (_, why, moved_ms) in self._waiting.items()
            if self.local.moved_ms(group_id) == moved_ms
        }
        found = self.sync.details()
        return found | {each: it for each, it in waiting.items() if found.get(each, ("",))[0] != Concern.NOT_COPIED}

    async def copy_unnamed(self, group_ids: Collection[str]) -> Obstacles:
        """Copy the offsets of those groups that are not covered yet, and say why each of them got none."""
        others = [each for each in group_ids if not self.local.covers(each)]
        outcome = await unnamed.copy_offsets(self.local, others)
        return {each: _NOT_COVERED for each in others if each not in outcome.details} | outcome.failures

    async def note_gaps(self) -> None:
        """Record the groups that a new gap concerns. After an error, the next sync does it."""
        with contextlib.suppress(*_PASSING):
            await self.local.note_gaps(self.local.coordinators.group_ids())

    async def run_sync(self) -> None:
        interval_s = _FIRST_INTERVAL_S
        while not self.is_stopped:
            try:
                await self.sync.run_once()
                self.sync.error = ""
            except _PASSING as error:
                self.sync.error = str(error) or type(error).__name__
            await asyncio.sleep(interval_s)
            interval_s = min(2 * interval_s, SYNC_INTERVAL_S)

    async def run_checks(self) -> None:
        while not self.is_stopped:
            await self.has_news.wait()
            self.has_news.clear()
            requested, self._requested = self._requested, {}
            self.local.linking.add_loop("link group check", partial(self._check, requested))
            await asyncio.sleep(_CHECK_INTERVAL_S)

    async def _check(self, requested: dict[str, bool]) -> None:
        """Try to move groups. Checks overlap, so that a silent source does not delay the release after a failover."""
        own: dict[str, int] = {}
        try:
            await self.mover.release(requested, is_source_gone=self.sync.is_source_gone)
            times = ((each, self.local.moved_ms(each)) for each in requested if each not in self._checking)
            own = {each: moved_ms for each, moved_ms in times if moved_ms is not None}
            self._checking.update(own)
            obstacles = (
                await self.mover.move(own, unused_only={each for each in own if not requested[each]}) if own else {}
            )
        except _PASSING as error:
            obstacles = dict.fromkeys(own, str(error))
        self._checking.difference_update(own)
        self._drop_old_waits()
        now = self.local.clock.monotonic()
        self._waiting.update((group_id, (now, obstacle, own[group_id])) for group_id, obstacle in obstacles.items())

    def _drop_old_waits(self) -> None:
        oldest = self.local.clock.monotonic() - _WAITING_SHOWN_S
        self._waiting = {group_id: each for group_id, each in self._waiting.items() if each[0] >= oldest}


class LinkedGroups:
    """The consumer groups of all links. While no link copies groups, nothing runs and requests are not checked.

    `report`, `move`, `move_back` and `follow_again` work on any broker. `send_request` is None for a single broker.
    """

    def __init__(
        self,
        *,
        node_id: NodeId,
        metadata: Metadata,
        clock: Clock,
        linking: Linking,
        coordinators: GroupCoordinators,
        send_request: SendRequest | None = None,
    ) -> None:
        self._node_id = node_id
        self._metadata = metadata
        self._clock = clock
        self._linking = linking
        self._coordinators = coordinators
        self._send_request = send_request
        self._runners: dict[str, _LinkRunner] = {}
        metadata.subscribe(self._applied, lambda _: self._follow_links())
        self._follow_links(is_start=True)

    async def report(self, link_name: str) -> GroupReport:
        """Return the link's groups. The followed groups of a broker that does not answer are missing."""
        if link_name not in self._runners:
            return GroupReport()
        topic = self._metadata.state.topic(GROUPS_TOPIC)
        owners = {each.owner for each in topic.partitions} if topic else {self._node_id}
        active = (node.node_id for node in self._metadata.state.nodes.values() if node.status is NodeStatus.ACTIVE)
        nodes = sorted({self._node_id, *active})
        request = LinkedGroupsRequest(link=link_name, action=_Action.REPORT)
        answers = dict(
            zip(nodes, await asyncio.gather(*(self._request(n, request, _REPORT_S) for n in nodes)), strict=True)
        )
        moved = links.moved_groups(self._metadata.state, link_name)
        local_only = links.local_groups(self._metadata.state, link_name)
        details: dict[str, Detail] = dict.fromkeys(moved.keys() - local_only, ("", ""))
        stalls = []
        for node_id in sorted({*nodes, *owners}):
            match answers.get(node_id):
                case [stall, found]:
                    details |= found
                case _:
                    stall = "it does not answer, so its groups are not listed"
            if stall and node_id in owners:
                stalls.append(f"broker {node_id}: {stall}")
        for notes, concern in ((Notes.LATE_COMMITS, Concern.LATE_COMMITS), (Notes.GROUPS_IN_GAPS, Concern.IN_GAP)):
            for group_id, text in notes.of(self._metadata.state, link_name).items():
                if group_id in moved and not details.get(group_id, ("", ""))[1]:
                    details[group_id] = concern, text
        groups = [
            GroupStatus(name=name, state=MOVED if name in moved else FOLLOWED, detail=detail, reason=reason)
            for name, (reason, detail) in sorted(details.items())
        ]
        return GroupReport(groups=groups, stalls=stalls)

    async def move(self, link_name: str, group_ids: Collection[str], *, force: bool = False) -> Obstacles:
        """Move groups now, and say why each of the others was not moved. Raises Retry and NotMine.

        A moved group that has committed at the source since gets the higher offsets from there.
        With `force`, the source is not asked, and the groups keep the offsets that were copied last.
        """
        covered, obstacles = self._covered(link_name, group_ids)
        if not covered:
            return obstacles
        local = self._runners[link_name].local
        moved, newest_ms = links.moved_groups(self._metadata.state, link_name), local.topics().newest_ms
        late = Notes.LATE_COMMITS.of(self._metadata.state, link_name)
        wanted = [each for each in covered if each not in moved or moved[each] < newest_ms or each in late]
        if force:
            await local.record_moved(wanted)
            return obstacles
        return obstacles | await self._at_coordinators(link_name, wanted, _Action.MOVE)

    async def move_back(self, link_name: str, group_ids: Collection[str]) -> Obstacles:
        """Commit the offsets of moved groups at the source and follow them again. Say why each of the others stays."""
        covered, obstacles = self._covered(link_name, group_ids)
        return obstacles | await self._at_coordinators(link_name, covered, _Action.MOVE_BACK)

    async def follow_again(self, link_name: str) -> None:
        """Forget all moves of a link, because this cluster becomes the copy again. Raises Retry and NotMine."""
        if moved := list(links.moved_groups(self._metadata.state, link_name)):
            await self._metadata.submit(links.following_groups(link_name, moved))
        if marked := list(links.local_groups(self._metadata.state, link_name)):
            await self._metadata.submit(links.marking_local(link_name, removed=marked))

    def samples(self) -> Iterator[Sample]:
        """Yield the age of this broker's last complete sync, for each link that is copying topics."""
        for name, runner in self._runners.items():
            if not runner.local.link.is_paused and not runner.local.topics().are_all_promoted:
                yield Sample(metrics.LINK_GROUP_SYNC_AGE, self._clock.monotonic() - runner.sync.synced_at, (name,))

    async def answer(self, request: LinkedGroupsRequest) -> LinkedGroupsResponse:
        """Answer another broker's request about the groups that this broker coordinates."""
        return LinkedGroupsResponse(report=json.dumps(await self._perform(request)).encode())

    async def _perform(self, request: LinkedGroupsRequest) -> Any:
        if request.action == _Action.REPORT:
            runner = self._runners.get(request.link)
            return [runner.sync.stall(), runner.details()] if runner else ["", {}]
        try:
            await self._metadata.submit(CATCH_UP)
            if (runner := self._runners.get(request.link)) is None:
                raise NotMine(f"there is no link {request.link} that covers groups")
            own = list(filter(self._coordinators.serves, request.groups))
            obstacles = dict.fromkeys(set(request.groups) - set(own), "its coordinator is changing")
            if request.action == _Action.MOVE:
                obstacles |= await runner.copy_unnamed(own)
                own = list(filter(runner.local.covers, own))
                await runner.mover.release(own)
                obstacles |= await runner.mover.move(own)
                noted = Notes.LATE_COMMITS.of(self._metadata.state, request.link)
                late = [each for each in own if each in noted and each not in obstacles]
                return obstacles | {each: obstacle for each in late if (obstacle := await runner.mover.catch_up(each))}
            return obstacles | {each: obstacle for each in own if (obstacle := await runner.mover.move_back(each))}
        except _PASSING as error:
            return dict.fromkeys(request.groups, str(error))

    async def _at_coordinators(self, link_name: str, group_ids: list[str], action: _Action) -> Obstacles:
        topic = self._metadata.state.topic(GROUPS_TOPIC)
        if topic is None:
            return dict.fromkeys(group_ids, "the link has not seen it at the source yet")
        by_owner: dict[NodeId, list[str]] = {}
        for group_id in group_ids:
            by_owner.setdefault(topic.partitions[self._coordinators.partition_of(group_id)].owner, []).append(group_id)

        async def query_one(owner: NodeId, own: list[str]) -> Obstacles:
            report = await self._request(owner, LinkedGroupsRequest(link=link_name, action=action, groups=own), _MOVE_S)
            return dict.fromkeys(own, "its coordinator or the source does not answer") if report is None else report

        reports = await asyncio.gather(*(query_one(owner, own) for owner, own in by_owner.items()))
        if group_ids:
            await self._metadata.submit(CATCH_UP)
        return {group_id: obstacle for report in reports for group_id, obstacle in report.items()}

    async def _request(self, node_id: NodeId, request: LinkedGroupsRequest, timeout_s: float) -> Any:
        """Return a broker's decoded answer, or None if there is none in time."""
        try:
            async with asyncio.timeout(timeout_s):
                if node_id == self._node_id or self._send_request is None:
                    return await self._perform(request)
                return json.loads(bytes((await self._send_request(node_id, request)).report))
        except (PeerUnavailable, PeerDenied, TimeoutError):
            return None

    def _covered(self, link_name: str, group_ids: Collection[str]) -> tuple[list[str], Obstacles]:
        link = links.link_named(self._metadata.state, link_name)
        covered = [each for each in dict.fromkeys(group_ids) if link is not None and not link.excludes_group(each)]
        return covered, dict.fromkeys(set(group_ids) - set(covered), _NOT_COVERED)

    def _hold(self, group_id: str, is_join: bool, topics: Iterable[str]) -> None:
        """Raise a retriable ClientFault if the group is followed, or one of the topics was linked after its move."""
        runner = next((each for each in self._runners.values() if each.local.is_followed(group_id)), None)
        if runner is None:
            names = set(topics)
            runner = next((each for each in self._runners.values() if each.local.follows_in(group_id, names)), None)
        if runner is not None:
            obstacle = runner.refused(group_id, is_join=is_join)
            text = f"the group has not moved here from the source of the link {runner.local.name}"
            raise ClientFault(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, f"{text}: {obstacle}" if obstacle else text)

    def _applied(self, records: Sequence[Record]) -> None:
        if not (self._runners or links.has_links(self._metadata.state)):
            return
        changed = {record.resource_name for record in records if isinstance(record, ConfigsChanged)}
        if keyspaces.LINKS.name in changed:
            self._follow_links()
        for name, runner in self._runners.items():
            if keyspaces.LINK_GAPS.of(name).name in changed:
                self._linking.add_loop("link groups in gaps", runner.note_gaps)

    def _follow_links(self, *, is_start: bool = False) -> None:
        names = {link.name for link in links.all_links(self._metadata.state) if link.copies_groups}
        for name in self._runners.keys() - names:
            runner = self._runners.pop(name)
            runner.is_stopped = True
            runner.has_news.set()
        for name in sorted(names - self._runners.keys()):
            local = LocalGroups(
                name=name,
                metadata=self._metadata,
                clock=self._clock,
                linking=self._linking,
                coordinators=self._coordinators,
            )
            runner = self._runners[name] = _LinkRunner(local)
            self._linking.add_loop("link group sync", runner.run_sync)
            self._linking.add_loop("link group checks", runner.run_checks)
        for runner in self._runners.values():
            before, link = runner.link, runner.local.link
            if not is_start and (before is None or _group_patterns(before) != _group_patterns(link)):
                covered = filter(link.selects_group, self._coordinators.group_ids())
                runner.local.own.update(each for each in covered if before is None or not before.selects_group(each))
            runner.link = link
        self._coordinators.hold = self._hold if names else None


def _group_patterns(link: Link) -> tuple[tuple[str, ...], tuple[str, ...]]:
    return link.groups, link.excluded_groups
