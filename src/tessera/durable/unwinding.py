"""Tell whether the calling code is cleaning up after an exception, or is recovering from it."""

from __future__ import annotations

import ast
import asyncio
import linecache
import sys
from contextlib import suppress
from functools import lru_cache
from traceback import walk_stack
from types import FrameType

from tessera.worker.children import causes


def is_cancelling() -> bool:
    """Return True if the caller is handling a cancellation."""
    errors = [] if (error := sys.exception()) is None else list(causes(error))
    timeouts = [each.__cause__ for each in errors if isinstance(each, TimeoutError)]
    return any(isinstance(each, asyncio.CancelledError) and each not in timeouts for each in errors)


def passing_exception() -> BaseException | None:
    """Return the exception that the caller is handling, if the handler seems to let it continue.

    That holds for `finally`, for leaving a `with` block, and for an `except` block that ends with `raise`.
    The result is only a prediction, because code further out may catch the exception.
    """
    if (error := sys.exception()) is None or error.__traceback__ is None:
        return None
    frame = error.__traceback__.tb_frame
    # A handler around the line that raised is not the one that handles this exception.
    line, origin, source = frame.f_lineno, error.__traceback__.tb_lineno, _source_of(frame)
    recovers = any(line in handler and origin not in handler for _, handler in _recoveries(source))
    return error if source and not recovers else None


def is_guarded(frame: FrameType) -> bool:
    """Return True if the application's code in `frame` may recover from an exception at its current line."""
    if frame.f_globals.get("__name__", "").startswith(("tessera.", "asyncio.", "contextlib")):
        return False
    line, first = frame.f_lineno, frame.f_code.co_firstlineno
    return any(line in body and body.start > first for body, _ in _recoveries(_source_of(frame)))


def is_next_item(error: BaseException) -> bool:
    """Return True if the code that caught `error` has entered the same `try` block again, as in a loop."""
    if (caught := error.__traceback__) is None or sys.exception() is not None:
        return False
    frame = caught.tb_frame
    body = _guarded_block(frame.f_code.co_filename, caught.tb_lineno)
    is_running = any(each is frame for each, _ in walk_stack(sys._getframe()))
    return is_running and frame.f_lineno in body


@lru_cache(maxsize=256)
def _guarded_block(filename: str, line: int) -> range:
    bodies = (body for body, _ in _recoveries("".join(linecache.getlines(filename))) if line in body)
    return min(bodies, key=len, default=range(0))


def _source_of(frame: FrameType) -> str:
    return "".join(linecache.getlines(frame.f_code.co_filename, frame.f_globals))


@lru_cache(maxsize=32)
def _recoveries(source: str) -> list[tuple[range, range]]:
    """Return the lines of each block whose exceptions can be swallowed, and those of the handler."""
    found = []
    with suppress(SyntaxError):  # the file has changed since it was imported
        for node in ast.walk(ast.parse(source)):
            if isinstance(node, ast.Try | ast.TryStar):
                recovering = (each for each in node.handlers if not _raises_again(each))
                found += [(_lines(node.body), _lines(each.body)) for each in recovering]
            elif isinstance(node, ast.With) and any("suppress(" in ast.unparse(each) for each in node.items):
                found.append((_lines(node.body), range(0)))
    return found


def _lines(block: list[ast.stmt]) -> range:
    return range(block[0].lineno, (block[-1].end_lineno or 0) + 1)


def _raises_again(handler: ast.ExceptHandler) -> bool:
    last = handler.body[-1]
    if any(isinstance(node, ast.Return | ast.Break | ast.Continue) for node in ast.walk(handler)):
        return False
    return isinstance(last, ast.Raise) and "retry=False" not in ast.unparse(last)
