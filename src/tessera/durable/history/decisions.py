"""What an operator has decided about the stops of a task's replays.

A worker records the causes of each stop, and a requeue with `on_change` adds the decision after it.

Why: docs/decisions/replay.md#stops
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, Literal

from tessera import models
from tessera.core.names import DECISION_PREFIX

STOP_PREFIX: Final = "stopped:"
Remedy = Literal["reuse", "rerun"]


class Decisions:
    """The decisions in a journal's rows.

    Attributes:
        by_cause: The latest decision about each cause.
        rerun_before: Calls that were recorded before this position may be replaced.
    """

    def __init__(self, rows: Iterable[models.Step] = ()) -> None:
        self.by_cause: dict[str, Remedy] = {}
        self.rerun_before = 0
        stop = None
        for row in rows:
            if row.key.startswith(STOP_PREFIX):
                stop = row.output
            elif row.key.startswith(DECISION_PREFIX) and stop:
                self.by_cause |= dict.fromkeys(stop["causes"], row.output)
                if row.output == "rerun":
                    self.rerun_before = stop["entries"]
