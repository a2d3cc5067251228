"""Output into a full pipe or onto a full disk, under PYTHONUNBUFFERED, which the image sets."""

import json
import os
import select
import signal
import subprocess
import sys

import pytest


def test_a_command_that_is_paused_within_a_write_prints_all() -> None:
    command = [sys.executable, "-u", "-m", "automq_broker", "config", "--json", "--set", f"broker.rack={'r' * 100_000}"]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as child:
        select.select([child.stdout], [], [])
        child.send_signal(signal.SIGSTOP)
        os.waitpid(child.pid, os.WUNTRACED)
        child.send_signal(signal.SIGCONT)
        assert "r" * 100_000 in str(json.load(child.stdout))


@pytest.mark.skipif(not os.path.exists("/dev/full"), reason="needs /dev/full")
def test_a_full_disk_is_one_line_and_a_refusal() -> None:
    command = [sys.executable, "-u", "-m", "automq_broker", "--version"]
    with open("/dev/full", "w") as full:
        ended = subprocess.run(command, stdout=full, stderr=subprocess.PIPE, text=True, check=False)
    assert (ended.returncode, ended.stderr) == (1, "automq: No space left on device\n")
