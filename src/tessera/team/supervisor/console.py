"""Divide the messages of `tessera up` between its terminal and its log.

A `Detail` is a message that a terminal shows only in its short form, if it has one. A `Step` is a detail
whose short form appears only if the step is slow.

Why: docs/decisions/coding-agents.md#only-a-terminal-gets-the-short-form
"""

from __future__ import annotations

import logging
import os
import sys
import threading
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final

from tessera.core import redaction
from tessera.core.runtime import Runtime
from tessera.core.system.file_lock import try_lock
from tessera.core.text.safe_text import strip_escapes, visible
from tessera.core.timestamps import rfc3339
from tessera.repository import transcript
from tessera.repository.message_levels import Detail, Step
from tessera.team.supervisor import progress

LOG: Final = "up.log"  # in the state directory, which sandboxes hide
OLDER_LOG: Final = "up.log.1"
LOG_BYTES_MAX: Final = 2_000_000  # of each of the two files


def log_in(state: Path) -> Path | None:
    """Return the log in a state directory, or None if the output is redirected and so is the log itself."""
    return state / LOG if sys.stderr.isatty() else None


class Console:
    """Prints one process's messages. In a terminal, each `Detail` goes only to the log."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._is_terminal = sys.stderr.isatty()
        self._log: Path | None = None
        self._early: list[str] = []
        self._last_shown = ""

    def open_log(self, state: Path) -> None:
        """Start logging in the state directory `state`, beginning with the messages so far."""
        self._log = log_in(state)
        while self._early:
            self._record(self._early.pop(0))

    def say(self, text: str) -> None:
        """Print and log a message. One that cannot be logged, as on a full disk, is printed in full."""
        is_logged = self._is_terminal and self._record(text)
        if not (is_logged and isinstance(text, Detail)):
            self._show(text)
        elif isinstance(text, Step):
            threading.Thread(target=self._show_if_slow, args=(text,), name="step", daemon=True).start()
        elif text.short:
            self._show(text.short)

    def _show(self, text: str) -> None:
        self._last_shown = text
        progress.say(text)

    def _show_if_slow(self, step: Step) -> None:
        if not step.ended.wait(step.seconds) and step.short != self._last_shown:
            self._show(step.short)

    def _record(self, text: str) -> bool:
        if self._log is None:
            self._early.append(text)
            return True
        text = transcript.current().redact(strip_escapes(text))
        text = redaction.for_process().redact(text)
        try:
            _append(self._log, f"{rfc3339(self._runtime.now_us())[:19]}Z {visible(text)}\n")
        except OSError:
            return False
        return True


class WorkerWarnings(logging.Handler):
    """Passes the worker library's warnings to `say`."""

    def __init__(self, say: Callable[[str], object]) -> None:
        super().__init__(logging.WARNING)
        self._say = say

    def emit(self, record: logging.LogRecord) -> None:
        self._say(self.format(record))


def _append(log: Path, entry: str) -> None:
    """Add to the log that all processes share, and rotate it when it is full. Never wait for another."""
    with open(log, "ab", opener=partial(os.open, mode=0o600)) as file:
        file.write(entry.encode(errors="replace"))
        file.flush()
        may_rotate = file.tell() > LOG_BYTES_MAX and try_lock(file.fileno())
        if may_rotate and os.path.samestat(os.fstat(file.fileno()), log.stat()):
            log.replace(log.with_name(OLDER_LOG))
