"""`automq up`: run a multi-broker cluster on this machine, supervised by the operator's control loop."""

import asyncio
import contextlib
import fcntl
import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import click
from automq_broker.contract import durability, relay, schema_registry, stop_signals, tables
from automq_broker.contract.environment import variable_name
from automq_broker.contract.local import UP_LOCK_FILE
from automq_broker.contract.mounts import storage_warning
from automq_broker.contract.private_files import make_private_directory
from automq_broker.contract.terminal import shell_word
from automq_broker.contract.zones import ZONE_HINT_KEY
from click.core import ParameterSource

from automq_operator import loop
from automq_operator.broker_api import BrokerApi
from automq_operator.decide.model import FailoverPolicy, Policy
from automq_operator.platforms.local import clock, table_worker
from automq_operator.platforms.local.companions import Companions, relays
from automq_operator.platforms.local.fleet import Fleet
from automq_operator.platforms.local.known_clusters import KnownClusters
from automq_operator.platforms.local.layout import (
    DEFAULT_PORT,
    ZONE_NAMES,
    Layout,
    PortsUnknownError,
    PortTakenError,
    RunsElsewhereError,
    lay_out,
)
from automq_operator.platforms.local.platform import LocalPlatform
from automq_operator.platforms.local.processes import AUTOMQ
from automq_operator.platforms.local.properties import BUCKET, LOG, PERSONAL, PLACES, is_for_one, key_of, split_setting
from automq_operator.platforms.local.shutdown import ClusterShutdown
from automq_operator.report.screen import PlainReport, ScreenReport, say
from automq_operator.spec.base import ZONES_MAX
from automq_operator.steps import ADOPTER_DEADLINE_S

_INTERVAL_S: Final = 1.0
_BROKERS_MAX: Final = 64
_WARNING: Final = re.compile("^Warning: .*", re.MULTILINE)

# Nothing else restarts a dead broker on a local machine, so there is no reason to wait for a restart.
_POLICY: Final = Policy(failover=FailoverPolicy(restart_grace_s=0.0, adopter_running_max_s=ADOPTER_DEADLINE_S))


