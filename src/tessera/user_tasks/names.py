"""Naming conventions for a swarm's tasks and queues, such as the "land:" prefix of merge tasks."""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import Any, Final

LANDING_KIND: Final = "land"
LANDING_QUEUE_SUFFIX: Final = ".landing"
# A task that only waits for others, so that a task can depend on more tasks than the store allows.
JOIN_KIND: Final = "tessera.join"
REPLACED: Final = "Replaced by a newer version from its plan"  # the reason for a cancellation
AWAITS_REVIEWER: Final = "waiting for a reviewer"  # the progress of a landing before its review is saved
_PREFIXES: Final = re.compile(r"^(land:|tick:)?(again\d+:)?")


def original_id(task_id: str) -> str:
    """Strip the prefixes from a follow-up task's id: "land:again2:fix" gives "fix".

    A very long original id is hashed when a prefix is added, so in that case only the hash is returned.
    """
    return _PREFIXES.sub("", task_id)


def with_landings(queues: Collection[str]) -> list[str]:
    """Return the swarm queues among `queues`, sorted.

    A swarm queue, such as "work", is one that has a merge queue, "work.landing".
    """
    return sorted(name for name in queues if name + LANDING_QUEUE_SUFFIX in queues)


def short_title(title: str, brief: Any) -> str:
    """Shorten an auto-generated title to the first line of the text in `brief`, the task's input.

    The store generates a title by joining all the lines of that text. Any other title is returned unchanged.
    """
    for text in brief.values() if isinstance(brief, dict) else [brief]:
        if isinstance(text, str) and text.strip():
            first_line = " ".join(text.strip().partition("\n")[0].split())
            is_derived = " ".join(text.split()).startswith(title.removesuffix("…"))
            if is_derived and title.startswith(first_line):
                return first_line
    return title
