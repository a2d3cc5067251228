"""Counts the lines of Python that each iteration of an event loop runs. A count, unlike a time, ignores a busy machine."""

import selectors
import sys
import traceback
from collections import Counter

_LINES_PER_SAMPLE = 5000


class WorkMeter(selectors.DefaultSelector):
    """A selector that measures its loop while `is_on` is set. Work inside one C call counts as one line."""

    def __init__(self):
        super().__init__()
        self.is_on = False
        self.reset()

    def reset(self):
        self.total_lines = self.most_lines = self._lines = 0
        self._samples, self._most_samples = [], []

    def select(self, timeout=None):
        self.total_lines += self._lines
        if self._lines > self.most_lines:
            self.most_lines, self._most_samples = self._lines, self._samples
        self._lines, self._samples = 0, []
        ready = super().select(timeout)
        sys.settrace(self._trace if self.is_on else None)
        return ready

    def _trace(self, frame, event, _argument):
        if event == "line":
            self._lines += 1
            if not self._lines % _LINES_PER_SAMPLE:
                codes = [each.f_code for each, _ in traceback.walk_stack(frame)]
                self._samples += {code: None for code in reversed(codes) if "automq_broker" in code.co_filename}
        return self._trace

    def longest_iteration(self):
        """Describe where the longest iteration spent its lines."""
        return "\n".join(
            f"{count * _LINES_PER_SAMPLE:>9} {code.co_filename.rpartition('automq_broker/')[2]}: {code.co_qualname}"
            for code, count in Counter(self._most_samples).most_common(12)
        )
