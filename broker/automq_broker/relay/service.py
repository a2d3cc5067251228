"""A running relay: keeps links to the relays of other zones, and offers a port for each broker that it can reach.

The relay's own broker tells it which relays exist. Of two relays, the one with the lower node id opens their link. A
client port is open only while the link is up and the relay at its other end is connected to its broker, and all brokers
learn at once when that changes. Brokers therefore only advertise addresses that work.
"""

import asyncio
import contextlib
import itertools
import logging
import socket
from collections.abc import Callable, Coroutine, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from automq_broker.contract import relay as contract
from automq_broker.contract.metrics import Sample
from automq_broker.kernel.rate_limited_log import RateLimitedLog
from automq_broker.ports import Bucket
from automq_broker.relay import handshake
from automq_broker.relay.channel import Channel, keep_connected
from automq_broker.relay.client_ports import ClientPorts, Target
from automq_broker.relay.core.messages import Directory, Findings, Message, Offers, Open, Serving
from automq_broker.relay.core.model import POLL_S, RelayConfig, RelayLink, Stream
from automq_broker.relay.core.switch import Switch
from automq_broker.relay.handshake import LOOPBACK, Claim
from automq_broker.relay.objects import BucketObjects, new_key_prefix
from automq_broker.relay.sockets import StreamSocket
from automq_broker.relay.timer import LoopTimer

log = logging.getLogger("automq.relay")


_RECONCILE_S: Final = 5.0
"""The interval at which ports that could not be opened are tried again."""

_WITHDRAW_S: Final = 0.2
"""The time that the brokers get at shutdown to stop advertising this relay, before its clients ask for new addresses."""

_FINISH_S: Final = 3.0
_FINDINGS_S: Final = 0.5
_LIMITED_REPORTED_MAX: Final = 2000

Spawn = Callable[[Coroutine[Any, Any, None]], "asyncio.Task[None]"]


@dataclass(frozen=True, slots=True, kw_only=True)
class RelayIdentity:
    """A relay's node id and zone, which are its broker's, and what it may listen on."""

    node_id: int
    zone: str
    first_ports: Mapping[str, int]
    connections_max: int


