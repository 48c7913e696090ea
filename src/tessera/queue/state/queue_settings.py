"""Read and store the settings of queues, which `DefineQueue` declares.

The settings that `QueueRow` has are columns. All others share one JSON object per queue, which omits those
that have their default value. A new setting therefore needs no SQL.

A setting is *chosen* if it differs from its default, or is *pinned*: explicitly set to its default.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import cache, lru_cache
from typing import Any, Final

import msgspec

from tessera.core.canonical_json import json_text
from tessera.core.models import initial_values
from tessera.queue.models import DefineQueue, QueueConfig
from tessera.queue.rows import QueueRow
from tessera.storage.port import Transaction

Settings = Mapping[str, Any]

_COLUMNS: Final = tuple(name for name in DefineQueue.__struct_fields__ if name in QueueRow.__struct_fields__)
JSON_SETTINGS: Final = tuple(name for name in DefineQueue.__struct_fields__ if name not in _COLUMNS)
# For these, it matters whether a person has chosen the default value.
_PINNABLE: Final = (
    "heartbeat_seconds", "miss_limit", "lease_seconds", "max_attempts", "backoff_base_seconds", "max_crashes",
)  # fmt: skip


@cache
def defaults() -> Settings:
    """Return the settings of a new queue."""
    return initial_values(DefineQueue)


def pinned(queue: QueueRow) -> list[str]:
    """Return the names of the settings that were explicitly set to their default value."""
    return (queue.pinned_settings or "").split()


def pinned_after(before: Settings, changes: Settings) -> list[str]:
    """Return the pinned settings of a queue whose settings get `changes`."""
    explicit = {*before.get("pinned", ()), *changes}
    after = {**before, **changes}
    return [name for name in _PINNABLE if name in explicit and after[name] == defaults()[name]]


def is_chosen(config: QueueConfig, name: str) -> bool:
    """Return True if a setting was set explicitly, even if to its default value."""
    return getattr(config, name) not in (msgspec.UNSET, defaults()[name]) or name in (config.pinned or ())


def get(tx: Transaction, queue: QueueRow, name: str) -> Any:
    """Return the value of a setting that is not a column."""
    return _json_by_queue(tx).get(queue.queue, {}).get(name, defaults()[name])


def queues_with(tx: Transaction, name: str) -> set[int]:
    """Return the numbers of the queues in which a boolean setting that is not a column is on."""
    return {queue for queue, settings in _json_by_queue(tx).items() if settings.get(name)}


def read(tx: Transaction, queues: Sequence[QueueRow]) -> list[Settings]:
    """Return the name and all settings of each queue."""
    stored = _json_by_queue(tx)
    return [_combined(queue, stored.get(queue.queue, {})) for queue in queues]


def save(tx: Transaction, queue: int, settings: Settings) -> None:
    """Store a queue's name and all of its settings. Settings that only a later release knows are kept."""
    before = _json_by_queue(tx).get(queue, {})
    after = {name: value for name, value in before.items() if name not in JSON_SETTINGS}
    after |= {name: settings[name] for name in JSON_SETTINGS if settings[name] != defaults()[name]}
    columns = {name: settings[name] for name in _COLUMNS}
    tx.write("define_queue", queue=queue, pinned_settings=" ".join(settings["pinned"]) or None, **columns)
    if after != before:
        tx.write("save_queue_settings", queue=queue, settings=json_text(after))


def _json_by_queue(tx: Transaction) -> Mapping[int, Settings]:
    """Return the stored JSON objects, by queue number."""
    return _decoded(tx.one("queue_settings").value)


def for_display(config: QueueConfig) -> Settings:
    """Return those `JSON_SETTINGS` that differ from their defaults, with their names written as words."""
    values = {name.replace("_", " "): getattr(config, name) for name in JSON_SETTINGS}
    return {words: value for words, value in values.items() if value is not msgspec.UNSET}


def _combined(queue: QueueRow, stored: Settings) -> Settings:
    settings = {name: getattr(queue, name) for name in _COLUMNS}
    settings["paused"] = bool(queue.paused)
    settings["pinned"] = pinned(queue)
    return settings | {name: stored.get(name, defaults()[name]) for name in JSON_SETTINGS}


@lru_cache(maxsize=16)
def _decoded(text: str) -> Mapping[int, Settings]:
    return msgspec.json.decode(text, type=dict[int, dict[str, Any]])
