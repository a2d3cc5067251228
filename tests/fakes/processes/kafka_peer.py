"""A real Apache Kafka 4.4 broker on 127.0.0.1, from the jars that `tools/fetch_kafka.py` brings.

It is the reference of the differential test, the peer of the benchmarks, and the broker that the client suites are
checked against (`BROKER_UNDER_TEST=kafka`): a test that fails there is a wrong test.
"""

import base64
import importlib.util
import shutil
import subprocess
import uuid
from collections.abc import Mapping
from pathlib import Path
from types import ModuleType

from fakes.processes.child_process import ChildProcess, ServerFailed, free_ports
from fakes.processes.readiness import speaks_kafka

_ROOT = Path(__file__).resolve().parents[3]
_SHARING: list[str] = []
"""The JVM's flags for the archive of `share_classes`, once there is one."""


def _fetch_kafka() -> ModuleType:
    spec = importlib.util.spec_from_file_location("fetch_kafka", _ROOT / "tools" / "fetch_kafka.py")
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


def missing_tools() -> str | None:
    """None if Kafka's Java programs can run here, else the command that brings what is missing."""
    tool = _fetch_kafka()
    if shutil.which("java") is None or (shutil.which("mvn") is None and not tool.jars_directory().is_dir()):
        return str(tool.HOW_TO_INSTALL)
    return None


def java_command(
    main_class: str, *arguments: str, heap: str = "256m", properties: Mapping[str, str] | None = None
) -> list[str]:
    """The command line of one of Kafka's Java programs; fetches the jars if needed.

    C1 only and class-data sharing: a tool lives for a second, starting fast matters more than running fast.
    """
    jars = _fetch_kafka().fetch()
    system = [f"-D{key}={value}" for key, value in (properties or {}).items()]
    java = ["java", f"-Xmx{heap}", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xshare:auto", *_SHARING]
    return [*java, *system, "-cp", f"{jars}/*", main_class, *arguments]


def share_classes(bootstrap: str, directory: Path) -> None:
    """Let later Java programs map the classes that one tool loads, which saves each of them a third of its time."""
    archive = directory / "kafka.jsa"
    java, *rest = java_command("org.apache.kafka.tools.TopicCommand", "--bootstrap-server", bootstrap, "--describe")
    # Not checked: a JVM that cannot write or use the archive runs as it does without one.
    command = [java, f"-XX:ArchiveClassesAtExit={archive}", *rest]
    subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, timeout=120, check=False)
    if archive.exists():
        _SHARING[:] = f"-XX:SharedArchiveFile={archive}", "-Xlog:cds*=off"


