"""Runs `automq backup`, and prints its progress and its result."""

import time
from contextlib import ExitStack
from dataclasses import asdict
from typing import Any

import click

from automq_broker.adapters.process.allocator import keep_free_memory, use_one_arena
from automq_broker.commands.backup.own_point import own_point
from automq_broker.commands.common.admin_client import AdminClient
from automq_broker.commands.common.bucket_access import bucket_at, run_offline
from automq_broker.commands.common.copy_options import check_directory, place
from automq_broker.commands.common.output import (
    Bar,
    age_text,
    copy_progress,
    counted,
    print_json,
    print_table,
    size_text,
    time_text,
)
from automq_broker.contract.restore import EXIT_DAMAGED, EXIT_NOT_PRUNED
from automq_broker.kernel.errors import Corrupt, Refused
from automq_broker.offline.backup.contents import last_intact, read_contents, states_of
from automq_broker.offline.backup.copy import Backup, back_up
from automq_broker.offline.backup.locks import extend_locks
from automq_broker.offline.backup.prune import Pruning, prune
from automq_broker.offline.backup.target import list_backups, read_floor, read_owner
from automq_broker.offline.damage import summary
from automq_broker.offline.object_copy import CopyLimits

_NAMED_MAX = 20


class Damaged(click.ClickException):
    """Raised when objects are damaged or lost, so that another run would fail too."""

    exit_code = EXIT_DAMAGED


class NotPruned(click.ClickException):
    """Raised when pruning fails after the backup is complete."""

    exit_code = EXIT_NOT_PRUNED


def make_backup(
    client: AdminClient, source: str, target: str, *, point: str | None, keep: int | None, is_deep: bool, as_json: bool
) -> None:
    """Copy a new point or the given one, and prune the target. Raises Refused, Damaged and NotPruned."""
    start = time.monotonic()
    use_one_arena()
    keep_free_memory(CopyLimits().memory_bytes)
    check_directory("--from", source)
    if place(target).startswith(f"{place(source)}/"):
        click.echo(
            "Warning: the target is inside the source, so whatever deletes the source deletes its backups.", err=True
        )
    check_directory("--to", target, is_created=True)
    with ExitStack() as stack:
        key = stack.enter_context(own_point(client)).key if point is None else run_offline(_find_point(source, point))
        try:
            backup = run_offline(
                _copy(source, target, key, stack.enter_context(copy_progress()), keep=keep, is_deep=is_deep)
            )
        except Corrupt as error:
            raise Damaged(f"no backup was made, because the point is damaged: {error}") from error
    pruning, failure, locked_until_ms = backup.pruning, None, None
    try:
        locked_until_ms = run_offline(_extend_locks(target, key))  # ORDER: older backups stay if this fails
        if keep is not None:
            pruning = run_offline(_prune(target, keep, backup.point)).after(pruning)
    except (Refused, Corrupt) as error:
        failure = error
    _print_result(backup, pruning, locked_until_ms, time.monotonic() - start, as_json)
    if damage := _damage(backup):
        if failure is not None:
            click.echo(f"Warning: pruning failed: {failure}", err=True)
        raise Damaged(damage)
    if failure is not None:
        raise NotPruned(f"backup {backup.point} is complete, but pruning failed: {failure}") from failure


def _damage(backup: Backup) -> str:
    """Return one line about the damage that fails this run, or "". That of older backups does so only once."""
    found = [f"backup {backup.point} lacks {summary(backup.losses)}"] if backup.losses else []
    if backup.damaged_backups:
        found.append(f"older backups are damaged: {', '.join(map(str, backup.damaged_backups))}")
    return f"{'; '.join(found)}. `automq verify --bucket TARGET` lists all that is lost" if found else ""


def print_backups(target: str, *, as_json: bool) -> None:
    """Print a target's backups, oldest first."""
    check_directory("--to", target)
    cluster_id, backups = run_offline(_describe(target))
    if as_json:
        print_json({"cluster_id": cluster_id, "backups": backups})
    elif not backups:
        click.echo("The target has no backups.")
    else:
        now_ms = time.time() * 1000
        rows = [
            (b["point"], time_text(b["point_ms"]), age_text(now_ms - b["point_ms"]), b["state"], b["objects"],
             None if b["bytes"] is None else size_text(b["bytes"]))
            for b in backups
        ]  # fmt: skip
        print_table(f"Backups of cluster {cluster_id}", ("point ", "taken", "age", "state", "objects ", "size "), rows)


