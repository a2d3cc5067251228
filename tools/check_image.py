"""Start the program of an image and use it once. `make check-images` runs this script inside each image.

    python check_image.py broker|operator|tables

The script needs only the standard library and loopback. It exits with an error if the program does not work.
"""

import json
import os
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

_TIMEOUT_S = 300
"""An image of another architecture starts slowly under emulation."""
_RECORD = '{"page": "home"}\n'


@contextmanager
def running(*command: str, healthy_at: str | None = None) -> Iterator[None]:
    """Run a program during the block, which begins when the URL responds. Then expect a graceful stop."""
    with subprocess.Popen(command) as process:
        try:
            deadline = time.monotonic() + _TIMEOUT_S
            while healthy_at and not _responds(healthy_at):
                if process.poll() is not None or time.monotonic() > deadline:
                    sys.exit(f"{command[0]} did not start")
                time.sleep(0.2)
            yield
            process.terminate()
            if status := process.wait(_TIMEOUT_S):
                sys.exit(f"{command[0]} exited with status {status} after SIGTERM")
        finally:
            process.kill()


def _responds(url: str) -> bool:
    try:
        urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=5).close()
    except OSError:
        return False
    return True


def automq(*arguments: str, text: str = "") -> str:
    """Run a command and return its output."""
    command = ["automq", *arguments]
    return subprocess.run(command, input=text, stdout=subprocess.PIPE, text=True, timeout=_TIMEOUT_S, check=True).stdout


def check_broker(directory: Path, *, with_table: bool) -> None:
    """Write a record and read it back. With a table, also wait until the worker has committed it."""
    serve = ["automq", "serve", "--data", str(directory / "data"), "--set", f"s3.wal.capacity={64 << 20}"]
    with running(*serve, healthy_at="http://127.0.0.1:9644/readyz"):
        automq("topic", "create", "clicks", "--config", f"automq.table.topic.enable={str(with_table).lower()}")
        automq("produce", "clicks", text=_RECORD)
        if (read := automq("consume", "clicks", "--from-beginning", "--until-end")) != _RECORD:
            sys.exit(f"the broker returned {read!r}")
        if with_table:
            with running("automq", "tables", "run", "--catalog", f"sqlite://{directory}/catalog.db"):
                automq("tables", "status", "--wait", str(_TIMEOUT_S))


def check_operator(directory: Path) -> None:
    """Start the operator without an API server: it serves its probes while it waits for one."""
    config = {
        "clusters": [{"name": "none", "cluster": {"server": "http://127.0.0.1:1"}}],
        "users": [{"name": "none", "user": {}}],
        "contexts": [{"name": "none", "context": {"cluster": "none", "user": "none"}}],
        "current-context": "none",
    }
    (path := directory / "kubeconfig").write_text(json.dumps(config))
    os.environ["KUBECONFIG"] = str(path)
    with running("automq-operator", "run", healthy_at="http://127.0.0.1:8080/healthz"):
        pass


def main(name: str) -> None:
    """Check the program of the named image."""
    with tempfile.TemporaryDirectory() as directory:
        if name == "operator":
            check_operator(Path(directory))
        else:
            check_broker(Path(directory), with_table=name == "tables")
    print(f"The {name} image works with Python {sys.version.split()[0]}.")


if __name__ == "__main__":
    main(sys.argv[1])
