"""Log formatting: one line per event, as key=value text or as JSON.

Call sites log a fixed message and pass details as `extra={...}`, which become keys. Untrusted text (client ids, topic
names) cannot break or flood a line: control characters are escaped and long values are truncated. Payloads and secrets
are never passed to a log call.
"""

import json
import logging
import re
import sys
import time
from collections import Counter
from datetime import UTC, datetime
from typing import Any, Literal, TextIO

from automq_broker.contract.terminal import printable

_VALUE_MAX = 256
_TRACE_MAX = 8000
_STANDARD = frozenset(vars(logging.makeLogRecord({}))) | {"message", "asctime", "taskName"}
_BARE = re.compile(r"[A-Za-z0-9_.:/@%+*\-\[\]<>|,~]+")

_WINDOW_S = 10.0
_EVENTS_PER_WINDOW = 50


def set_up_logging(
    *, level: str = "info", form: Literal["text", "json"] = "text", stream: TextIO | None = None
) -> logging.Handler:
    """Send every event of `level` and above to `stream` (standard error), replacing earlier handlers."""
    handler = logging.StreamHandler(stream or sys.stderr)
    handler.setFormatter(JsonLines() if form == "json" else TextLines())
    handler.addFilter(LogRateLimiter())
    root = logging.getLogger()
    root.handlers[:] = [handler]
    root.setLevel(logging.WARNING)
    set_level(level)
    return handler


def set_level(level: str) -> None:
    """Set the log level of the broker's loggers."""
    for ours in ("automq", "automq_broker"):
        logging.getLogger(ours).setLevel(level.upper())


def extra_fields(record: logging.LogRecord) -> dict[str, Any]:
    """Return the record's `extra` fields in their original order, followed by its error, if any."""
    found = {key: value for key, value in vars(record).items() if key not in _STANDARD}
    if record.exc_info and record.exc_info[1] is not None:
        error = record.exc_info[1]
        found["error"] = f"{type(error).__name__}: {error}"
        found["trace"] = logging.Formatter().formatException(record.exc_info)
    return found


class TextLines(logging.Formatter):
    """Formats log records as text: time level logger event key=value ..."""

    def format(self, record: logging.LogRecord) -> str:
        """Return the record as one line, without a line break."""
        words = [_time(record), record.levelname.lower(), record.name, _cut(record.getMessage(), "event")]
        words += [f"{key}={_quoted(value, key)}" for key, value in extra_fields(record).items() if value is not None]
        return " ".join(words)


class JsonLines(logging.Formatter):
    """Formats each log record as one JSON object: time, level, logger, event and the extra fields."""

    def format(self, record: logging.LogRecord) -> str:
        """Return the record as one line of ASCII."""
        row: dict[str, Any] = {
            "time": _time(record),
            "level": record.levelname.lower(),
            "logger": record.name,
            "event": _cut(record.getMessage(), "event"),
        }
        for key, value in extra_fields(record).items():
            row.setdefault(key, value if isinstance(value, bool | int | float | None) else _cut(str(value), key))
        return json.dumps(row, default=str)


class LogRateLimiter(logging.Filter):
    """A log filter that limits each message to 50 lines in ten seconds, and counts the dropped lines.

    Errors always pass.
    """

    def __init__(self) -> None:
        super().__init__()
        self._window_start = 0.0
        self._seen: dict[tuple[str, str], int] = {}
        self._left_out: Counter[tuple[str, str]] = Counter()
        """Dropped lines per message. The next line of that message reports the count."""

    def filter(self, record: logging.LogRecord) -> bool:
        """Whether the event is written."""
        if record.levelno >= logging.ERROR:
            return True
        now = time.monotonic()
        key = (record.name, str(record.msg))
        if now - self._window_start > _WINDOW_S:
            self._window_start, self._seen = now, {}
        self._seen[key] = count = self._seen.get(key, 0) + 1
        if count > _EVENTS_PER_WINDOW:
            self._left_out[key] += 1
            return False
        if key in self._left_out:
            record.left_out_before = self._left_out.pop(key)
        return True


def _time(record: logging.LogRecord) -> str:
    return datetime.fromtimestamp(record.created, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")


def _cut(text: str, key: str) -> str:
    limit = _TRACE_MAX if key == "trace" else _VALUE_MAX
    shortened = text if len(text) <= limit else text[: limit - 1] + "…"
    return printable(shortened.replace("\\", "\\\\"))


def _quoted(value: Any, key: str) -> str:
    text = _cut(str(value), key)
    return text if _BARE.fullmatch(text) else '"' + text.replace('"', '\\"') + '"'
