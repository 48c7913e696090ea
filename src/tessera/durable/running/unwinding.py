"""Tell whether the calling code is cleaning up after an exception, or is recovering from it.

A step cannot be undone, so this must be known before it runs. Code that `bytecode` does not recognise
counts as recovering, so that its steps run as they would in plain Python.
"""

from __future__ import annotations

import asyncio
import inspect
import sys
from collections.abc import Iterator
from types import FrameType

from tessera.durable.running.control_flow import Ending, read_code
from tessera.worker.children import causes


def is_cancelling() -> bool:
    """Return True if the caller is handling a cancellation."""
    error = sys.exception()
    errors = [] if error is None else list(causes(error))
    timeouts = [each.__cause__ for each in errors if isinstance(each, TimeoutError)]
    return any(isinstance(each, asyncio.CancelledError) and each not in timeouts for each in errors)


def handler_endings() -> set[Ending]:
    """Return the ways in which the innermost running `except`, `finally` or `with` exit can end."""
    callee: FrameType | None = None
    for frame in stack():
        if package_of(frame) == "tessera":
            continue
        code = read_code(frame.f_code)
        if code.is_handling(frame.f_lasti):
            if not code.is_leaving_with(frame.f_lasti):
                return code.endings(frame)
            if callee and callee.f_code.co_flags & (inspect.CO_GENERATOR | inspect.CO_ASYNC_GENERATOR):
                break  # a `contextmanager` that has already caught the exception
            return read_code(callee.f_code).endings(callee) if callee else {Ending.RERAISES}
        if package_of(frame) != "contextlib":
            callee = frame
    return {Ending.RECOVERS}


def is_result_unused() -> bool:
    """Return True if the application discards the result of the call that it is making."""
    for frame in stack():
        if package_of(frame) != "tessera" or frame.f_code.co_flags & inspect.CO_COROUTINE:
            is_unused = read_code(frame.f_code).discards_result(frame.f_lasti)
            if is_unused is not None:
                return is_unused
    return False


def is_guarded(frame: FrameType) -> bool:
    """Return True if the application has an `except` block in `frame` that may recover at this point."""
    is_library = package_of(frame) in ("tessera", "asyncio", "contextlib")
    return not is_library and bool(read_code(frame.f_code).guards(frame.f_lasti))


def is_closing(frame: FrameType) -> bool:
    """Return True if a frame is in `finally` or leaves a `with` block, however it got there."""
    return frame.f_code.co_name in ("__exit__", "__aexit__") or read_code(frame.f_code).is_in_finally(
        frame.f_lasti
    )


def has_rest(frames: list[FrameType]) -> bool:
    """Return True if an exception here would skip code in a `finally` block. `frames` are innermost first."""
    closing = [index for index, frame in enumerate(frames) if is_closing(frame)]
    for frame in frames[: closing[-1] + 1] if closing else ():
        contexts = [name for name, value in frame.f_locals.items() if hasattr(type(value), "continue_as_new")]
        if read_code(frame.f_code).has_rest(frame.f_lasti, contexts):
            return True
    return False


def is_next_item(error: BaseException) -> bool:
    """Return True if the code that caught `error` has entered the same `try` block again, as in a loop."""
    caught = error.__traceback__
    if caught is None or sys.exception() is not None:
        return False
    frame = caught.tb_frame
    code = read_code(caught.tb_frame.f_code)
    return frame in stack() and any(
        each in code.guards(frame.f_lasti) for each in code.guards(caught.tb_lasti)[:1]
    )


def stack() -> Iterator[FrameType]:
    """Yield the frames of the calling code, innermost first."""
    frame: FrameType | None = sys._getframe(1)
    while frame is not None:
        yield frame
        frame = frame.f_back


def package_of(frame: FrameType) -> str:
    """Return the top-level package of the code in a frame."""
    return str(frame.f_globals.get("__name__")).partition(".")[0]
