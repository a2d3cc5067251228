"""The local HTTP server of `automq console`, which serves the web console for a remote cluster.

It uses one set of Kafka credentials and requires the access key that it prints.
"""

import asyncio
import hmac
import secrets
import signal
from typing import Final

import click
from pydantic import ConfigDict

from automq_broker.admin.http import CONSOLE_PATH, text
from automq_broker.admin.server import AdminServer
from automq_broker.commands.common.admin_client import AdminClient
from automq_broker.commands.common.kafka_client import Cluster
from automq_broker.console.app import Console
from automq_broker.console.calls import Views
from automq_broker.console.kafka.client import Client
from automq_broker.console.schemas.subjects import reader_of
from automq_broker.console.sessions import AccessPolicy
from automq_broker.console.values import Json, View
from automq_broker.contract.admin import Answer, Call
from automq_broker.kafka_client.properties import login_of, target_of
from automq_broker.kernel.errors import Refused, Retry
from automq_broker.schema_registry.registry import Registry


class _AnyAnswer(Answer):
    """A response of a broker's admin HTTP API that accepts any fields, so that the web console can pass it on."""

    model_config = ConfigDict(extra="allow")


_VIEW: Final = Call(name="view", method="POST", path=f"{CONSOLE_PATH}api/cluster", answer=_AnyAnswer, meaning="")


def serve(cluster: Cluster, admin: AdminClient | None, registry: Registry | None, port: int) -> None:
    """Serve until Ctrl-C or SIGTERM. Fails at once if the cluster is unreachable or rejects the credentials."""
    asyncio.run(_serve(cluster, _views(admin) if admin else None, registry, port))


async def _serve(cluster: Cluster, views: Views | None, registry: Registry | None, port: int) -> None:
    target = target_of(cluster.bootstrap, cluster.properties)
    client = Client(target, login_of(cluster.properties))
    try:
        await client.metadata([])
    except Retry as error:
        raise Refused(f"{error}; check --bootstrap-server, and security.protocol in --command-config") from error
    if views is not None:
        await views(View(view="overview"))
    key = secrets.token_urlsafe(24)
    expected = f"Bearer {key}".encode()
    access = AccessPolicy(
        target=target, is_local=True, shared=client, admits=lambda given: hmac.compare_digest(given.encode(), expected)
    )
    routes = {("GET", "/"): lambda _: text(f"GET {CONSOLE_PATH}")}
    console = Console(access, views, registry, reader_of(registry) if registry else None)
    server = AdminServer(routes, host="127.0.0.1", port=port, console=console.handle)
    try:
        port = await server.start()
    except Refused as error:
        raise Refused(f"cannot listen on 127.0.0.1:{port}; name another port with --port") from error
    stopping = asyncio.Event()
    for which in (signal.SIGINT, signal.SIGTERM):
        asyncio.get_running_loop().add_signal_handler(which, stopping.set)
    click.echo(f"Console  http://127.0.0.1:{port}{CONSOLE_PATH}#key={key}\nCtrl-C stops.")
    await stopping.wait()
    await server.stop()


def _views(admin: AdminClient) -> Views:
    async def view(requested: View) -> Json:
        return (await asyncio.to_thread(admin.send_request, _VIEW, _AnyAnswer, requested)).model_dump()

    return view
