"""Runs Calls.java, which has Confluent's Java client, Avro's and Protobuf's libraries, and the manual's login class."""

import json
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from clients.java.guide_support import blocks
from clients.tooling import require_kafka_jars, run
from fakes.processes.kafka_peer import registry_client_command

LOGIN_PAGE = "docs/deploy/service-accounts.md"
_SHADED = "org.apache.flink.avro.registry.confluent.shaded."


@contextmanager
def java_calls(directory: Path, url: str, *properties: str) -> Iterator[Callable[..., Any]]:
    """Yield a function that makes one call. The login class reads the file `token` in the directory."""
    require_kafka_jars()
    (login,) = blocks(LOGIN_PAGE, "java")
    texts = {"Calls.java": Path(__file__).with_name("Calls.java").read_text(), "TokenFile.java": login}
    for name, text in texts.items():
        moved = text.replace("import io.confluent", f"import {_SHADED}io.confluent").replace(
            "/etc/kafka", str(directory)
        )
        (directory / name).write_text(moved)
    *java, libraries, _ = registry_client_command(directory)
    run(["javac", "-proc:none", "-cp", libraries, *(str(directory / name) for name in texts)], timeout_s=120)
    command = [*java, f"{libraries}:{directory}", "Calls", url, *properties]  # the client loads the login class by name
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, encoding="utf-8") as process:

        def call(name: str, **arguments: object) -> Any:
            print(json.dumps({"call": name, **arguments}), file=process.stdin, flush=True)
            line = process.stdout.readline()
            assert line, "Java has failed; see its standard error"
            return json.loads(line)

        try:
            yield call
        finally:
            process.kill()
