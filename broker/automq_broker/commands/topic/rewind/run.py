"""The steps of a rewind: hold the topic, read it, show the plan, append, and release the hold.

The command stores nothing. A repetition finds its own corrections as the keys' latest values, and appends only the rest.
So the hold stays until the rewind is complete, because compaction would remove the earlier values that prove them.
"""

import asyncio
import sqlite3
from collections.abc import Iterable, Iterator, Mapping
from contextlib import closing
from typing import Any, Final

import click

from automq_broker.commands.common.kafka_client import Cluster
from automq_broker.commands.common.offset_gaps import gaps_between
from automq_broker.commands.common.output import confirm, echo
from automq_broker.commands.common.partitions import offsets_at, partitions_of
from automq_broker.commands.common.special_resources import act_on_resource, read_resource
from automq_broker.commands.group.non_consumer_groups import run_call
from automq_broker.commands.topic.removed import removed_records
from automq_broker.commands.topic.rewind import records
from automq_broker.commands.topic.rewind.plan import Plan, Proofs, Request, Source, Verdict
from automq_broker.commands.topic.rewind.report import Report
from automq_broker.commands.topic.time_offsets import offsets_at_time
from automq_broker.commands.topic.trash import advising_restore, trash_or_none
from automq_broker.console.kafka.client import Client
from automq_broker.console.lags import list_at
from automq_broker.contract import trash_resource
from automq_broker.contract.offset_gaps import distance
from automq_broker.contract.rewind_resource import APPEND, BEGIN, OFFSETS_CHARS_MAX, PREFIX, Holes, RewindNotice
from automq_broker.contract.terminal import shell_command
from automq_broker.contract.trash import HOLD_CONFIG
from automq_broker.kernel.errors import Refused
from automq_broker.metadata.internal_topics import INTERNAL_TOPICS
from automq_broker.metadata.schemas_topic import SCHEMAS_TOPIC

_READS_MAX: Final = 5


def rewind(cluster: Cluster, request: Request) -> bool:
    """Carry out the command, and return whether the topic is as it was. Raises Refused."""
    try:
        with closing(Plan()) as plan:
            return _Rewind(cluster, request, plan).run()
    except sqlite3.OperationalError as error:
        raise Refused(f"the plan cannot be kept in a temporary file: {error}. Set TMPDIR to a larger disk") from error


