"""Ctrl-C at the worst moment of `automq produce`: while the client library reports an acknowledgement."""

import subprocess
import sys
from pathlib import Path

from commands.world import consume, started

_AT_THE_FIRST_REPORT = """
import signal, sys
from automq_broker import cli

def trace(frame, event, argument):
    if frame.f_code.co_name == "delivered":
        sys.settrace(None)
        signal.raise_signal(signal.SIGINT)

signal.signal(signal.SIGINT, signal.default_int_handler)
sys.settrace(trace)
sys.exit(cli.run(sys.argv[1:]))
"""


def test_the_summary_counts_every_record_that_is_in_the_topic(tmp_path: Path) -> None:
    broker = started(tmp_path)
    command = [sys.executable, "-c", _AT_THE_FIRST_REPORT, "produce", "t", "--partition", "0"]
    command += ["--bootstrap-server", broker.bootstrap]
    try:
        ended = subprocess.run(command, input="x\n" * 200_000, capture_output=True, text=True, timeout=40, check=False)
        stored = len(consume(broker, "t"))
    finally:
        broker.stop()
    assert (ended.returncode, ended.stderr.split()[:2]) == (130, [str(stored), "records,"])
