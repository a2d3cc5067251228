"""Shared code of the commands that use the Kafka protocol: connection options, librdkafka access and error messages."""

import re
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import wraps
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click
from click.core import ParameterSource

from automq_broker.kernel.errors import Refused

if TYPE_CHECKING:
    from confluent_kafka.admin import AdminClient

TIMEOUT_S = 15.0
"""The timeout of one request."""
DEADLINE_S = 45.0
"""The time limit of a command that ends by itself, for all its requests and retries together."""
RETRY_S = 20.0
"""How long a command waits for a move or a failover. It uses the rest of its time to get what is available."""
OUT_OF_TIME = f"the brokers did not respond within {DEADLINE_S:g} s; check them with `automq cluster brokers`"
DEFAULT_BOOTSTRAP = "localhost:9092"
PARTITIONS_MAX = 2**31 - 1
"""The protocol's limit. The client library raises OverflowError above it."""
_FIRST_ATTEMPT_S = 2.0
"""Timeout of the first connection attempt.

It is short because librdkafka retries a failed authentication or handshake until the timeout.
"""
_QUIET = 0
_WEB_ADDRESS = re.compile(r"\s*https?://", re.IGNORECASE)
_ERROR_DECORATION = re.compile(r"^\S+/(?:bootstrap|-?\d+): | \(after \d+ms in state .*\)$")
"""Matches what librdkafka adds to a connection error: its name for the broker and its connection state."""
NEVER_DESTROYED: list["AdminClient"] = []
"""The admin clients of commands with a deadline.

librdkafka's destructor can block forever if a request waits for a dead broker. `cli.leave` exits without running it.
"""


@dataclass(frozen=True, slots=True)
class Cluster:
    """The bootstrap servers and client properties that a command uses to connect to a cluster."""

    bootstrap: str
    properties: Mapping[str, str]
    started: float | None = None
    """The monotonic time from which DEADLINE_S and RETRY_S count. If None, they apply to each operation separately."""

    def with_deadline(self) -> "Cluster":
        """Return a copy whose requests share one deadline, which counts from now. Call it after any prompt."""
        return replace(self, started=time.monotonic())

    def elapsed_s(self) -> float:
        """Return how much of the deadline is used."""
        return 0.0 if self.started is None else time.monotonic() - self.started

    def timeout_s(self, limit_s: float = TIMEOUT_S) -> float:
        """Return `limit_s`, or the time until the deadline if that is shorter. Raises Refused after the deadline."""
        left_s = DEADLINE_S - self.elapsed_s()
        if left_s <= 0:
            raise Refused(OUT_OF_TIME)
        return min(limit_s, left_s)

    def config(self, **more: Any) -> dict[str, Any]:
        """Return a client configuration. `more` holds defaults, with underscores in place of dots."""
        own = {name.replace("_", "."): value for name, value in more.items()}
        return {"bootstrap.servers": self.bootstrap, "log_level": _QUIET, **own, **self.properties}

    def having(self, **settings: Any) -> "Cluster":
        """Return a copy with settings that override the file: command-line options, or values that the command relies on."""
        named = {name.replace("_", "."): str(value) for name, value in settings.items()}
        return replace(self, properties={**self.properties, **named})

    def admin(self) -> "AdminClient":
        """Return an admin client that has connected to a broker.

        Raises Refused if the connection or authentication fails.
        """
        kafka = library()
        causes: dict[int, str] = {}

        def note(error: Any) -> None:
            causes[error.code()] = _ERROR_DECORATION.sub("", error.str())

        with translating_errors(self):
            client = self.unconnected_admin(note)
            for timeout_s in (_FIRST_ATTEMPT_S, TIMEOUT_S):
                try:
                    client.list_topics(timeout=timeout_s)
                except kafka.KafkaException as error:
                    if not is_no_response(error.args[0].code()):
                        raise
                else:
                    return client
                client.poll(0)  # a failed call gives no cause; causes go to error_cb
                if refusal := self._refusal(causes):
                    raise Refused(refusal)
        raise Refused(_no_broker(self, causes.get(kafka.KafkaError._RESOLVE) or self._silence(causes)))

    def unconnected_admin(self, on_error: Callable[[Any], None] = lambda _: None) -> "AdminClient":
        """Return a new admin client, which connects in the background. Under a deadline, it lives until the process exits."""
        from confluent_kafka.admin import AdminClient  # noqa: PLC0415 - an optional extra

        client = AdminClient({**self.config(), "error_cb": on_error})
        if self.started is not None:
            NEVER_DESTROYED.append(client)
        return client

    def _refusal(self, causes: Mapping[int, str]) -> str | None:
        """Return a message if the connection failed in authentication or TLS, otherwise None."""
        codes = library().KafkaError
        if cause := causes.get(codes._AUTHENTICATION):
            return f"authentication at {self.bootstrap} failed: {cause}; check the --command-config file"
        if cause := causes.get(codes._SSL):
            if "certificate verify failed" in cause:
                cause = (
                    "certificate verify failed; the broker's certificate must be valid for that name, and its root CA "
                    "be in ssl.truststore.location or ssl.ca.location"
                )
            return f"TLS with {self.bootstrap} failed: {cause}"
        return None

    def _silence(self, causes: Mapping[int, str]) -> str:
        """Return the likely cause of a failed connection.

        A listener with another protocol just closes it, which librdkafka may not report.
        """
        protocol = self.properties.get("security.protocol", "PLAINTEXT")
        doubt = f"is security.protocol={protocol} right for that port? --command-config sets it"
        return causes.get(library().KafkaError._TRANSPORT, doubt)


