"""Mark a task that starts only if the tasks that it *needs* have succeeded.

An ordinary dependency only has to end, even in failure. The mark is a label with the value
`succeeded:COUNT:DIGEST:DIGEST…`. COUNT is the number of all dependencies, because an import can leave some
out. Each DIGEST identifies an ordinary dependency.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable, Mapping
from typing import Any, Final

LABEL: Final = "tessera.needs"
_VALUE: Final = re.compile(r"succeeded:(\d+)(:[0-9a-f]{8})*")  # a user's own label may have the same key
OTHERS_MAX: Final = 12  # digests that fit in a label
# The answers to a question about a failed dependency.
RUN: Final = "run"
RECHECK: Final = "recheck"
ANSWER_SCHEMA: Final = {"enum": [RUN, RECHECK]}


def mark(dependencies: int, others: Iterable[str] = ()) -> dict[str, str]:
    """Return the label of a task with this many dependencies. It needs all except the ids `others`."""
    return {LABEL: ":".join((f"succeeded:{dependencies}", *map(_digest, others)))}


def count(labels: object) -> int:
    """Return the number of dependencies of a marked task, or else 0. `labels` may be None or unset."""
    match = _VALUE.fullmatch(labels.get(LABEL, "")) if isinstance(labels, Mapping) else None
    return int(match[1]) if match else 0


def is_needed(labels: Mapping[str, str], task_ids: Iterable[str]) -> bool:
    """Return True if a marked task needs the dependency whose retries have these ids."""
    ordinary_digests = labels[LABEL].split(":")[2:]  # after "succeeded" and the count
    return not ordinary_digests or set(ordinary_digests).isdisjoint(map(_digest, task_ids))


def with_one_less(labels: Mapping[str, str]) -> dict[str, str]:
    """Return the labels of a marked task that has lost a dependency on purpose."""
    others = labels[LABEL].split(":")[2:]
    return {**labels, LABEL: ":".join((f"succeeded:{count(labels) - 1}", *others))}


def without_mark(labels: Mapping[str, str]) -> dict[str, str]:
    """Return the labels for a task that does not have the same dependencies."""
    return {key: value for key, value in labels.items() if key != LABEL or not count(labels)}


def request_fields(task: Any) -> Any:
    """Rename a task's `depends_on` to `needs`, which is its meaning in commands, files and `Task.options`.

    In a request, the specification lets it mean `after`. Invalid values are left for the store to reject.
    """
    if not isinstance(task, dict) or "depends_on" not in task:
        return task
    fields = dict(task)
    needed = fields.pop("depends_on")
    also = fields.get("needs")
    if isinstance(needed, list | tuple) and isinstance(also, list | tuple):
        fields["needs"] = [*also, *needed]
    elif needed:
        fields["needs"] = needed
    return fields


def _digest(task_id: str) -> str:
    return hashlib.sha256(task_id.encode()).hexdigest()[:8]
