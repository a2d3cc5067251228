"""Runs the members of a consumer group as processes, so that a client that hangs can be killed and reported."""

import subprocess
import sys
from collections.abc import Callable, Mapping, Sequence
from multiprocessing.connection import Connection, Pipe
from pathlib import Path

from fakes.processes.child_process import die_with_parent
from soak.checks import Group

_PROGRAM = (sys.executable, "-P", str(Path(__file__).with_name("member_program.py")))


def run_member(
    group: Group,
    topic: str,
    settings: Mapping[str, object],
    *,
    stays: Callable[[int], bool],
    timeout_s: float,
    program: Sequence[str] = _PROGRAM,
) -> None:
    """Run one member until it has left, and pass the offsets that it receives to `group`.

    `stays` is called after each poll with the number of records. A member that fails, or that needs more than
    `timeout_s` for a poll or to close, is added to the group's problems. The process has ended when this returns.
    """
    ours, theirs = Pipe()
    with ours:
        with theirs:
            command = [*die_with_parent(), *program, str(theirs.fileno())]
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, pass_fds=[theirs.fileno()])
        try:
            ours.send((topic, dict(settings)))
            problem = _check_polls(ours, group, stays, timeout_s) or _wait_for_close(process, timeout_s)
        except (EOFError, ConnectionError):
            problem = _wait_for_close(process, timeout_s) or "ended before it was told to leave"
        finally:
            process.kill()
            process.wait()
    if problem:
        group.problems.append(f"{group.name}: a member {problem}")


def _check_polls(member: Connection, group: Group, stays: Callable[[int], bool], timeout_s: float) -> str | None:
    """Check each poll's records until the member is told to leave. Returns the problem, if there is one."""
    while member.poll(timeout_s):
        records = member.recv()
        offsets: dict[int, list[int]] = {}
        for partition, offset in records:
            offsets.setdefault(partition, []).append(offset)
        for partition, given in offsets.items():
            group.take(partition, given)
        is_staying = stays(len(records))
        member.send(is_staying)
        if not is_staying:
            return None
    return f"hung in a poll for {timeout_s:g} s and was killed"


def _wait_for_close(process: "subprocess.Popen[bytes]", timeout_s: float) -> str | None:
    """Wait for the member's process to end. Returns the problem, if there is one."""
    try:
        code = process.wait(timeout_s)
    except subprocess.TimeoutExpired:
        return f"hung in close for {timeout_s:g} s and was killed"
    return f"ended with exit code {code}" if code else None
