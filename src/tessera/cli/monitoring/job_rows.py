"""The trees of delegated tasks that `status`, `top`, `show`, `logs` and `tasks waits` print.

A job is all the tasks that an agent has delegated in one conversation or for one task, or else a change and
the tasks that are linked to it. A task's parts are those that it has delegated in turn.
"""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Final

from msgspec import structs

from tessera.changes.lookups import find_change
from tessera.changes.problems import description_in
from tessera.cli.common import options, text_layout
from tessera.cli.monitoring.rows import Row, Section
from tessera.cli.tasks import retries
from tessera.core.errors import TesseraError
from tessera.core.redaction import redact
from tessera.core.text.money import amount_text, measured_text
from tessera.core.text.safe_text import one_line, shortened

if TYPE_CHECKING:
    from tessera.library import Tessera
    from tessera.models import TeamJob, TeamTask

SHOWN_TASKS_MAX: Final = 30  # more than a task may delegate
_DETAILS_CHARS_MAX: Final = 120
_STAGE_WORDS: Final = {
    "working": "running",
    "unchanged": "no changes",
    "returned": "left on its branch",
    "missing": "not in branch",
}


def read(store: Tessera, limit: int, task_id: str | None = None) -> list[TeamJob]:
    """Return the latest jobs, or that of a task."""
    try:
        stored_jobs = store.team_jobs(task_id, limit=limit).jobs
    except TesseraError:  # the tree only adds to a command's output
        return []
    if not stored_jobs:
        return []
    from tessera.changes.git_history import jobs
    from tessera.changes.git_history.reader import reader_of

    return [jobs.checked(job, reader_of(Path.cwd())) for job in stored_jobs]


def show_job(store: Tessera, task_id: str) -> None:
    """Print the tree that a task belongs to, unless the command was given `--json`."""
    for job in () if options.wants_json() else read(store, SHOWN_TASKS_MAX, task_id):
        if job.lead or job.tasks[1:]:
            text_layout.write(section(job).table())


def show_parts(store: Tessera, task_id: str) -> bool:
    """Print a task's parts, unless the command was given `--json`. Return True if any is unfinished."""
    for job in () if options.wants_json() else read(store, SHOWN_TASKS_MAX, task_id):
        from tessera.monitoring.workflows.jobs import UNFINISHED

        found = find_change(store, task_id)
        current = found.change.change_id if found else retries.current(store, store.task(task_id)).task_id
        if parts := [structs.replace(task, depth=0) for task in job.tasks if task.parent_id == current]:
            tree = section(structs.replace(job, tasks=parts))
            text_layout.write(structs.replace(tree, title="Parts of this task").table())
            return any(task.stage in UNFINISHED for task in parts)
    return False


def section(job: TeamJob) -> Section:
    """Lay out a job as a tree, below a title with its counts and total cost."""
    total = sum(job.counts.values())
    counts = ", ".join(f"{count:,} {stage_word(name)}" for name, count in job.counts.items())
    amount = f"{amount_text(job.cost_usd or 0)} USD"
    cost = measured_text(job.cost_usd, amount, unmeasured=bool(job.unmeasured or job.is_truncated))
    shown = f" ({len(job.tasks):,} of {total:,} shown)" if len(job.tasks) < total else ""
    name = f"Job of {one_line(job.lead)}" if job.lead else "Job"
    title = f"{name}: {counts}; cost {cost}{shown}"
    return Section(
        title, ("state", "what", "agent", "USD", "details"), list(map(_row, job.tasks)), "", is_tree=True
    )


def _row(task: TeamTask) -> Row:
    from tessera.changes.reviews.verdicts import COMMIT_CHARS_SHOWN

    branch = "  " * (task.depth - 1) + "└ " if task.depth else ""
    cost = measured_text(
        task.cost_usd, amount_text(task.cost_usd or 0), unmeasured=task.is_unmeasured, short=True
    )
    question = task.question
    is_review = bool(question and question.purpose == "review")
    commits = (commit[:COMMIT_CHARS_SHOWN] for commit in task.commits)
    note = redact(description_in(question.question)[1]) if question and not is_review else task.note
    details = (*commits, task.size, task.check and "check passed", task.review, note)
    cells = (
        stage_word(task.stage),
        branch + ("attempt: " if task.attempt_of else "") + one_line(task.title),
        task.agent or (task.recipient and f"for {task.recipient}"),
        cost if task.cost_usd is not None or task.is_unmeasured else "",
        shortened(one_line(", ".join(filter(None, details))), _DETAILS_CHARS_MAX),
    )
    return Row(
        f"job {task.task_id}",
        cells,
        task_id=task.task_id,
        question_id=question.question_id if question else "",
        is_review=is_review,
    )


def stage_word(name: str) -> str:
    """Return the words in which commands show a stage."""
    return _STAGE_WORDS.get(name, name.replace("-", " "))
