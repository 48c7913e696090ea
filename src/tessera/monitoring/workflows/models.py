"""Request and response models for the jobs of a team.

A job is the tree of tasks that a lead (the agent that the user talks to) has delegated, or the tasks of a
plan's run. Any other change forms a job with the tasks that are linked to it.
"""

from __future__ import annotations

from tessera.core import limits
from tessera.core.models import Answer, KnownId, Limit, Model
from tessera.queue.models import Question


class ListTeamJobs(Model, frozen=True):
    """A request for the job that a task belongs to, or for the latest jobs."""

    task_id: KnownId | None = None
    """Any task of the job. Default: list the five latest jobs of leads and plans."""
    limit: Limit = limits.PAGE_DEFAULT
    """The most tasks to list for each job, besides those above them. The most urgent ones are chosen."""


class TeamTask(Answer, frozen=True):
    """A task of a job, together with its retries, repairs, reviews and landings."""

    task_id: str
    parent_id: str | None
    """The task that this one is a part or a child of."""
    depth: int
    """The number of tasks above it."""
    title: str
    stage: str
    """A column of the team board, or `done` if nothing had to land."""
    note: str
    """What the task is doing or waits for, or why it has failed."""
    agent: str
    """The short name of the agent that has or did the task, such as `codex-1`, or `claude#7b52` if it was
    started for the task. Empty if none has begun."""
    recipient: str
    question: Question | None
    """The open question."""
    review: str
    """The latest verdict and its reviewer, in words."""
    commits: list[str]
    has_diff: bool
    cost_usd: float | None
    """The recorded cost. Null if none was recorded."""
    is_unmeasured: bool
    """True if the cost leaves out work that reported no usage, or that has no price."""
    branch: str = ""
    """The branch in which its last commit has landed. Empty if there is none, or if it was pushed."""
    attempt_of: str = ""
    """A name that competing attempts share. Empty for other tasks, as are `summary`, `check` and `size`."""
    summary: str = ""
    """The author's description of the attempt."""
    check: str = ""
    """The result of the check that the attempt has passed."""
    size: str = ""
    """The attempt's numbers of files and lines, in words."""
    need: str = ""
    """What it needs from the user: `answer`, `review`, `unblock`, `inspect` (its agent is idle) or `retry`.
    Empty if it needs nothing."""


class TeamJob(Answer, frozen=True):
    """The tasks that a lead has delegated in one conversation or for one task, and their parts."""

    task_id: str
    """The job's first task."""
    title: str
    lead: str
    """The short name of the agent that delegated first. Empty if no agent has."""
    created_at: str
    updated_at: str
    counts: dict[str, int]
    """The number of tasks in each stage, most urgent first."""
    is_finished: bool
    cost_usd: float | None
    """The recorded cost of all tasks. Null if none was recorded."""
    unmeasured: int
    """The number of tasks whose cost is incomplete."""
    is_truncated: bool
    """True if tasks are missing from all figures, because they are too many or the key cannot read them."""
    tasks: list[TeamTask]
    """The listed tasks, each followed by those below it."""
    needs: dict[str, int] = {}
    """The number of tasks with each `need`, most pressing first."""


class TeamJobs(Answer, frozen=True):
    """Jobs, newest first."""

    jobs: list[TeamJob]
