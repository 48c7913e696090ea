"""What `tessera tasks show` adds for a change: its stage, its rounds, its commit and its follow-up."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from msgspec import Struct

from tessera.changes.change import REASONS
from tessera.changes.git_history import landed
from tessera.changes.git_history.reader import reader_of
from tessera.changes.lookups import facts_of, is_part_of_workflow, landing_warning
from tessera.changes.models import StoredChange
from tessera.changes.state import Need, state_of
from tessera.cli.common import text_layout
from tessera.cli.common.text_layout import Renderable, view
from tessera.cli.monitoring.job_rows import stage_word
from tessera.cli.tasks.views import task_facts
from tessera.models import TaskView

if TYPE_CHECKING:
    from tessera.library import Tessera


class ShownChange(Struct, frozen=True):
    """A change's newest task, with the fields that only a change has."""

    task: TaskView
    stage: str
    details: dict[str, str | None]


def with_stage(store: Tessera, found: StoredChange) -> ShownChange:
    """Describe a change. Its landed work is checked against the repository of the current directory."""
    change = found.change
    state = state_of(change, facts_of(store, found))
    verdict = (
        landed.in_own_branch(reader_of(Path.cwd()), found.task_ids, change.landed) if change.landed else None
    )
    reason = REASONS.get(change.returned.cause) if change.returned and change.round else None
    redo = f'tessera retry {change.change_id} -m "COMMENT"'
    may_redo = state.need is Need.RETRY and not is_part_of_workflow(change)
    details = {
        # The task's attempts also count the merge worker's claims.
        "tried": text_layout.counted(round=change.round + 1, failure=found.task.failures),
        "change": change.change_id if change.change_id != found.task.task_id else None,
        "round": reason and f"{change.round + 1}, because {reason}",
        "work": _work_text(found, verdict),
        "warning": landing_warning(found),
        "follows": change.follows,
        "follow-up": change.followed_by,
        "to redo it": redo if may_redo else None,
    }
    return ShownChange(found.task, stage_word(landed.shown_stage(state.stage, verdict)), details)


def _work_text(found: StoredChange, verdict: landed.Verdict | None) -> str | None:
    outcome = found.change.landed
    if outcome is None or verdict is None:
        work = found.change.unlanded_work
        return f"not landed, on the branch {work.branch}" if work and work.branch else None
    if verdict.commit is None:
        return verdict.detail
    if outcome.is_uncommitted:
        return "in your files, uncommitted"
    return f"landed in {verdict.moved_to or outcome.into} as {verdict.commit[: landed.COMMIT_CHARS]}"


@view
def _change(shown: ShownChange) -> Renderable:
    return task_facts(shown.task, shown.stage, shown.details)
