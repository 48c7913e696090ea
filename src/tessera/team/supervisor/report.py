"""The report of a run of `tessera up` as data: one row for each of the user's tasks, checked against git.

`status`, `top` and `tasks list` use the same rows. `summary` lays them out.

A `UserTask` is a change with its status. A `Verdict` says whether landed work is still in the target branch.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Final

from msgspec import Struct, structs

from tessera.changes import acceptance
from tessera.changes.change import Phase
from tessera.changes.git_history.landed import Verdict
from tessera.changes.problems import kind_of
from tessera.changes.reviews import questions as review_questions
from tessera.changes.state import UNFINISHED, Status
from tessera.changes.stored import Excerpt
from tessera.core.errors import NotFound
from tessera.core.limits import PAGE_MAX
from tessera.core.names import CALL_KIND, TEAM_QUEUE
from tessera.core.needs import RUN
from tessera.core.paging import all_pages
from tessera.core.redaction import redact
from tessera.landing.dependencies import blocked, task_status
from tessera.landing.dependencies.task_status import UserTask
from tessera.landing.lifecycle.team_tasks import with_id
from tessera.landing.lifecycle.work import title_of
from tessera.library import Tessera
from tessera.queue.models import Question
from tessera.repository.permissions.rules import ALLOW
from tessera.team.agents.task_costs import spent_on
from tessera.team.supervisor import plan_record
from tessera.team.supervisor.advice import Advice
from tessera.team.supervisor.target_check import Target

RUN_AGAIN: Final = "To run it again"
_READ_SINGLY_MAX: Final = 50  # for more tasks, listing all jobs takes fewer requests
RESTART: Final = "No work is lost. Once this is fixed"


class Row(Struct, frozen=True):
    """What has become of one of the user's tasks.

    Attributes:
        task_id: The id of the change.
        last_id: The id of its newest task, which differs after a retry.
        commit: The commit that has the task's work today, if it has landed.
        cost_usd: The cost of all its rounds and reviews, without the `unpriced` ones.
        detail: Its error, its question, or what git shows in place of its work.
        commands: What the user can do next, by purpose.
        evidence: What shows that its landed work does its job.
        remarks: What git shows about its rounds, such as work that a conflict's resolution dropped.
        branch: The branch in which it has landed, if it names one. Other work lands in the report's target.
    """

    task_id: str
    last_id: str
    queue: str
    title: str
    status: Status
    commit: str | None = None
    cost_usd: float = 0
    unpriced: int = 0
    worth_reading: tuple[Excerpt, ...] = ()
    needs_you: bool = False
    detail: str = ""
    commands: dict[str, str] = {}
    branch: str = ""
    evidence: str = ""
    remarks: tuple[str, ...] = ()


class Run(Struct, frozen=True):
    """Selects the tasks of a report: those that are unfinished, or have ended since `started_at`.

    Attributes:
        started_at: By the store's clock. The default selects all tasks.
        plan: The arguments of `tessera up` that select the run's plan.
        listed: The tasks of that plan. They are also reported if they failed earlier.
        missing: Tasks of earlier runs, which are reported while their work is not in the target.
        unstored: The rows of the plan's unfinished items that have no task in the store.
        superseded: The tasks whose items run again.
        is_incomplete: True if the plan has open items that this run cannot finish.
    """

    queues: tuple[str, ...] = ()
    started_at: str = ""
    plan: tuple[str, ...] = ()
    listed: frozenset[str] = frozenset()
    missing: frozenset[str] = frozenset()
    unstored: tuple[Row, ...] = ()
    superseded: frozenset[str] = frozenset()
    is_incomplete: bool = False

    def includes(self, task: UserTask) -> bool:
        """Return True if a task belongs in this run's report, wherever its work is."""
        if task.status is Status.REPLACED or task.task.task_id in self.superseded:
            return False
        has_failed = task.status is Status.FAILED and task.change_id in self.listed
        return has_failed or task.status in UNFINISHED or task.task.updated_at >= self.started_at


class Totals(Struct, frozen=True):
    """The number of a queue's rows with each status, and what the queue has spent during the run."""

    tasks: dict[Status, int]
    cost_usd: float
    unpriced: int
    tokens: int
    has_costs: bool  # False if no agent has ever reported any, as with scripts


class Report(Struct, frozen=True, omit_defaults=True):
    """A run's tasks, oldest first, and its totals by queue. `target` is None if git was not consulted."""

    started_at: str | None
    target: str | None
    tasks: list[Row]
    totals: dict[str, Totals]
    plan_edits: list[plan_record.PlanEdit] = []


