"""Tell whether the calling code is cleaning up after an exception, or is recovering from it."""

from __future__ import annotations

import ast
import asyncio
import linecache
import sys
from functools import lru_cache

from tessera.worker.children import causes


def is_cancelling() -> bool:
    """Return True if the caller is handling a cancellation."""
    error = sys.exception()
    return error is not None and any(isinstance(each, asyncio.CancelledError) for each in causes(error))


def passing_exception() -> BaseException | None:
    """Return the exception that the caller is handling, if the handler seems to let it continue.

    That holds for `finally`, for leaving a `with` block, and for an `except` block that ends with `raise`.
    The result is only a prediction, because code further out may catch the exception.
    """
    if (error := sys.exception()) is None or error.__traceback__ is None:
        return None
    frame = error.__traceback__.tb_frame
    source = "".join(linecache.getlines(frame.f_code.co_filename, frame.f_globals))
    # A handler around the line that raised is not the one that handles this exception.
    line, origin = frame.f_lineno, error.__traceback__.tb_lineno
    recovers = any(line in lines and origin not in lines for lines in _recovering_handlers(source))
    return error if source and not recovers else None


@lru_cache(maxsize=32)
def _recovering_handlers(source: str) -> list[range]:
    """Return the lines of each `except` block that can end without raising its exception again."""
    try:
        handlers = [node for node in ast.walk(ast.parse(source)) if isinstance(node, ast.ExceptHandler)]
    except SyntaxError:  # the file has changed since it was imported
        return []
    return [range(each.lineno, (each.end_lineno or 0) + 1) for each in handlers if not _raises_again(each)]


def _raises_again(handler: ast.ExceptHandler) -> bool:
    last = handler.body[-1]
    if any(isinstance(node, ast.Return | ast.Break | ast.Continue) for node in ast.walk(handler)):
        return False
    return isinstance(last, ast.Raise) and (last.exc is None or getattr(last.exc, "id", "") == handler.name)
