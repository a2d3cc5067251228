"""Client for the brokers' admin API: health checks, metadata, metrics and changes. Every request has a timeout."""

import asyncio
import http.client
import socket
import ssl
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import lru_cache
from time import monotonic
from typing import Any, Final, NamedTuple, ParamSpec, Protocol, TypeVar, cast
from urllib.parse import urlencode

from automq_broker.contract import admin, metrics, readiness
from automq_broker.contract.admin.values import build_models
from automq_broker.contract.durability import Durability
from prometheus_client.parser import text_string_to_metric_families
from pydantic import ValidationError

from automq_operator import names
from automq_operator.world import Broker, Status

build_models()

A = TypeVar("A", bound=admin.Answer)
P = ParamSpec("P")
R = TypeVar("R")

_OPERATOR: Final = "operator"
QUERY_S = 2.0
_CHANGE_S = 20.0
_WHOLE_FACTOR = 5.0
"""Limit on the total time of a connection, as a multiple of its idle timeout (one of the two timeouts above)."""
BODY_BYTES_MAX = 64 << 20
_AT_ONCE: Final = 32
"""Maximum concurrent requests for one cluster: half of the threads that all clusters share."""
REQUEST_BYTES_MAX: Final = admin.BODY_BYTES_MAX - 1024
"""Maximum size of the topics or users in one request. The remaining 1024 bytes are for the enclosing JSON."""
_READ = (
    metrics.NETWORK_BYTES,
    metrics.WAL_USED,
    metrics.WAL_CAPACITY,
    metrics.BUCKET_BYTES,
    metrics.BUCKET_TROUBLE,
    metrics.WAL_DENIED,
    metrics.INTER_BROKER_SECRETS,
    metrics.UTILISATION,
    metrics.CPU_SHARE,
)
_METRICS_PATH = "/metrics?only=" + ",".join(each.name for each in _READ)


class NoAnswerError(Exception):
    """Raised when no broker responds to an admin API call, or the response cannot be parsed."""

    reason = "NoAnswer"


class RefusedError(Exception):
    """Raised when a broker refuses an admin API request.

    The message gives its reason.
    """

    reason = "Refused"
    """The reason in conditions. Each subclass has its own."""


class NotUnderstoodError(RefusedError):
    """Raised when a broker rejects an admin API request as invalid.

    A value is wrong, or the broker's version does not support it.
    """

    reason = "NotUnderstood"


class NotServedError(RefusedError):
    """Raised when a broker has no such route, or does not know the requested object."""

    reason = "NotServed"


@dataclass(frozen=True, slots=True)
class BrokerMetrics:
    """The counters and gauges that the operator reads from one broker's /metrics. Sizes are in bytes."""

    bytes_in: float
    bytes_out: float
    wal_used: float
    wal_capacity: float
    bucket_in: float = 0.0
    bucket_out: float = 0.0
    secrets: float = 0.0
    """Number of inter-broker secrets that the broker accepts."""
    is_bucket_failing: bool = False
    is_wal_denied: bool = False
    wal_s: float | None = None
    processing_s: float | None = None
    cpu_s: float | None = None
    """Counters whose rates are the utilisation of the WAL, request processing and CPU; None if not reported."""

    @property
    def network_in(self) -> float:
        """Bytes received from clients, other brokers and the bucket."""
        return self.bytes_in + self.bucket_in

    @property
    def network_out(self) -> float:
        """Bytes sent to clients, other brokers and the bucket. A network disk has its own bandwidth and is not counted."""
        return self.bytes_out + self.bucket_out


@dataclass(frozen=True, slots=True)
class Metadata:
    """The cluster summary and the list of brokers, as read from one broker's admin API."""

    cluster: admin.Cluster
    brokers: tuple[admin.Broker, ...]

    @property
    def age_order(self) -> tuple[int, int, bool]:
        """A sort key by which newer metadata is greater. A cut-off broker's copy may lag without a change of epochs."""
        controller = self.cluster.controller
        newest_epoch = max((each.broker_epoch for each in self.brokers), default=0)
        return controller.epoch, newest_epoch, self.cluster.answered_by == controller.node_id