@click.command(
    name="up",
    epilog="""\b
Examples:
  automq up                         three brokers on 127.0.0.1:9092 to 9094, data in ./data
  automq up --brokers 5 --port 19092 --data /var/tmp/q
  automq up --zones 3               brokers in zones a, b and c, each with a relay
  automq up --schema-registry       also serve a schema registry at http://127.0.0.1:8081
  automq up --tables                also write topics to Iceberg tables in ./data/tables
  automq up --bucket 's3://my-bucket?region=eu-west-1' --wal s3     no disk at all
  automq up --second-pool 2         also two brokers with their WAL in the bucket, for regional topics
  automq up --set num.partitions=12 --set 1:broker.rack=a --set 2:broker.rack=b --set 3:broker.rack=b
  kill -9 $(pgrep -f $PWD/data/brokers/2/)     in another terminal, to watch a failover
""",
)
@click.option(
    "--brokers", type=click.IntRange(1, _BROKERS_MAX), default=3, show_default=True, help="Number of brokers."
)
@click.option(
    "--second-pool",
    type=click.IntRange(1, _BROKERS_MAX),
    help="Add this many brokers with the kind of WAL that --wal does not name, to change the cluster's kind of WAL.",
)
@click.option(
    "--zones",
    type=click.IntRange(2, ZONES_MAX),
    help="Spread the brokers over this many zones, named a, b, c and so on. Each zone needs a broker.",
)
@click.option(
    "--relay/--no-relay",
    "wants_relays",
    default=None,
    help="Run a relay beside each broker, which carries connections between zones through the bucket. Default: with --zones.",
)
@click.option(
    "--schema-registry", "has_schema_registry", is_flag=True, help="Serve the schema registry on each broker."
)
@click.option(
    "--tables",
    "has_tables",
    is_flag=True,
    help=f"Run a worker that writes each topic with {tables.ENABLE}=true to an Iceberg table in DATA/tables.",
)
@click.option(
    "--data",
    type=click.Path(path_type=Path),
    default=Path("data"),
    show_default=True,
    help="Directory for all of the cluster's files.",
)
@click.option("--bucket", metavar="URI", help="An s3://, az:// or gs:// URI, or a directory. Default: DATA/bucket.")
@click.option(
    "--wal",
    type=click.Choice(["file", "s3"]),
    default="file",
    show_default=True,
    help="Where the write-ahead logs are stored: in files in DATA, or in the bucket.",
)
@click.option(
    "--port",
    type=click.IntRange(1, 65000),
    help=f"Kafka port of broker 1. Default: the port of an earlier run on DATA, or else {DEFAULT_PORT} or a free port.",
)
@click.option(
    "--admin-port",
    type=click.IntRange(1, 65000),
    help=(
        "Admin port (health, metrics, admin API) of broker 1. The other brokers use the next ports. Default: a "
        "free port near 9644."
    ),
)
@click.option(
    "--internal-port",
    type=click.IntRange(1, 65000),
    help="Inter-broker port of broker 1. Default: a free port near 19092.",
)
@click.option(
    "--schema-registry-port",
    type=click.IntRange(1, 65000),
    help="Schema registry port of broker 1. It implies --schema-registry. Default: the port of an earlier run on DATA, "
    f"or else {schema_registry.PORT} or a free port.",
)
@click.option(
    "--set",
    "settings",
    metavar="[N:]KEY=VALUE",
    multiple=True,
    help="Override a setting on all brokers, or only on broker N. Can be repeated.",
)
def command(
    brokers: int,
    second_pool: int | None,
    zones: int | None,
    wants_relays: bool | None,
    has_schema_registry: bool,
    has_tables: bool,
    data: Path,
    bucket: str | None,
    wal: str,
    port: int | None,
    admin_port: int | None,
    internal_port: int | None,
    schema_registry_port: int | None,
    settings: tuple[str, ...],
) -> None:
    """Run a multi-broker cluster on this machine.

    Starts each broker as a process, and an operator that recovers brokers that die. Once all brokers are ready, it
    prints their addresses and a line such as "3 of 3 brokers serve". Ctrl-C or SIGTERM stops all brokers gracefully,
    and a second signal stops them immediately. Closing the terminal also stops them gracefully, except under nohup.
    Running `automq up` again with the same data directory resumes the cluster.

    Exit codes: 0 every WAL is flushed; 1 failed, or a broker's WAL is not flushed and must be kept.
    """
    kind = _wal_settings(wal, brokers, second_pool or 0)
    brokers += second_pool or 0
    _check_zones(zones, brokers, wants_relays)
    if has_tables and not table_worker.is_installed():
        raise click.ClickException(tables.INSTALL_HINT)
    for setting in settings:
        _check_setting(setting, brokers)
    named = _named_places(bucket) | ({LOG} if second_pool else set())
    requested = Layout(data=data, bucket="", ports={}, settings=(*kind, *settings), named=named)
    _refuse_shared(requested, brokers)
    _refuse_other_ids(requested, brokers)
    with _lock_data_directory(data):
        try:
            layout = lay_out(
                data,
                brokers=brokers,
                bucket=bucket,
                port=port,
                settings=(*kind, *settings),
                internal_port=internal_port,
                admin_port=admin_port,
                named=named,
                zones=zones or 0,
                has_relays=zones is not None and wants_relays is not False,
                has_tables=has_tables,
                has_second_pool=bool(second_pool),
                has_schema_registry=has_schema_registry or schema_registry_port is not None,
                registry_port=schema_registry_port,
            )
        except (PortTakenError, PortsUnknownError, RunsElsewhereError) as error:
            raise click.ClickException(str(error)) from None
        _warn_of_variables(layout)
        if settings or bucket or variable_name(BUCKET) in os.environ:
            _check_settings(layout)
        _warn_of_other_buckets(layout)
        has_local_records = not bucket or wal == "file" or second_pool
        if has_local_records and (warning := storage_warning("the data directory", layout.data)):
            say(f"Warning: {warning}", sys.stderr)
        _describe_pools(layout)
        _describe_zones(layout)
        _describe_tables(layout)
        code = asyncio.run(_run(layout))
    raise SystemExit(code)


def _wal_settings(wal: str, first_pool: int, second_pool: int) -> tuple[str, ...]:
    """Return the settings that put WALs in the bucket. The second pool's node ids follow those of the first."""
    if not second_pool:
        return (f"{LOG}=s3",) if wal == "s3" else ()
    node_ids = range(1, first_pool + second_pool + 1)
    return tuple(f"{each}:{LOG}=s3" for each in (node_ids[:first_pool] if wal == "s3" else node_ids[first_pool:]))


def _describe_pools(layout: Layout) -> None:
    """Print which brokers are regional, and how a topic gets there."""
    if not layout.has_second_pool:
        return
    regional = ", ".join(str(each) for each in layout.ports if layout.setting_of(each, LOG) == "s3")
    say(f"topics with {durability.TOPIC_CONFIG}=regional run on the brokers with a WAL in the bucket: {regional}")


def _check_zones(zones: int | None, brokers: int, wants_relays: bool | None) -> None:
    if zones is None and wants_relays:
        raise click.UsageError("--relay needs --zones")
    if zones is not None and zones > brokers:
        raise click.UsageError(f"--zones {zones} needs a broker in each zone: add --brokers {zones}")


