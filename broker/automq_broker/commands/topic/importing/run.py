"""Runs `automq topic import`, and prints its result."""

import asyncio
import time
from collections.abc import Mapping
from contextlib import AsyncExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from random import Random
from typing import Final

import click

from automq_broker.adapters.process.allocator import keep_free_memory, use_one_arena
from automq_broker.adapters.process.memory_guard import is_container_full
from automq_broker.commands.common.admin_client import AdminClient, ErrorResponse, Unreachable, connect
from automq_broker.commands.common.bucket_access import bucket_at, run_offline
from automq_broker.commands.common.copy_options import check_directory
from automq_broker.commands.common.data_option import refuse_missing_data
from automq_broker.commands.common.output import (
    Bar,
    copy_progress,
    counted,
    echo,
    print_json,
    print_table,
    size_text,
    time_text,
)
from automq_broker.commands.common.settings_options import settings_from
from automq_broker.commands.common.wal_location import with_bucket_of_up
from automq_broker.contract import admin
from automq_broker.contract.admin.imports import ImportState
from automq_broker.contract.offset_gaps import CONSUMER_ADVICE
from automq_broker.contract.restore import EXIT_DAMAGED
from automq_broker.contract.terminal import shell_command
from automq_broker.kernel.errors import Corrupt, Refused, Retry
from automq_broker.metadata.configs.table import is_table_config
from automq_broker.metadata.rows import is_hidden_config
from automq_broker.offline.metadata import read_cluster
from automq_broker.offline.topic_import.run import Importer
from automq_broker.offline.topic_import.source import open_source
from automq_broker.ports import NotFound

_CALLS: Final = {call.question: call for call in admin.IMPORT_CALLS}
_FREE_MEMORY_BYTES: Final = 256 << 20
_CALL_S: Final = 60.0
_MEMORY_POLL_S: Final = 0.05
_ROWS_MAX: Final = 20


class Damaged(click.ClickException):
    """Raised when the source is damaged, so that another run would fail too."""

    exit_code = EXIT_DAMAGED


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """The command's arguments."""

    name: str
    new_name: str | None
    source: str | None
    point: str | None
    with_removed: bool
    no_gap: bool
    overrides: tuple[str, ...]
    bucket: str | None
    urls: tuple[str, ...]
    token_file: Path | None
    ca_file: Path | None
    config: Path | None
    data: str | None
    dry_run: bool
    as_json: bool


def import_topic(options: Options) -> None:
    """Run or resume the import. Raises Refused or Damaged."""
    began = time.monotonic()
    if options.new_name is not None and not 1 <= len(options.new_name) <= 249:
        raise click.BadParameter("a topic's name has 1 to 249 characters", param_hint="--as")
    if len(options.overrides) > 100 or not all("=" in each for each in options.overrides):
        raise click.BadParameter("give KEY=VALUE, at most 100 times", param_hint="--set")
    refuse_missing_data()
    if options.source is not None:
        check_directory("--from", options.source)
    settings = settings_from(options.config, {"data": options.data, "bucket": options.bucket}, ())
    own_token = settings.node.admin_token_file
    token_file = options.token_file or (Path(own_token) if own_token else None)
    client = connect(urls=options.urls, token_file=token_file, ca_file=options.ca_file, data=Path(settings.data_dir))
    use_one_arena()
    keep_free_memory(_FREE_MEMORY_BYTES)
    try:
        with copy_progress() as bar:
            work = _import(options, with_bucket_of_up(settings).bucket_uri, client.with_timeout(_CALL_S), bar)
            importer, is_repeat = run_offline(work)
    except (NotFound, Corrupt) as error:
        raise Damaged(
            f"the restore point is damaged or was deleted: {error}. Choose another one; `automq restore --accept-loss` "
            "can read the intact records of this one"
        ) from error
    _print(importer, options, is_repeat=is_repeat, seconds=time.monotonic() - began)


