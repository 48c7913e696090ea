"""Find out whether a task that another task depends on is unfinished, failed or merged.

One piece of work can span several tasks, so this can take several lookups. Retries, fixes and the merge all
run as separate tasks.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from enum import Enum, auto
from typing import Final

from tessera.core.errors import Forbidden, NotFound, ScopeDenied
from tessera.library import Tessera
from tessera.plans import JOIN_KIND
from tessera.queue.models import Lease, Outcome, TaskView
from tessera.swarm.lifecycle import outcomes
from tessera.swarm.lifecycle import tasks as landing_tasks
from tessera.swarm.lifecycle.work import stored_output

UNLANDED: Final = "unlanded"  # in a join's output: the ids of the dependencies whose work had not landed


class State(Enum):
    """The state of a task that another task depends on. `LANDED` means that its branch was merged."""

    LANDED = auto()
    DONE = auto()  # without a landing
    LANDING = auto()
    UNFINISHED = auto()  # it was requeued or sent back
    FAILED = auto()


@dataclass(frozen=True)
class Dependency:
    """The current state of a task that another task depends on."""

    task_id: str  # as the dependent names it
    state: State
    task: TaskView | None = None  # the latest requeue or send-back; None if it cannot be read
    landing: TaskView | None = None
    failure: str = ""  # completes "which …"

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
    task = _latest(store, task_id)
    if task is None:
        return None
    while task.state == "done" and (again := landing_tasks.sent_back_as(store, task)):
        task = _latest(store, again.task_id) or again
    if task.state != "done":
        failure = _failure(task.state)
        return Dependency(task_id, State.FAILED if failure else State.UNFINISHED, task, failure=failure)
    landing = _latest(store, landing_tasks.landing_id(task.task_id))
    if landing is None:
        return Dependency(task_id, State.DONE, task)
    if _failure(landing.state):
        failure = "could not land" if landing.state == "dead" else "had its landing cancelled"
        return Dependency(task_id, State.FAILED, task, landing, failure)
    if landing.state != "done":
        return Dependency(task_id, State.LANDING, task, landing)
    outcome = outcomes.parse(stored_output(store, landing.task_id))
    if isinstance(outcome, outcomes.Refused):
        return Dependency(task_id, State.FAILED, task, landing, "a person refused to land")
    if isinstance(outcome, outcomes.SentBack) and landing_tasks.sent_back_as(store, task):
        return resolve(store, task_id)  # it was sent back between the reads above
    return Dependency(task_id, State.LANDED, task, landing)


def landing_of(store: Tessera, dependency: Dependency) -> outcomes.Landed | None:
    """Return where a dependency has landed. Return None if it has not, or if that record has expired."""
    if dependency.state is not State.LANDED or dependency.landing is None:
        return None
    outcome = outcomes.parse(stored_output(store, dependency.landing.task_id))
    return outcome if isinstance(outcome, outcomes.Landed) else None


def of_lease(store: Tessera, lease: Lease) -> list[Dependency]:
    """Return the current state of each dependency of the leased task.

    A dependency may be a join task, which only groups other tasks. The result then also includes the group's
    members that were still unmerged when the join task finished.
    """
    states = {given.task_id: given.state for given in lease.dependencies}
    found: dict[str, Dependency] = {}

    def add(task_id: str) -> None:
        if task_id in found:
            return
        failure = _failure(states.get(task_id, "done"))
        unreadable = Dependency(task_id, State.FAILED if failure else State.DONE, failure=failure)
        found[task_id] = dependency = resolve(store, task_id) or unreadable
        if is_join(dependency) and dependency.state is State.DONE:
            assert dependency.task is not None
            for member in (stored_output(store, dependency.task.task_id) or {}).get(UNLANDED, ()):
                add(member)

    for task_id in states:
        add(task_id)
    return list(found.values())


def is_join(dependency: Dependency) -> bool:
    """Return True if `dependency` is a join task: a placeholder that only waits for other tasks."""
    return dependency.task is not None and dependency.task.kind == JOIN_KIND


def results(store: Tessera, lease: Lease) -> Iterator[Outcome]:
    """Yield the latest result of each dependency of the leased task.

    `Outcome.output` is None if the dependency failed or could not be merged.
    """
    given = {outcome.task_id: outcome for outcome in lease.dependencies}
    for dependency in of_lease(store, lease):
        task = dependency.task
        if task is None:
            if dependency.task_id in given:
                yield given[dependency.task_id]
        elif not is_join(dependency):
            has_output = task.state == "done" and dependency.state is not State.FAILED
            output = stored_output(store, task.task_id) if has_output else None
            state = "not landed" if task.state == "done" and not has_output else task.state
            yield Outcome(task.task_id, task.kind, state, output, None, None)


def subtask_results(store: Tessera, lease: Lease) -> Iterator[Outcome]:
    """Yield the result of each subtask. `Outcome.output` is None if the subtask's merge failed."""
    for child in lease.children:
        subtask = resolve(store, child.task_id) if child.state == "done" else None
        has_failed = subtask is not None and subtask.state is State.FAILED
        yield Outcome(child.task_id, child.kind, "not landed", None, None, None) if has_failed else child


def _latest(store: Tessera, task_id: str) -> TaskView | None:
    try:
        return store.task(task_id, follow=True)
    except (Forbidden, NotFound, ScopeDenied):
        return None


def _failure(state: str) -> str:
    return {"dead": "failed", "cancelled": "was cancelled"}.get(state, "")
