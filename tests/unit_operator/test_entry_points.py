"""Both programs spend their first moments on imports, and a person may give up meanwhile."""

import subprocess
import sys

import pytest

CTRL_C_AT_AN_IMPORT = """
import runpy, signal, sys

def interrupt(event, arguments):
    if event == "import" and arguments[0] == {module!r}:
        signal.raise_signal(signal.SIGINT)

signal.signal(signal.SIGINT, signal.default_int_handler)  # a background job is born ignoring it
sys.addaudithook(interrupt)
runpy.run_module({program!r}, run_name="__main__")
"""


@pytest.mark.parametrize(
    ("program", "command", "module"),
    [("automq_broker", "up", "click"), ("automq_broker", "up", "pydantic"), ("automq_operator", "plan", "click")],
)
def test_ctrl_c_during_the_imports_ends_with_130_and_says_nothing(program: str, command: str, module: str) -> None:
    script = CTRL_C_AT_AN_IMPORT.format(program=program, module=module)
    ended = subprocess.run(
        [sys.executable, "-c", script, command, "--help"], capture_output=True, text=True, check=False
    )
    assert (ended.returncode, ended.stderr.strip()) == (130, "")