async def _import(options: Options, uri: str, client: AdminClient, bar: Bar) -> tuple[Importer, bool]:
    async with AsyncExitStack() as stack:
        bucket, rng = await stack.enter_async_context(bucket_at(uri)), Random()
        _, cluster = await read_cluster(bucket, rng)
        source = await open_source(
            bucket if options.source is None else await stack.enter_async_context(bucket_at(options.source)),
            options.name,
            None if options.point in (None, "latest") else int(options.point),
            with_hidden=options.with_removed,
            own=cluster if options.source is None else None,
        )
        importer = Importer(
            source=source,
            bucket=bucket,
            cluster=cluster,
            send=partial(_send, client),
            name=options.new_name or options.name,
            overrides=dict(each.split("=", 1) for each in options.overrides),
            has_gap=not options.no_gap and options.new_name in (None, options.name),
            rng=rng,
            advance=bar.advance,
        )
        try:
            is_repeat = await importer.check()
        except Retry as error:  # a wrong token, address or config should not be tried for a minute
            raise Refused(str(error)) from error
        if not is_repeat and not options.dry_run:
            number = source.point.number
            echo(f"importing point {number}; if this stops, repeat it with --point {number}", err=True)
            bar.total(importer.size_bytes)
            await _while_memory_lasts(asyncio.create_task(importer.run()))
        return importer, is_repeat


async def _send(client: AdminClient, request: admin.Question) -> ImportState:
    try:
        return await asyncio.to_thread(client.send_request, _CALLS[type(request)], ImportState, request)
    except (Unreachable, ErrorResponse) as error:
        if isinstance(error, ErrorResponse) and error.code:
            raise
        raise Retry(str(error), 0) from error


async def _while_memory_lasts(work: asyncio.Task[None]) -> None:
    """Wait for `work`. SAFETY: in a broker's container, the kernel could kill the broker at the memory limit."""
    try:
        while not work.done():
            if is_container_full():
                raise Refused("this container has too little free memory. Resume the import in another one")
            await asyncio.wait([work], timeout=_MEMORY_POLL_S)
        work.result()
    finally:
        work.cancel()
        await asyncio.wait([work])


def _print(importer: Importer, options: Options, *, is_repeat: bool, seconds: float) -> None:
    source, name = importer.source, importer.name
    configs = {**source.configs, **importer.overrides}
    missing, dropped = source.missing_in(importer.cluster), sorted(filter(is_table_config, source.topic.configs))
    if options.as_json:
        result = {
            "topic": name,
            "source_cluster_id": source.state.cluster_id,
            "point": source.point.number,
            "point_ms": source.point.created_ms,
            "partitions": len(source.streams),
            "bytes": importer.size_bytes,
            "configs": {key: value for key, value in configs.items() if not is_hidden_config(key)},
            "dropped_configs": dropped,
            "removed_since": [
                {"partition": key, "start_offset": each.start, "end_offset": each.stop} for key, each in missing.items()
            ],
        }
        print_json(result | {"is_dry_run": options.dry_run, "is_repeat": is_repeat, "seconds": round(seconds, 2)})
        return
    done = "already imported" if is_repeat else "would import" if options.dry_run else "imported"
    echo(
        f"{done} topic {options.name} as {name}: {counted(len(source.streams), 'partition')}, "
        f"{size_text(importer.size_bytes)}, from point {source.point.number} of cluster {source.state.cluster_id}, "
        f"taken {time_text(source.point.created_ms)}"
    )
    if dropped:
        echo(f"The new topic has no table, so it lacks these configs: {', '.join(dropped)}")
    if importer.has_gap:
        echo("New records skip the offsets that the topic may have used since the point.", CONSUMER_ADVICE)
    _print_missing(options.name, name, missing)
    echo(f"Its records do not expire until you run: {shell_command('automq topic release', name)}")


def _print_missing(old: str, new: str, missing: Mapping[int, range]) -> None:
    if not missing:
        return
    echo(
        f"{old} no longer has these offsets. A group that skipped some of them finds them at the same offsets in {new}:"
    )
    rows = [(partition, each.start, each.stop - 1) for partition, each in missing.items()]
    print_table("", ("partition ", "first offset ", "last offset "), rows[:_ROWS_MAX])
    if len(rows) > _ROWS_MAX:
        echo(f"--json lists all {len(rows)} partitions.")