def read(
    store: Tessera,
    run: Run,
    target: Target | None,
    advice: Advice | None = None,
    tasks: Sequence[UserTask] | None = None,
) -> Report:
    """Build the report of `run`. Pass all `tasks` of its queues if they have already been read."""
    advice = advice or Advice()
    if tasks is None:
        tasks = [task for queue in run.queues for task in task_status.of_queue(store, queue)]
    in_run = {task.change_id for task in tasks if run.includes(task)}
    continued = {task.change_id for task in tasks if task.change.followed_by}
    missing = run.missing - continued
    chosen = [task for task in tasks if task.change_id in in_run or task.change_id in missing]
    rows = list(run.unstored)
    for row in rows_of(store, chosen, target, advice):
        is_missing = row.status in (Status.MISSING, Status.UNKNOWN)
        if is_missing and row.task_id in continued:  # its follow-up has a row, and needs no second request
            continue
        if is_missing and run.plan and row.task_id in run.listed:
            command = advice.command("up", *run.plan, "--rerun", row.task_id)
            rows.append(structs.replace(row, commands={RUN_AGAIN: command}))
        elif is_missing or row.task_id in in_run:
            rows.append(row)
    totals = {queue: _totals(store, queue, rows, run.started_at or None) for queue in run.queues}
    edits = list(plan_record.read(target.checkout.root).edits.values()) if target else []
    return Report(run.started_at or None, target.branch if target else None, rows, totals, edits)


def verdicts_of(tasks: Iterable[UserTask], target: Target) -> dict[str, Verdict]:
    """Look for the work of the landed `tasks`. Return the results by the change's id.

    A change that names its target belongs in that branch, and all other work in `target`.
    """
    landings = {tuple(task.task_ids): task for task in tasks if task.status is Status.LANDED}
    outcomes = {ids: task.landed for ids, task in landings.items()}
    changes = {ids: landed for ids, landed in outcomes.items() if landed and _own_branch(landings[ids])}
    verdicts = target.check({ids: landed for ids, landed in outcomes.items() if ids not in changes})
    verdicts |= target.check_own_branches(changes)
    return {landings[ids].change_id: verdict for ids, verdict in verdicts.items()}


def _own_branch(task: UserTask) -> str:
    return task.landed.into if task.landed and task.change.assignment.merge.target else ""


def rows_of(store: Tessera, tasks: Sequence[UserTask], target: Target | None, advice: Advice) -> list[Row]:
    """Return a row for each of `tasks`. Without a `target`, commits are those that the store has recorded."""
    verdicts = verdicts_of(tasks, target) if target else {}
    titles = titles_of(store, tasks)
    costs = costs_of(store, tasks)
    next_steps = NextSteps(store, advice)
    rows = []
    for task in tasks:
        task_id = task.change_id
        landed = task.landed
        step = next_steps.of(task)
        verdict = verdicts.get(task_id) or Verdict(landed.landed if landed else None)
        row = Row(
            task_id=task_id,
            last_id=task.task.task_id,
            queue=task.origin.task.queue,
            title=titles[task_id],
            status=task.status,
            commit=verdict.commit,
            cost_usd=sum(filter(None, costs[task_id])),
            unpriced=costs[task_id].count(None),
            worth_reading=landed.worth_reading if landed and verdict.commit else (),
            needs_you=task.state.needs_user,
            detail=redact(verdict.detail or step.detail),
            commands=step.commands,
            branch=verdict.moved_to or _own_branch(task),
            evidence=landed.evidence if landed else "",
            remarks=landed.remarks if landed else (),
        )
        if verdict.detail:
            row = structs.replace(row, status=verdict.status, commands={RUN_AGAIN: next_steps.redo(task)})
        rows.append(row)
    return rows


def titles_of(store: Tessera, tasks: Sequence[UserTask]) -> dict[str, str]:
    """Return the short title of each task, by the change's id."""
    titles = {task.change_id: task.title for task in tasks}
    for queue in {task.origin.task.queue for task in tasks}:
        for page in all_pages(store.tasks, queue, limit=PAGE_MAX):
            for task in (task for task in page.tasks if task.task_id in titles):
                title = title_of(titles[task.task_id], task.brief) or task.task_id
                titles[task.task_id] = with_id(title, task)
    return titles


def costs_of(store: Tessera, tasks: Sequence[UserTask]) -> dict[str, list[float | None]]:
    """Return the cost of each agent run in all rounds of each task, by the change's id."""
    costs: dict[str, list[float | None]] = {task.change_id: [] for task in tasks}
    started = (task for task in tasks if task.task.attempts or len(task.task_ids) > 1)
    owners = {task_id: task.change_id for task in started for task_id in task.task_ids}
    for task_id in owners if len(owners) <= _READ_SINGLY_MAX else [None]:  # None lists the jobs of all tasks
        with suppress(NotFound):  # retention has just removed it
            for page in all_pages(store.jobs, task_id, limit=PAGE_MAX):
                for job in (job for job in page.jobs if job.task_id in owners):
                    costs[owners[job.task_id]].append(job.cost_usd)
    return costs


