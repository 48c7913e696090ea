"""Convert labels to and from their text, such as `tenant=acme,user=7`, which rows and URLs hold."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Final

from tessera.core import task_addresses, text_tasks
from tessera.core.errors import InvalidRequest
from tessera.core.limits import LABELS_PER_TASK_MAX

LABELS_BYTES_MAX: Final = 1_024  # of a task's labels as text, which must fit in an index entry of PostgreSQL
_TOO_LARGE: Final = (
    f"labels: a task can have {LABELS_PER_TASK_MAX} labels of {LABELS_BYTES_MAX:,} bytes in total, "
    "including inherited ones: use fewer or shorter labels"
)


def check_count(labels: Mapping[str, str]) -> None:
    """Raise `InvalidRequest` if there are too many labels. Tessera's own do not count."""
    if len(labels) > LABELS_PER_TASK_MAX and len(task_addresses.shown_labels(labels)) > LABELS_PER_TASK_MAX:
        raise InvalidRequest(_TOO_LARGE)


def encode(labels: Mapping[str, str]) -> str | None:
    """Return the text of labels, or None if there are none. Raise `InvalidRequest` if they exceed a limit."""
    check_count(labels)
    text = ",".join(map("=".join, sorted(labels.items())))
    if len(text.encode()) > LABELS_BYTES_MAX:
        raise InvalidRequest(_TOO_LARGE)
    return text or None


def pairs(text: str | None) -> list[str]:
    """Return each label of a text as `KEY=VALUE`."""
    return text.split(",") if text else []


def of_filter(labels: Mapping[str, str] | None) -> list[str]:
    """Return each label of a request's filter as `KEY=VALUE`."""
    return pairs(encode(labels or {}))


def has_all(text: str | None, wanted: Collection[str]) -> bool:
    """Return True if a text has each of the `wanted` labels, which are given as `KEY=VALUE`."""
    return not wanted or set(pairs(text)).issuperset(wanted)


def decode(text: str | None) -> dict[str, str]:
    """Return the labels of a text. Raise `InvalidRequest` if a key is repeated or has no value."""
    listed = pairs(text)
    labels = dict([pair.split("=", 1) for pair in listed if "=" in pair])
    if len(labels) != len(listed):
        raise InvalidRequest("labels: expected KEY=VALUE pairs with different keys, such as tenant=acme")
    return labels


def value_of(text: str | None, key: str) -> str | None:
    """Return the value of one label of a text, or None if it has no such label."""
    return decode(text).get(key) if text and key in text else None


def extended(inherited: Mapping[str, str], own: Mapping[str, str]) -> dict[str, str]:
    """Add a task's own labels to those that it inherits. Raise `InvalidRequest` if one differs."""
    inherited = task_addresses.inheritable(text_tasks.without_mark(inherited))
    labels = {**inherited, **own}
    if changed := [key for key, value in inherited.items() if labels[key] != value]:
        raise InvalidRequest(f"labels: {changed[0]} is inherited and cannot change: use another key")
    return labels
