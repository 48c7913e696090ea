"""Check the commits of a job's tasks against git, for the trees that commands and the web UI show.

A *job* is a set of tasks that belong together, such as those that a lead has delegated. The store says
which of them have *landed* (been merged), but the user may have rewritten or reverted those commits since.
"""

from __future__ import annotations

from collections import Counter

from msgspec.structs import replace

from tessera.changes.git_history import landed
from tessera.changes.git_history.landed import MISSING
from tessera.changes.git_history.reader import Reader
from tessera.changes.stored import UNCOMMITTED, Landed
from tessera.models import TeamJob, TeamTask


def checked(job: TeamJob, git: Reader | None) -> TeamJob:
    """Return `job` with the commits that have its listed tasks' work today, and with missing work marked."""
    landings: dict[landed.TaskIds, Landed] = {
        (commit, task.task_id): Landed(landed=commit, into=task.branch, branch="")
        for task in job.tasks
        for commit in task.commits
        if task.branch
    }
    verdicts = landed.in_own_branches(git, landings)
    tasks = [
        _checked(
            task, [verdicts.get((commit, task.task_id), landed.Verdict(commit)) for commit in task.commits]
        )
        for task in job.tasks
    ]
    missing = sum(task.stage == MISSING for task in tasks)
    counts = Counter(job.counts) + Counter({MISSING: missing}) - Counter(landed=missing)
    return replace(job, tasks=tasks, counts=dict(counts))


def _checked(task: TeamTask, verdicts: list[landed.Verdict]) -> TeamTask:
    if verdicts and landed.shown_stage(task.stage, verdicts[-1]) == MISSING:
        return replace(task, commits=[], stage=MISSING, note=f"It {verdicts[-1].detail}")
    if task.branch.endswith(UNCOMMITTED):
        return replace(task, commits=[], note=task.note or "In your files, uncommitted")
    return replace(task, commits=[verdict.commit for verdict in verdicts if verdict.commit])
