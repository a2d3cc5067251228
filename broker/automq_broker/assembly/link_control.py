"""Sets up a broker's link control: the admin API's calls about links, and the active controller's loop."""

import uuid

from automq_broker.assembly.inter_broker import InterBroker
from automq_broker.controller.node import MetadataNode
from automq_broker.engine.engine import Engine
from automq_broker.handlers.common.config_entries import effective
from automq_broker.link.control.context import Access, Context, Groups
from automq_broker.link.control.header_reader import READ_BATCH_HEADERS, HeaderReader
from automq_broker.link.control.service import LinkControl
from automq_broker.link.replication.linking import Linking
from automq_broker.settings.live import LiveConfigs


def build_link_control(
    engine: Engine,
    control: MetadataNode,
    configs: LiveConfigs,
    linking: Linking,
    groups: Groups,
    others: InterBroker | None,
) -> LinkControl:
    """Start link control, which stops with `linking`. `others` is None for a single broker."""
    headers = HeaderReader(engine, others.request if others else None)
    if others is not None:
        others.register_handler(headers.answer, READ_BATCH_HEADERS)
    context = Context(
        metadata=control,
        clock=engine.outside.clock,
        leaders=linking,
        groups=groups,
        read_headers=headers.read,
        default_config=lambda name: effective({}, name, configs),
        new_topic_id=uuid.uuid4,
        transactions_topic_partitions=configs.settings.transactions.state_log_partitions,
        access=Access(configs.settings.access.is_enforced, configs.settings.access.allow_everyone),
    )
    link_control = LinkControl(context, engine.supervisor.start)
    linking.add_loop("link control", link_control.loop.run)
    return link_control
