"""Reduce the log of a CI job to the part that shows why it failed."""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Iterable, Iterator
from typing import Final

from tessera.core.text.terminal_text import strip_escapes

LINE_BYTES_MAX: Final = 2_000
_TIMESTAMP: Final = re.compile(r"^\ufeff?\d{4}-\d\d-\d\dT[\d:.]+Z ?")
_CONTROLS: Final = re.compile(r"[\x00-\x08\x0b-\x1f\x7f]")
# What the runners of GitHub and Gitea print when a step fails, and when they begin to clean up.
_STEP_FAILED: Final = re.compile(r"##\[error\]|\s*❌\s+Failure - |exitcode '\d+': failure")
_CLEAN_UP: Final = re.compile(r"Post job cleanup\.|Cleaning up orphan processes|\s*⭐\s+Run Post ")
_GROUP: Final = re.compile(r"^(?:##\[(?:end)?group\]|::(?:end)?group::)")


def end_of_log(chunks: Iterable[bytes], chars_max: int) -> str:
    """Return the last `chars_max` characters of a CI log, ignoring output after the last failure.

    Timestamps and escape sequences are removed. Memory use does not depend on the log's size.
    """
    recent: deque[str] = deque()
    chars = 0
    failure: list[str] = []
    before_clean_up: list[str] = []
    has_failed = False  # before the clean-up, whose own errors are only consequences
    for line in _log_lines(chunks):
        if not before_clean_up and _CLEAN_UP.match(line):
            before_clean_up = list(recent)
            has_failed = bool(failure)
        recent.append(line)
        chars += len(line) + 1
        while recent and chars - len(recent[0]) - 1 > chars_max:
            chars -= len(recent.popleft()) + 1
        if not has_failed and _STEP_FAILED.match(line):
            failure = list(recent)
    text = "\n".join(failure or before_clean_up or recent)
    return text[max(0, len(text) - chars_max) :]


def _log_lines(chunks: Iterable[bytes]) -> Iterator[str]:
    """Yield a CI log's non-empty lines, without timestamps and control characters."""
    rest = b""
    for chunk in chunks:
        *lines, rest = (rest + chunk).split(b"\n")
        rest = rest[:LINE_BYTES_MAX]
        yield from filter(None, map(_cleaned_line, lines))
    yield from filter(None, [_cleaned_line(rest)])


def _cleaned_line(line: bytes) -> str:
    text = _TIMESTAMP.sub("", line[:LINE_BYTES_MAX].decode(errors="replace")).rstrip()
    text = strip_escapes(text.rpartition("\r")[2])  # a progress bar overwrites its line
    return _GROUP.sub("", _CONTROLS.sub("", text)).rstrip()
