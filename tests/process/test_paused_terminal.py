"""Ctrl-S in the terminal of `automq serve`."""

import os
import subprocess
import termios
from pathlib import Path

from process.load import make_topic, produce, read_back
from twins.broker_process import BrokerProcess
from twins.child_process import die_with_parent, wait_until


def test_a_broker_whose_terminal_is_paused_starts_serves_and_stops_in_order(tmp_path: Path) -> None:
    broker = BrokerProcess(tmp_path, settings={"s3.wal.capacity": str(64 << 20)})
    window, terminal = os.openpty()
    termios.tcflow(terminal, termios.TCOOFF)
    with subprocess.Popen([*die_with_parent(), *broker.command()], stdout=terminal, stderr=terminal) as process:
        try:
            wait_until(broker.is_ready, 60, "it serves")
            make_topic(broker.bootstrap, "t")
            assert produce(broker.bootstrap, "t", [b"a"]) == [b"a"]
            assert read_back(broker.bootstrap, "t", 1) == [b"a"]
            process.terminate()
            assert process.wait(30) == 0
        finally:
            process.kill()
            os.close(terminal)
            os.close(window)
