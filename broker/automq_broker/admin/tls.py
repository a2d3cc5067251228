"""The TLS settings of the admin listener, which may also accept plaintext on the same port."""

from dataclasses import dataclass
from enum import Enum, auto

from automq_broker.network.config import TlsContext


class Plaintext(Enum):
    """The connections on which an admin listener with TLS also accepts plaintext."""

    NONE = auto()
    LOOPBACK = auto()
    """Those to a loopback address, such as a port-forward's. A service mesh's sidecar connects to the pod's address."""
    ALL = auto()


@dataclass(frozen=True, slots=True)
class AdminTls:
    """The TLS context of an admin listener, and the connections that need not use it."""

    context: TlsContext
    plaintext: Plaintext = Plaintext.NONE