def _describe_zones(layout: Layout) -> None:
    """Print the zone of each broker, and how a client names its own."""
    if not layout.zones:
        return
    for node_id, ports in layout.ports.items():
        metrics = f", relay metrics at http://127.0.0.1:{ports.relay_admin}/metrics" if layout.has_relays else ""
        say(f"broker {node_id}: zone {layout.zone_of(node_id)}{metrics}")
    say(f"a client names its zone in its id: client.id=my-app&{ZONE_HINT_KEY}={ZONE_NAMES[0]}")
    if layout.has_relays:
        say(f"it then reaches other zones through a relay, unless the id also has &{relay.OPT_OUT}")


def _describe_tables(layout: Layout) -> None:
    """Print where the tables are, and how a topic gets one."""
    if layout.tables_port:
        folder = layout.data / tables.LOCAL_WAREHOUSE / tables.DEFAULT_NAMESPACE
        say(f"topics with {tables.ENABLE}=true become Iceberg tables in {folder}")
        log = table_worker.table_worker(layout).log
        say(f"table worker: log in {log}, metrics at http://127.0.0.1:{layout.tables_port}/metrics")


def _named_places(bucket: str | None) -> frozenset[str]:
    has_wal = click.get_current_context().get_parameter_source("wal") is ParameterSource.COMMANDLINE
    return frozenset(key for key, is_named in ((BUCKET, bucket), (LOG, has_wal)) if is_named)


def _warn_of_variables(layout: Layout) -> None:
    """Warn about environment variables that conflict with the command line.

    The user may have forgotten that they are set.
    """
    keys = layout.named | {key_of(split_setting(each)[1]) for each in layout.settings}
    for key in sorted(each for each in keys if variable_name(each) in os.environ):
        if key in PLACES:
            say(f"{variable_name(key)} is ignored: the command line sets {key}")
        else:
            say(f"{variable_name(key)} overrides --set {key}: unset it if that is not intended")


def _warn_of_other_buckets(layout: Layout) -> None:
    """Warn if earlier runs used another bucket.

    With an S3 WAL, nothing else reveals a forgotten --bucket, and the new cluster looks like data loss.
    """
    if variable_name(BUCKET) not in layout.environment(1) and (others := KnownClusters(layout).elsewhere()):
        say(f"earlier runs on this directory had their topics in {', '.join(others)}: set --bucket to use them")


def _check_setting(setting: str, brokers: int) -> None:
    try:
        node_id, _ = split_setting(setting)
    except ValueError as error:
        raise click.BadParameter(str(error), param_hint="--set") from None
    if node_id is not None and not 1 <= node_id <= brokers:
        raise click.BadParameter(f"{setting!r} is for broker {node_id}; there are 1 to {brokers}", param_hint="--set")


def _refuse_shared(requested: Layout, brokers: int) -> None:
    """Raise ClickException if two brokers would share a value that must be unique. Runs before anything is written.

    Otherwise all brokers but one would exit at each start, or they would fence each other.
    """
    for key in PERSONAL:
        variable, holders = variable_name(key), dict[str, int]()
        for node_id in range(1, brokers + 1):
            inherited = requested.environment(node_id).get(variable)
            value = inherited or requested.setting_of(node_id, key)
            if is_for_one(key, value) and (first := holders.setdefault(value, node_id)) != node_id:
                way = f"unset {variable}" if inherited else f"leave it out, or give each its own with --set N:{key}=..."
                raise click.ClickException(f"brokers {first} and {node_id} cannot both have {key}={value}: {way}")


def _refuse_other_ids(requested: Layout, brokers: int) -> None:
    """Raise ClickException if broker N would get a node.id other than N, because the operator would drain it as unwanted.

    A broker that has run before is not checked, since its WAL is tied to its existing id.
    """
    variable = variable_name("node.id")
    for node_id in range(1, brokers + 1):
        inherited = requested.environment(node_id).get(variable)
        value = (inherited or requested.setting_of(node_id, "node.id")).strip()
        if value not in ("", str(node_id)) and not requested.broker(node_id).exists():
            way = f"unset {variable}" if inherited else "leave it out"
            raise click.ClickException(f"broker {node_id} cannot have node.id={value}, its id is its number: {way}")


def _check_settings(layout: Layout) -> None:
    """Validate the settings with `automq config`, so that brokers are not started only to exit at once.

    Raises ClickException.
    """
    command = [*AUTOMQ, "config", "--config"]
    different = {tuple(layout.settings_of(node_id)): node_id for node_id in layout.ports}
    requested = [
        subprocess.Popen(
            [*command, str(layout.properties_file(node_id))],
            env=layout.environment(node_id),
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            text=True,
        )
        for node_id in different.values()
    ]
    said = [process.communicate()[1].strip() for process in requested]
    for warning in dict.fromkeys(_WARNING.findall("\n".join(said))):
        say(warning, sys.stderr)
    for process, text in zip(requested, said, strict=True):
        if process.returncode:
            line = _WARNING.sub("", text).strip()
            raise click.ClickException(_blamed_on_set(line.removeprefix("automq: ")))


