"""Convert a change to its stored row, and back. A task's *serial* is its row number."""

from __future__ import annotations

from typing import Any

import msgspec

from tessera.changes.change import Change
from tessera.changes.models import Round
from tessera.changes.rows import ChangeRow, RoundRow
from tessera.core.canonical_json import json_text
from tessera.core.models import raw
from tessera.core.timestamps import rfc3339_or_none

_COLUMNS = ("change_id", "phase", "round", "ending")


def change_row(task_id: str, change: Change, picked_parks: int | None = None) -> ChangeRow:
    """Return the row that stores `change` for the task `task_id`."""
    fields: dict[str, Any] = msgspec.to_builtins(change)
    return ChangeRow(
        task_id=task_id,
        change_id=change.change_id,
        phase=change.phase.value,
        round=change.round,
        commit_id=change.commit,
        ending=change.ending and change.ending.value,
        contest=change.contest,
        picked_parks=picked_parks,
        details=json_text({name: value for name, value in fields.items() if name not in _COLUMNS}),
    )


def change_in(row: ChangeRow) -> Change:
    """Return the state that a row stores."""
    columns = {name: getattr(row, name) for name in _COLUMNS}
    return msgspec.convert(msgspec.json.decode(row.details) | columns, Change)


def round_in(row: RoundRow) -> Round:
    """Convert the row of a round to its API model."""
    return Round(
        number=row.number,
        task_id=row.ran_in,
        worker=row.worker,
        output=raw(row.output),
        agent=raw(row.agent),
        landing=raw(row.landing),
        why=row.why,
        cause=row.cause,
        submitted_at=rfc3339_or_none(row.submitted_at),
        ended_at=rfc3339_or_none(row.ended_at),
    )
