"""A client of `chaos.clients`, with the same arguments, whose history can be read while it runs at a low rate."""

import sys
from pathlib import Path

from chaos.clients import GROUP, consume, produce
from chaos.history import Event, Recorder, Role


class _UnbufferedRecorder(Recorder):
    def tell(self, event: Event) -> None:
        super().tell(event)
        self._file.flush()


def main() -> None:
    """Command line."""
    kind, path, bootstrap, topic, partitions, *more = sys.argv[1:]
    role = Role(kind)
    recorder = _UnbufferedRecorder(Path(path), role, GROUP if role is Role.MEMBER else "")
    if role is Role.PRODUCER:
        produce(recorder, bootstrap, topic, int(partitions), int(more[0]), float(more[1]))
    else:
        consume(recorder, bootstrap, topic, int(partitions), role)
    recorder.close()


if __name__ == "__main__":
    main()
