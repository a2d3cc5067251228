"""`automq tables infer`: propose a JSON Schema for a topic of plain JSON."""

import json
from collections.abc import Iterator
from contextlib import closing
from typing import Any, Final

import click

from automq_broker.commands.common.kafka_client import (
    TIMEOUT_S,
    Cluster,
    cluster_options,
    explain,
    library,
    translating_errors,
)
from automq_broker.commands.common.offset_gaps import gaps_between
from automq_broker.commands.common.output import printable_json
from automq_broker.commands.common.partitions import offsets_at, partitions_of
from automq_broker.commands.tables.options import FROM_VARIABLES
from automq_broker.contract.offset_gaps import offset_before
from automq_broker.contract.tables import JSON_SCHEMA, JSON_SCHEMA_BYTES_MAX, TRANSFORM, UPSERT, VALUE_TYPE
from automq_broker.contract.terminal import shell_command
from automq_broker.kernel.errors import Refused
from automq_broker.tables.inference import LEVELS_MAX, are_change_events, cut_schema, infer_schema
from automq_broker.tables.rows.json_parser import parse_with_numbers

_SAMPLE_BYTES_MAX: Final = 64 << 20


@click.command(
    context_settings=FROM_VARIABLES,
    epilog="\b\nExamples:\n  automq tables infer clicks > schema.json\n  automq tables infer clicks --records 100000",
)
@click.argument("topic")
@click.option(
    "--records",
    type=click.IntRange(1),
    default=10_000,
    show_default=True,
    help="Size of the sample. It has the newest records of every partition, and at most 64 MiB.",
)
@cluster_options
def infer(cluster: Cluster, topic: str, records: int) -> None:
    """Propose a JSON Schema from a sample of a topic of plain JSON.

    Prints the schema, and on standard error the command that gives the table its columns. Changes nothing.
    """
    documents, invalid = [], []
    for value in _sample(cluster, topic, records):
        try:
            documents += parse_with_numbers([value], all_exact=False)[0]
        except ValueError as error:
            invalid.append((value[:1], str(error)))
    if not documents:
        if not invalid:
            raise Refused(f"topic {topic} has no values to sample; produce some records first")
        if all(start in (b"\0", b"\1") for start, _ in invalid):
            raise Refused(f"the values seem to start with a schema id: set {VALUE_TYPE}=by_schema_id instead")
        raise Refused(f"none of the {len(invalid)} sampled values can be read: {invalid[0][1]}")
    if all(map(_is_connect_envelope, documents)):
        raise Refused(f"the values have Kafka Connect's embedded schema: set {VALUE_TYPE}=connect_json instead")
    objects = [each for each in documents if isinstance(each, dict)]
    used = objects or documents  # a stray number or null must not cost a topic of objects its columns
    click.echo(printable_json(_text(infer_schema(used))))
    configure = f'automq topic configs --set {VALUE_TYPE}=json_schema --set "{JSON_SCHEMA}=$(cat schema.json)"'
    left_out = len(invalid) + len(documents) - len(used)
    click.echo(
        f"Values sampled: {len(used)}"
        + (f", and {left_out} that would be bad rows because they are not JSON or not objects" if left_out else "")
        + ". Check the types, because a column keeps its type: an integer column takes no 1.5.\n"
        f"Save the schema as schema.json, and run:\n  {shell_command(configure, topic)}",
        err=True,
    )
    if are_change_events(used):
        click.echo(
            "The values are Debezium's change events. For a copy of the database table, add to that command:\n"
            f"  --set {TRANSFORM}=flatten_debezium --set {UPSERT}=true\n"
            "Without an embedded schema, most dates and times stay numbers, and decimals stay base64 text.",
            err=True,
        )


def _is_connect_envelope(document: Any) -> bool:
    schema = document["schema"] if isinstance(document, dict) and document.keys() == {"schema", "payload"} else None
    return isinstance(schema, dict) and ("optional" in schema or schema.get("type") == "struct")


def _text(schema: dict[str, Any]) -> str:
    """Return the schema with as much as the topic config has room for. Indentation goes first, then the deepest levels."""
    if len(text := json.dumps(schema, indent=2)) < JSON_SCHEMA_BYTES_MAX:
        return text
    if len(whole := json.dumps(schema, separators=(",", ":"))) <= JSON_SCHEMA_BYTES_MAX:
        return whole
    problem = f"The whole schema has {len(whole)} bytes, but the topic config takes {JSON_SCHEMA_BYTES_MAX}."
    for levels in range(LEVELS_MAX, 0, -1):
        if len(text := json.dumps(cut_schema(schema, levels), separators=(",", ":"))) <= JSON_SCHEMA_BYTES_MAX:
            click.echo(f"{problem} So objects and arrays at depth {levels} become columns of JSON text.", err=True)
            return text
    click.echo(f"{problem} Remove the properties that need no column; the column _extra keeps them.", err=True)
    return whole


def _sample(cluster: Cluster, topic: str, records: int) -> Iterator[bytes]:
    """Yield the newest values of every partition, without tombstones. No group's offsets change."""
    kafka, admin = library(), cluster.admin()
    partitions = list(partitions_of(cluster, admin, topic))
    starts, ends = (offsets_at(cluster, admin, topic, partitions, where) for where in ("earliest", "latest"))
    left = {number for number in partitions if starts[number] < ends[number]}
    share, bytes_left = -(-records // max(len(left), 1)), dict.fromkeys(left, _SAMPLE_BYTES_MAX // max(len(left), 1))
    gaps = gaps_between(cluster, admin, topic, ((starts[each], ends[each]) for each in left))
    firsts = {each: max(starts[each], offset_before(gaps[each], ends[each], share)) for each in left}
    fixed = cluster.having(enable_partition_eof=True, enable_auto_commit=False, auto_offset_reset="earliest")
    with translating_errors(cluster), closing(kafka.Consumer(fixed.config(group_id="automq-tables-infer"))) as consumer:
        consumer.assign([kafka.TopicPartition(topic, each, first) for each, first in firsts.items()])
        while left:
            if (message := consumer.poll(TIMEOUT_S)) is None:
                raise TimeoutError
            error, number = message.error(), message.partition()
            if error is not None and error.code() != kafka.KafkaError._PARTITION_EOF:
                raise Refused(explain(cluster, error))
            if number in left and error is None and (value := message.value()) is not None:
                bytes_left[number] -= len(value)
                yield value
            if number in left and (error or message.offset() + 1 >= ends[number] or bytes_left[number] <= 0):
                left.remove(number)
                consumer.pause([kafka.TopicPartition(topic, number)])
