"""The tables of changes that `tessera tasks list` and `tessera costs` print. `teams` has their queues."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Final

from tessera import models
from tessera.changes.change import LEFT_PLAN
from tessera.changes.git_history.landed import COMMIT_CHARS
from tessera.changes.lookups import changes_among
from tessera.changes.names import helper_queues
from tessera.changes.state import Status
from tessera.cli.common import text_layout
from tessera.cli.monitoring.job_rows import stage_word
from tessera.cli.tasks.search import cost_tables
from tessera.core.grouping import group_by
from tessera.core.text.money import amount_text, measured_text
from tessera.core.text.safe_text import one_line
from tessera.landing.dependencies import task_status
from tessera.landing.dependencies.task_status import UserTask
from tessera.library import Tessera
from tessera.repository.roots import root_of
from tessera.team.supervisor import last_run, report, summary
from tessera.team.supervisor.advice import Advice

COSTLIEST_MAX: Final = 20


def table(store: Tessera, task_ids: Sequence[str]) -> text_layout.Renderable:
    """Return a table of the changes whose first task is among `task_ids`."""
    run, target = last_run.find(root_of(Path.cwd()))
    listed = set(task_ids)
    changes = [
        found
        for found in changes_among(store, task_ids)
        if found.task_ids[0] in listed and found.change.ending not in LEFT_PLAN
    ]
    by_queue = group_by(task_status.of_changes(store, changes), lambda task: task.task.queue)
    cells = []
    for queue, tasks in by_queue.items():
        rows = report.rows_of(store, tasks, target if run is None or queue in run.queues else None, Advice())
        cells += [
            (
                row.task_id,
                queue if len(by_queue) > 1 else None,
                _state(task, row),
                row.commit and row.commit[:COMMIT_CHARS],
                summary.cost_of(row) or None,
                one_line(row.title),
            )
            for task, row in zip(tasks, rows, strict=True)
        ]
    none = "This page has only a team's internal tasks, and retries of earlier ones."
    return text_layout.table("task, queue?, state, commit?, cost?, title*", cells, none)


def show_costs(store: Tessera, teams: Sequence[str], costs: models.Costs, *, by_task: bool) -> None:
    """Print costs that include those of `teams`, where a job is an agent's run with many model requests."""
    has_only_runs = {cost.name for cost in costs.queues} <= {*teams, *helper_queues(teams)}
    unit, column = ("agent run", "runs") if has_only_runs else ("model call", "calls or agent runs")
    text_layout.write(cost_tables(costs, unit, column))
    if by_task:
        text_layout.write(text_layout.Group(text_layout.Text(), _cost_table(store, teams)))


def _cost_table(store: Tessera, queues: Sequence[str]) -> text_layout.Renderable:
    """Return a table of the most expensive tasks in `queues`, each with all its rounds and reviews."""
    tasks = [task for queue in queues for task in task_status.of_queue(store, queue)]
    titles = report.titles_of(store, tasks)
    costs = report.costs_of(store, tasks)
    totals = {task_id: sum(filter(None, runs)) for task_id, runs in costs.items() if runs}
    cells = (
        (
            task_id,
            measured_text(
                totals[task_id], amount_text(totals[task_id]), unmeasured=None in costs[task_id], short=True
            ),
            len(costs[task_id]),
            one_line(titles[task_id]),
        )
        for task_id in sorted(totals, key=totals.__getitem__, reverse=True)[:COSTLIEST_MAX]
    )
    return text_layout.table("costliest tasks, USD, runs, title*", cells, none="")


def _state(task: UserTask, row: report.Row) -> str:
    if row.worth_reading:
        return "landed, worth reading"
    if row.needs_you and row.status is not Status.BLOCKED:
        return "needs you"
    if row.status is not Status.TO_DO:
        return row.status
    return stage_word(task.state.stage)
