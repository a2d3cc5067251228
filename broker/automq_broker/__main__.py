"""`automq` and `python -m automq_broker`: runs the command line and ends with its exit code."""

import sys

_INTERRUPTED = 130
"""As cli.INTERRUPTED, which is not there before its import has ended."""


def main() -> None:
    """Exit codes: 0 done, 1 refused (one line says why), 2 wrong usage, 70 a bug of ours, 130 interrupted,
    141 when the process that read the output has gone."""
    try:
        from automq_broker.cli import leave, run  # noqa: PLC0415 - Ctrl-C may come during the imports
    except KeyboardInterrupt:
        sys.exit(_INTERRUPTED)
    leave(run(sys.argv[1:]))


if __name__ == "__main__":
    main()