async def _find_point(source: str, point: str) -> str:
    async with bucket_at(source) as bucket:
        points = await list_backups(bucket)
    if found := [each for each in points if point == "latest" or each.number == int(point)]:
        return max(found, key=lambda each: (each.number, each.created_ms)).key
    numbers = ", ".join(str(each.number) for each in points)
    raise Refused(
        f"the source has no point {point}; it has {numbers}" if points else "the source has no restore points"
    )


async def _copy(source: str, target: str, key: str, bar: Bar, *, keep: int | None, is_deep: bool) -> Backup:
    async with bucket_at(source) as old, bucket_at(target) as new:
        now_ms = int(time.time() * 1000)
        return await back_up(
            old, new, key, now_ms=now_ms, keep=keep, is_deep=is_deep, total=bar.total, advance=bar.advance
        )


async def _extend_locks(target: str, key: str) -> int | None:
    async with bucket_at(target) as bucket:
        try:
            return await extend_locks(bucket, key, lambda text: click.echo(f"Warning: {text}.", err=True))
        except Refused as error:
            raise Refused(f"it did not begin, because the backup's locks could not be extended: {error}") from error


async def _prune(target: str, keep: int, made: int) -> Pruning:
    async with bucket_at(target) as bucket:
        return await prune(bucket, keep, made)


async def _describe(target: str) -> tuple[str | None, list[dict[str, Any]]]:
    async with bucket_at(target) as bucket:
        cluster_id, floor, listed = await read_owner(bucket), await read_floor(bucket), await list_backups(bucket)
        contents, backups = await read_contents(bucket), list[dict[str, Any]]()
        spared = await last_intact(bucket, listed, contents)
        async for each, state in states_of(bucket, listed):
            row: dict[str, Any] = {"point": each.number, "point_ms": each.created_ms}
            if state is None:
                backups.append(row | {"state": "damaged", "objects": None, "bytes": None})
                continue
            sizes = [found.size for found in state.objects.values()]
            kept = "damaged" if contents.damaged_in(state) else "complete"
            row["state"] = kept if each.number >= floor or each == spared else "pruning"
            backups.append(row | {"objects": len(sizes), "bytes": sum(sizes)})
        return cluster_id, backups


def _print_result(backup: Backup, pruning: Pruning, locked_until_ms: int | None, seconds: float, as_json: bool) -> None:
    if pruning.locked_objects:
        click.echo(
            f"Warning: the target denied the deletion of {pruning.locked_objects} objects. They are locked, or the right "
            "to delete is missing. The next run tries again.",
            err=True,
        )
    if backup.repaired_objects:
        click.echo(f"Warning: repaired {counted(backup.repaired_objects, 'damaged object')} in the target.", err=True)
    for key, reason in sorted(backup.damaged.items())[:_NAMED_MAX]:
        click.echo(f"Damaged: {key}: {reason}", err=True)
    for loss in backup.losses:
        click.echo(f"Lost: {loss}", err=True)
    if as_json:
        result = {name: value for name, value in asdict(backup).items() if name != "pruning"}
        print_json(
            result | asdict(pruning) | {"locked_until_ms": locked_until_ms, "seconds": round(seconds, 2)}, is_line=True
        )
        return
    click.echo(
        f"Backup {backup.point} of cluster {backup.cluster_id} is {'incomplete' if backup.losses else 'complete'}: "
        f"{backup.objects} objects, {size_text(backup.bytes)}. Copied {size_text(backup.copied_bytes)} and checked "
        f"{size_text(backup.checked_bytes)} of older objects in {age_text(seconds * 1000)}."
    )
    if locked_until_ms is not None:
        click.echo(f"Object Lock protects it until {time_text(locked_until_ms)}.")
    if pruning.last_intact is not None:
        click.echo(f"Kept backup {pruning.last_intact}, because it is the last intact one.")
    if pruning.deleted_objects:
        click.echo(f"Pruned {len(pruning.pruned)} backups, and deleted {pruning.deleted_objects} objects.")