def client_command(version: str, source: Path, *arguments: str) -> list[str]:
    """Return the command line of a program that is one source file and uses the Java clients of the given release."""
    java = ["java", "-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
    return [*java, "-cp", f"{_fetch_kafka().fetch_clients(version)}/*", str(source), *arguments]


def streams_command(source: Path, *arguments: str, heap: str = "256m") -> list[str]:
    """The command line of a Kafka Streams application that is one source file."""
    command = java_command(
        str(source), *arguments, heap=heap, properties={"org.slf4j.simpleLogger.defaultLogLevel": "error"}
    )
    command[command.index("-cp") + 1] = f"{_fetch_kafka().fetch_streams()}/*"
    return command


def iceberg_command(source: Path, *arguments: str) -> list[str]:
    """Return the command line of a program that is one source file and uses Iceberg's library."""
    java = ["java", "-Xmx512m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
    return [*java, "-cp", f"{_fetch_kafka().fetch_iceberg()}/*", str(source), *arguments]


def iceberg_core_command(version: str, source: Path, *arguments: str) -> list[str]:
    """Like `iceberg_command`, for a program that needs only the core of the library, in the given version."""
    java = ["java", "-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
    return [*java, "-cp", f"{_fetch_kafka().fetch_iceberg_core(version)}/*", str(source), *arguments]


def registry_client_command(source: Path, *arguments: str) -> list[str]:
    """Like `iceberg_command`, for a program that uses Confluent's schema registry client, Avro or Protobuf."""
    java = ["java", "-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
    return [*java, "-cp", f"{_fetch_kafka().fetch_registry_clients()}/*", str(source), *arguments]


def spark_jars() -> list[Path]:
    """Return the jars with which Spark reads Iceberg tables. Spark has its own logging library."""
    return sorted(each for each in _fetch_kafka().fetch_iceberg_for_spark().iterdir() if "slf4j" not in each.name)


def debezium_plugin() -> Path:
    """Return the directory of Debezium's PostgreSQL connector, and download it first if needed."""
    return Path(_fetch_kafka().fetch_debezium())


def apicurio_command() -> list[str]:
    """Return the command line of Apicurio Registry, and download it first if needed."""
    java = [_java_21(), "-Xmx512m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
    return [*java, "-jar", f"{_fetch_kafka().fetch_apicurio()}/quarkus-run.jar"]


def _java_21() -> str:
    """Return conda-forge's Java 21, which Apicurio needs, if micromamba can install it; otherwise the system's Java."""
    if shutil.which("micromamba") is None:
        return "java"
    prefix = _ROOT / ".cache" / "openjdk-21"
    if not (prefix / "bin" / "java").exists():
        options = "--yes", "--quiet", f"--prefix={prefix}", "--override-channels", "--channel=conda-forge"
        subprocess.run(["micromamba", "create", *options, "openjdk=21"], stdin=subprocess.DEVNULL, check=True)
    return str(prefix / "bin" / "java")


def mirror_maker_command(config: Path) -> list[str]:
    """Return the command line of MirrorMaker 2, with the optimizing compiler and the collector of its start script."""
    java = ["java", "-Xms1g", "-Xmx1g", "-XX:+UseG1GC", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"]
    jars = _fetch_kafka().fetch_mirror_maker()
    return [*java, "-cp", f"{jars}/*", "org.apache.kafka.connect.mirror.MirrorMaker", str(config)]


class KafkaPeer:
    """One combined broker and controller; data, configuration and log live below `directory`.

    `settings` are added to (and win over) the properties of a one-broker cluster. Attributes after `start`:
    `bootstrap` (host:port), `process`. The same directory and port are kept by kill/start.

    `is_short_lived` turns off the JVM's optimizing compiler, which takes half of the CPU time of a Kafka that lives for
    a few tests. Benchmarks must not set it.

    With `joins`, it is a further broker of that peer's cluster, and not a controller.
    """

    def __init__(
        self,
        directory: Path,
        *,
        heap: str = "1g",
        settings: Mapping[str, str] | None = None,
        is_short_lived: bool = False,
        joins: "KafkaPeer | None" = None,
    ) -> None:
        self.directory = directory
        self._heap = heap
        self._is_short_lived = is_short_lived
        self.port, controller_port = free_ports(2)
        self.bootstrap = f"127.0.0.1:{self.port}"
        self.process: ChildProcess | None = None
        self.settings = {
            "process.roles": "broker,controller",
            "node.id": "1",
            "controller.quorum.bootstrap.servers": f"127.0.0.1:{controller_port}",
            "listeners": f"PLAINTEXT://127.0.0.1:{self.port},CONTROLLER://127.0.0.1:{controller_port}",
            "advertised.listeners": f"PLAINTEXT://127.0.0.1:{self.port}",
            "controller.listener.names": "CONTROLLER",
            "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT",
            "log.dirs": str(directory / "logs"),
            "offsets.topic.replication.factor": "1",
            "transaction.state.log.replication.factor": "1",
            "transaction.state.log.min.isr": "1",
            "share.coordinator.state.topic.replication.factor": "1",
            "share.coordinator.state.topic.min.isr": "1",
            "group.initial.rebalance.delay.ms": "0",
            "log.initial.task.delay.ms": "3600000",  # records of the past stay: no retention in a test's lifetime
        }
        # The leading zero byte keeps the id from starting with a dash, which Kafka's tools take for an option.
        self._cluster_id: str = base64.urlsafe_b64encode(b"\0" + uuid.uuid4().bytes[1:]).decode().rstrip("=")
        if joins is not None:
            self._cluster_id = joins._cluster_id
            self.settings |= {
                "process.roles": "broker",
                "node.id": str(self.port),
                "controller.quorum.bootstrap.servers": joins.settings["controller.quorum.bootstrap.servers"],
                "listeners": f"PLAINTEXT://127.0.0.1:{self.port}",
            }
        self.settings |= settings or {}

    def start(self, timeout_s: float = 60) -> float:
        """Format the directory at the first start, exec Kafka, wait until it answers; returns seconds since exec."""
        self.spawn()
        return self.wait_ready(timeout_s)

    def wait_ready(self, timeout_s: float = 60) -> float:
        """Wait until ApiVersions is answered; returns the seconds since exec."""
        assert self.process is not None
        return self.process.wait_ready(lambda: speaks_kafka(self.port), timeout_s)

    def spawn(self) -> ChildProcess:
        """Exec without waiting, for measuring the way to the first answer."""
        file = self.directory / "server.properties"
        if not file.exists():
            self._format(file)
        jars = _fetch_kafka().fetch()
        # The flags of bin/kafka-server-start.sh, with a heap that does not depend on the machine.
        java = ["java", f"-Xms{self._heap}", f"-Xmx{self._heap}", "-server", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20"]
        java += [
            "-XX:InitiatingHeapOccupancyPercent=35",
            "-XX:+ExplicitGCInvokesConcurrent",
            "-Djava.awt.headless=true",
        ]
        java += ["-XX:TieredStopAtLevel=1"] if self._is_short_lived else []
        java += ["-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-Dorg.slf4j.simpleLogger.showDateTime=true"]
        command = [*java, "-cp", f"{jars}/*", "kafka.Kafka", str(file)]
        self.process = ChildProcess(command, log_path=self.directory / "kafka.log")
        return self.process

    def kill(self) -> None:
        """SIGKILL; the data stays for the next `start`."""
        assert self.process is not None
        self.process.kill()

    def stop(self) -> None:
        """End it for good. SIGKILL: its data is not wanted again and its clean shutdown costs seconds."""
        if self.process is not None:
            self.process.kill()

    def _format(self, file: Path) -> None:
        self.directory.mkdir(parents=True, exist_ok=True)
        file.write_text("".join(f"{key}={value}\n" for key, value in self.settings.items()))
        storage = "kafka.tools.StorageTool"
        quiet = {"org.slf4j.simpleLogger.defaultLogLevel": "error"}
        quorum = "--standalone" if "controller" in self.settings["process.roles"] else "--no-initial-controllers"
        _run(java_command(storage, "format", quorum, "-t", self._cluster_id, "-c", str(file), properties=quiet))


def _run(command: list[str]) -> str:
    finished = subprocess.run(
        command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=60, check=False
    )
    if finished.returncode != 0:
        raise ServerFailed(f"{command[-1]}: {finished.stdout[-2000:]}{finished.stderr[-2000:]}")
    return finished.stdout
