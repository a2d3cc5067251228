"""`automq` and `python -m automq_broker`: runs the command line and ends with its exit code."""

import io
import os
import sys

from automq_broker.contract.stop_signals import end_on_sigterm_as_init

_INTERRUPTED = 130
"""As cli.INTERRUPTED, which is not there before its import has ended."""


def main() -> None:
    """Exit codes: 0 done, 1 refused (one line says why), 2 wrong usage, 70 a bug of ours, 130 interrupted,
    141 when the process that read the output has gone."""
    end_on_sigterm_as_init()
    try:
        from automq_broker.cli import leave, run  # noqa: PLC0415 - Ctrl-C may come during the imports
    except KeyboardInterrupt:
        sys.exit(_INTERRUPTED)
    _write_whole_lines()
    _replace_closed_streams()
    leave(run(sys.argv[1:]))


def _write_whole_lines() -> None:
    """Under PYTHONUNBUFFERED, sys.stdout drops the rest of a write that a signal has cut short. A buffer writes on."""
    given = sys.stdout
    if given is not None and isinstance(given.buffer, io.RawIOBase):
        buffer = io.BufferedWriter(io.FileIO(given.fileno(), "w", closefd=False))
        sys.stdout = io.TextIOWrapper(buffer, given.encoding, given.errors, line_buffering=True)


def _replace_closed_streams() -> None:
    """Under <&-, >&- or 2>&- the next file would get that number, and the event loop aborts the process when it closes
    such a one. `sys.__stdin__` and `sys.__stdout__` stay None, for commands that cannot do without."""
    for number, (name, mode) in enumerate((("stdin", "r"), ("stdout", "w"), ("stderr", "w"))):
        if getattr(sys, name) is None:
            os.dup2(os.open(os.devnull, os.O_RDWR), number)
            setattr(sys, name, os.fdopen(number, mode, errors="backslashreplace"))


if __name__ == "__main__":
    main()
