"""A real broker with thousands of topics, groups, ACLs and users, in a thread whose event loop is measured."""

import asyncio
import contextlib
import json
import os
import socket
import threading
import time
import urllib.error
import urllib.parse
import urllib.request
from unittest import mock

from automq_broker.adapters.clock import SystemClock
from automq_broker.adapters.wal.device import DirectWal
from automq_broker.assembly import broker as assembly
from automq_broker.assembly.admin_pages import AdminPages
from automq_broker.controller.clock import ClusterClock
from automq_broker.engine.task_supervisor import Supervisor
from automq_broker.handlers import registry
from automq_broker.security.acls import ALL, Kind, Operation, Pattern, Permission
from automq_broker.settings import from_assignments, load_settings
from automq_broker.wire.frames import decode_response, encode_request
from automq_broker.wire.index import APIS, request_class
from automq_broker.wire.schema import Array, Message
from fakes.processes.child_process import free_ports
from large.work_meter import WorkMeter

_SCALE = int(os.environ.get("TEST_LARGE_SCALE", "1"))
TOPICS = [f"team{n % 40}.orders.v{n}" for n in range(1500 * _SCALE)]
PARTITIONS = [0, 1, 2]
GROUPS = [f"team{n % 40}.group{n}" for n in range(1000 * _SCALE)]
"""Group n has offsets for topic n and the next one."""
USERS = [f"user{n}" for n in range(2000 * _SCALE)]
"""Each has a SCRAM credential and two ACLs."""
PASSWORD = TOKEN = "a-secret-of-the-large-cluster-tests"

LINES_MAX = 60_000
"""The most work in one loop iteration: about 5 ms, or 13 lines for each partition."""

_KEYS = {api.name: key for key, api in APIS.items()}
_PATIENCE_S = 120


def message(message_class, **fields):
    """Build a message, with a dict in place of each nested struct."""
    for field in message_class.SCHEMA.fields:
        value = fields.get(field.name)
        if isinstance(value, dict):
            fields[field.name] = message(field.type, **value)
        elif isinstance(field.type, Array) and value and isinstance(value[0], dict):
            fields[field.name] = [message(field.type.item, **each) for each in value]
    return message_class(**fields)


def errors(value):
    """Return the error codes anywhere in a response."""
    if isinstance(value, list):
        return set().union(*map(errors, value))
    if not isinstance(value, Message):
        return set()
    found = [
        {getattr(value, name)} if name.endswith("error_code") else errors(getattr(value, name))
        for name in value.__slots__
    ]
    return set().union(*found) - {0}


def allow(user, kind, name, operation=ALL, pattern=Pattern.LITERAL):
    """Return the fields of an ACL creation."""
    resource = {"resource_type": kind, "resource_name": name, "resource_pattern_type": pattern}
    return resource | {
        "principal": f"User:{user}",
        "host": "*",
        "operation": operation,
        "permission_type": Permission.ALLOW,
    }


def until(condition):
    ends_at = time.monotonic() + _PATIENCE_S
    while not condition():
        assert time.monotonic() < ends_at, "the broker did not get there in time"
        time.sleep(0.1)


class Client:
    """A blocking connection. Requests are named as in Kafka, and have the highest served version unless one is given."""

    def __init__(self, port, sent):
        self._socket = socket.create_connection(("127.0.0.1", port), _PATIENCE_S)
        self._responses = self._socket.makefile("rb")
        self._sent = sent

    def ask(self, api, version=None, /, **fields):
        return self.ask_each(api, [fields], version)[0]

    def ok(self, api, version=None, /, **fields):
        """Like `ask`, for a response without any error."""
        response = self.ask(api, version, **fields)
        assert not errors(response), f"{api}: {errors(response)}"
        return response

    def ask_each(self, api, requests, version=None):
        """Pipeline requests of one API."""
        key = _KEYS[api]
        version = registry.find(key).max_version if version is None else version
        self._sent.add(api)
        frames = [encode_request(key, version, 0, "large", message(request_class(key), **each)) for each in requests]
        self._socket.sendall(b"".join(frames))
        frames = [self._responses.read(int.from_bytes(self._responses.read(4))) for _ in requests]
        return [decode_response(key, version, memoryview(frame))[1] for frame in frames]

    def close(self):
        self._responses.close()
        self._socket.close()


