"""Find the recorder of the attempt that the calling code belongs to.

The recorder is in a context variable, so it follows an attempt into `asyncio.to_thread` and into its tasks.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Final
from weakref import WeakKeyDictionary

from tessera.swarm.transcript.recorder import FLUSH_SECONDS, Recorder
from tessera.worker import Context
from tessera.worker.attempt import SHUTDOWN_SECONDS

_current: Final[ContextVar[Recorder | None]] = ContextVar("recorder", default=None)
_by_attempt: Final[WeakKeyDictionary[Context, Recorder]] = WeakKeyDictionary()


def current() -> Recorder:
    """Return the calling attempt's recorder. Outside an attempt, return one that records nothing."""
    return _current.get() or Recorder(None)


def of(context: Context) -> Recorder:
    """Return an attempt's recorder, for code that runs in another thread."""
    return _by_attempt.get(context) or Recorder(None)


@contextmanager
def attempt(context: Context, secrets: Iterable[str]) -> Iterator[Recorder]:
    """Record an attempt during the block. A coroutine should run `finish` in a thread before it leaves."""
    recorder = _by_attempt[context] = Recorder(context.append_transcript, secrets)
    token = _current.set(recorder)
    try:
        yield recorder
    finally:
        _current.reset(token)
        finish(context)


def finish(context: Context) -> None:
    """Store the rest of an attempt's transcript, and stop recording."""
    if (recorder := _by_attempt.pop(context, None)) is not None:
        recorder.close(0 if context.lost else SHUTDOWN_SECONDS if context.stopping else FLUSH_SECONDS)


@contextmanager
def shared_by(contexts: Sequence[Context]) -> Iterator[None]:
    """Record the block in the transcripts of these attempts, instead of the calling attempt's."""
    first, *others = map(of, contexts)
    token = _current.set(first)
    try:
        with first.copied_to(others):
            yield
    finally:
        _current.reset(token)