class Relay:
    """One relay. `spawn` starts a task whose failure ends the process; see `ClientPorts` for `bind`."""

    def __init__(
        self,
        identity: RelayIdentity,
        config: RelayConfig,
        bucket: Bucket,
        shared: handshake.Secrets,
        bind: Callable[[str, int], socket.socket],
        spawn: Spawn,
    ) -> None:
        self._identity = identity
        self._shared = shared
        self._spawn = spawn
        self._objects = BucketObjects(bucket, config.bucket_timeout_s, spawn)
        self.switch = Switch(config, self._objects, LoopTimer(self._tick), new_key_prefix(identity.node_id))
        self._ports = ClientPorts(identity.first_ports, bind, self._client_socket)
        self._peers: dict[int, _Peer] = {}
        self._subscribers: set[_Subscriber] = set()
        self._own_broker: _Subscriber | None = None
        self._directory = Directory(0, (), ())
        self._calls: dict[tuple[int, str, int], asyncio.Task[None]] = {}
        self._changed = asyncio.Event()
        self._offers = Offers(())
        self._serving = Serving(())
        self._is_stopping = False
        self._closed_link_bytes = 0
        self._hand_over_failures = RateLimitedLog(log, "the broker did not accept a relayed client")

    def start(self, listening: socket.socket) -> None:
        """Start the relay's tasks. `listening` is the socket for other relays and the brokers."""
        self._spawn(handshake.serve(listening, self._identity.node_id, self._shared, self._accept))
        self._spawn(self._objects.run_deletions())
        self._spawn(self._objects.run_sweeps())
        self._spawn(self._run_reconciliation())
        self._spawn(self._run_findings())

    async def stop(self) -> None:
        """Withdraw the ports, deliver what was read from clients, close all streams and delete the objects."""
        self._is_stopping = True
        self._changed.set()
        await asyncio.sleep(_WITHDRAW_S)
        self.switch.stop()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_FINISH_S):
                await self._objects.finish()
                while self.switch.outgoing_bytes:
                    await asyncio.sleep(POLL_S)
        await asyncio.sleep(_WITHDRAW_S)  # closing a link may reset it, so the other relays get time to read first
        for channel in (*self._peers.values(), *self._subscribers):
            channel.abort("stopping")

    @property
    def problem(self) -> str:
        """Why the relay cannot carry all connections; empty if it can."""
        if self._is_stopping:
            return "stopping"
        if self._own_broker is None:
            return "not connected to its broker"
        missing = ", ".join(str(node_id) for node_id in self._remote_relays() if node_id not in self._peers)
        return missing and f"not connected to the relays of brokers {missing}"

    def samples(self) -> Iterator[Sample]:
        """Yield the relay's metrics."""
        switch, peers = self.switch, self._peers.values()
        for path, size in switch.outbox.sent_bytes.items():
            yield Sample(contract.BYTES, size, (path,))
        yield Sample(contract.LINK_BYTES, self._closed_link_bytes + sum(peer.sent_bytes for peer in peers))
        for labels, count in self._objects.requests.items():
            yield Sample(contract.REQUESTS, count, labels)
        for op, durations in self._objects.durations.items():
            yield Sample(contract.REQUEST_SECONDS, durations.distribution(), (op,))
        yield Sample(contract.CONNECTIONS, switch.stream_count)
        yield Sample(contract.LIMITED_CONNECTIONS, len(switch.limited))
        yield Sample(contract.BUCKET_VERSIONED, int(self._objects.is_versioned))
        yield Sample(contract.EVICTIONS, switch.inbox.evictions)
        in_fallback = sum(peer.link.is_fallback for peer in peers)
        yield Sample(contract.PEERS, len(peers) - in_fallback, ("up",))
        yield Sample(contract.PEERS, in_fallback, ("fallback",))
        yield Sample(contract.PEERS, len(self._remote_relays().keys() - self._peers.keys()), ("down",))
        yield Sample(contract.MEMORY, switch.outgoing_bytes, ("out",))
        yield Sample(contract.MEMORY, switch.incoming_bytes, ("in",))

    # --- called by the channels -----------------------------------------------------------------------------------

    def peer_opened(self, peer: "_Peer") -> None:
        """Use a new link, in place of an older one to the same relay."""
        if (older := self._peers.get(peer.node_id)) is not None:
            older.abort("replaced by a new link")
        self._peers[peer.node_id] = peer
        peer.send(self._serving)
        log.info("link opened", extra={"relay": peer.node_id})

    def peer_lost(self, peer: "_Peer") -> None:
        """Stop using a link. Its relay may have been killed, so look for objects that it left behind."""
        if self._peers.get(peer.node_id) is peer:
            del self._peers[peer.node_id]
        self._closed_link_bytes += peer.sent_bytes
        self._objects.request_sweep()
        self.reconcile_soon()
        log.info("link closed", extra={"relay": peer.node_id, "reason": peer.reason})

    def subscriber_opened(self, subscriber: "_Subscriber") -> None:
        """Tell a broker the open ports, now and whenever they change."""
        self._subscribers.add(subscriber)
        subscriber.send(self._offers)

    def subscriber_lost(self, subscriber: "_Subscriber") -> None:
        """Forget a broker's connection."""
        self._subscribers.discard(subscriber)
        if self._own_broker is subscriber:
            self._own_broker = None
            self.reconcile_soon()

    def directory_received(self, subscriber: "_Subscriber", directory: Directory) -> None:
        """Follow the own broker's list of relays. The list stays in use if that broker stops."""
        if subscriber.node_id == self._identity.node_id:
            self._own_broker, self._directory = subscriber, directory
            self.reconcile_soon()

    def open_received(self, link: RelayLink, request: Open) -> None:
        """Connect a stream from another relay to the broker. Its bytes are buffered meanwhile."""
        local = StreamSocket(self.switch)
        local.stream = self.switch.accept(link, request, local)
        if request.listener in self._serving.listeners and self.switch.stream_count <= self._identity.connections_max:
            self._spawn(self._hand_over(local, local.stream, request))
        else:
            self.switch.end(local.stream)

    def reconcile_soon(self) -> None:
        """Bring the links, the ports and the brokers' view of them up to date."""
        self._changed.set()

    # --- connections ----------------------------------------------------------------------------------------------

    async def _accept(self, sock: socket.socket, claim: Claim) -> None:
        if claim.kind == handshake.RELAY:
            await _Peer(self, claim.caller_id, is_caller=False).attach(sock)
        elif claim.kind == handshake.BROKER:
            await _Subscriber(self, claim.caller_id).attach(sock)
        else:
            raise PermissionError(f"a relay does not accept connections of kind {claim.kind!r}")

    def _client_socket(self, target: Target) -> StreamSocket:
        def connected(local: StreamSocket, host: str, port: int) -> None:
            listener, node_id = target
            peer = self._peers.get(node_id)
            if peer is None or self.switch.stream_count >= self._identity.connections_max:
                local.close()
            else:
                local.stream = self.switch.open(peer.link, local, listener, host, port)

        return StreamSocket(self.switch, connected)

    async def _hand_over(self, local: StreamSocket, stream: Stream, request: Open) -> None:
        loop, node_id = asyncio.get_running_loop(), self._identity.node_id
        claim = Claim(handshake.CLIENT, node_id, node_id, request.listener, request.host, request.port)
        try:
            sock = await handshake.call(LOOPBACK, self._directory.broker_port, claim, self._shared)
            await loop.connect_accepted_socket(lambda: local, sock)
        except OSError as error:
            self._hand_over_failures.log(loop.time(), logging.WARNING, reason=str(error) or "timed out")
            self.switch.end(stream)

    # --- background tasks -----------------------------------------------------------------------------------------

    def _tick(self) -> None:
        self.switch.tick()
        for peer in self._peers.values():
            peer.log_fallback()

    async def _run_reconciliation(self) -> None:
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_RECONCILE_S):
                    await self._changed.wait()
            self._changed.clear()
            self._call_relays()
            self._announce_listeners()
            await self._offer_ports()

    async def _run_findings(self) -> None:
        """Tell the own broker the findings whenever they change."""
        while True:
            await asyncio.sleep(_FINDINGS_S)
            limited = ((*each.client, each.written > each.sent) for each in self.switch.limited if each.client)
            findings = Findings(tuple(itertools.islice(limited, _LIMITED_REPORTED_MAX)), self._objects.is_versioned)
            if (broker := self._own_broker) is not None and findings != broker.findings:
                broker.findings = findings
                broker.send(findings)

    def _remote_relays(self) -> dict[int, tuple[str, int]]:
        relays = self._directory.relays
        return {node_id: (host, port) for node_id, zone, host, port in relays if zone != self._identity.zone}

    def _call_relays(self) -> None:
        own = self._identity.node_id
        wanted = {(node_id, *address) for node_id, address in self._remote_relays().items() if node_id > own}
        for gone in self._calls.keys() - wanted:
            self._calls.pop(gone).cancel()
        for node_id, host, port in wanted - self._calls.keys():
            make = partial(_Peer, self, node_id, is_caller=True)
            calling = keep_connected(host, port, Claim(handshake.RELAY, own, node_id), self._shared, make)
            self._calls[node_id, host, port] = self._spawn(calling)

    def _announce_listeners(self) -> None:
        is_serving = self._own_broker is not None and not self._is_stopping
        serving = Serving(tuple(self._directory.listeners) if is_serving else ())
        if serving != self._serving:
            self._serving = serving
            for peer in self._peers.values():
                peer.send(serving)

    async def _offer_ports(self) -> None:
        peers = () if self._is_stopping else self._peers.values()
        await self._ports.listen_for({(listener, peer.node_id) for peer in peers for listener in peer.listeners})
        offers = Offers(tuple((*target, port) for target, port in sorted(self._ports.ports.items())))
        if offers != self._offers:
            self._offers = offers
            for subscriber in self._subscribers:
                subscriber.send(offers)


