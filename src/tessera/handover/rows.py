"""What statements about notes, questions, progress and instructions answer with."""

from __future__ import annotations

from tessera.core.rows import Row


class OverviewRow(Row, frozen=True):
    """What a short list tells of a task beside its own row."""

    serial: int
    fencing_token: int | None
    line: str | None
    fraction: float | None
    told_at: int | None
    note: str | None
    question: str | None
    question_id: str | None
    last_worker: str | None