class Trust(NamedTuple):
    """What the certificate of a broker's admin port must have: one of these CAs, given in PEM, and this name."""

    authorities: str
    server_name: str

    @classmethod
    def of(cls, pod: Mapping[str, Any], authorities: str) -> "Trust | None":
        """Return what to verify at a broker pod; None if its admin port has no TLS."""
        if names.internal_tls_of(pod) is names.InternalTls.OFF:
            return None
        return cls(authorities, names.brokers_domain(names.cluster_of(pod), pod["metadata"]["namespace"]))

    @property
    def context(self) -> ssl.SSLContext:
        """The TLS context. It is the same object for the same CAs, so connection pools can reuse their connections."""
        return _context(self.authorities)


@lru_cache(maxsize=1024)
def _context(authorities: str) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.sslsocket_class = _TlsSocket
    with suppress(ssl.SSLError, ValueError, TypeError):  # without a readable CA, every handshake fails
        context.load_verify_locations(cadata=authorities)
    return context


class Address(NamedTuple):
    """The host and port of a broker's admin listener. `trust` is None for plain HTTP."""

    host: str
    port: int
    trust: Trust | None = None

    @property
    def url(self) -> str:
        """The URL without a path."""
        host = f"[{self.host}]" if ":" in self.host else self.host
        return f"{'https' if self.trust else 'http'}://{host}:{self.port}"

    @property
    def tls_options(self) -> dict[str, Any]:
        """The arguments with which an aiohttp request verifies the broker."""
        return {"ssl": self.trust.context, "server_hostname": self.trust.server_name} if self.trust else {}


Addresses = Mapping[int, Address | tuple[str, int]]
"""The brokers' admin listeners by node id."""


class _Socket(socket.socket):
    """A socket that stops receiving at a deadline, so that a slow, endless response cannot block a shared thread.

    The deadline is `ends_at`, on the monotonic clock.
    """

    ends_at = float("inf")

    def recv_into(self, *arguments: Any, **options: Any) -> int:
        """See socket.socket."""
        if monotonic() >= self.ends_at:
            raise TimeoutError("the response did not finish in time")
        return super().recv_into(*arguments, **options)


class _TlsSocket(_Socket, ssl.SSLSocket):
    """The same with TLS."""


class _Connection(http.client.HTTPConnection):
    """An HTTP or HTTPS connection that limits the total time of a response, in addition to the idle timeout."""

    def __init__(self, address: Address, timeout_s: float) -> None:
        super().__init__(address.host, address.port, timeout=timeout_s)
        self._trust = address.trust

    def connect(self) -> None:
        """See http.client.HTTPConnection."""
        timeout_s = self.timeout
        self.timeout = min(timeout_s or QUERY_S, QUERY_S)  # a change may take long, but connecting does not
        try:
            super().connect()
        finally:
            self.timeout = timeout_s
        if self._trust is None:
            self.sock = _Socket(fileno=self.sock.detach())
        else:
            secured = self._trust.context.wrap_socket(self.sock, server_hostname=self._trust.server_name)
            self.sock = cast(_TlsSocket, secured)
        self.sock.settimeout(timeout_s)
        self.sock.ends_at = monotonic() + _WHOLE_FACTOR * (timeout_s or 0.0)


