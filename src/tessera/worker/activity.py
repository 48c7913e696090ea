"""Track the threads and asyncio tasks that run handlers and steps, to locate and to stop them.

A warning or a timeout names the line that an `Activity` has reached.

A handler's asyncio tasks must also not harm the event loop: `SystemExit` in any task stops it, and a task
that ignores cancellation keeps it from closing. The loop may belong to the application, so a task factory
wraps the coroutines that handlers start in `Guarded`, and no others.
"""

from __future__ import annotations

import asyncio
import gc
import os
import signal
import sys
import threading
from collections.abc import Callable, Collection, Coroutine, Iterable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from dataclasses import dataclass, field
from itertools import takewhile
from traceback import walk_stack, walk_tb
from types import AsyncGeneratorType, CoroutineType, FrameType, GeneratorType
from typing import Any, Final

from tessera.worker.outcomes import Failed

CLEANUP_SECONDS: Final = 5.0  # for code to end after a timeout or a shutdown, before it is abandoned
ABANDONED_THREADS_MAX: Final = 256
_ATTRIBUTES: Final[dict[type, tuple[str, str]]] = {
    CoroutineType: ("cr_frame", "cr_await"),
    GeneratorType: ("gi_frame", "gi_yieldfrom"),
    AsyncGeneratorType: ("ag_frame", "ag_await"),
}
_NOT_USER_CODE: Final = {"tessera", *sys.stdlib_module_names}
_abandoned: set[threading.Thread] = set()
_reading_stack = threading.Lock()


@dataclass(eq=False, slots=True)
class Activity:
    """A running handler, or a running step of one.

    Attributes:
        name: Its name in messages.
        runner: The thread or asyncio task that runs it. A handler's is None once its attempt has ended.
        timeout: A step's time limit in seconds.
        handler: For a step, the activity of its handler.
        steps: For a handler, its running steps in the order in which they started.
        begun: For a handler that works in steps, those that have not returned, even if they are not running.
        abandon: For a step, called if its attempt ends first.
        delayed_seconds: The time for which other code has blocked a step's event loop.
    """

    name: str = "the task"
    runner: threading.Thread | asyncio.Task[Any] | None = None
    timeout: float | None = None
    handler: Activity | None = None
    steps: list[Activity] = field(default_factory=list)
    abandon: Callable[[], object] = lambda: None
    delayed_seconds: float = 0.0
    begun: Collection[object] | None = None

    @property
    def is_working(self) -> bool:
        """False for a handler that is between its steps."""
        return self.begun is None or bool(self.begun)

    def position(self, thread: threading.Thread | None = None) -> str:
        """Describe the line of user code that the runner, or else the given thread, has reached."""
        runner = thread or self.runner
        if isinstance(runner, threading.Thread):
            stack = _stack_of(runner)
            frames = [*takewhile(lambda frame: not frame.f_code.co_qualname.startswith("Guarded."), stack)]
        else:
            frames = [*frames_of(runner.get_coro())][::-1] if isinstance(runner, asyncio.Task) else []
        return f"{self.name} is at {line_of(user_frames(frames))}"

    def abandon_threads(self) -> None:
        """Count the threads that keep running although nothing waits for them any more."""
        runners = (each.runner for each in (self, *self.steps))
        _abandoned.update(each for each in runners if isinstance(each, threading.Thread))


current: ContextVar[Activity | None] = ContextVar("tessera_activity", default=None)


def user_frames(frames: Iterable[FrameType]) -> list[FrameType]:
    """Return the frames that belong to neither Tessera nor the standard library."""
    return [
        frame
        for frame in frames
        if frame.f_globals.get("__name__", "").partition(".")[0] not in _NOT_USER_CODE
    ]


def line_of(frames: list[FrameType]) -> str:
    """Return the file and line of the application's innermost frame. `frames` starts with the innermost."""
    lines = [f"{frame.f_code.co_filename}:{frame.f_lineno}" for frame in frames]
    # If the application is an installed package too, its frame is the outermost.
    application_lines = [line for line in lines if f"-packages{os.sep}" not in line] or lines[-1:]
    return application_lines[0] if application_lines else "an unknown line"


def has_too_many_threads() -> bool:
    """Return True if so many abandoned threads are still running that no task should be claimed."""
    if _abandoned:
        _abandoned.difference_update([thread for thread in _abandoned.copy() if not thread.is_alive()])
    return len(_abandoned) >= ABANDONED_THREADS_MAX


def _stack_of(thread: threading.Thread) -> list[FrameType]:
    """Return the frames of a running thread, innermost first.

    Python 3.11 can collect garbage while it creates a frame object. A finalizer may then let the thread
    return from that frame, and Python would read freed memory. So collection is paused.
    """
    with _reading_stack:
        was_enabled = gc.isenabled()
        gc.disable()
        try:
            top = sys._current_frames().get(thread.ident or 0)
            return [frame for frame, _ in walk_stack(top)] if top else []
        finally:
            if was_enabled:
                gc.enable()


def frames_of(awaitable: object) -> Iterator[FrameType]:
    """Yield the frames of a chain of awaits, outermost first."""
    while awaitable is not None:
        names = _ATTRIBUTES.get(type(awaitable))
        if names is None:  # a wrapper, as in `async for`
            awaitable = next(
                (referent for referent in gc.get_referents(awaitable) if type(referent) in _ATTRIBUTES), None
            )
            continue
        frame, awaitable = (getattr(awaitable, name) for name in names)
        if frame is not None:
            yield frame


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
    """A task factory that wraps handlers' coroutines in `Guarded`. `workers` counts those that use it."""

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
    installed = loop.get_task_factory()
    factory = installed if isinstance(installed, _Factory) else _Factory(installed)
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
