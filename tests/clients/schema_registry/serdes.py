"""Confluent's Python and Node serializers behind one interface, with an order whose schema gains a field per version."""

import json
import shutil
import subprocess
from base64 import b64decode, b64encode
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple

from clients.tooling import require, run
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import json_format, message_factory, text_format
from google.protobuf.descriptor_pb2 import FileDescriptorSet

FORMATS = ("AVRO", "PROTOBUF", "JSON")
_SOURCE = Path(__file__).with_name("node")
_INSTALLED = Path(__file__).resolve().parents[3] / ".cache" / "schemaregistry"
_FILES = """
file {
  name: "shop/money.proto" package: "shop" syntax: "proto3"
  message_type { name: "Money" field { name: "cents" number: 1 label: LABEL_OPTIONAL type: TYPE_INT32 } }
}
file {
  name: "shop/order.proto" package: "shop" syntax: "proto3" dependency: "shop/money.proto"
  message_type {
    name: "Order"
    field { name: "price" number: 1 label: LABEL_OPTIONAL type: TYPE_MESSAGE type_name: ".shop.Money" }
  }
}
"""


class Job(NamedTuple):
    """Serialize the order of this version, or deserialize `data`."""

    format: str
    topic: str
    version: int
    data: bytes | None = None

    @property
    def notes(self) -> list[str]:
        """The fields that the versions have added. Their names differ by topic, so no two topics share an id."""
        return [f"{self.topic.replace('-', '')}{number}" for number in range(1, self.version + 1)]

    @property
    def value(self) -> dict[str, Any]:
        return {"price": {"cents": 250}, **dict.fromkeys(self.notes, "größe")}

    @property
    def schema(self) -> str:
        """The schema's text, or a FileDescriptorSet in base64."""
        if self.format == "AVRO":
            money = {"type": "record", "name": "Money", "fields": [{"name": "cents", "type": "int"}]}
            notes = [{"name": each, "type": "string", "default": ""} for each in self.notes]
            return json.dumps({"type": "record", "name": "Order", "fields": [{"name": "price", "type": money}, *notes]})
        if self.format == "JSON":
            properties = {"price": {"type": "object"}, **{each: {"type": "string"} for each in self.notes}}
            return json.dumps(
                {"title": "Order", "type": "object", "properties": properties, "additionalProperties": False}
            )
        files = text_format.Parse(_FILES, FileDescriptorSet())
        for number, name in enumerate(self.notes, 2):
            files.file[1].message_type[0].field.add(
                name=name, number=number, label="LABEL_OPTIONAL", type="TYPE_STRING"
            )
        return b64encode(files.SerializeToString()).decode()


class PythonSerdes:
    """The writer and the reader have separate clients, and so separate caches, unless they share one."""

    def __init__(self, urls: Sequence[str], *, shares_client: bool = False) -> None:
        self._writer = SchemaRegistryClient({"url": ",".join(urls)})
        self._reader = self._writer if shares_client else SchemaRegistryClient({"url": ",".join(urls)})

    def run(self, jobs: Sequence[Job]) -> list[Any]:
        with ThreadPoolExecutor(len(jobs)) as pool:
            return list(pool.map(self._run, jobs))

    def _run(self, job: Job) -> Any:
        context = SerializationContext(job.topic, MessageField.VALUE)
        if job.format == "PROTOBUF":
            order = message_factory.GetMessages(FileDescriptorSet.FromString(b64decode(job.schema)).file)["shop.Order"]
            if job.data is None:
                return ProtobufSerializer(order, self._writer)(order(**job.value), context)
            return json_format.MessageToDict(ProtobufDeserializer(order, None, self._reader)(job.data, context))
        if job.format == "AVRO":
            if job.data is None:
                return AvroSerializer(self._writer, job.schema)(job.value, context)
            return AvroDeserializer(self._reader)(job.data, context)
        if job.data is None:
            return JSONSerializer(job.schema, self._writer)(job.value, context)
        return JSONDeserializer(None, schema_registry_client=self._reader)(job.data, context)


class NodeSerdes:
    """Passes jobs to node/serdes.js."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self._process = process

    def run(self, jobs: Sequence[Job]) -> list[Any]:
        def encoded(job: Job) -> dict[str, Any]:
            given = {"data": b64encode(job.data).decode()} if job.data else {"schema": job.schema, "value": job.value}
            return {"format": job.format, "topic": job.topic, **given}

        print(json.dumps([encoded(job) for job in jobs]), file=self._process.stdin, flush=True)
        line = self._process.stdout.readline()
        assert line, "node has failed; see its standard error"
        return [each if job.data else b64decode(each) for job, each in zip(jobs, json.loads(line), strict=True)]


@contextmanager
def node_serdes(urls: Sequence[str]) -> Iterator[NodeSerdes]:
    """Start the Node client. npm installs it once, in .cache."""
    shutil.copytree(_SOURCE, _INSTALLED, dirs_exist_ok=True)
    if not (_INSTALLED / "node_modules" / ".package-lock.json").exists():
        options = ["--no-audit", "--no-fund", "--no-package-lock", "--ignore-scripts"]
        run([require("npm"), "install", "--prefix", str(_INSTALLED), *options], timeout_s=400)
    command = [require("node"), str(_INSTALLED / "serdes.js"), *urls]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, encoding="utf-8") as process:
        try:
            yield NodeSerdes(process)
        finally:
            process.kill()
