"""Record that a result was reused despite a difference, that a replay may lose a change, or an unclear cost.

Why: docs/decisions/replay.md#doubts
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from typing import Final

from tessera.core.limits import STEP_NAME_CHARS_MAX
from tessera.core.names import DOUBT_PREFIX
from tessera.durable.history.entries import Row, digest
from tessera.worker.reports import log

NAMES_PER_PROBLEM_MAX: Final = 10  # a loop may give each of its steps another name
REUSED: Final = "keeps its recorded result, although {} differs from the earlier attempt. {}"
# The sentences that can end it.
UNCHECKED: Final = "If that value must stay the same, get it from a step"
BY_KEY: Final = "It has the same key"
BY_ROTATION: Final = "Only a credential from the environment has changed"
BY_DECLARATION: Final = "The task declares reuse_changed=True. In a loop, this may be another item's result"


def key_of(name: str, problem: str) -> str:
    """Return the key of a doubt's row. The store keeps only the first row with a key."""
    return DOUBT_PREFIX + digest(name, problem)


class DoubtRecorder:
    """The doubts that one run raises. Safe to use from several threads."""

    def __init__(self, save: Callable[[Row], None], task: str | None) -> None:
        """`save` queues a row of the journal. `task` names the task in the log, or is None to log nothing."""
        self._save = save
        self._task = task
        self._names: defaultdict[str, set[str]] = defaultdict(set)  # by problem

    def add(self, name: str, problem: str) -> None:
        """Store a problem with the step `name`, and log its first occurrence. It must contain no value."""
        names = self._names[problem]
        if name in names or len(names) >= NAMES_PER_PROBLEM_MAX:
            return
        text = f"step {name!r} {problem}"
        if self._task and not names:
            log.warning("%s: %s", self._task, text)
        names.add(name)
        if len(names) == NAMES_PER_PROBLEM_MAX:
            text += ". Further steps with this doubt are not listed"
        key = key_of(name, problem)
        self._save({"key": key, "name": name[:STEP_NAME_CHARS_MAX], "kind": "internal", "output": text})
