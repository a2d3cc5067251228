"""Builds the real link control over any metadata port, for a cluster whose links have no groups."""

import asyncio
import uuid

from automq_broker.link.control.context import Context
from automq_broker.link.control.service import LinkControl
from automq_broker.link.rules.groups import GroupReport
from automq_broker.metadata.configs.topic import TOPIC_CONFIGS
from fakes.source import FakeSources


class Unconnected:
    """Implements `Leaders` for a cluster without engines, so no leader reports."""

    def __init__(self, clusters=None):
        self.sources = FakeSources(clusters or {})

    def source_of(self, link):
        return self.sources.open(link.bootstrap, link.login, link.source_cluster_id)

    async def cluster_progress(self, link_name=""):
        return []


class NoGroups:
    """Implements `Groups` for links that cover no group."""

    async def report(self, link_name):
        return GroupReport()

    async def move(self, link_name, group_ids, *, force=False):
        return dict.fromkeys(group_ids, "the link does not cover it")

    async def move_back(self, link_name, group_ids):
        return await self.move(link_name, group_ids)

    async def follow_again(self, link_name):
        pass


def link_control_of(metadata, clock, leaders, *, read_headers=None, start_task=None, **parts):
    """Return link control, without starting its loop. `parts` replace fields of the `Context`."""
    context = Context(
        metadata=metadata,
        clock=clock,
        leaders=leaders,
        read_headers=read_headers,
        default_config=lambda name: TOPIC_CONFIGS[name].default,
        new_topic_id=uuid.uuid4,
        transactions_topic_partitions=1,
        **{"groups": NoGroups(), **parts},
    )
    return LinkControl(context, start_task or (lambda _, work: asyncio.create_task(work)))
