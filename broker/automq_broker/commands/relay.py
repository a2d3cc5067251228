"""`automq relay`: run the relay beside a broker until it receives a stop signal."""

import click

from automq_broker.adapters.process.logging_setup import set_up_logging
from automq_broker.commands.common.settings_options import settings_options
from automq_broker.settings import Settings


@click.command(
    epilog="""\b
Examples:
  automq relay --config server.properties    beside `automq serve --config server.properties`
"""
)
@settings_options
def command(settings: Settings) -> None:
    """Run a relay, which carries client connections between zones through the bucket.

    Start one on each broker's host, with that broker's configuration. It needs automq.relay.listeners and broker.rack.
    While it is not running, clients connect to the brokers directly.
    """
    # Imported here so that other commands do not load the relay.
    from automq_broker.assembly.relay import run_relay  # noqa: PLC0415

    set_up_logging(level=settings.node.log_level, form=settings.node.log_format)
    run_relay(settings)