command_config_option = click.option(
    "--command-config",
    metavar="FILE",
    type=click.Path(path_type=Path),
    help="Client properties file, for TLS and SASL settings.",
)


def cluster_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add --bootstrap-server and --command-config to a command, which receives `cluster` instead."""

    @click.option(
        "--bootstrap-server",
        metavar="HOST:PORT",
        default=_default_bootstrap,
        show_default=f"{DEFAULT_BOOTSTRAP}, plus the other brokers of an `automq up` on ./data",
        help="Comma-separated broker addresses.",
    )
    @command_config_option
    @wraps(command)
    def with_cluster(*, bootstrap_server: str, command_config: Path | None, **options: Any) -> Any:
        return command(cluster=cluster_of(bootstrap_server, command_config), **options)

    return with_cluster


def _default_bootstrap() -> str:
    from automq_broker.commands.common.local_cluster import local_bootstrap  # noqa: PLC0415 - commands start fast

    return local_bootstrap(DEFAULT_BOOTSTRAP, Path("data"))


def cluster_of(bootstrap: str, properties: Path | None) -> Cluster:
    """Build a `Cluster` from the options. The file's bootstrap.servers applies unless --bootstrap-server is given."""
    given = _properties(properties)
    in_file = given.pop("bootstrap.servers", "")
    if in_file and not is_given("bootstrap_server"):
        bootstrap = in_file
    if all(_WEB_ADDRESS.match(each) for each in bootstrap.split(",")):
        raise click.UsageError(
            f"the bootstrap server {bootstrap!r} is a web address; write a Kafka listener's HOST:PORT, such as "
            f"{DEFAULT_BOOTSTRAP}"
        )
    return Cluster(bootstrap, given)


def is_given(parameter: str) -> bool:
    """Whether this option of the running command was given on the command line."""
    context = click.get_current_context(silent=True)
    return context is not None and context.get_parameter_source(parameter) is ParameterSource.COMMANDLINE


def library() -> Any:
    """Import and return confluent_kafka. Raises Refused with the install command if it is missing."""
    try:
        import confluent_kafka  # noqa: PLC0415 - an optional extra
    except ImportError:
        raise Refused("this command needs confluent-kafka: pip install confluent-kafka") from None
    return confluent_kafka


@contextmanager
def translating_errors(cluster: Cluster) -> Iterator[None]:
    """Convert the client library's exceptions to Refused with a one-line message."""
    kafka = library()
    try:
        yield
    except kafka.KafkaException as error:
        reason = error.args[0] if error.args else error
        raise Refused(explain(cluster, reason)) from error
    except TimeoutError as error:
        raise Refused("a broker did not respond in time; check the brokers with `automq cluster brokers`") from error
    except (ValueError, TypeError) as error:
        raise Refused(f"invalid client settings: {error}") from error


def explain(cluster: Cluster, error: Any) -> str:
    """Return a message for an error of the client library."""
    code = error.code() if hasattr(error, "code") else None
    if is_no_response(code):
        return _no_broker(cluster, error.str())
    if lacks_leader(error):
        return (
            "the leader of these partitions is not running; `automq topic describe` shows which partitions have "
            "no leader"
        )
    if "ssl.ca.location failed" in str(error) and (file := cluster.properties.get("ssl.ca.location")):
        return f"{file} cannot be read or contains no PEM certificate; check the --command-config file"
    if code is not None and hasattr(error, "str"):
        return f"{error.str()} ({error.name()})"
    return str(error)


def lacks_leader(error: Any) -> bool:
    """Whether a client error means that a partition has no leader at the moment, as during a move or failover."""
    codes = library().KafkaError
    code = error.code() if hasattr(error, "code") else None
    return code in (codes.LEADER_NOT_AVAILABLE, codes.NOT_LEADER_FOR_PARTITION) or (
        code == codes._NOENT and "leaders" in error.str()
    )


def is_no_response(code: int | None) -> bool:
    """Whether a client error code means that no response arrived."""
    codes = library().KafkaError
    return code in (codes._TRANSPORT, codes._ALL_BROKERS_DOWN, codes._TIMED_OUT)


def _no_broker(cluster: Cluster, cause: str) -> str:
    return (
        f"cannot connect to {cluster.bootstrap} ({cause}). Check that the broker is running, or set --bootstrap-server."
    )


def pairs(texts: tuple[str, ...], what: str) -> dict[str, str]:
    """Parse `KEY=VALUE` options into a dict. Raises a usage error for any other format."""
    found = {}
    for text in texts:
        key, separator, value = text.partition("=")
        if not key or not separator:
            raise click.UsageError(f"{what} {text!r} is not KEY=VALUE")
        found[key] = value
    return found


def _properties(path: Path | None) -> dict[str, str]:
    if path is None:
        return {}
    from automq_broker.commands.common.client_properties import read_client_properties  # noqa: PLC0415 - commands start fast

    return read_client_properties(path)


def connection_options() -> list[str]:
    """Return the connection options that the running command was given, for a command that it prints."""
    if (context := click.get_current_context(silent=True)) is None:
        return []
    given = filter(is_given, ("bootstrap_server", "command_config"))
    return [word for each in given for word in (f"--{each.replace('_', '-')}", str(context.params[each]))]
