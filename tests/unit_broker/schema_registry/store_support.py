"""Runs the schema registry's store on the real engine and controller, with a fake disk and bucket, in virtual time."""

import asyncio
import json
import uuid
from contextlib import contextmanager
from dataclasses import replace

import pytest
from automq_broker.coordinators.groups import GroupCoordinatorConfig, GroupCoordinators
from automq_broker.metadata import features, links
from automq_broker.metadata.commands import CreateTopic
from automq_broker.metadata.keyspaces import FEATURE_LEVELS
from automq_broker.schema_registry.formats import avro
from automq_broker.schema_registry.store.errors import RegistryError, Unavailable
from automq_broker.schema_registry.store.model import Schema
from automq_broker.schema_registry.store.registry import Registry
from automq_broker.wire.records import Record, encode_batch
from fakes.coordinators.group_partition import counting_ids
from fakes.virtual_time import LoopClock
from unit_broker.engine.cleaner.cleaner_support import SMALL, read

COMPACT = {"cleanup.policy": "compact", "delete.retention.ms": "0", "min.cleanable.dirty.ratio": "0"}


class InlineChecker:
    """Checks Avro schemas on the event loop, because virtual time cannot wait for a child process."""

    async def parse(self, source):
        await asyncio.sleep(len(source.text) / 100_000)
        return avro.parse(source)

    async def conflicts(self, new, earlier, directions):
        backward = avro.incompatibilities(new, earlier[0]) if directions.backward else []
        return [(backward, avro.incompatibilities(earlier[0], new) if directions.forward else [])]

    async def resolved(self, source):
        return avro.resolved(source)


def record(name, *fields, references=()):
    """Return an Avro record with optional int fields, and one field for each reference."""
    rows = [{"name": each, "type": "int", "default": 0} for each in fields]
    rows += [{"name": each.name.lower(), "type": each.name} for each in references]
    text = json.dumps({"type": "record", "name": name, "fields": rows}, separators=(",", ":"))
    return Schema("AVRO", text, tuple(references))


def attach(life):
    """Start the group coordinators and a registry on a running broker, and return both."""
    engine = life.running.engine
    config = GroupCoordinatorConfig(partitions=1)
    groups = GroupCoordinators(LoopClock(), config, counting_ids(), start_task=life.supervisor.start, is_topic=bool)
    engine.open_partitions.on_opened(groups.opened)
    registry = Registry(engine, InlineChecker(), groups)
    engine.open_partitions.announce_all()
    return registry, groups


async def retried(call):
    """Repeat an operation while the registry is unavailable, as the REST API does."""
    for _ in range(200):
        try:
            return await call()
        except Unavailable:
            await asyncio.sleep(0.1)
    return await call()


async def started(life, **options):
    """Start a broker with the registry, and return the registry once it answers."""
    await life.start(**options)
    return await serving(life)


async def serving(life):
    registry, _ = attach(life)
    await retried(registry.subjects)
    return registry


async def register(registry, subject, schema, **options):
    return await retried(lambda: registry.register(subject, schema, **options))


@contextmanager
def fails_with(code):
    with pytest.raises(RegistryError) as raised:
        yield
    assert raised.value.code == code, raised.value.message


async def create_topic(life, name="_schemas", configs=COMPACT, partitions=1, **options):
    """Create a topic, and return its first partition."""
    topic_id = uuid.uuid5(uuid.NAMESPACE_OID, name)
    await life.control.submit(
        CreateTopic(name=name, topic_id=topic_id, partitions=partitions, configs=configs, **options)
    )
    await asyncio.sleep(1)
    return life.running.engine.partition(name, 0)


async def put_link(control, version=1, **options):
    """Create or change a link that selects `_schemas`. No link task runs, so it copies nothing."""
    await control.submit(FEATURE_LEVELS.command({features.TRANSACTION_VERSION: 2}))
    link = links.Link(name="old", bootstrap="old:9092", version=version, topics=("_.*",), **options)
    await control.submit(links.PutLink(link=link))


def foreign_version(subject, version, schema_id, schema, *, is_karapace=False, **others):
    """Return the key and value of a version, in the field order of Confluent's registry or of early Karapace."""
    key = {"keytype": "SCHEMA", "subject": subject, "version": version, "magic": 1}
    if is_karapace:
        key = {"subject": subject, "version": version, "magic": 1, "keytype": "SCHEMA"}
    value = {"subject": subject, "version": version, "id": schema_id, "schema": schema.text, "deleted": False}
    return key, value | others


def encoded(fields):
    return None if fields is None else json.dumps(fields, separators=(",", ":")).encode()


async def append(partition, *rows):
    """Write records as another registry would."""
    now_ms = LoopClock().now_ms()
    await partition.append(encode_batch([Record(timestamp=now_ms, key=encoded(k), value=encoded(v)) for k, v in rows]))


async def compacted(life):
    """Compact `_schemas` until its tombstones are gone, and return the remaining records of versions."""
    engine = life.running.engine
    for _ in range(3):
        await append(engine.partition("_schemas", 0), ({"keytype": "NOOP", "magic": 0}, {}))  # a pass needs new records
        await engine.uploader.upload_all()
        await asyncio.sleep(10)
        await engine.cleaner.run_once(replace(SMALL.cleaning, worth_bytes=1))
    rows = (await read(engine.partition("_schemas", 0))).values()
    return [(json.loads(key), value and json.loads(value)) for key, value in rows if b'"SCHEMA"' in key]
