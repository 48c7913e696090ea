"""Run a function, such as that of a step, in its own thread."""

from __future__ import annotations

import asyncio
import contextvars
import inspect
import threading
from collections.abc import Callable
from concurrent.futures import Future
from typing import Any

from tessera.worker import activity, django_db


def completed(function: Callable[[], Any]) -> Any:
    """Call a function, and run the coroutine that it may return."""
    value = function()
    return asyncio.run(value) if inspect.iscoroutine(value) else value


async def from_thread(future: Future[Any]) -> Any:
    """Await the result of a function that `in_thread` has started."""

    def discard(done: Future[Any]) -> None:  # a lambda may have returned a coroutine
        if not (done.cancelled() or done.exception()) and inspect.iscoroutine(result := done.result()):
            result.close()

    try:
        return await asyncio.wrap_future(future)
    except asyncio.CancelledError:
        future.add_done_callback(discard)
        raise


def in_thread(function: Callable[[], Any]) -> Future[Any]:
    """Run a function in a new daemon thread.

    This avoids `asyncio.to_thread`, whose small thread pool would limit concurrent LLM calls and delay the
    worker's shutdown.
    """
    future: Future[Any] = Future()

    def call() -> Any:
        try:
            return function()
        finally:
            django_db.close()

    def run() -> None:
        if future.set_running_or_notify_cancel():
            try:
                future.set_result(call())
            except (StopIteration, SystemExit) as error:  # these would hang or stop the event loop
                future.set_exception(RuntimeError(f"{type(error).__name__}: {error}"))
            except BaseException as error:  # raised in the caller
                future.set_exception(error)

    thread = threading.Thread(target=contextvars.copy_context().run, args=(run,), daemon=True)
    step = activity.current.get()
    if step is not None:
        step.runner = thread
    thread.start()
    return future
