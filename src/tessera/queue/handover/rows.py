"""Row types for task summaries, returned by the statements in `statements.sql`."""

from __future__ import annotations

from tessera.core.rows import Row


class OverviewRow(Row, frozen=True):
    """Extra details for a task's summary: its progress, last note, open question and last worker."""

    serial: int
    fencing_token: int | None
    line: str | None
    fraction: float | None
    told_at: int | None  # when the worker reported the progress in `line` and `fraction`
    note: str | None
    note_kind: str | None
    question: str | None
    question_id: str | None
    last_worker: str | None


class FamilyQuestion(Row, frozen=True):
    """An open question of the task `serial`, or of one of its descendants."""

    serial: int
    question_id: str
    question: str
