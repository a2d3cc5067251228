"""Download Apache Kafka's jars into .cache/kafka/<version>/libs with Maven, unless they are there already.

The jars provide the reference broker for the differential test and the benchmark, the Java clients and command-line
tools for the client suites, and the message definitions for the codec generator. The download uses a temporary POM and
`mvn dependency:copy-dependencies`, so Maven handles versions, checksums and the repository. The directory is filled
under a temporary name and then renamed, so it is never incomplete.

    python tools/fetch_kafka.py            # prints the directory of the jars
"""

import argparse
import fcntl
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

KAFKA_VERSION = "4.4.0"
ICEBERG_VERSION = "1.12.0"
DEBEZIUM_VERSION = "3.7.1.Final"
APICURIO_VERSION = "3.3.3"
CACHE = Path(__file__).resolve().parent.parent / ".cache" / "kafka"
HOW_TO_INSTALL = "apt-get install maven openjdk-17-jdk-headless"

_POM = """<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>local</groupId>
  <artifactId>kafka-jars</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <dependencies>
    {dependencies}
    <dependency><groupId>org.slf4j</groupId><artifactId>slf4j-simple</artifactId><version>1.7.36</version></dependency>
  </dependencies>
</project>
"""
_SQLITE_DRIVER = "org.xerial:sqlite-jdbc:3.50.3.0"
_DEPENDENCY = "<dependency><groupId>{}</groupId><artifactId>{}</artifactId><version>{}</version></dependency>"


class FetchError(RuntimeError):
    """Maven is missing or failed. The message says what to install, or holds Maven's output."""


def jars_directory() -> Path:
    """Return the directory of the jars. It exists only after a complete download."""
    return CACHE / KAFKA_VERSION / "libs"


def fetch() -> Path:
    """Return the directory of the jars, and download them first if needed (15 s with a warm repository).

    Safe to call from several processes: one downloads while the others wait. Raises FetchError.
    """
    return _fetch(jars_directory(), _of_kafka("kafka_2.13", "kafka-tools"))


def fetch_clients(version: str) -> Path:
    """Like `fetch`, for the Java clients of another release."""
    return _fetch(CACHE / version / "clients", (f"org.apache.kafka:kafka-clients:{version}",))


def fetch_streams() -> Path:
    """Like `fetch`, for Kafka Streams.

    Its jars have their own directory because RocksDB alone is as large as the broker.
    """
    return _fetch(CACHE.with_name("kafka-streams") / KAFKA_VERSION / "libs", _of_kafka("kafka-streams"))


def fetch_mirror_maker() -> Path:
    """Like `fetch`, for MirrorMaker 2, which only the benchmark of links runs."""
    target = CACHE.with_name("kafka-mirror") / KAFKA_VERSION / "libs"
    return _fetch(target, _of_kafka("connect-mirror", "connect-runtime"))


def fetch_iceberg() -> Path:
    """Like `fetch`, for Iceberg's Java library with its S3 client and SQLite's driver, which read tables in tests."""
    modules = ("core", "data", "parquet", "aws", "aws-bundle")
    artifacts = (
        *(f"org.apache.iceberg:iceberg-{module}:{ICEBERG_VERSION}" for module in modules),
        "org.apache.hadoop:hadoop-client-runtime:3.4.1",
        _SQLITE_DRIVER,
    )
    return _fetch(CACHE.with_name("iceberg") / ICEBERG_VERSION / "libs", artifacts)


def fetch_iceberg_core(version: str) -> Path:
    """Like `fetch`, for the core of one release of Iceberg's Java library, which serves a REST catalog in tests."""
    return _fetch(CACHE.with_name("iceberg-core") / version / "libs", (f"org.apache.iceberg:iceberg-core:{version}",))


def fetch_iceberg_for_spark() -> Path:
    """Like `fetch_iceberg`, with Iceberg's runtime for Spark 4.1 in place of the library."""
    artifacts = (
        *(f"org.apache.iceberg:iceberg-{each}:{ICEBERG_VERSION}" for each in ("spark-runtime-4.1_2.13", "aws-bundle")),
        _SQLITE_DRIVER,
    )
    return _fetch(CACHE.with_name("iceberg-spark") / ICEBERG_VERSION / "libs", artifacts)


def fetch_debezium() -> Path:
    """Like `fetch`, for Debezium's PostgreSQL connector, which is a plugin of Kafka Connect."""
    artifact = f"io.debezium:debezium-connector-postgres:{DEBEZIUM_VERSION}"
    return _fetch(CACHE.with_name("debezium") / DEBEZIUM_VERSION / "libs", (artifact,))


def fetch_apicurio() -> Path:
    """Like `fetch`, for the distribution of Apicurio Registry, which is unpacked into the directory."""
    artifact = f"io.apicurio:apicurio-registry-app:{APICURIO_VERSION}:tar.gz:all"
    unpack = ("dependency:unpack", f"-Dartifact={artifact}")
    return _fetch(CACHE.with_name("apicurio") / APICURIO_VERSION / "libs", (), unpack)


def fetch_registry_clients() -> Path:
    """Like `fetch`, for Confluent's schema registry client, and the libraries with which its serializers print schemas.

    Maven Central has that client only inside one of Flink's formats. Wire is its parser of .proto files.
    """
    artifacts = (
        "org.apache.flink:flink-sql-avro-confluent-registry:1.20.0",
        "org.apache.avro:avro:1.12.1",
        "com.google.protobuf:protobuf-java:4.34.0",
        "com.squareup.wire:wire-schema-jvm:5.5.0",
    )
    return _fetch(CACHE.with_name("registry-clients") / "7.5.3" / "libs", artifacts)


def _of_kafka(*names: str) -> tuple[str, ...]:
    return tuple(f"org.apache.kafka:{name}:{KAFKA_VERSION}" for name in names)


def _fetch(target: Path, artifacts: tuple[str, ...], goal: tuple[str, ...] = ("dependency:copy-dependencies",)) -> Path:
    if target.is_dir():
        return target
    maven = shutil.which("mvn")
    if maven is None:
        raise FetchError(f"Maven is not installed. Install it with: {HOW_TO_INSTALL}")
    target.parent.mkdir(parents=True, exist_ok=True)
    with (target.parents[1] / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not target.is_dir():
            _run_maven(maven, target, artifacts, goal)
    return target


def _run_maven(maven: str, target: Path, artifacts: tuple[str, ...], goal: tuple[str, ...]) -> None:
    with tempfile.TemporaryDirectory(dir=target.parent) as scratch:
        pom = Path(scratch) / "pom.xml"
        pom.write_text(_POM.format(dependencies="".join(_DEPENDENCY.format(*each.split(":")) for each in artifacts)))
        partial = Path(scratch) / "libs"
        command = [maven, "--batch-mode", "--quiet", "-f", str(pom), *goal]
        command.append(f"-DoutputDirectory={partial}")
        finished = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
        if finished.returncode != 0:
            raise FetchError(
                f"Maven failed with {finished.returncode}:\n{finished.stdout[-2000:]}{finished.stderr[-2000:]}"
            )
        partial.rename(target)


def main() -> int:
    """Download the jars if needed and print their directory."""
    argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else None).parse_args()
    try:
        print(fetch())
    except FetchError as problem:
        print(f"fetch_kafka: {problem}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
