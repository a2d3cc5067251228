"""Prints the plan and the result of a rewind."""

import base64
import json
from dataclasses import dataclass, field
from itertools import islice
from typing import Final

import click

from automq_broker.commands.common.kafka_client import connection_options
from automq_broker.commands.common.output import counted, echo, time_text
from automq_broker.commands.topic.rewind.plan import LEFT, Plan, Request, Verdict
from automq_broker.contract.terminal import shell_command, shell_word

_KEYS_SHOWN, _KEY_BYTES_SHOWN = 20, 100
_MEANINGS: Final = {
    Verdict.RESTORE: "to restore",
    Verdict.DELETE: "to delete",
    Verdict.UNCHANGED: "already right",
    Verdict.UNKNOWN: "unknown: new, or the earlier value is gone. Use --history, or --delete-unknown",
    Verdict.STALE: "stale: the value may have changed after the history ends. --allow-stale takes it",
    Verdict.DELETED: "deleted since, perhaps for an erasure. --revive-deleted restores the value",
    Verdict.REJECTED: "rejected: the earlier record cannot be appended",
}


@dataclass(slots=True)
class Report:
    """What a rewind has found and done so far."""

    request: Request
    plan: Plan
    was_held: bool
    is_held: bool = False
    """Whether the topic has the hold that this run asked for."""
    undone: dict[int, range] = field(default_factory=dict)
    records: int = 0
    older: int = 0
    """The undone records with a timestamp before the time."""
    compacted: int = 0
    """The partitions that may have lost records from the cut on."""
    unsearched: list[int] = field(default_factory=list)
    """Those of them from which a key may have vanished that no history names."""
    needs_undelete: bool = False
    groups: list[str] = field(default_factory=list)
    groups_note: str = ""
    appended: int = 0
    rejection: str = ""
    written_meanwhile: int = 0

    @property
    def is_complete(self) -> bool:
        """Whether every key has, or in a dry run would get, its earlier value."""
        if self.written_meanwhile or self.needs_undelete or self._may_lack_keys:
            return False
        return next(self.plan.left(), None) is None

    @property
    def _may_lack_keys(self) -> bool:
        """A vanished key is one whose earlier value is unknown, so --delete-unknown accepts that it is gone."""
        return bool(self.unsearched) and not self.request.delete_unknown

    @property
    def releases_hold(self) -> bool:
        """Whether a complete rewind releases the hold. One that it has not set may protect something else."""
        return self.request.release or not self.was_held

    def print_plan(self) -> None:
        """Print what would be appended, on stderr if the result is JSON."""
        to_ms = self.request.to_ms
        since = "from these offsets on" if to_ms is None else f"since {time_text(to_ms)}"
        where = counted(len(self.undone), "partition")
        lines = [f"{self.request.name} has {counted(self.records, 'record')} in {where} {since}."]
        lines += [f"  {counted(n, 'key')} {_MEANINGS[verdict]}" for verdict, n in self.plan.counts().items() if n]
        if self.undone and not any(each.start for each in self.undone.values()):
            lines += ["warning: that is before the first record of these partitions, so all their keys are deleted."]
        if self.older:
            lines += [f"{self.older} of the records have earlier timestamps, but follow a later one; see --to-offsets."]
        if self.unsearched:
            lines += [
                f"Records since then may be gone in {counted(len(self.unsearched), 'partition')}, so keys that were "
                "deleted there may not be found. --history finds those that it has, and --delete-unknown gives up the rest."
            ]
        if self.needs_undelete:
            undeleting = shell_command("automq topic undelete", self.request.name, options=connection_options())
            lines += [f"warning: records were removed since then. Bring them back first: {undeleting}"]
        if self.groups:
            names = ", ".join(map(shell_word, self.groups))
            lines += [f"These groups have read such records: {names}."]
        lines += ["No group is moved. Consumers get the corrections as ordinary records."]
        lines += [f"The list of groups may be incomplete: {self.groups_note}."] if self.groups_note else []
        echo(*lines, err=self.request.as_json)

    def print_result(self) -> None:
        """Print what was done, the keys that are left, and the next step."""
        is_dry_run = self.request.dry_run
        lines = [] if is_dry_run else [f"appended {counted(self.appended, 'record')} to topic {self.request.name}"]
        lines += [f"The broker rejected records: {self.rejection}"] if self.rejection else []
        if left := sum(count for verdict, count in self.plan.counts().items() if verdict in LEFT):
            lines += [f"{counted(left, 'key')} left" + ("; --json lists all:" if left > _KEYS_SHOWN else ":")]
            for partition, key, verdict in islice(self.plan.left(), _KEYS_SHOWN):
                lines += [f"  partition {partition}, {verdict}: {_text(key[:_KEY_BYTES_SHOWN])}"]
        if self.written_meanwhile:
            lines += [
                f"Up to {counted(self.written_meanwhile, 'other record')} arrived meanwhile. Some may still apply, and "
                "corrections may have replaced others. Stop the producers, and repeat the rewind."
            ]
        if self._may_lack_keys:
            lines += [f"Deleted keys may still be missing in {counted(len(self.unsearched), 'partition')}."]
        if self.needs_undelete:
            lines += ["The removed records are still missing. Undelete them, and repeat the rewind."]
        if is_dry_run:
            lines += [
                "Nothing was changed." + ("" if self.was_held else " Compaction may still remove earlier values.")
            ]
        elif not self.is_held:
            lines += ["The rewind is complete, and the hold is released."]
        elif self.is_complete:
            releasing = shell_command("automq topic release", self.request.name, options=connection_options())
            lines += [
                f"The rewind is complete. The topic had a hold before, which pauses compaction until: {releasing}"
            ]
        else:
            lines += self.hold_lines()
        echo(*lines, err=self.request.as_json)
        if self.request.as_json:
            self._print_json()

    def hold_lines(self) -> list[str]:
        """Return how to go on while the topic stays on hold."""
        releasing = shell_command("automq topic release", self.request.name, options=connection_options())
        return [
            "The topic stays on hold, so that retention and compaction keep its earlier values.",
            f"  To continue the rewind: {self.repetition()}",
            f"  To end the hold: {releasing}",
        ]

    def repetition(self) -> str:
        """Return the command that continues this rewind. Its time is absolute, because an age would move the cut."""
        request = self.request
        options = ["--to-offsets", self.offsets_text()] if request.to_ms is None else ["--to", time_text(request.to_ms)]
        options += ["--history", request.history] if request.history else []
        flags = {
            "--allow-stale": request.allow_stale,
            "--delete-unknown": request.delete_unknown,
            "--revive-deleted": request.revive_deleted,
            "--release": self.releases_hold,
        }
        options += [flag for flag, is_set in flags.items() if is_set]
        return shell_command("automq topic rewind", request.name, options=[*options, *connection_options()])

    def offsets_text(self) -> str:
        """Return the value of --to-offsets, or ""."""
        return ",".join(f"{number}:{offset}" for number, offset in (self.request.to_offsets or {}).items())

    def _print_json(self) -> None:
        """The keys that are left come last and one by one, because they may not fit into memory."""
        head = {
            "topic": self.request.name,
            "to_ms": self.request.to_ms,
            "is_dry_run": self.request.dry_run,
            "is_complete": self.is_complete,
            "is_held": self.was_held if self.request.dry_run else self.is_held,
            "partitions": [
                {"partition": number, "start_offset": span.start, "end_offset": span.stop}
                for number, span in sorted(self.undone.items())
            ],
            "records": self.records,
            "records_with_earlier_timestamp": self.older,
            "compacted_partitions": self.compacted,
            "partitions_that_may_lack_keys": self.unsearched,
            "needs_undelete": self.needs_undelete,
            "keys": self.plan.counts(),
            "appended": self.appended,
            "written_meanwhile": self.written_meanwhile,
            "groups": self.groups,
            "groups_note": self.groups_note,
        }
        click.echo(json.dumps(head, indent=2).removesuffix("\n}") + ',\n  "left": [', nl=False)
        for number, (partition, key, verdict) in enumerate(self.plan.left()):
            row = {
                "partition": partition,
                "key": _text(key),
                "key_base64": base64.b64encode(key).decode(),
                "why": verdict,
            }
            click.echo(f"{',' if number else ''}\n    {json.dumps(row)}", nl=False)
        click.echo("\n  ]\n}")


def _text(key: bytes) -> str:
    return key.decode(errors="backslashreplace")
