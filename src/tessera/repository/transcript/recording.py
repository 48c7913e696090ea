"""Find the transcript recorder of the task attempt that is currently running.

The recorder is kept in a context variable, so asyncio tasks and `asyncio.to_thread` calls inherit it.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from typing import TYPE_CHECKING, Final
from weakref import WeakKeyDictionary

from tessera.repository.transcript.recorder import FLUSH_SECONDS, Recorder

if TYPE_CHECKING:
    from tessera.worker import Context

_current: Final[ContextVar[Recorder | None]] = ContextVar("recorder", default=None)
_by_attempt: Final[WeakKeyDictionary[Context, Recorder]] = WeakKeyDictionary()


def current() -> Recorder:
    """Return the current attempt's transcript recorder, or a no-op recorder outside an attempt."""
    return _current.get() or Recorder(None)


def of(context: Context) -> Recorder:
    """Return the transcript recorder of the attempt that `context` belongs to.

    Use this instead of `current` in threads that did not inherit the attempt's context variables.
    """
    return _by_attempt.get(context) or Recorder(None)


@contextmanager
def attempt(context: Context, secrets: Iterable[str]) -> Iterator[Recorder]:
    """Context manager that records the transcript of a task attempt.

    On exit, it waits until the remaining entries are saved. Async code should first call
    `recording.finish(context)` in a thread, so that this wait does not stall the event loop.
    """
    recorder = _by_attempt[context] = Recorder(context.append_transcript, secrets)
    token = _current.set(recorder)
    try:
        yield recorder
    finally:
        _current.reset(token)
        finish(context)


@contextmanager
def without_task(secrets: Iterable[str]) -> Iterator[None]:
    """Context manager that records nothing, but redacts `secrets` from the output of commands."""
    token = _current.set(Recorder(None, secrets))
    try:
        yield
    finally:
        _current.reset(token)


def finish(context: Context) -> None:
    """Store the rest of an attempt's transcript, and stop recording."""
    recorder = _by_attempt.pop(context, None)
    if recorder is not None:
        from tessera.worker.attempt import SHUTDOWN_SECONDS

        recorder.close(0 if context.lost else SHUTDOWN_SECONDS if context.stopping else FLUSH_SECONDS)


@contextmanager
def shared_by(contexts: Sequence[Context]) -> Iterator[None]:
    """Context manager that records the same entries in the transcripts of several tasks.

    Inside the `with` block, `current()` writes to the transcript of each task in `contexts`, and to no
    others.
    """
    first, *others = map(of, contexts)
    token = _current.set(first)
    try:
        with first.copied_to(others):
            yield
    finally:
        _current.reset(token)
