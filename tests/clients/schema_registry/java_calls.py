"""Runs Calls.java, which has Confluent's Java client, Avro's and Protobuf's libraries, and the manual's login class."""

import json
import re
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
_IMPORT = re.compile(r"^import .*\n", re.MULTILINE)


@contextmanager
def java_calls(directory: Path, url: str, *properties: str) -> Iterator[Callable[..., Any]]:
    """Yield a function that makes one call. The login class reads the file `token` in the directory."""
    require_kafka_jars()
    (login,) = blocks(LOGIN_PAGE, "java")
    text = Path(__file__).with_name("Calls.java").read_text() + login.replace("/etc/kafka", str(directory))
    imports = "".join(_IMPORT.findall(text)).replace("import io.confluent", f"import {_SHADED}io.confluent")
    (source := directory / "Calls.java").write_text(imports + _IMPORT.sub("", text))
    *java, libraries, _ = registry_client_command(source)
    run(["javac", "-proc:none", "-d", str(directory), "-cp", libraries, str(source)], timeout_s=120)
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
