"""What the dashboard shows about coding agents."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING

from msgspec import Struct

if TYPE_CHECKING:
    from tessera.cli.monitoring.rows import Row, Section
    from tessera.monitoring.attention import Finding, Problem
    from tessera.team.supervisor.report import Report


class TeamState(Struct, frozen=True):
    """The state of a store's teams. The defaults describe a store that has none.

    Attributes:
        states: For each team's queue, the number of the user's tasks by the nearest state of a plain task.
        own_ids: The user's task for each round or landing.
        blocked_tasks: The number of tasks that a failed dependency blocks.
        idle: Live sessions without a task, and paused accounts.
        tallies: Further lines of the headline, for the teams that `report` does not cover.
        reviews: Pull requests that wait for a person.
    """

    states: dict[str, Counter[str]] = {}
    own_ids: dict[str, str] = {}
    blocked_tasks: int = 0
    findings: list[Finding] = []
    idle: list[Row] = []
    tallies: str = ""
    sections: list[Section] = []
    reviews: list[Problem] = []
    report: Report | None = None
