"""`python -m e2e.cluster`: commands to control the local cluster manually."""

import os
import shlex
import sys

import click

from e2e.aws import endpoints, services
from e2e.aws.instances import Instances
from e2e.build.binaries import binary
from e2e.cluster import control_plane, layout, local, network, node, pki, registry, requirements, waiting
from e2e.cluster.requirements import CannotRun
from e2e.images.images import all_images, make_environment

NODE = click.argument("name", type=click.Choice([one.name for one in layout.ALL_NODES]))


@click.group()
def commands() -> None:
    """A Kubernetes on this machine, with two nodes in each of two or three zones."""


@commands.command()
def check() -> None:
    """List every reason why this machine cannot run the cluster. Exits with 1 if there is any."""
    _must_run_here()


@commands.command()
@click.option("--zones", type=click.IntRange(2, 3), default=2, show_default=True, help="Each zone has two nodes.")
def up(zones: int) -> None:
    """Build what is missing and start what does not run."""
    _must_run_here()
    local.up(has_third_zone=zones > len(layout.ZONES))
    click.echo(
        f"export KUBECONFIG={pki.kubeconfig('admin')} PATH={binary('kubectl').parent}:{binary('helm').parent}:$PATH"
    )


@commands.command()
def down() -> None:
    """Stop the cluster and delete its data."""
    local.down()


@commands.command()
def status() -> None:
    """Show which components run. Exits with 1 unless all do."""
    parts = local.status()
    for name, state in parts.items():
        click.echo(f"{name:<26}{state}")
    sys.exit(any(state != "running" for state in parts.values()))


@commands.command()
def load() -> None:
    """Build changed images, load them onto the nodes and print their names."""
    for image in all_images():
        local.load(image)
        click.echo(image.name)


@commands.command(name="registry")
def start_registry() -> None:
    """Start an image registry that the nodes can pull from. Prints the exports for `make images push` and for Helm 4."""
    if not local.is_up():
        raise click.ClickException("the cluster is down: python -m e2e.cluster up")
    try:
        registry.up()
    except CannotRun as error:
        raise click.ClickException(str(error)) from error
    variables = make_environment() | registry.client_environment() | {"KUBECONFIG": str(pki.kubeconfig("admin"))}
    for name, value in variables.items():
        click.echo(f"export {name}={shlex.quote(value)}")
    click.echo(f"export PATH={binary('kubectl').parent}:{binary('helm4').parent}:$PATH")
    click.echo(f"# registry {layout.REGISTRY}, user {registry.USER}, password {registry.PASSWORD}")
    keys = f"access key {endpoints.ACCESS_KEY}, secret key {endpoints.SECRET_KEY}"
    click.echo(f"# S3 {endpoints.S3} (path style), bucket {services.FIRST_BUCKET}, region {layout.REGION}, {keys}")


@commands.command()
@click.argument("action", type=click.Choice(["cut-off", "heal"]))
@click.argument("name", type=click.Choice(layout.ALL_ZONES))
@click.option("--keep-s3", is_flag=True, help="Let the zone still reach the S3 server.")
def zone(action: str, name: str, keep_s3: bool) -> None:
    """Disconnect a zone from everything else, or reconnect it. Its nodes keep running and reach each other."""
    if action == "heal":
        network.heal_zone(name)
    else:
        network.cut_off_zone(name, keeps_ports=[endpoints.S3_PORT] if keep_s3 else [])


@commands.command(name="api-server")
@click.argument("action", type=click.Choice(["stop", "start"]))
def api_server(action: str) -> None:
    """Stop or start the API server. Pods keep running."""
    if action == "stop":
        control_plane.stop_api_server()
    else:
        control_plane.start_api_server()


@commands.group(name="node")
def nodes() -> None:
    """Inject faults into nodes."""


@nodes.command()
@NODE
def kill(name: str) -> None:
    """Power the node off. EC2 still reports it as running."""
    node.kill(layout.node(name))


@nodes.command(name="lose-power")
@NODE
def lose_power(name: str) -> None:
    """Power the node off without closing its connections."""
    node.lose_power(layout.node(name))


@nodes.command()
@NODE
def stop(name: str) -> None:
    """Stop the node's instance."""
    Instances().stop(layout.node(name))
    _wait_off(name)


@nodes.command()
@NODE
def terminate(name: str) -> None:
    """Terminate the node's instance. The next boot is a new machine."""
    Instances().terminate(layout.node(name))
    _wait_off(name)


@nodes.command()
@NODE
def boot(name: str) -> None:
    """Power the node on and wait until it is Ready."""
    local.switch_on(layout.node(name), [image.archive for image in all_images()])


@nodes.command()
@NODE
def freeze(name: str) -> None:
    """Freeze every process on the node."""
    node.freeze(layout.node(name))


@nodes.command()
@NODE
def thaw(name: str) -> None:
    """Resume the node's processes."""
    node.thaw(layout.node(name))


@nodes.command(name="cut-off")
@NODE
def cut_off(name: str) -> None:
    """Disconnect the node from the network."""
    node.cut_off(layout.node(name))


@nodes.command()
@NODE
def heal(name: str) -> None:
    """Reconnect the node to the network."""
    node.heal(layout.node(name))


@nodes.command(context_settings={"ignore_unknown_options": True})
@NODE
@click.argument("command", nargs=-1, type=click.UNPROCESSED)
def enter(name: str, command: tuple[str, ...]) -> None:
    """Run a command on the node, a shell by default."""
    line = node.entering(layout.node(name), *(command or ("bash",)))
    os.execvp(line[0], line)


def _must_run_here() -> None:
    try:
        requirements.check()
    except CannotRun as error:
        raise click.ClickException(str(error)) from error


def _wait_off(name: str) -> None:
    waiting.until(lambda: not node.is_running(layout.node(name)), f"{name} has lost its power", seconds=30)


if __name__ == "__main__":
    commands(prog_name="python -m e2e.cluster")
