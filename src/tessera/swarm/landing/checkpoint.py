"""The checkpoint of a landing: an object in which each stage keeps its state under its own key."""

from __future__ import annotations

from typing import Any

import msgspec

from tessera.worker import Context


def read(context: Context, key: str) -> Any:
    """Return what this or an earlier lease has saved under a key, or None."""
    return _current(context).get(key)


def save(context: Context, key: str, value: Any) -> None:
    """Durably save a value under a key, and keep the other keys. All of them share 64 KiB."""
    context.checkpoint(_current(context) | {key: msgspec.to_builtins(value)})


def _current(context: Context) -> dict[str, Any]:
    saved = context.store.handover(context.lease.task_id).checkpoint  # `context.handover` is a snapshot
    return saved if isinstance(saved, dict) else {}
