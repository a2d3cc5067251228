"""The `automq-operator` command line, which runs the operator, previews its actions and checks before an uninstall.

It also serves the console gateway.
"""

import asyncio
import logging
import os
from pathlib import Path
from typing import Any, BinaryIO, Final

import click
from pydantic import ValidationError

from automq_operator.kube import KubeError
from automq_operator.settings import Settings, settings_from

_LOG_FORMAT: Final = "%(asctime)s %(levelname)s %(name)s: %(message)s"
_EXTRA: Final = frozenset({"aiohttp", "boto3", "botocore", "cryptography", "kopf", "kubernetes", "urllib3", "yaml"})


class _Commands(click.Group):
    """A click group that reports missing packages and Kubernetes errors in one line."""

    def invoke(self, ctx: click.Context) -> Any:
        """Run the subcommand and convert those errors to ClickException."""
        try:
            return super().invoke(ctx)
        except ModuleNotFoundError as error:
            if (error.name or "").partition(".")[0] not in _EXTRA:
                raise
            lack = (
                f"{error.name} is not installed; the operator needs it: run pip install '.[operator]' in the checkout"
            )
            raise click.ClickException(lack) from error
        except KubeError as error:
            raise click.ClickException(str(error)) from error


@click.group(
    cls=_Commands,
    context_settings={"help_option_names": ["-h", "--help"]},
    epilog="""\b
Examples:
  automq-operator run
  automq-operator plan -f cluster.yaml
""",
)
def main() -> None:
    """Run and manage Kafka clusters (AutoMQCluster) on Kubernetes.

    Settings come from AUTOMQ_OPERATOR_ environment variables.
    """


@main.command(
    epilog="""\b
Examples:
  automq-operator run                                              as the chart runs it
  AUTOMQ_OPERATOR_WATCH_NAMESPACES=kafka automq-operator run       watch one namespace
"""
)
def run() -> None:
    """Run the operator.

    It starts to reconcile once this process holds the leader election Lease.
    """
    from automq_operator.run import run as work  # noqa: PLC0415  `plan --world` must work without kopf

    logging.basicConfig(level=logging.INFO, format=_LOG_FORMAT)
    logging.getLogger("kopf.objects").setLevel(logging.WARNING)  # otherwise it logs every change of every pod
    with asyncio.Runner() as runner:
        # SAFETY: exit without waiting for threads. A write that hangs in a thread could be applied after those of the
        # next Lease holder. The API server drops it when the connection closes.
        os._exit(runner.run(work(_settings())))


@main.command(
    epilog="""\b
Examples:
  automq-operator plan -f cluster.yaml                       show the plan for the cluster
  automq-operator plan -f cluster.yaml --dump world.json     also save the observed state
  automq-operator plan -f cluster.yaml --world world.json    replay it without a cluster
"""
)
@click.option(
    "-f",
    "file",
    type=click.File("rb"),
    required=True,
    help="YAML file with the AutoMQCluster, or - for standard input.",
)
@click.option(
    "--world",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="Use the observed state saved by an earlier --dump.",
)
@click.option("--dump", type=click.Path(dir_okay=False, path_type=Path), help="Save the observed state to this file.")
def plan(file: BinaryIO, world: Path | None, dump: Path | None) -> None:
    """Show what the operator would do, without changing anything.

    If no Kubernetes cluster is reachable, shows the objects that the operator would create for this file.
    """
    from automq_operator import explain  # noqa: PLC0415
    from automq_operator.observe.desired_state import UnreadableError  # noqa: PLC0415

    try:
        resource = explain.resource_of(file.read())
        if world is not None:
            click.echo("\n".join(explain.from_dump(resource, world)))
            return
        found, seen = explain.from_cluster(resource, _settings())
    except UnreadableError as error:
        raise click.ClickException(f"{file.name}: {error}") from error
    click.echo("\n".join(found))
    if dump is not None and seen is None:
        click.echo(f"{dump} was not written: this cluster has no observed state yet", err=True)
    elif dump is not None and seen is not None:
        dump.write_text(seen.model_dump_json(indent=1))


@main.command(
    epilog="""\b
Examples:
  automq-operator remaining && helm uninstall automq-operator
"""
)
@click.option(
    "--undo", envvar="AUTOMQ_UNINSTALL_UNDO", help="Advice to add to the error message on how to undo the uninstall."
)
def remaining(undo: str | None) -> None:
    """Check that the operator can be uninstalled.

    Fails and lists the AutoMQClusters if any exist, because they cannot be deleted gracefully without the operator.
    Then waits up to a minute for the operator to release all AutoMQTopics and AutoMQUsers, and fails if any remain. On
    success, lists the WAL volumes that deleted clusters have left behind, with the commands to delete them.
    """
    from automq_operator.explain import remaining_claims, remaining_clusters, remaining_volumes  # noqa: PLC0415

    found = remaining_clusters(_settings())
    kept = f". To keep them, and the operator: {undo}" if undo else ""
    if found:
        raise click.ClickException(f"these AutoMQClusters exist; delete them first: {', '.join(found)}{kept}")
    if held := remaining_claims(_settings()):
        raise click.ClickException(
            f"the operator has not released {len(held)} topics and users yet, including {held[0]}; try again, "
            f"or see its log{kept}"
        )
    click.echo("no AutoMQCluster exists")
    try:
        for each in remaining_volumes(_settings()):
            click.echo(each)
    except KubeError as error:
        click.echo(f"cannot list the volumes that remain: {error}")  # not a reason to block an uninstall


@main.command(
    epilog="""\b
Examples:
  automq-operator console --namespace kafka --all-interfaces       as the chart runs it
"""
)
@click.option("--namespace", required=True, help="Namespace whose clusters are served.")
@click.option("--port", type=click.IntRange(1, 65535), default=8080, show_default=True, help="Port to listen on.")
@click.option("--all-interfaces", is_flag=True, help="Listen on all interfaces instead of 127.0.0.1.")
def console(namespace: str, port: int, all_interfaces: bool) -> None:
    """Serve the consoles of a namespace's clusters at one address.

    The process must be able to reach the brokers' pods.
    """
    from aiohttp import web  # noqa: PLC0415

    from automq_operator.gateway.app import application  # noqa: PLC0415
    from automq_operator.gateway.directory import Directory  # noqa: PLC0415
    from automq_operator.platforms.kubernetes.api.client import connect  # noqa: PLC0415

    logging.basicConfig(level=logging.INFO, format=_LOG_FORMAT)
    app = application(Directory(connect(), namespace), is_on_loopback=not all_interfaces)
    try:
        web.run_app(app, host=None if all_interfaces else "127.0.0.1", port=port, access_log=None, shutdown_timeout=5)
    except OSError as error:
        raise click.ClickException(f"cannot listen on port {port}: {error.strerror}") from error


def _settings() -> Settings:
    try:
        return settings_from(os.environ)
    except ValidationError as error:
        first = error.errors(include_url=False)[0]
        name = "_".join(map(str, first["loc"])).upper()
        raise click.ClickException(f"AUTOMQ_OPERATOR_{name}: {first['msg']}") from error
