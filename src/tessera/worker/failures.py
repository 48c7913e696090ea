"""Describe a failure for the store and the log: its text, its traceback and its cause.

A *cause* is an id that similar failures share, so that they can be grouped. It derives from each exception's
type and *place*, a hash of the application's code that raised it. `brief` is the task's input, whose secrets
are redacted.
"""

from __future__ import annotations

import asyncio
import hashlib
import linecache
import os
import re
import sys
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import dropwhile, takewhile
from traceback import FrameSummary, TracebackException, extract_tb, format_exception_only, walk_tb
from typing import Final, NamedTuple

import msgspec

from tessera.client import AsyncTessera
from tessera.core import redaction
from tessera.core.error_causes import ANALYZED_BYTES_MAX, cause_of, codes, truncate_error
from tessera.core.errors import TaskFailed, TesseraError
from tessera.core.limits import ERROR_BYTES_MAX, TRANSCRIPT_ENTRY_BYTES_MAX
from tessera.core.names import ERROR_CAUSE
from tessera.worker.children import causes
from tessera.worker.held_lease import QUERY_SECONDS
from tessera.worker.outcomes import Failed

_PACKAGE: Final = os.path.dirname(os.path.dirname(__file__))
_OWN_FRAMES: Final = (
    os.path.join(_PACKAGE, "worker", "attempt.py"),
    os.path.join(_PACKAGE, "worker", "activity.py"),
    os.path.join(_PACKAGE, "durable", ""),
)
_OTHER_LOOP: Final = (
    " (An async client works on only one event loop, and app.background() has its own. Run `app.serve()` on "
    "the application's loop, or give the tasks their own client.)"
)
_OMISSION: Final = b"\n[...]\n"
_REDACTED_BYTES_MAX: Final = 4 * TRANSCRIPT_ENTRY_BYTES_MAX  # redaction blocks the event loop
_RUNTIME: Final = {"tessera", *sys.stdlib_module_names}
_INSTALLED: Final = {"site-packages", "dist-packages"}


def redacted(text: str, brief: object) -> str:
    """Redact what the web UI would hide, and the credentials in the environment and in a task's input."""
    redactor = redaction.for_process()
    with suppress(TypeError, ValueError, RuntimeError):  # the handler has put other objects into its input
        redactor = redactor.with_input(msgspec.json.encode(brief).decode())
    return redaction.redact(redactor.redact(text))


def storable_error(error: str, brief: object) -> str:
    """Redact and truncate an error of the task whose input is `brief`."""
    if len(error) > 2 * ANALYZED_BYTES_MAX:  # redaction blocks the event loop, and the middle is never used
        error = error[:ANALYZED_BYTES_MAX] + error[-ANALYZED_BYTES_MAX:]
    return truncate_error(redacted(error, brief))


def format_traceback(error: BaseException, brief: object = None) -> str:
    """Return an exception's traceback with its causes and groups, short enough for one transcript entry.

    It omits local variables and the frames of the code that runs handlers. Secrets are redacted, including
    those in `brief`, the task's input.
    """
    summary = TracebackException.from_exception(error)
    for part in _parts(summary):
        part.stack[:] = [frame for frame in part.stack if not frame.filename.startswith(_OWN_FRAMES)]
    text = _without_middle("".join(summary.format()), _REDACTED_BYTES_MAX)
    return _without_middle(redacted(text, brief), TRANSCRIPT_ENTRY_BYTES_MAX)


def is_free_of_secrets(traceback: str, brief: object) -> bool:
    """Return True if redaction finds nothing in a result of `format_traceback`, or in the task's input.

    Only then may log handlers get the exception itself. They can read its message and its frames' variables.
    """
    try:
        text = msgspec.json.encode(brief).decode()
    except (TypeError, ValueError, RuntimeError):  # the handler has put other objects into its input
        return False
    is_whole = len(text) <= _REDACTED_BYTES_MAX and _OMISSION.decode() not in traceback
    return is_whole and redaction.MARK not in traceback and redacted(text, brief) == text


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


class _Frame(NamedTuple):
    package: str
    source: FrameSummary


async def identify_cause(
    error: BaseException, store: AsyncTessera, replayed: Sequence[tuple[BaseException, str]]
) -> str | None:
    """Return a cause id for an exception and those behind it, or None if only their text is known.

    `replayed` has the exceptions that a replay has raised again, with their original `place_of`.

    The id comes from each exception's type and place, because its message often quotes the task's data.
    """
    origins = {id(exception): place for exception, place in replayed}
    packages = (frame.package for exception in causes(error) for frame in _frames(exception))
    application = next(
        (exception for exception in packages if exception not in _RUNTIME), None
    )  # it may be installed too
    places = set[str]()
    texts = set[str]()
    for exception in causes(error):
        frames = list(_frames(exception))
        if isinstance(exception, BaseExceptionGroup) or not frames:
            continue
        if isinstance(exception, TaskFailed) and (inherited := await _cause_of_child(exception, store)):
            places.add(inherited)
        elif isinstance(exception, Failed) or (
            frames[-1].package == "tessera" and id(exception) not in origins
        ):
            texts.add(cause_of(_text(exception)))
        elif place := origins.get(id(exception)) or _place(frames, application):
            places.add(
                ascii([type(exception).__qualname__, place, codes(_text(exception).partition("\n")[0])])
            )
    return _digest(sorted(places | texts)) if places else None


def place_of(error: BaseException, application: str) -> str:
    """Return a hash of the place in the package `application` that has raised an exception, or ""."""
    return _place(list(_frames(error)), application)


def _digest(value: object) -> str:
    return hashlib.sha256(ascii(value).encode()).hexdigest()[:12]


def _frames(error: BaseException) -> Iterator[_Frame]:
    sources = extract_tb(error.__traceback__, limit=sys.maxsize)
    for (frame, _), source in zip(walk_tb(error.__traceback__), sources, strict=True):
        yield _Frame(str(frame.f_globals.get("__name__")).partition(".")[0], source)


def _place(frames: list[_Frame], application: str | None) -> str:
    """Hash the application's innermost calls by their source text, which survives edits elsewhere."""

    def is_own(frame: _Frame) -> bool:
        is_installed = not _INSTALLED.isdisjoint(frame.source.filename.split(os.sep))
        return frame.package == application or not (is_installed or frame.package in _RUNTIME)

    innermost = takewhile(is_own, dropwhile(lambda frame: not is_own(frame), reversed(frames)))
    calls = (
        (os.path.basename(source.filename), source.name, _statement(source), source.colno, source.end_colno)
        for _, source in innermost
    )
    distinct = [*dict.fromkeys(calls)]  # the depth of a recursion depends on the data
    return _digest(distinct) if distinct else ""


def _statement(source: FrameSummary) -> object:
    """Return all lines of a frame's current expression, or its line number if the source is missing."""
    first = source.lineno or 1
    return "".join(linecache.getlines(source.filename)[first - 1 : source.end_lineno or first]) or first


def _text(error: BaseException) -> str:
    return "".join(format_exception_only(error))[:ERROR_BYTES_MAX]


async def _cause_of_child(failure: TaskFailed, store: AsyncTessera) -> str | None:
    with suppress(TesseraError, TimeoutError):
        async with asyncio.timeout(QUERY_SECONDS):
            results = await store.results(failure.task_id)
        if results and results[-1].error == failure.error and isinstance(output := results[-1].output, dict):
            return str(output.get(ERROR_CAUSE, "")) or None
    return None
