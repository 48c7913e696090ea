"""Identify the bug behind an exception by its type and place, because its message often quotes the data."""

from __future__ import annotations

import asyncio
import hashlib
import linecache
import os
import sys
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import dropwhile, takewhile
from traceback import FrameSummary, extract_tb, format_exception_only, walk_tb
from typing import Final, NamedTuple

from tessera.client import AsyncTessera
from tessera.core.errors import TaskFailed, TesseraError
from tessera.core.failures.causes import cause_of
from tessera.core.failures.error_signature import codes
from tessera.core.limits import ERROR_BYTES_MAX
from tessera.core.names import ERROR_CAUSE
from tessera.worker.children import causes
from tessera.worker.held_lease import QUERY_SECONDS
from tessera.worker.outcomes import Failed

_RUNTIME: Final = {"tessera", *sys.stdlib_module_names}
_INSTALLED: Final = {"site-packages", "dist-packages"}


class _Frame(NamedTuple):
    package: str
    source: FrameSummary


async def identify_cause(
    error: BaseException, store: AsyncTessera, replayed: Sequence[tuple[BaseException, str]]
) -> str | None:
    """Return a cause id for an exception and those behind it, or None if only their text is known.

    `replayed` has the exceptions that a replay has raised again, with their original `place_of`.
    """
    origins = {id(each): place for each, place in replayed}
    packages = (frame.package for each in causes(error) for frame in _frames(each))
    application = next((each for each in packages if each not in _RUNTIME), None)  # it may be installed too
    places = set[str]()
    texts = set[str]()
    for each in causes(error):
        frames = list(_frames(each))
        if isinstance(each, BaseExceptionGroup) or not frames:
            continue
        if isinstance(each, TaskFailed) and (inherited := await _cause_of_child(each, store)):
            places.add(inherited)
        elif isinstance(each, Failed) or (frames[-1].package == "tessera" and id(each) not in origins):
            texts.add(cause_of(_text(each)))
        elif place := origins.get(id(each)) or _place(frames, application):
            places.add(ascii([type(each).__qualname__, place, codes(_text(each).partition("\n")[0])]))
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
        (os.path.basename(each.filename), each.name, _statement(each), each.colno, each.end_colno)
        for _, each in innermost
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
