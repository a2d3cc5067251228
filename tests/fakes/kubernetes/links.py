"""A test fixture for AutoMQLinks: the brokers' real link control with a fake source, and a fake kubelet for logins."""

import asyncio
import base64
import uuid
from dataclasses import replace
from types import SimpleNamespace

from automq_broker.contract import admin
from automq_broker.link.control.context import Context
from automq_broker.link.control.service import LinkControl
from automq_broker.link.control.topic_sync import TopicSync
from automq_broker.link.rules.progress import PartitionProgress
from automq_broker.link.source import LoginFilesMissing
from automq_broker.metadata import features, json_rows, links
from automq_broker.metadata.commands import SetConfigs
from automq_broker.metadata.rows import LINK_CONFIG, ResourceType
from automq_operator.broker_api import NoAnswerError
from automq_operator.entities.links.reconciler import LinkReconciler
from fakes.kubernetes.entities import EntityFixture
from fakes.metadata.link_control import NoGroups
from fakes.metadata.meta_port import MetaPort
from fakes.source import FakeCluster, FakeSources
from fakes.virtual_time import run_virtual

SOURCE = {"bootstrap": "old:9092"}
TOPICS = {"include": ["orders.*"]}


class Links(EntityFixture):
    """A cluster whose source has the topics `orders` and `orders-eu`. Nothing is copied: `lag` sets the progress."""

    def __init__(self, **spec):
        self.source = FakeCluster()
        for name in ("orders", "orders-eu", "other"):
            self.source.create_topic(name).logs[0].write([b"x"] * 100)
        self.lag = 0
        self.report = {}
        """Further fields of the leaders' progress."""
        self.silent_brokers = set()
        self.changes = []
        """The names of the admin API's POST calls."""
        self.mounted = {}
        """The internal Secret's files as the brokers see them."""
        super().__init__(LinkReconciler, **spec)
        self._set(ResourceType.BROKER, "features", features.TRANSACTION_VERSION, "2")
        self.context = Context(
            metadata=MetaPort(self.meta),
            clock=SimpleNamespace(now_ms=lambda: int(self.world.api.now * 1000), monotonic=lambda: self.world.api.now),
            leaders=SimpleNamespace(
                sources=SimpleNamespace(open=self._open),
                source_of=lambda link: self._open(link.bootstrap, link.login),
                cluster_progress=self._progress,
            ),
            groups=NoGroups(),
            read_headers=None,
            default_config=lambda _: "",
            new_topic_id=uuid.uuid4,
            transactions_topic_partitions=1,
        )
        self.control = LinkControl(self.context, lambda _, work: asyncio.create_task(work))

    def connect(self, addresses, token):
        return self

    def apply(self, name="old", **spec):
        return super().apply(name, **{"source": SOURCE, "topics": TOPICS, **spec})

    def reconcile(self):
        """Let the controller link new topics, and then run one round."""

        async def go():
            for link in links.all_links(self.meta.state):
                if not link.is_paused and self.source.error is None:
                    await TopicSync(self.context).step(link)
            return await self.claim_reconciler.reconcile()

        self.world.api.now += 10
        return run_virtual(go())

    def linked(self, **spec):
        """Create the link `old` and its topics."""
        self.apply(**spec)
        self.reconcile()
        self.reconcile()
        return self

    def command(self, request):
        """Send a request as the CLI does."""
        return run_virtual(self.control.act(request))

    def link(self, name="old"):
        return links.link_named(self.meta.state, name)

    def state_of(self, topic):
        return links.linked(self.meta.state.topic(topic).configs).state.value

    def force(self, topic, state, **fields):
        """Put a topic into a state, as the leaders and the controller would."""
        row = replace(links.linked(self.meta.state.topic(topic).configs), state=links.TopicState(state), **fields)
        self._set(ResourceType.TOPIC, topic, LINK_CONFIG, json_rows.encode(row))

    def status(self, name="old"):
        return self.resource(name)["status"]

    def reasons(self, name="old"):
        """Return the reason of each condition. That of a false condition begins with `!`."""
        return {
            each["type"]: "!" * (each["status"] != "True") + each["reason"] for each in self.status(name)["conditions"]
        }

    def put_secret(self, name, files):
        before = self.world.api.objects.get(("Secret", "shop", name), {"metadata": {"name": name, "namespace": "shop"}})
        data = {key: base64.b64encode(value).decode() for key, value in files.items()}
        self.world.api.put({"apiVersion": "v1", "kind": "Secret", "metadata": before["metadata"], "data": data})

    def mount(self):
        """Deliver the internal Secret to the brokers, and return its logins."""
        data = self.world.api.objects["Secret", "shop", "orders-internal"]["data"]
        self.mounted = {key: base64.b64decode(value) for key, value in data.items() if key.startswith("link-")}
        return self.mounted

    async def read(self, node_id, call, model, link="", **query):
        self._check(node_id)
        return await (self.control.views.links() if call is admin.LINKS else self.control.views.status(link, **query))

    async def change(self, node_ids, call, model, question):
        self._check(node_ids[0])
        self.changes.append(call.name)
        return await self.control.act(call.question.model_validate_json(question.model_dump_json(exclude_unset=True)))

    def _check(self, node_id):
        if node_id in self.silent_brokers:
            raise NoAnswerError("it does not answer")

    def _open(self, bootstrap, login=""):
        source = self.source
        if login and f"{login}.client.properties" not in self.mounted:
            source = FakeCluster()
            source.error = LoginFilesMissing(f"there are no files for {login}")
        return FakeSources({"old:9092": source}).open(bootstrap, login)

    async def _progress(self, link_name):
        return [
            PartitionProgress(
                link=link_name, topic=name, partition=0, copied_end=100 - self.lag, lag_seconds=self.lag, **self.report
            )
            for name in self.source.topics
        ]

    def _set(self, kind, name, key, value):
        self.meta.do(SetConfigs(resource_type=kind, resource_name=name, upserts={key: value}))
