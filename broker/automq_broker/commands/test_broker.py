"""`automq test-broker`: run a temporary broker for an application's tests."""

import contextlib
import json
import os
import signal
import subprocess
import sys
import tempfile
from functools import partial
from typing import TYPE_CHECKING

import click

from automq_broker.adapters.process.logging_setup import set_up_logging
from automq_broker.contract import schema_registry, stop_signals, trash
from automq_broker.settings import ConfiguredValue, Settings, from_assignments, load_settings

if TYPE_CHECKING:
    from automq_broker.metadata.rows import Endpoint

_BOOTSTRAP_VARIABLE = "KAFKA_BOOTSTRAP_SERVERS"
_REGISTRY_VARIABLE = "SCHEMA_REGISTRY_URL"
_DEFAULTS = {
    "admin.listener": "",
    schema_registry.PORT_SETTING: "0",
    "s3.wal.capacity": str(64 << 20),
    "s3.wal.upload.interval.ms": "1000",  # retention and compaction see only uploaded records
    "automq.shutdown.grace.ms": "0",
    "group.initial.rebalance.delay.ms": "0",
    "group.streams.initial.rebalance.delay.ms": "0",
    "group.consumer.assignment.interval.ms": "0",
    "group.streams.assignment.interval.ms": "0",
    "group.share.assignment.interval.ms": "0",
    "offsets.topic.num.partitions": "1",
    "transaction.state.log.num.partitions": "1",
    "share.coordinator.state.topic.num.partitions": "1",
}
_CLUSTER_CONFIGS = {trash.RETENTION_CONFIG: "0"}
"""The dynamic configs of the test broker. The trash is off, so a deleted topic is gone at once."""


@click.command(
    context_settings={"allow_interspersed_args": False},
    epilog="""\b
Examples:
  automq test-broker -- npm test                    run the tests with KAFKA_BOOTSTRAP_SERVERS set
  automq test-broker --set num.partitions=3         print the address, and run until Ctrl-C
  automq test-broker --listen 0.0.0.0:9092 --advertise kafka:9092      in a container named kafka
""",
)
@click.option(
    "--listen",
    metavar="HOST:PORT",
    default="127.0.0.1:0",
    help="Address to listen on. Default: a free port on 127.0.0.1.",
)
@click.option("--advertise", metavar="HOST:PORT", help="Address at which clients reach the broker, if it differs.")
@click.option(
    "--schema-registry",
    "has_registry",
    is_flag=True,
    help=f"Also serve a schema registry, on a free port unless {schema_registry.PORT_SETTING} is set.",
)
@click.option("--set", "assignments", metavar="KEY=VALUE", multiple=True, help="Override any setting. Can be repeated.")
@click.option(
    "--stop-on-eof",
    is_flag=True,
    help="Stop when standard input is closed. With a pipe, the broker then ends even if its parent is killed.",
)
@click.argument("program", metavar="[COMMAND]...", nargs=-1)
def command(
    listen: str,
    advertise: str | None,
    has_registry: bool,
    assignments: tuple[str, ...],
    stop_on_eof: bool,
    program: tuple[str, ...],
) -> None:
    """Run a temporary broker for an application's tests.

    The broker keeps its data in a temporary directory, which it deletes when it stops. It ignores AUTOMQ_...
    environment variables. Once it is ready, it prints one line of JSON with the fields bootstrap_servers and
    temporary_directory, and with a schema registry also schema_registry_url.

    With COMMAND, it prints nothing. It runs COMMAND with the address in KAFKA_BOOTSTRAP_SERVERS and the registry's in
    SCHEMA_REGISTRY_URL, stops the broker, and exits with the status of COMMAND.
    """
    if has_registry:
        assignments = (f"{schema_registry.ENABLE_SETTING}=true", *assignments)
    if program:
        if stop_on_eof:
            raise click.UsageError("--stop-on-eof cannot be used with a command, because the broker stops with it")
        options = [f"--listen={listen}", *([f"--advertise={advertise}"] if advertise else [])]
        raise SystemExit(_run_with_broker(program, [*options, *(f"--set={each}" for each in assignments)]))
    for which in stop_signals.heard():  # until the broker handles them, so that the directory is deleted
        signal.signal(which, lambda number, _: sys.exit(128 + number))
    with tempfile.TemporaryDirectory(prefix="automq-test-", ignore_cleanup_errors=True) as data:
        given = [
            ConfiguredValue(key=key, value=value, origin="automq test-broker")
            for key, value in {**_DEFAULTS, "automq.data.dir": data}.items()
        ]
        given.append(ConfiguredValue(key="listeners", value=f"PLAINTEXT://{listen}", origin="--listen"))
        if advertise:
            given.append(
                ConfiguredValue(key="advertised.listeners", value=f"PLAINTEXT://{advertise}", origin="--advertise")
            )
        # SAFETY: the environment is not read, because it may name the bucket of a real cluster.
        code = _serve(load_settings(flags=[*given, *from_assignments(assignments)]), data, stop_on_eof)
    raise SystemExit(code)


def _serve(settings: Settings, data: str, stop_on_eof: bool) -> int:
    # Imported here so that other commands do not load the broker.
    from automq_broker.adapters.process.event_loop import raise_gc_thresholds  # noqa: PLC0415

    raise_gc_thresholds()  # COST: must run before most imports
    from automq_broker.assembly.run import run  # noqa: PLC0415

    set_up_logging(level=settings.node.log_level, form=settings.node.log_format)
    wait_for_stop = _wait_for_eof if stop_on_eof else None
    # The data is temporary, and tests expect retention within seconds, also after the machine has slept.
    return run(settings, partial(_announce, data), wait_for_stop, _CLUSTER_CONFIGS, forward_wait_ms=0)


def _announce(data: str, settings: Settings, endpoints: "tuple[Endpoint, ...]", registry_url: str | None) -> None:
    from automq_broker.kernel.addresses import host_and_port  # noqa: PLC0415

    first = next(each for each in endpoints if each.listener != settings.inter_broker_listener)
    ready = {"bootstrap_servers": host_and_port(first.host, first.port), "temporary_directory": data}
    if registry_url:
        ready["schema_registry_url"] = registry_url
    print(json.dumps(ready), flush=True)


def _wait_for_eof() -> None:
    with contextlib.suppress(OSError):
        while os.read(0, 4096):
            pass


def _run_with_broker(program: tuple[str, ...], options: list[str]) -> int:
    """Run a program beside a broker in another process, and return its exit status as a shell would."""
    from automq_testing import BrokerError, running_broker  # noqa: PLC0415

    try:
        with running_broker(options=options) as broker:
            registry = {_REGISTRY_VARIABLE: broker.schema_registry_url} if broker.schema_registry_url else {}
            status = _run(program, {**os.environ, _BOOTSTRAP_VARIABLE: broker.bootstrap_servers, **registry})
    except BrokerError as error:
        click.echo(f"automq: {error}", err=True)
        return 1
    return status if status >= 0 else 128 - status


def _run(program: tuple[str, ...], environment: dict[str, str]) -> int:
    try:
        process = subprocess.Popen(program, env=environment)
    except OSError as error:
        raise click.ClickException(f"cannot run {program[0]}: {error.strerror}") from None
    # The program may need the broker to clean up. It gets Ctrl-C from the terminal, and SIGTERM from here.
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    signal.signal(signal.SIGTERM, lambda *_: process.terminate())
    return process.wait()
