"""Steps that start only if their dependencies have succeeded.

The store releases a dependent however its dependencies end, so a label marks such a step, and its claimer
holds it back. The label's value has the number of dependencies, because an import can leave some out.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

LABEL: Final = "tessera.needs"
_PREFIX: Final = "succeeded:"  # of the value, because a user's own label may have the same key
# The answers to a question about a failed dependency.
RUN: Final = "run"
RECHECK: Final = "recheck"
ANSWER_SCHEMA: Final = {"enum": [RUN, RECHECK]}


def mark(needed: int) -> dict[str, str]:
    """Return the label of a step with this many dependencies."""
    return {LABEL: f"{_PREFIX}{needed}"}


def count(labels: object) -> int:
    """Return how many tasks must succeed before one with these labels, which may be None or unset."""
    value = labels.get(LABEL, "") if isinstance(labels, Mapping) else ""
    number = value.removeprefix(_PREFIX)
    return int(number) if number != value and number.isdecimal() else 0
