"""Serves the private inter-broker APIs (keys from 20000, version 0), on the inter-broker listener only.

A peer is unauthenticated until it has proved that it knows the cluster's shared secret: NodeHello, then NodeProof, once
per connection. Until then the server accepts only these two APIs, in small frames and for a few seconds. A caller from
another cluster, or with another secret, gets an error message that says so and stays unauthenticated.

This module does not encrypt. Configure TLS on the listener if the network is not trusted.
"""

import secrets
from collections.abc import Callable, Sequence
from typing import Any, Protocol

from automq_broker.cluster.authentication import NONCE_BYTES, Handshake, Secret, is_same
from automq_broker.controller.active.service import MetadataService
from automq_broker.kernel.errors import CloseConnection
from automq_broker.wire.apis.k20000_node_hello import NodeHelloRequest, NodeHelloResponse
from automq_broker.wire.apis.k20001_node_proof import NodeProofRequest, NodeProofResponse
from automq_broker.wire.codes import ErrorCode
from automq_broker.wire.frames import RequestHeader
from automq_broker.wire.index import PRIVATE_APIS

HELLO, PROOF, SUBMIT_COMMANDS, NODE_HEARTBEAT, TAIL_METADATA, DESCRIBE_NODES = range(20000, 20006)
ORDER_MARKERS, JOIN_TRANSACTIONS = 20006, 20007
SHARE_STATES, END_OFFSETS = 20008, 20009
DESCRIBE_USAGE = 20010
DESCRIBE_ACTIVITY = 20011
APPEND_DEAD_LETTERS = 20012
ERASE_STEP = 20013
CUT_STEP = 20014
COPY_BATCHES = 20015
DESCRIBE_LINK_PROGRESS = 20020
LINKED_GROUPS = 20021
READ_SCHEMAS, SUBMIT_SCHEMAS = 20040, 20041
BEFORE_PROOF = frozenset({HELLO, PROOF})
WAITING = frozenset({TAIL_METADATA})
"""The private APIs that are long polls."""

ACCEPTED = frozenset((key, entry.max_version) for key, entry in PRIVATE_APIS.items())
_GREETINGS_MAX = 1_000


class Caller(Protocol):
    """The interface of another broker's connection to the inter-broker listener: its id and authenticated principal."""

    connection_id: int
    principal: str | None


class SharedSecretAuthenticator:
    """The authenticator of the inter-broker listener: a new connection has no principal until it proves the shared secret."""

    def principal(self, certificate_name: str | None) -> None:
        """Return None, whatever the certificate says: only the shared secret authenticates a broker."""


class PrivateServices:
    """Authenticates other brokers and serves their internal requests, such as heartbeats and metadata reads and writes."""

    def __init__(
        self,
        *,
        service: MetadataService,
        shared_secrets: Callable[[], Sequence[Secret]],
        node_id: int,
        cluster_id: Callable[[], str],
    ) -> None:
        self._secrets = shared_secrets
        self._node_id = node_id
        self._cluster_id = cluster_id
        self._greetings: dict[int, Handshake | None] = {}
        self.answers: dict[int, Callable[[Any], Any]] = {
            SUBMIT_COMMANDS: service.submit_commands,
            NODE_HEARTBEAT: service.heartbeat,
            TAIL_METADATA: service.tail,
            DESCRIBE_NODES: service.describe_nodes,
        }
        """The handlers by API key. The metadata APIs are served first; other components add theirs as they start."""

    def serve(self, header: RequestHeader, request: Any, caller: Caller) -> Any:
        """Return the response or an awaitable of it. Before authentication the server passes only HELLO and PROOF."""
        match header.api_key:
            case 20000:
                return self._greet(request, caller)
            case 20001:
                return self._verify_proof(request, caller)
            case key if key in self.answers:
                return self.answers[key](request)
            case key:
                raise CloseConnection(f"{PRIVATE_APIS[key].name} is not served yet")

    def _greet(self, request: NodeHelloRequest, caller: Caller) -> NodeHelloResponse:
        if caller.connection_id in self._greetings:
            raise CloseConnection("a second greeting")
        if request.cluster_id != self._cluster_id():
            message = f"this is cluster {self._cluster_id()}, not {request.cluster_id}"
            return NodeHelloResponse(error_code=ErrorCode.INCONSISTENT_CLUSTER_ID, error_message=message)
        greeting = Handshake(
            cluster_id=request.cluster_id,
            caller_id=request.node_id,
            called_id=self._node_id,
            caller_nonce=bytes(request.nonce),
            called_nonce=secrets.token_bytes(NONCE_BYTES),
        )
        self._remember(caller, greeting)
        return NodeHelloResponse(node_id=self._node_id, nonce=greeting.called_nonce)

    def _verify_proof(self, request: NodeProofRequest, caller: Caller) -> NodeProofResponse:
        greeting = self._greetings.get(caller.connection_id)
        if greeting is None:
            raise CloseConnection("a proof without a greeting")
        self._remember(caller, None)
        shown = bytes(request.proof)
        secret = next((each for each in self._secrets() if is_same(shown, each.caller_proof(greeting))), None)
        if secret is None or len(greeting.caller_nonce) != NONCE_BYTES:
            message = "the inter-broker secrets differ: check automq.inter.broker.secret.file"
            return NodeProofResponse(error_code=ErrorCode.SASL_AUTHENTICATION_FAILED, error_message=message)
        caller.principal = f"Node:{greeting.caller_id}"
        return NodeProofResponse(proof=secret.called_proof(greeting))

    def _remember(self, caller: Caller, greeting: Handshake | None) -> None:
        """Store a connection's single-use greeting. The oldest are evicted, which at worst disconnects a slow caller."""
        self._greetings[caller.connection_id] = greeting
        while len(self._greetings) > _GREETINGS_MAX:
            del self._greetings[next(iter(self._greetings))]
