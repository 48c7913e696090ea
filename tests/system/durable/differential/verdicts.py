"""The result of checking one program."""

from __future__ import annotations

from typing import NamedTuple

RIGHT = "right"
STOPPED = "stopped"


class Verdict(NamedTuple):
    summary: str  # one of the constants above, or a fault
    details: str  # the program, and the log of its run

    @property
    def is_fault(self) -> bool:
        return self.summary not in (RIGHT, STOPPED)