def _blamed_on_set(line: str) -> str:
    """Attribute an error to --set, where the user gave the value, instead of to the generated properties file."""
    return re.sub(r"[(]from .*server[.]properties:[0-9]+[)]$", "(from --set)", line)


@contextlib.contextmanager
def _lock_data_directory(data: Path) -> Iterator[None]:
    """Lock the data directory. A second operator would work against the first."""
    make_private_directory(data / "up")
    with (data / UP_LOCK_FILE).open("a") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise click.ClickException(f"another `automq up` runs on {data}") from None
        yield


async def _run(layout: Layout) -> int:
    ended, stop = asyncio.Event(), asyncio.Event()
    api = BrokerApi(layout.admin_pages, token="")  # the platform reads the token on each poll
    fleet = Fleet(layout, api, ended)
    platform = LocalPlatform(layout, fleet, api)
    relaying, writing = Companions(relays(layout)), Companions([table_worker.table_worker(layout)])
    forced = _on_signals(stop)
    with _reporter(f"Data {layout.data}   Ctrl-C stops", _addresses(layout), platform) as reporter:
        reconciling = asyncio.create_task(
            loop.run(
                platform, reporter, _POLICY, now=clock.now, wake=ended, interval_s=_INTERVAL_S, failed=reporter.failed
            ),
            name="operator",
        )
        companions = [asyncio.create_task(each.run(reporter.say), name="companions") for each in (relaying, writing)]
        stopping = asyncio.create_task(stop.wait(), name="stop")
        await asyncio.wait({reconciling, stopping}, return_when=asyncio.FIRST_COMPLETED)
        for task in (stopping, reconciling, *companions):
            task.cancel()
        await asyncio.gather(reconciling, *companions, return_exceptions=True)
    if layout.tables_port:
        say("stopping the table worker, which commits the rows that it has read")
    # ORDER: the worker needs the brokers to publish its last offsets.
    await writing.stop(forced)
    shutdown = ClusterShutdown(layout, fleet, await platform.final_brokers(), forced)
    _, unflushed = await asyncio.gather(relaying.stop(), shutdown.run(api))
    _warn_of_unflushed(unflushed, layout.data)
    return 1 if unflushed else 0


def _addresses(layout: Layout) -> list[str]:
    """Return the lines that tell the user where to connect."""
    first = layout.ports[1]
    lines = [f"Console http://127.0.0.1:{first.admin}   Kafka {layout.bootstrap}"]
    if others := [f"http://127.0.0.1:{each.admin}" for node_id, each in sorted(layout.ports.items()) if node_id != 1]:
        lines.append(f"If broker 1 is down, the console is also at {' and '.join(others[:2])}")
    if layout.has_schema_registry:
        lines.append(f"Schema registry {','.join(layout.registry_urls)}")
    if first.kafka != DEFAULT_PORT:
        lines.append(
            f"clients need --bootstrap-server 127.0.0.1:{first.kafka}: by default they connect to port {DEFAULT_PORT}"
        )
    return lines


@contextlib.contextmanager
def _reporter(heading: str, addresses: list[str], platform: LocalPlatform) -> Iterator[PlainReport | ScreenReport]:
    if sys.stdout.isatty():
        with ScreenReport(heading, addresses, lambda: platform.figures, clock.now) as screen:
            yield screen
        return
    say(heading)
    yield PlainReport(addresses)


def _on_signals(stop: asyncio.Event) -> asyncio.Event:
    """Install signal handlers. The first stop signal sets `stop`, and a repeated one sets the returned event."""
    forced = asyncio.Event()
    received: list[tuple[signal.Signals, float]] = []

    def handle(which: signal.Signals) -> None:
        received.append((which, asyncio.get_running_loop().time()))
        stop.set()
        if stop_signals.is_forced(received):
            forced.set()

    for which in stop_signals.heard():
        asyncio.get_running_loop().add_signal_handler(which, handle, which)
    return forced


def _warn_of_unflushed(node_ids: list[int], data: Path) -> None:
    for node_id in node_ids:
        say(
            f"automq: the WAL of broker {node_id} is not flushed and may hold records that exist nowhere "
            f"else. Keep it. To recover it, run `automq up` on {data} again with the --bucket, --wal and "
            "--set options with which the broker last ran. If the broker refuses its WAL as a copy, first run "
            f"`automq wal accept-copy --data {shell_word(str(data))} --node {node_id}`.",
            sys.stderr,
        )
