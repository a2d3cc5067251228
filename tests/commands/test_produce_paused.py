"""`automq produce` on an input that pauses."""

import subprocess
import sys
import time
from pathlib import Path

from commands.world import consume, produce, started


def test_no_line_is_sent_behind_a_record_that_failed_during_the_pause(tmp_path: Path) -> None:
    broker = started(tmp_path, **{"message.max.bytes": "1000"})
    produce(broker, "t", ["first"])
    command = [sys.executable, "-m", "automq_broker", "produce", "t", "--partition", "0", "--acks", "1"]
    command += ["--bootstrap-server", broker.bootstrap]
    try:
        with subprocess.Popen(command, stdin=subprocess.PIPE, bufsize=0) as sender:
            assert sender.stdin is not None
            sender.stdin.write(b"x" * 200_000 + b"\n")  # more than a pipe takes: the command is reading by then
            time.sleep(2)
            sender.communicate(b"behind\n", timeout=20)
        assert (sender.returncode, consume(broker, "t")) == (1, {0: "first"})
    finally:
        broker.stop()
