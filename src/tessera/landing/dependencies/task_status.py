"""Read the state of every coding task in a team's queue, through the API of a local or remote store.

What the user sees as one task is a `Chain` of stored tasks: the original, its retries, a *round* for each
time that the work went back to an agent, and the *landings*, which are the tasks that merge its branch.

This module collects the facts, including those that only the merge queue understands: failed dependencies and
pull requests. `tessera.changes.state` decides what they mean. To keep polling cheap, it reads a landing's
checkpoint only if that may wait for a pull request.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Iterable
from dataclasses import dataclass, replace
from functools import cached_property

from tessera.changes import stored
from tessera.changes.chains import UNFINISHED, Chain, Status
from tessera.changes.lookups import chains_in
from tessera.changes.names import LANDING_QUEUE_SUFFIX, original_id
from tessera.changes.state import Facts, State, state_of, tally
from tessera.core.grouping import group_by
from tessera.core.limits import PAGE_MAX
from tessera.core.paging import all_items
from tessera.landing.dependencies import blocked
from tessera.landing.lifecycle import pull_request_state
from tessera.library import Tessera
from tessera.models import FoundTask


@dataclass(frozen=True)
class UserTask:
    """A task as the user sees it: the original task together with its retries, rounds and landings."""

    chain: Chain[FoundTask]
    facts: Facts
    blockage: blocked.Blockage | None = None  # set if a failed dependency blocks it
    pull_request: pull_request_state.Link | None = None  # only while it is open

    @cached_property
    def state(self) -> State:
        """Where the work is, and whether it needs the user."""
        return state_of(self.chain, self.facts)

    @property
    def status(self) -> Status:
        """How its newest round stands."""
        return self.state.status

    @cached_property
    def task_ids(self) -> list[str]:
        """The ids of the original task, its requeues and its later rounds."""
        return [task.task_id for task in self.chain.tasks]

    @property
    def first(self) -> FoundTask:
        """The original task."""
        return self.chain.tasks[0]

    @property
    def last(self) -> FoundTask:
        """The task or landing that decides the status."""
        return self.chain.last

    @property
    def landed(self) -> stored.Landed | None:
        """Where the work has landed, if it has."""
        return self.chain.landed

    @property
    def reason(self) -> str:
        """Why it failed or was rejected, or the problem that blocks it."""
        if self.status is Status.BLOCKED and self.facts.problem and not self.blockage:
            return self.facts.problem.question
        return "" if self.facts.is_withdrawn else self.chain.reason

    @property
    def own_id(self) -> str:
        """The id for commands: the original's, or that of its newest retry if it has stopped itself."""
        if self.first.state == "done":
            return self.task_ids[0]
        retries = [each for each in self.task_ids if original_id(each) == each]
        return (retries or self.task_ids)[-1]

    def with_pull_request(self, link: pull_request_state.Link) -> UserTask:
        """Return this task with its pull request, which may be what it waits for."""
        record = stored.Record("", link.number, link.url)
        saved = stored.Checkpoint(pull_request=stored.Publication(record, link.waiting_for))
        return replace(self, facts=replace(self.facts, checkpoint=saved), pull_request=link)


def of_queue(store: Tessera, queue: str) -> list[UserTask]:
    """Return each of the user's tasks in `queue`, oldest first."""
    landing_queue = queue + LANDING_QUEUE_SUFFIX
    queues = (queue, landing_queue)
    chains = chains_in(store, queue)
    open_questions = (
        each for name in queues for each in all_items(store.questions, queue=name, open=True, limit=PAGE_MAX)
    )
    questions = group_by(open_questions, lambda each: each.task_id)
    links = {task.task_id: state.link for task, state in pull_request_state.waiting(store, landing_queue)}
    blockages = {task_id: each for each in blocked.read(store, queues) for task_id in each.task_ids}
    postponed = _awaiting_landings(store, queue, chains)

    user_tasks = []
    for chain in chains:
        last_id = chain.last.task_id
        facts = Facts(
            questions=questions.get(last_id, ()),
            wait_reason=chain.last.wait_reason,
            awaits_dependency=last_id in postponed,
            has_failed_dependency=last_id in blockages,
        )
        task = UserTask(chain, facts, blockages.get(last_id))
        link = links.get(last_id)
        user_tasks.append(task.with_pull_request(link) if link else task)
    return user_tasks


def tally_tasks(tasks: Iterable[UserTask]) -> str:
    """Return the number of tasks with each status, such as "3 landed, 1 failed"."""
    return tally(Counter(task.state.shown_status for task in tasks))


def is_success(tasks: Iterable[UserTask], listed: Container[str], since: str) -> bool:
    """Return True if a run that began at `since` has succeeded. `listed` has the tasks of its plan.

    An earlier failure counts while it is listed. A rejection counts only in the run in which it happens.
    """
    for task in tasks:
        is_recent = task.last.updated_at >= since
        if task.status in UNFINISHED or (is_recent and task.status in (Status.FAILED, Status.REJECTED)):
            return False
        if task.status is Status.FAILED and task.task_ids[0] in listed:
            return False
    return True


def _awaiting_landings(store: Tessera, queue: str, chains: list[Chain[FoundTask]]) -> set[str]:
    """Return the ids of the ready tasks that need work which has yet to land."""
    continued = (chain for chain in chains if not chain.has_ended and chain.last is not chain.tasks[0])
    pending = {task.task_id for chain in continued for task in chain.tasks}
    ready = all_items(store.tasks, queue, "ready", limit=PAGE_MAX) if pending else ()
    return {task.task_id for task in ready if not pending.isdisjoint(task.depends_on)}
