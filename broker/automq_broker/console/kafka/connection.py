"""One connection to a broker's client listener: one request at a time."""

import asyncio
import ssl
from typing import Any, Final

from automq_broker.kernel.errors import ClientFault
from automq_broker.wire import codes
from automq_broker.wire.frames import WireError, decode_response, encode_request
from automq_broker.wire.index import APIS
from automq_broker.wire.schema import Message

Address = tuple[str, int]

_CLIENT_ID: Final = "automq-console"
_VERSIONS: Final = {
    "Produce": 9, "Fetch": 12, "ListOffsets": 6, "Metadata": 10, "OffsetCommit": 8, "OffsetFetch": 8, "FindCoordinator": 3,
    "DescribeGroups": 5, "ListGroups": 5, "SaslHandshake": 1, "CreateTopics": 5, "DeleteTopics": 5, "DescribeConfigs": 4,
    "SaslAuthenticate": 2, "CreatePartitions": 2, "IncrementalAlterConfigs": 1, "DescribeCluster": 0,
    "ConsumerGroupDescribe": 0, "ShareGroupDescribe": 1, "StreamsGroupDescribe": 0, "DescribeShareGroupOffsets": 1,
    "AlterShareGroupOffsets": 0,
}  # fmt: skip
"""Released versions stay served, so none is negotiated. These name topics by name and not by id."""
_REQUESTS: Final = {
    f"{api.name}Request": (key, _VERSIONS[api.name]) for key, api in APIS.items() if api.name in _VERSIONS
}
_FRAME_BYTES_MAX: Final = 32 << 20
_ON_LOOP_BYTES_MAX: Final = 16 << 10
"""Larger answers are decoded in a thread: the loop may be a broker's."""


class TooLarge(WireError):
    """The broker's answer is larger than the console reads."""


class Connection:
    """Raises OSError, EOFError or WireError when it breaks; the caller closes it then."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer
        self._correlation_id = 0

    @classmethod
    async def open(cls, address: Address, tls: ssl.SSLContext | None, server_name: str) -> "Connection":
        """Connect; with `tls` the certificate must be for `server_name`."""
        return cls(*await asyncio.open_connection(*address, ssl=tls, server_hostname=server_name if tls else None))

    @property
    def is_open(self) -> bool:
        """Whether neither side has closed it."""
        return not (self._writer.is_closing() or self._reader.at_eof())

    async def ask(self, request: Message) -> Any:
        """The broker's response."""
        key, version = _REQUESTS[type(request).__name__]
        self._correlation_id += 1
        self._writer.write(encode_request(key, version, self._correlation_id, _CLIENT_ID, request))
        size = int.from_bytes(await self._reader.readexactly(4))
        if size > _FRAME_BYTES_MAX:
            raise TooLarge(f"an answer of {size} bytes; the console reads at most {_FRAME_BYTES_MAX}")
        frame = memoryview(await self._reader.readexactly(size))
        if size > _ON_LOOP_BYTES_MAX:
            return (await asyncio.to_thread(decode_response, key, version, frame))[1]
        return decode_response(key, version, frame)[1]

    def close(self) -> None:
        """End it at once."""
        self._writer.transport.abort()


def checked(row: Any) -> Any:
    """A response or one of its rows; raises ClientFault in the broker's words if it carries an error."""
    if row.error_code:
        raise ClientFault(row.error_code, getattr(row, "error_message", None) or codes.message(row.error_code))
    return row


def checked_topic(row: Any, name: str) -> Any:
    """`checked` for a row about a whole topic: Kafka's message for a missing one does not name it."""
    if row.error_code == codes.ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
        raise ClientFault(row.error_code, f'there is no topic "{name}"')
    return checked(row)
