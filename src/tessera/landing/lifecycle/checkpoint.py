"""Read and write the merge worker's checkpoint, the JSON state that survives between a round's attempts.

Each step of the merge has its own key.
"""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING, Any, Final
from weakref import WeakKeyDictionary

import msgspec

if TYPE_CHECKING:
    from tessera.worker import Context

# The merge worker can run its review and its check in two threads, and both save values.
_locks: Final[WeakKeyDictionary[Context, threading.Lock]] = WeakKeyDictionary()


def read(context: Context, key: str) -> Any:
    """Return the value saved under `key` in the checkpoint, or None."""
    return _current(context).get(key)


def save(context: Context, key: str, value: Any) -> None:
    """Save `value` under `key`, so that later attempts in this round can read it.

    Other keys are kept. All saved values together are limited to 64 KiB.
    """
    update(context, {key: value})


def update(context: Context, values: dict[str, Any]) -> None:
    """Save several values by their keys, in one write."""
    with _locks.setdefault(context, threading.Lock()):
        context.checkpoint(_current(context) | msgspec.to_builtins(values))


def _current(context: Context) -> dict[str, Any]:
    saved = context.store.handover(context.lease.task_id).checkpoint  # `context.handover` is a snapshot
    return saved if isinstance(saved, dict) else {}
