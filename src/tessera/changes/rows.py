"""Row types for the SQL statements of the team board."""

from __future__ import annotations

from tessera.core.rows import Row


class Spending(Row, frozen=True):
    """The total cost of a task's LLM calls, and the model that the latest call used."""

    serial: int  # the task's row number
    cost_usd: float
    unpriced: int  # the calls that have no price
    model: str


class Prerequisite(Row, frozen=True):
    """A task, and one task that it depends on."""

    dependent: int
    dependency: int