class _Peer(Channel):
    """The link to another relay."""

    def __init__(self, relay: Relay, node_id: int, *, is_caller: bool) -> None:
        super().__init__()
        self._relay = relay
        self._is_caller = is_caller
        self.node_id = node_id
        self.link: RelayLink
        self.listeners: Sequence[str] = ()
        self._was_fallback = False

    def log_fallback(self) -> None:
        """Log it if the link has stopped or resumed using the bucket."""
        if self.link.is_fallback and not self._was_fallback:
            log.warning("sending directly, because the bucket failed or was slow", extra={"relay": self.node_id})
        elif self._was_fallback and not self.link.is_fallback:
            log.info("sending through the bucket again", extra={"relay": self.node_id})
        self._was_fallback = self.link.is_fallback

    def opened(self) -> None:
        self.link = self._relay.switch.link_opened(self, is_caller=self._is_caller)
        self._relay.peer_opened(self)

    def received(self, message: Message) -> None:
        if isinstance(message, Open):
            self._relay.open_received(self.link, message)
        elif isinstance(message, Serving):
            self.listeners = message.listeners
            self._relay.reconcile_soon()
        else:
            self._relay.switch.received(self.link, message)

    def lost(self) -> None:
        self._relay.switch.link_closed(self.link)
        self._relay.peer_lost(self)


class _Subscriber(Channel):
    """A broker's connection to this relay."""

    def __init__(self, relay: Relay, node_id: int) -> None:
        super().__init__()
        self._relay = relay
        self.node_id = node_id
        self.findings = Findings((), False)
        """What the broker was last told."""

    def opened(self) -> None:
        self._relay.subscriber_opened(self)

    def received(self, message: Message) -> None:
        if isinstance(message, Directory):
            self._relay.directory_received(self, message)

    def lost(self) -> None:
        self._relay.subscriber_lost(self)