class BrokerApi:
    """Client for the admin API of one cluster's brokers."""

    def __init__(self, addresses: Addresses, token: str) -> None:
        self._addresses = addresses
        self.token = token
        self._permits = asyncio.Semaphore(_AT_ONCE)

    async def is_healthy(self, node_id: int) -> bool:
        """Whether the broker's event loop responds."""
        return await self._says_yes(node_id, "/healthz")

    async def is_ready(self, node_id: int) -> bool:
        """Whether the broker is ready to serve clients."""
        return await self._says_yes(node_id, "/readyz")

    async def is_stopping(self, node_id: int) -> bool:
        """Whether the broker reports that it is shutting down."""
        try:
            _, said = await self._in_thread(self._send, node_id, "GET", "/readyz", None, QUERY_S)
        except NoAnswerError:
            return False
        return said.startswith(readiness.STOPPING.encode())

    async def _says_yes(self, node_id: int, path: str) -> bool:
        try:
            return (await self._in_thread(self._send, node_id, "GET", path, None, QUERY_S))[0] == 200
        except NoAnswerError:
            return False

    async def metadata(self, node_ids: Sequence[int]) -> Metadata | None:
        """Return the newest metadata that these brokers report, or None if none of them responds."""
        answers = await asyncio.gather(*(self._metadata_of(node_id) for node_id in node_ids))
        return max((each for each in answers if each is not None), key=lambda each: each.age_order, default=None)

    async def _metadata_of(self, node_id: int) -> Metadata | None:
        try:
            answers = await self._in_thread(self._get_all, node_id, (admin.CLUSTER.path, admin.BROKERS.path))
            cluster = parse_answer(node_id, *answers[0], admin.Cluster)
            return Metadata(cluster, parse_answer(node_id, *answers[1], admin.Brokers).brokers)
        except (NoAnswerError, RefusedError):
            return None

    async def figures(self, node_id: int) -> BrokerMetrics | None:
        """Return the broker's metrics, or None if it does not respond or the response cannot be parsed."""
        try:
            status, body = await self._in_thread(self._send, node_id, "GET", _METRICS_PATH, None, QUERY_S)
        except NoAnswerError:
            return None
        if status != 200:
            return None
        try:
            found = {
                (sample.name, sample.labels.get("direction") or sample.labels.get("resource", "")): sample.value
                for family in text_string_to_metric_families(body.decode())
                for sample in family.samples
            }
        except ValueError:
            return None
        return BrokerMetrics(
            found.get((metrics.NETWORK_BYTES.name, "in"), 0.0),
            found.get((metrics.NETWORK_BYTES.name, "out"), 0.0),
            found.get((metrics.WAL_USED.name, ""), 0.0),
            found.get((metrics.WAL_CAPACITY.name, ""), 0.0),
            found.get((metrics.BUCKET_BYTES.name, "in"), 0.0),
            found.get((metrics.BUCKET_BYTES.name, "out"), 0.0),
            found.get((metrics.INTER_BROKER_SECRETS.name, ""), 0.0),
            bool(found.get((metrics.BUCKET_TROUBLE.name, ""))),
            bool(found.get((metrics.WAL_DENIED.name, ""))),
            wal_s=found.get((metrics.UTILISATION.name, metrics.WAL)),
            processing_s=found.get((metrics.UTILISATION.name, metrics.PROCESSING)),
            cpu_s=found.get((metrics.CPU_SHARE.name, "")),
        )

    async def change(self, node_ids: Sequence[int], call: admin.Call, model: type[A], question: admin.Question) -> A:
        """Send a change to the first of these brokers that responds.

        Safe to retry. Raises NoAnswerError or RefusedError.
        """
        for node_id in node_ids:
            try:
                return await self._send_request(node_id, call, model, question)
            except NoAnswerError:
                continue
        raise NoAnswerError("no broker answers")

    async def read(self, node_id: int, call: admin.Call, model: type[A], **query: str | int) -> A:
        """Send a query to one broker. Raises NoAnswerError or RefusedError."""
        path = f"{call.path}?{urlencode(query)}" if query else call.path
        return parse_answer(
            node_id, *await self._in_thread(self._send, node_id, call.method, path, None, QUERY_S), model
        )

    async def _send_request(self, node_id: int, call: admin.Call, model: type[A], question: admin.Question) -> A:
        answer = await self._in_thread(self._send, node_id, call.method, call.path, encoded(question), _CHANGE_S)
        return parse_answer(node_id, *answer, model)

    async def _in_thread(self, call: Callable[P, R], *arguments: P.args, **named: P.kwargs) -> R:
        async with self._permits:
            return await asyncio.to_thread(call, *arguments, **named)

    def _get_all(self, node_id: int, paths: Sequence[str]) -> list[tuple[int, bytes]]:
        """Fetch several paths over one connection."""
        with self._connected(node_id, QUERY_S) as connection:
            return [self._exchange(connection, "GET", path) for path in paths]

    def _send(self, node_id: int, method: str, path: str, body: bytes | None, timeout_s: float) -> tuple[int, bytes]:
        with self._connected(node_id, timeout_s) as connection:
            return self._exchange(connection, method, path, body)

    @contextmanager
    def _connected(self, node_id: int, timeout_s: float) -> Iterator[http.client.HTTPConnection]:
        """Open a connection, and turn its network and HTTP errors into NoAnswerError."""
        connection = _Connection(Address(*self._addresses[node_id]), timeout_s)
        try:
            yield connection
        except (OSError, http.client.HTTPException) as error:
            raise NoAnswerError(f"broker {node_id}: {error}") from error
        finally:
            connection.close()

    def _exchange(
        self, connection: http.client.HTTPConnection, method: str, path: str, body: bytes | None = None
    ) -> tuple[int, bytes]:
        connection.request(method, path, body, {"Authorization": f"Bearer {self.token}"})
        response = connection.getresponse()
        return response.status, response.read(BODY_BYTES_MAX)


