"""Observe what a task function schedules on its event loop.

A replay must know when the function has finished reacting to a recorded result, and must fire its timeouts. A
private event loop would allow both, but clients, pools and locks that belong to the application's loop would
fail on it. So the loop's scheduling methods are wrapped while task functions run on it. A context variable
identifies the callbacks of a task function. All others, including those of steps, pass through unchanged.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import Context, ContextVar, copy_context
from functools import partial
from typing import Any, Final, Protocol

# The run whose task function is executing. None inside a step.
current_run: ContextVar[object] = ContextVar("tessera_run", default=None)
_METHODS: Final = ("call_soon", "call_at", "call_later", "run_in_executor")
LOCK_RELEASES: Final = ("_wake_up_first", "_wake_up_next")  # in `asyncio.locks`


class Observer(Protocol):
    """Receives what one run of a task function schedules."""

    def scheduled(self, soon: Any, callback: partial[Any], context: Context | None, *, by_lock: bool) -> Any:
        """Pass a callback on to `soon`, the loop's own method, and return its handle."""

    def timer(self, when: float, callback: partial[Any], context: Context) -> object | None:
        """Take over a timer and return its handle, or return None to leave it to the loop."""

    def offloaded(self, job: asyncio.Future[Any]) -> None:
        """Note a job that runs in an executor."""


class _Hooks:
    """Replacements for one loop's scheduling methods, which report to the observer of the calling run."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.observers: dict[object, Observer] = {}
        self.replaced: dict[str, Any] = {name: vars(loop)[name] for name in _METHODS if name in vars(loop)}
        self._loop = loop
        self._soon, self._at, self._later, self._offload = (getattr(loop, name) for name in _METHODS)

    def call_soon(self, callback: Any, *args: Any, context: Context | None = None) -> Any:
        if observer := self.observers.get(current_run.get() if context is None else context.get(current_run)):
            caller = sys._getframe().f_back
            by_lock = caller is not None and caller.f_code.co_name in LOCK_RELEASES
            return observer.scheduled(self._soon, partial(callback, *args), context, by_lock=by_lock)
        return self._soon(callback, *args, context=context)

    def call_at(self, when: float, callback: Any, *args: Any, context: Context | None = None) -> Any:
        return self._timer(when, callback, args, context) or self._at(when, callback, *args, context=context)

    def call_later(self, delay: float, callback: Any, *args: Any, context: Context | None = None) -> Any:
        timer = self._timer(self._loop.time() + delay, callback, args, context)
        return timer or self._later(delay, callback, *args, context=context)

    def run_in_executor(self, *args: Any, **kwargs: Any) -> Any:
        job = self._offload(*args, **kwargs)
        if observer := self.observers.get(current_run.get()):
            observer.offloaded(job)
        return job

    def _timer(self, when: float, callback: Any, args: Any, context: Context | None) -> object | None:
        context = copy_context() if context is None else context
        observer = self.observers.get(context.get(current_run))
        return observer and observer.timer(when, partial(callback, *args), context)


_hooks: dict[asyncio.AbstractEventLoop, _Hooks] = {}


def observe(loop: asyncio.AbstractEventLoop, run: object, observer: Observer) -> Callable[[], None]:
    """Report what `run` schedules on `loop`. Return a function that stops doing so."""
    hooks = _hooks.get(loop)
    if hooks is None:
        hooks = _hooks[loop] = _Hooks(loop)
        for name in _METHODS:
            setattr(loop, name, getattr(hooks, name))
    hooks.observers[run] = observer
    return partial(_stop_observing, loop, run)


def _stop_observing(loop: asyncio.AbstractEventLoop, run: object) -> None:
    del _hooks[loop].observers[run]
    if not _hooks[loop].observers:
        for name in _METHODS:
            delattr(loop, name)
        vars(loop).update(_hooks.pop(loop).replaced)


def unobserved() -> Context:
    """Return a copy of the current context whose callbacks belong to no task function."""
    context = copy_context()
    context.run(current_run.set, None)
    return context


@contextmanager
def paused() -> Iterator[None]:
    """Context manager inside which the caller does not count as a task function's code."""
    token = current_run.set(None)
    try:
        yield
    finally:
        current_run.reset(token)


@contextmanager
def clock_at(loop: asyncio.AbstractEventLoop, when: float) -> Iterator[None]:
    """Advance the loop's clock during a timer's callback. AnyIO ignores a timeout that fires early."""
    attributes = vars(loop)
    now = max(when, loop.time())
    replaced = {"time": attributes["time"]} if "time" in attributes else {}
    attributes["time"] = lambda: now
    try:
        yield
    finally:
        del attributes["time"]
        attributes.update(replaced)
