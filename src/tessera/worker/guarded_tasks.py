"""Keep the asyncio tasks of one handler from harming the rest of the event loop.

`SystemExit` in any task stops the loop, and a task that ignores cancellation keeps it from closing. The loop
may belong to the application, so a task factory wraps the coroutines that handlers start, and no others.
"""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Coroutine, Iterator
from contextlib import contextmanager, suppress
from traceback import walk_tb
from typing import Any

from tessera.worker.activity import Activity, current
from tessera.worker.outcomes import Failed


def as_failure(error: SystemExit) -> Failed:
    """Convert a handler's `sys.exit` to a failure. Raise it again if a signal handler made the call."""
    handlers = [getattr(signal.getsignal(number), "__code__", None) for number in signal.valid_signals()]
    if any(frame.f_code in handlers for frame, _ in walk_tb(error.__traceback__)):
        raise error
    failure = Failed(f"SystemExit: {error}")
    failure.__cause__ = error
    return failure


class Guarded(Coroutine[Any, Any, Any]):
    """A coroutine that belongs to an activity. It has the attributes of the coroutine that it wraps."""

    __slots__ = ("_inner", "activity", "is_abandoned")

    def __init__(self, inner: Any, activity: Activity) -> None:
        self._inner = inner
        self.activity = activity
        self.is_abandoned = False

    def send(self, value: Any, *error: Any) -> Any:
        """Resume the coroutine with a value, or with an exception if one is given."""
        if self.is_abandoned:
            with suppress(Exception):
                self.close()
            # If it has ignored that, its finalizer resumes it once more, which must happen on this loop.
            self._inner = asyncio.sleep(0)
            self.close()
            raise asyncio.CancelledError
        try:
            return self._inner.throw(*error) if error else self._inner.send(value)
        except SystemExit as raised:
            raise as_failure(raised) from raised

    def throw(self, *error: Any) -> Any:
        """Raise an exception in the coroutine."""
        return self.send(None, *error)

    def close(self) -> None:
        """Close the coroutine."""
        self._inner.close()

    def __await__(self) -> Any:
        return self._inner.__await__()

    def __getattr__(self, name: str) -> Any:
        return getattr(self._inner, name)


class _Factory:
    def __init__(self, previous: Any) -> None:
        self.previous = previous
        self.workers = 0

    def __call__(self, loop: asyncio.AbstractEventLoop, work: Any, **options: Any) -> Any:
        activity = current.get()
        if activity is not None and asyncio.iscoroutine(work):
            work = Guarded(work, activity)
        create = self.previous
        return asyncio.Task(work, loop=loop, **options) if create is None else create(loop, work, **options)

    def __getattr__(self, name: str) -> Any:
        return getattr(self.previous, name)  # AnyIO recognizes the eager task factory by its code


@contextmanager
def guarding(loop: asyncio.AbstractEventLoop) -> Iterator[None]:
    """Context manager during which the tasks that handlers create on `loop` are guarded."""
    found = loop.get_task_factory()
    factory = found if isinstance(found, _Factory) else _Factory(found)
    factory.workers += 1
    loop.set_task_factory(factory)
    try:
        yield
    finally:
        factory.workers -= 1
        if not factory.workers and loop.get_task_factory() is factory:
            loop.set_task_factory(factory.previous)


def abandon_task(runner: object) -> None:
    """If `runner` is a guarded asyncio task, close its coroutine instead of resuming it."""
    if isinstance(runner, asyncio.Task) and isinstance(work := runner.get_coro(), Guarded):
        work.is_abandoned = runner.cancel()


def close_cancelled(handler: Activity) -> None:
    """End the tasks of a handler that were cancelled but are still running."""
    for task in [each for each in asyncio.all_tasks() if each.cancelling()]:
        work = task.get_coro()
        if isinstance(work, Guarded) and handler in (work.activity, work.activity.handler):
            abandon_task(task)