def encoded(question: admin.Question) -> bytes:
    """Encode a request as JSON. Unset fields are omitted, because brokers reject fields that they do not know."""
    return question.model_dump_json(exclude_unset=True).encode()


def check_size(part: admin.Question) -> None:
    """Raise ValueError if a topic or user is too large to fit in a request, even alone."""
    if (size := len(encoded(part))) > REQUEST_BYTES_MAX:
        raise ValueError(f"the spec has {size} bytes, but brokers accept at most {REQUEST_BYTES_MAX}")


def parse_answer(node_id: int, status: int, content: bytes, model: type[A]) -> A:
    """Parse a response. Raises NoAnswerError or RefusedError."""
    try:
        if status == 200:
            return model.model_validate_json(content)
        problem = admin.Problem.model_validate_json(content)
    except ValidationError as error:
        raise NoAnswerError(f"broker {node_id}: cannot parse the response (HTTP {status})") from error
    if status == 503:
        raise NoAnswerError(problem.detail)
    if status == 400:
        raise NotUnderstoodError(problem.detail)
    if status == 404:
        raise NotServedError(problem.detail)
    raise RefusedError(problem.detail)


class Changes(Protocol):
    """The interface for sending requests that change a cluster to the brokers' admin API.

    BrokerApi implements it.
    """

    async def change(self, node_ids: Sequence[int], call: admin.Call, model: type[A], question: admin.Question) -> A:
        """See BrokerApi."""


async def drain(brokers: Changes, answering: Sequence[int], node_id: int, *, is_permanent: bool) -> None:
    """Cordon the broker under the operator's name, so that a later operator process knows who owns the cordon.

    Raises NoAnswerError or RefusedError.
    """
    request = admin.DrainRequest(node_id=node_id, by=_OPERATOR)
    if is_permanent:  # release 0.5.0 refuses the field, even if it is false
        request = request.model_copy(update={"is_permanent": True})
    await brokers.change(answering, admin.DRAIN, admin.Drained, request)


async def uncordon(brokers: Changes, answering: Sequence[int], node_id: int) -> None:
    """Lift the operator's cordon. It stays if a person has taken it over. Raises NoAnswerError or RefusedError."""
    request = admin.DrainRequest(node_id=node_id, is_cancelled=True, by=_OPERATOR)
    await brokers.change(answering, admin.DRAIN, admin.Drained, request)


def as_seen(broker: admin.Broker) -> Broker:
    """Convert a broker from the admin API to the planners' model."""
    return Broker(
        node_id=broker.node_id,
        status=Status(broker.status.value),
        broker_epoch=broker.broker_epoch,
        volume=str(broker.volume_uuid),
        zone=broker.rack,
        partitions_assigned=broker.partitions_assigned,
        partitions_open=broker.partitions_open,
        is_cordoned=broker.is_cordoned,
        is_cordon_ours=broker.is_cordoned and broker.cordoned_by == _OPERATOR,
        is_drain_permanent=broker.is_drain_permanent,
        copies_held=broker.copies_held,
        copies_to_move=broker.copies_to_move,
        is_clean=broker.is_clean,
        takeover=broker.rescue,
        is_wal_in_bucket=bool(broker.is_wal_in_bucket),
        is_regional=broker.durability is Durability.REGIONAL,
        internal_partitions=tuple(sorted(broker.internal_partitions.items())),
    )