def _totals(store: Tessera, queue: str, rows: Sequence[Row], since: str | None) -> Totals:
    counts = Counter(row.status for row in rows if row.queue == queue)
    used = spent_on(store, queue, since)
    has_costs = bool(used.usd or used.unpriced or store.costs(queue).looked)
    return Totals(dict(counts), used.usd, used.unpriced, used.tokens, has_costs)


class NextStep(Struct, frozen=True):
    """What holds a task up, and the commands that deal with it, by purpose."""

    detail: str = ""
    commands: dict[str, str] = {}


class NextSteps:
    """Explains why tasks have not landed, and chooses the commands with which the user can continue them."""

    def __init__(self, store: Tessera, advice: Advice) -> None:
        self._store = store
        self._command = advice.command
        self._blockages: dict[str, NextStep] = {}  # by question

    def of(self, task: UserTask) -> NextStep:
        """Return a task's next step, which is empty if nothing holds the task up."""
        step = NextStep()
        if task.status in (Status.FAILED, Status.REJECTED):
            step = self._failure(task)
        elif task.blockage:
            step = self._blockage(task.blockage)
        elif task.status is Status.BLOCKED:
            first_line, _, details = task.reason.partition("\n")  # the first line names the task
            is_retried = task.task.queue == TEAM_QUEUE  # by the supervisor, which stays
            commands = {} if is_retried else {RESTART: self._command("up", "--drain")}
            step = NextStep(details.rpartition("\n")[0] or first_line, commands)
        elif (asked := task.state.question) and kind_of(asked) is None:
            step = self._question(asked)
        if link := task.pull_request:
            return NextStep(f"{step.detail}\n{link}".lstrip(), step.commands)
        return step

    def redo(self, task: UserTask) -> str:
        """Return the command that runs a finished task again. A call is repeated with its workflow."""
        if task.origin.task.kind == CALL_KIND and (workflow := task.origin.task.parent_id):
            return self._command("retry", workflow, "--copy")
        return self._command("retry", task.change_id, "-m", "Do it again.")

    def _failure(self, task: UserTask) -> NextStep:
        change_id = task.change.change_id
        detail = f"could not land: {task.reason}" if task.change.phase is Phase.LANDING else task.reason
        if task.status is Status.REJECTED:
            redo = self._command("retry", task.change_id, "-m", "COMMENT")
            return NextStep(detail, {} if task.origin.task.kind == CALL_KIND else {"To send it back": redo})
        logs = self._command("logs", change_id)
        retry = self._command("retry", change_id)
        return NextStep(detail, {"To see why": logs, "To try again": retry})

    def _blockage(self, blockage: blocked.Blockage) -> NextStep:
        asked = blockage.question
        if asked.question_id not in self._blockages:
            commands = {"To unblock": self._command(*blockage.fix)} if blockage.dependency.retry_id else {}
            which = "the first" if len(blockage.task_ids) > 1 else "it"
            drop = self._command("tasks", "cancel", asked.task_id, "--reason", "dropped")
            commands[f"To start {which} anyway"] = self._command("answer", asked.task_id, RUN)
            commands[f"To drop {which}"] = drop
            detail = blocked.describe(self._store, blockage.dependency)
            self._blockages[asked.question_id] = NextStep(detail, commands)
        return self._blockages[asked.question_id]

    def _question(self, asked: Question) -> NextStep:
        if task_id := review_questions.task_of(asked.purpose, asked.subject):
            detail = "needs review"
            commands = {"To review it": self._command("answer", task_id)}
        elif task_id := acceptance.task_of(asked.purpose, asked.subject):
            detail = (
                f"needs acceptance: {asked.question}\n"
                "Tasks that you add with `report=true` at the end of their line need no acceptance."
            )
            commands = {
                "To accept it (or answer refuse)": self._command("answer", task_id, acceptance.ACCEPT),
                "To send it back": self._command("retry", task_id, "-m", "COMMENT"),
            }
        elif asked.purpose in ("budget", "landing", "permission"):
            detail = asked.question
            commands = {"To allow it (or answer refuse)": self._command("answer", asked.task_id, ALLOW)}
        else:
            detail = asked.question
            commands = {"To answer": self._command("answer", asked.task_id, "ANSWER")}
        return NextStep(detail, commands)
