"""Find out whether a task that another task depends on is unfinished, failed or merged.

This reduces the status from `tessera.changes.chains` to what a dependent task needs to know.

A dependency's own state is not enough, because other tasks continue its work: its retries, a new task
whenever the work is sent back to an agent, and the *landing*, which merges its branch. `resolve` follows them
to the newest one.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from enum import Enum, auto
from typing import Final

from tessera.changes import stored
from tessera.changes.calls import call_in
from tessera.changes.chains import STOPPED, Status
from tessera.changes.names import JOIN_KIND
from tessera.core.names import CALL_KIND
from tessera.landing.lifecycle import team_tasks
from tessera.landing.lifecycle.work import stored_output
from tessera.library import Tessera
from tessera.queue.models import Lease, Outcome, TaskView

UNLANDED: Final = "unlanded"  # in a join's output: the ids of the dependencies whose work had not landed


class State(Enum):
    """The state of a task that another task depends on. `LANDED` means that its branch was merged."""

    LANDED = auto()
    DONE = auto()  # with nothing to merge, or without a landing
    LANDING = auto()  # or waiting to be accepted
    UNFINISHED = auto()  # it was requeued or sent back
    FAILED = auto()


_FINAL: Final = {
    Status.LANDED: State.LANDED,
    **dict.fromkeys((Status.UNCHANGED, Status.RETURNED), State.DONE),
    **dict.fromkeys(STOPPED, State.FAILED),
}
_FAILURES: Final = {"dead": "failed", "cancelled": "was cancelled"}
_LANDING_FAILURES: Final = {
    "dead": "could not land",
    "cancelled": "had its landing cancelled",
    "done": "a person refused to land",
}


@dataclass(frozen=True)
class Dependency:
    """The current state of a task that another task depends on."""

    task_id: str  # as the dependent names it
    state: State
    task: TaskView | None = None  # the latest requeue or send-back; None if it cannot be read
    landing: TaskView | None = None
    failure: str = ""  # completes "which …"
    outcome: stored.Outcome | None = None  # of the landing
    has_expired: bool = False  # retention has removed the landing or its outcome, so it may have landed
    landed: stored.Landed | None = None  # its newest commit, unless that record has expired

    @property
    def deciding(self) -> TaskView | None:
        """The task that determines this dependency's state: its merge task if any, otherwise `task`."""
        return self.landing or self.task

    @property
    def retry_id(self) -> str | None:
        """The id to pass to `tessera retry` if this dependency has failed.

        None if a retry is not possible, as when a person refused the merge.
        """
        if self.deciding is None:
            return self.task_id
        return None if self.deciding.state == "done" else self.deciding.task_id


def resolve(store: Tessera, task_id: str) -> Dependency | None:
    """Return the state of a dependency, or None if it was removed or the API key cannot read it."""
    chain = team_tasks.needed_chain(store, task_id)
    if chain is None:
        return None
    state = _FINAL.get(chain.status, State.LANDING if chain.landing else State.UNFINISHED)
    failure = (
        (_LANDING_FAILURES if chain.landing else _FAILURES)[chain.last.state] if state is State.FAILED else ""
    )
    if state is State.DONE and call_in(chain.tasks[-1].brief).change:
        state = State.FAILED
        failure = "changed nothing"
    return Dependency(
        task_id,
        state,
        chain.tasks[-1],
        chain.landing,
        failure,
        chain.outcome,
        chain.has_expired,
        chain.landed,
    )


def final_landing(store: Tessera, work: Dependency) -> Dependency | None:
    """Return `work` if it has landed. If its subtasks delivered all of it, return the last one to land."""
    if work.state is not State.DONE or work.task is None:
        return work if work.state is State.LANDED else None
    descendants = list(subtasks(store, work.task))
    if any(subtask.state not in (State.LANDED, State.DONE) for subtask in descendants):
        return None
    landed = {
        subtask.landing.updated_at: subtask
        for subtask in descendants
        if subtask.landing and subtask.state is State.LANDED
    }
    return landed[max(landed)] if landed else None


def subtasks(store: Tessera, task: TaskView) -> Iterator[Dependency]:
    """Yield the current state of each subtask of `task`.

    Recurse into the subtasks that finished with nothing to merge, since their own subtasks may have done the
    work.
    """
    for member in team_tasks.lineage_of(store, task):
        for subtask in filter(None, (resolve(store, child) for child in member.children)):
            yield subtask
            if subtask.state is State.DONE and subtask.task:
                yield from subtasks(store, subtask.task)


def landed_with(store: Tessera, task: TaskView) -> set[str]:
    """Return the ids of the tasks whose work lands with `task`: its lineage, and the subtasks of a call."""
    lineage = (each.task_id for each in team_tasks.lineage_of(store, task))
    parts = (each.task_id for each in subtasks(store, task)) if task.kind == CALL_KIND else ()
    return {*team_tasks.attempts_of(task), *lineage, *parts}


def of_lease(store: Tessera, lease: Lease) -> list[Dependency]:
    """Return the current state of each dependency of the leased task.

    A dependency may be a join task, which only groups other tasks. The result then also includes the group's
    members that were still unmerged when the join task finished.
    """
    states = {outcome.task_id: outcome.state for outcome in lease.dependencies}
    dependencies: dict[str, Dependency] = {}

    def add(task_id: str) -> None:
        if task_id in dependencies:
            return
        failure = _FAILURES.get(states.get(task_id, ""), "")
        unreadable = Dependency(task_id, State.FAILED if failure else State.DONE, failure=failure)
        dependencies[task_id] = dependency = resolve(store, task_id) or unreadable
        if is_join(dependency) and dependency.state is State.DONE:
            assert dependency.task is not None
            for member in (stored_output(store, dependency.task.task_id) or {}).get(UNLANDED, ()):
                add(member)

    for task_id in states:
        add(task_id)
    return list(dependencies.values())


def is_join(dependency: Dependency) -> bool:
    """Return True if `dependency` is a join task: a placeholder that only waits for other tasks."""
    return dependency.task is not None and dependency.task.kind == JOIN_KIND


def results(store: Tessera, lease: Lease) -> Iterator[Outcome]:
    """Yield the latest result of each dependency of the leased task.

    `Outcome.output` is None if the dependency failed or could not be merged.
    """
    from_lease = {outcome.task_id: outcome for outcome in lease.dependencies}
    # Competing attempts all lead to the same task.
    distinct = {(each.task or each).task_id: each for each in of_lease(store, lease)}
    for dependency in distinct.values():
        task = dependency.task
        if task is None:
            if dependency.task_id in from_lease:
                yield from_lease[dependency.task_id]
        elif not is_join(dependency):
            has_output = task.state == "done" and dependency.state is not State.FAILED
            output = stored_output(store, task.task_id) if has_output else None
            if output and isinstance(dependency.outcome, stored.Accepted):  # its commits never land
                output = {"answer": output.get("answer"), "branch": None}
            state = "not landed" if task.state == "done" and not has_output else task.state
            yield Outcome(task.task_id, task.kind, state, output, None, None)


def subtask_results(store: Tessera, lease: Lease) -> Iterator[Outcome]:
    """Yield the result of each subtask. `Outcome.output` is None if the subtask's merge failed."""
    for child in lease.children:
        subtask = resolve(store, child.task_id) if child.state == "done" else None
        has_failed = subtask is not None and subtask.state is State.FAILED
        yield Outcome(child.task_id, child.kind, "not landed", None, None, None) if has_failed else child