class _Rewind:
    """One run of the command."""

    def __init__(self, cluster: Cluster, request: Request, plan: Plan) -> None:
        self._cluster, self._request, self._plan, self._name = cluster, request, plan, request.name
        self._admin = cluster.with_deadline().admin()
        with advising_restore(cluster, self._admin, [self._name]):
            self._partitions = list(partitions_of(cluster, self._admin, self._name))
        self._configs = read_resource(cluster, self._admin, self._name)
        self._report = Report(request, plan, was_held=HOLD_CONFIG in self._configs)
        self._samples: dict[int, tuple[int, int]] = {}
        """The offset and the hash of the first record that was read from each partition."""
        self._history_ends: dict[int, int] = {}
        """The offset after the history's last record below each cut."""

    def run(self) -> bool:
        request, report = self._request, self._report
        self._check()
        if request.dry_run:
            self._make_plan()
            report.print_plan()
        else:
            self._notify(BEGIN)
            report.is_held = True
            echo(f"The topic is on hold. If this is interrupted, run: {report.repetition()}", err=True)
            try:
                self._carry_out()
            except (Refused, sqlite3.OperationalError, KeyboardInterrupt):
                if report.is_held:
                    echo(*report.hold_lines(), err=True)
                raise
        report.print_result()
        return report.is_complete

    def _check(self) -> None:
        name, request = self._name, self._request
        if name in INTERNAL_TOPICS or name == SCHEMAS_TOPIC or name.endswith("-changelog"):
            raise Refused(f"{name} cannot be rewound: its owner keeps a copy of its state, which would disagree")
        if "compact" not in self._configs["cleanup.policy"]:
            raise Refused(f"{name} is not compacted, so a later record does not replace an earlier one")
        if unknown := set(request.to_offsets or ()) - set(self._partitions):
            raise Refused(f"topic {name} has no partition {min(unknown)}")
        for number, end in self._offsets(name, request.to_offsets or (), "latest").items():
            if request.to_offsets and request.to_offsets[number] > end:
                raise Refused(f"partition {number} of {name} ends at offset {end}")
        if request.to_ms is not None:  # it refuses a time that records without a timestamp leave open
            offsets_at_time(self._cluster, self._admin, name, self._partitions, request.to_ms, instead="--to-offsets")
        if request.history is not None:
            partitions_of(self._cluster, self._admin, request.history)
        if request.to_ms is not None:
            self._refuse_newer_topic(request.to_ms)

    def _refuse_newer_topic(self, to_ms: int) -> None:
        """Raise Refused if the name belonged to a topic at that time which is in the trash now."""
        trash = trash_or_none(self._cluster, self._admin)
        was_deleted = trash and any(each.name == self._name and each.deleted_ms >= to_ms for each in trash.topics)
        if was_deleted and not any(self._offsets(self._name, self._partitions, to_ms).values()):
            restoring = shell_command("automq topic restore", self._name, options=["--swap"])
            raise Refused(
                f"{self._name} has no record from before that time, and was deleted since. First run `{restoring}`. "
                "To delete all keys of the present topic instead, use --to-offsets"
            )

    def _carry_out(self) -> None:
        report = self._report
        ends = self._make_plan()
        report.print_plan()
        counts = self._plan.counts()
        if counts[Verdict.RESTORE] or counts[Verdict.DELETE]:
            self._confirm()
            self._notify(APPEND, values=counts[Verdict.RESTORE], tombstones=counts[Verdict.DELETE])
            batch_bytes_max = int(self._configs["max.message.bytes"])
            appender = records.Appender(self._cluster, self._name, batch_bytes_max, self._plan.reject)
            appender.append(self._plan.corrections())
            counts, report.rejection = self._plan.counts(), appender.rejection
        report.appended = counts[Verdict.RESTORE] + counts[Verdict.DELETE]
        report.written_meanwhile = self._records_after(ends) - report.appended
        if report.is_complete and report.releases_hold:
            self._release()

    def _records_after(self, ends: Mapping[int, int]) -> int:
        """Count the offsets that the topic has got since it had these ends, without a gap that it has passed."""
        spans = {number: (ends[number], end) for number, end in self._offsets(self._name, ends, "latest").items()}
        gaps = gaps_between(self._cluster, self._admin, self._name, spans.values())
        return sum(distance(gaps[number], *span) for number, span in spans.items())

    def _confirm(self) -> None:
        try:
            if not self._request.yes:
                confirm("Append these records?")
        except (Refused, click.Abort):
            if not self._report.was_held:
                self._release()
                echo("Nothing was appended, and the hold is released.", err=True)
            raise

    def _make_plan(self) -> dict[int, int]:
        """Fill the plan and the report, and return the end offsets up to which they cover the topic."""
        name, plan, report = self._name, self._plan, self._report
        ends = self._offsets(name, self._request.to_offsets or self._partitions, "latest")
        cuts = self._cuts(name, ends)
        starts = self._offsets(name, ends, "earliest")
        report.undone = {
            number: span for number in ends if (span := range(max(starts[number], cuts[number]), ends[number]))
        }
        dense_from: dict[int, int] = {}
        plan.add_undone(self._counted(self._read(name, report.undone, Source.TOPIC, dense_from)))
        with_losses = self._with_losses(starts, cuts, dense_from)
        wanted = plan.partitions_without_earlier() | with_losses
        spans = {number: range(starts[number], cuts[number]) for number in wanted}
        intact_from = self._read_earlier(name, spans, Source.TOPIC)
        proofs = Proofs(absence={number for number, offset in intact_from.items() if offset == 0})
        if self._request.history is not None:
            lossy_spans = {number: spans[number] for number in with_losses - proofs.absence}
            self._add_history(self._request.history, cuts, intact_from, proofs, lossy_spans)
        report.compacted = len(with_losses)
        report.unsearched = sorted(with_losses - proofs.absence)
        report.needs_undelete = self._needs_undelete(cuts)
        plan.decide(proofs, self._request)
        try:
            firsts = {(name, number): span.start for number, span in report.undone.items()}
            report.groups, report.groups_note = run_call(self._cluster, _readers, firsts)
        except Refused as refused:
            report.groups_note = str(refused)
        return ends

    def _with_losses(
        self, starts: Mapping[int, int], cuts: Mapping[int, int], dense_from: Mapping[int, int]
    ) -> set[int]:
        """Return the partitions that may have lost a record which the rewind should undo.

        A time's cut is the first record that is left, so only a record just below it proves that none is missing there.
        """
        below = 0 if self._request.to_ms is None else 1
        firsts = {number: max(0, cut - below) for number, cut in cuts.items()}
        truncated = {number for number, first in firsts.items() if starts[number] > first}
        holes = self._holes(self._name)
        cleaned = {number for number, first in firsts.items() if holes[number].end > first} - truncated
        dense = {number for number in cleaned if dense_from.get(number, cuts[number]) == cuts[number]}
        edges = {number: range(firsts[number], cuts[number]) for number in dense if firsts[number] < cuts[number]}
        found = {each.partition() for each in records.read(self._cluster, self._name, edges, {})} if edges else set()
        return truncated | (cleaned - dense) | (edges.keys() - found)

    def _needs_undelete(self, cuts: Mapping[int, int]) -> bool:
        """Whether records that the topic had at the time, or that lie beyond the given offsets, can be undeleted."""
        to_ms = self._request.to_ms
        removed = removed_records(self._cluster, self._admin, self._name, to_ms or 0).partitions
        if to_ms is not None:
            return bool(removed)
        return any(each.end_offset > cuts[each.partition] for each in removed if each.partition in cuts)

    def _add_history(
        self,
        history: str,
        cuts: Mapping[int, int],
        intact_from: Mapping[int, int],
        proofs: Proofs,
        lossy_spans: Mapping[int, range],
    ) -> None:
        """`lossy_spans` has the topic's offsets below the cut in each partition from which keys may have vanished."""
        wanted = (self._plan.partitions_without_earlier() | lossy_spans.keys()) - proofs.absence
        ends = self._offsets(history, wanted & set(partitions_of(self._cluster, self._admin, history)), "latest")
        starts = self._offsets(history, ends, "earliest")
        # The history may have bad records that compaction has removed from the topic, below the first one that is left.
        own_cuts = {number: min(cut, cuts[number]) for number, cut in self._cuts(history, ends).items()}
        spans = {number: range(starts[number], cut) for number, cut in own_cuts.items()}
        if searched := spans.keys() & lossy_spans.keys():
            self._plan.add_vanished(
                records.read(self._cluster, history, {number: spans[number] for number in searched}, {}),
                records.read(self._cluster, self._name, {number: lossy_spans[number] for number in searched}, {}),
            )
        own_intact_from = self._read_earlier(history, spans, Source.HISTORY)
        # Only records show how far the history reaches, because an import may append abort markers.
        rest = {number: range(max(starts[number], own_cuts[number]), end) for number, end in ends.items()}
        passes_cut = {message.partition() for message in records.read(self._cluster, history, rest, {})}
        for number in ends:
            if number in passes_cut or intact_from[number] <= self._history_ends.get(number, 0):
                proofs.history.add(number)
                # In a history that ends before the cut, compaction has removed only values that are not wanted.
                if (own_intact_from[number] if number in passes_cut else starts[number]) == 0:
                    proofs.absence.add(number)

    def _read_earlier(self, topic: str, spans: Mapping[int, range], source: Source) -> dict[int, int]:
        """Give the plan the records below the cuts. Return from where each span lacks no record."""
        dense_from: dict[int, int] = {}
        unread, holes = spans, self._holes(topic)
        for _ in range(_READS_MAX):
            self._plan.set_earlier(source, unread, self._read(topic, unread, source, dense_from))
            before, holes = holes, self._holes(topic)
            unread = {
                number: span for number, span in unread.items() if holes[number].offsets != before[number].offsets
            }
            if not unread:
                return {each: min(dense_from[each], max(holes[each].end, spans[each].start)) for each in spans}
        raise Refused(f"compaction keeps changing {topic} while it is read; without --dry-run, a hold stops it")

    def _read(
        self, topic: str, spans: Mapping[int, range], source: Source, dense_from: dict[int, int]
    ) -> Iterator[Any]:
        """Yield the records. One of each partition shows whether the history has the same offsets as the topic."""
        unsampled = set(spans)
        for message in records.read(self._cluster, topic, spans, dense_from):
            if unsampled and (number := message.partition()) in unsampled:
                sample = message.offset(), hash((message.key(), message.value()))
                if source is Source.TOPIC:
                    self._samples[number] = sample
                offset, fingerprint = self._samples.get(number, sample)  # the topic may have no record left
                if sample[0] == offset and sample[1] != fingerprint:
                    raise Refused(
                        f"{topic} is not a copy of {self._name}: they differ at offset {offset} of partition {number}"
                    )
                if sample[0] >= offset:
                    unsampled.remove(number)
            if source is Source.HISTORY:
                self._history_ends[message.partition()] = message.offset() + 1
            yield message

    def _counted(self, messages: Iterable[Any]) -> Iterator[Any]:
        to_ms = self._request.to_ms
        for message in messages:
            self._report.records += 1
            self._report.older += to_ms is not None and message.timestamp()[1] < to_ms
            yield message

    def _cuts(self, topic: str, ends: Mapping[int, int]) -> dict[int, int]:
        cuts = self._request.to_offsets or self._offsets(topic, ends, self._request.to_ms or 0)
        return {number: min(cuts[number], end) for number, end in ends.items()}

    def _offsets(self, topic: str, partitions: Iterable[int], where: str | int) -> dict[int, int]:
        wanted = list(partitions)
        return offsets_at(self._cluster, self._admin, topic, wanted, where) if wanted else {}

    def _holes(self, topic: str) -> dict[int, Holes]:
        entries = read_resource(self._cluster, self._admin, PREFIX + topic)
        return {int(number): Holes(*map(int, value.split())) for number, value in entries.items()}

    def _notify(self, action: str, **counts: int) -> None:
        text = self._report.offsets_text()
        to = {"to_offsets": text[:OFFSETS_CHARS_MAX]} if text else {"to_ms": self._request.to_ms}
        notice = RewindNotice.model_validate({**to, **counts}).model_dump_json(exclude_unset=True)
        act_on_resource(self._cluster, self._admin, PREFIX + self._name, action, notice)

    def _release(self) -> None:
        act_on_resource(self._cluster, self._admin, trash_resource.PREFIX + self._name, trash_resource.RELEASE)
        self._report.is_held = False


async def _readers(client: Client, firsts: Mapping[tuple[str, int], int]) -> tuple[list[str], str]:
    """Return the groups that have committed an offset beyond one of these, and why some may be missing."""
    brokers = (await client.metadata([])).brokers
    lists = await asyncio.gather(*(list_at(client, (broker.host, broker.port)) for broker in brokers))
    groups = {
        group
        for listed in lists
        for group, offsets in listed.committed.items()
        if any(at.offset > firsts.get(place, at.offset) for place, at in offsets.items())
    }
    is_partial = any(len(listed.committed) < len(listed.groups) for listed in lists)
    note = next((listed.note for listed in lists if listed.note), "some offsets cannot be read" if is_partial else "")
    return sorted(groups), note
