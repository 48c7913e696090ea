"""Format a handler's exception for the transcript and the log."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from traceback import TracebackException
from typing import Final

from tessera.core.limits import TRANSCRIPT_ENTRY_BYTES_MAX
from tessera.worker import error_text

_PACKAGE: Final = os.path.dirname(os.path.dirname(__file__))
_OWN_FRAMES: Final = (
    os.path.join(_PACKAGE, "worker", "attempt.py"),
    os.path.join(_PACKAGE, "worker", "guarded_tasks.py"),
    os.path.join(_PACKAGE, "durable", ""),
)
_OTHER_LOOP: Final = (
    " (An async client works on only one event loop, and app.background() has its own. Run `app.serve()` on "
    "the application's loop, or give the tasks their own client.)"
)
_OMISSION: Final = b"\n[...]\n"
_REDACTED_BYTES_MAX: Final = 4 * TRANSCRIPT_ENTRY_BYTES_MAX  # redaction blocks the event loop


def format_traceback(error: BaseException, brief: object = None) -> str:
    """Return an exception's traceback with its causes and groups, short enough for one transcript entry.

    It omits local variables and the frames of the code that runs handlers. Secrets are redacted, including
    those in `brief`, the task's input.
    """
    summary = TracebackException.from_exception(error)
    for part in _parts(summary):
        part.stack[:] = [frame for frame in part.stack if not frame.filename.startswith(_OWN_FRAMES)]
    text = _without_middle("".join(summary.format()), _REDACTED_BYTES_MAX)
    return _without_middle(error_text.redacted(text, brief), TRANSCRIPT_ENTRY_BYTES_MAX)


def advice_for(traceback: str) -> str:
    """Return text to append to an error whose traceback shows a known mistake, or an empty string."""
    return (
        _OTHER_LOOP
        if re.search("bound to a different event loop|attached to a different loop", traceback)
        else ""
    )


def _parts(summary: TracebackException) -> Iterator[TracebackException]:
    todo = [summary]
    while todo:
        part = todo.pop()
        yield part
        todo += filter(None, (part.__cause__, part.__context__, *(part.exceptions or ())))


def _without_middle(text: str, bytes_max: int) -> str:
    data = text.encode(errors="replace")
    if len(data) > bytes_max:
        half = (bytes_max - len(_OMISSION)) // 2
        data = data[:half] + _OMISSION + data[-half:]
    return data.decode(errors="ignore")