class LargeBroker:
    """The broker and its clients. `tool` may do everything through ACLs, and `root` is a super user."""

    def __init__(self, directory, stack):
        self.port, self.sasl_port, self.admin_port, self.internal_port = free_ports(4)
        self.meter = WorkMeter()
        self.sent = set()
        """The APIs and routes that were used since a measurement began."""
        self.measured = set()
        self._stack = stack
        self._start(directory)
        self.root, self.tool = self.connect(None), self.connect("tool")
        self._fill()

    @contextlib.contextmanager
    def measuring(self, lines_max=LINES_MAX):
        """Fail if any loop iteration inside the block does too much work."""
        self.sent.clear()
        self.on_loop(self.meter.reset)
        self.meter.is_on = True
        try:
            yield self.meter
        finally:
            self.meter.is_on = False
            self.on_loop(lambda: None)
        self.measured |= self.sent
        assert self.meter.most_lines <= lines_max, (
            f"{sorted(self.sent)}: {self.meter.most_lines} lines in one loop iteration\n{self.meter.longest_iteration()}"
        )

    def connect(self, user="tool"):
        client = Client(self.port if user is None else self.sasl_port, self.sent)
        self._stack.callback(client.close)
        if user is not None:
            client.ok("SaslHandshake", mechanism="PLAIN")
            client.ok("SaslAuthenticate", auth_bytes=f"\0{user}\0{PASSWORD}".encode())
        return client

    def http(self, method, path, body=None, authorization=f"Bearer {TOKEN}"):
        """Return the body of a successful admin request."""
        self.sent.add(f"{method} {path.partition('?')[0]}")
        headers = {"Authorization": authorization, "Content-Type": "application/json"}
        request = urllib.request.Request(f"http://127.0.0.1:{self.admin_port}{path}", body, headers, method=method)
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        try:
            with opener.open(request, timeout=_PATIENCE_S) as response:
                return response.read()
        except urllib.error.HTTPError as error:
            with error:
                raise AssertionError(f"{method} {path}: {error.read().decode()}") from None

    def call(self, call, /, **fields):
        """Make a call of the admin API, with these query parameters or request fields, and return its response."""
        if call.question is None:
            body = self.http(call.method, f"{call.path}?{urllib.parse.urlencode(fields)}")
        else:
            body = self.http(call.method, call.path, json.dumps(fields, default=str).encode())
        return call.answer.model_validate_json(body)

    def on_loop(self, function):
        """Call a function on the broker's loop, and await its result if it is a coroutine."""

        async def call():
            result = function()
            return await result if asyncio.iscoroutine(result) else result

        return asyncio.run_coroutine_threadsafe(call(), self._loop).result(_PATIENCE_S)

    def _start(self, directory):
        (directory / "secret").write_text(TOKEN)
        ports = {"PLAINTEXT": self.port, "SASL_PLAINTEXT": self.sasl_port, "INTERNAL": self.internal_port}
        words = [
            f"automq.data.dir={directory}/data",
            f"s3.wal.capacity={64 << 20}",
            "listeners=" + ",".join(f"{name}://127.0.0.1:{port}" for name, port in ports.items()),
            "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,INTERNAL:PLAINTEXT",
            "inter.broker.listener.name=INTERNAL",
            f"automq.inter.broker.secret.file={directory}/secret",
            f"admin.listener=127.0.0.1:{self.admin_port}",
            f"automq.admin.token.file={directory}/secret",
            "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256",
            "automq.sasl.plain.without.tls=true",
            "listener.name.sasl_plaintext.plain.sasl.jaas.config="
            f'org.apache.kafka.common.security.plain.PlainLoginModule required user_tool="{PASSWORD}";',
            f"delegation.token.secret.key={TOKEN}",
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users=User:ANONYMOUS",
        ]
        # These two would change the garbage collector and the log level for all later tests.
        self._stack.enter_context(mock.patch.multiple(assembly, freeze_gc=lambda: None, set_level=lambda _: None))
        self._slow_down_the_disk()
        self._loop = asyncio.SelectorEventLoop(self.meter)
        thread = threading.Thread(target=self._loop.run_forever, daemon=True)
        thread.start()
        self._stack.callback(self._loop.close)
        self._stack.callback(thread.join)
        self._stack.callback(self._loop.call_soon_threadsafe, self._loop.stop)
        running = contextlib.AsyncExitStack()
        self._stack.callback(self.on_loop, running.aclose)
        self.on_loop(lambda: self._serve(load_settings(flags=from_assignments(words), environment={}), running))

    def _slow_down_the_disk(self):
        """Let WAL writes end only when the loop is idle, so that as many appends as possible complete at once."""
        write = DirectWal._write

        def write_when_idle(device, group):
            if self.meter.is_on:
                self.meter.is_idle.wait(_PATIENCE_S)
            return write(device, group)

        self._stack.enter_context(mock.patch.multiple(DirectWal, _write=write_when_idle, _is_quick=lambda *_: False))

    async def _serve(self, settings, stack):
        supervisor, self.pages = Supervisor(), AdminPages(settings, ClusterClock(SystemClock()))
        await self.pages.start(stack, supervisor)
        self.broker = assembly.Broker(settings, supervisor, self.pages)
        await self.broker.start(stack)
        stack.push_async_callback(supervisor.stop)
        stack.push_async_callback(self.broker.stop)

    def _fill(self):
        root = self.root
        for first in range(0, len(TOPICS), 500):
            topics = [
                {"name": name, "num_partitions": 3, "replication_factor": 1} for name in TOPICS[first : first + 500]
            ]
            root.ok("CreateTopics", topics=topics, timeout_ms=_PATIENCE_S * 1000)
        acls = [allow("tool", kind, "*") for kind in Kind if kind is not Kind.CLUSTER]
        acls.append(allow("tool", Kind.CLUSTER, "kafka-cluster"))
        for n, user in enumerate(USERS):
            acls.append(allow(user, Kind.TOPIC, TOPICS[n % len(TOPICS)], Operation.WRITE))
            acls.append(allow(user, Kind.GROUP, f"team{n % 40}.", Operation.READ, Pattern.PREFIXED))
        for first in range(0, len(acls), 1000):
            root.ok("CreateAcls", creations=acls[first : first + 1000])
        credential = {"mechanism": 1, "iterations": 4096, "salt": bytes(16), "salted_password": bytes(32)}
        for first in range(0, len(USERS), 500):
            users = [credential | {"name": user} for user in USERS[first : first + 500]]
            root.ok("AlterUserScramCredentials", upsertions=users)
        until(lambda: not errors(root.ask("FindCoordinator", coordinator_keys=GROUPS)))
        offsets = [{"partition_index": index, "committed_offset": 0} for index in PARTITIONS]
        commits = [
            {"group_id": group, "topics": [{"name": name, "partitions": offsets} for name in TOPICS[n : n + 2]]}
            for n, group in enumerate(GROUPS)
        ]
        until(lambda: not errors(root.ask_each("OffsetCommit", commits, 9)))
        self.topic_ids = {each.name: each.topic_id for each in root.ok("Metadata", topics=None).topics}
