"""Decide whether a claimed task may start, if it was interrupted or has the mark of `tessera.core.needs`.

A lease's dependencies can be out of date: a retry does not relink a step that is already queued, and work
that a swarm has done may still have to land.
"""

from __future__ import annotations

from typing import Final

import msgspec

from tessera.core import needs
from tessera.core.errors import Forbidden, NotFound, RateLimited, ScopeDenied, Unavailable
from tessera.core.purposes import FOR_SENDER, INTERRUPTED_AT
from tessera.features.queue.models import Lease, Outcome, Result, TaskView
from tessera.features.user_tasks.chains import Chain, Status, follow
from tessera.features.user_tasks.names import derived_id
from tessera.features.user_tasks.related_tasks import Lookups
from tessera.library import Tessera
from tessera.worker.outcomes import Park, Release

POSTPONE_SECONDS: Final = 5  # doubles with each claim, because a claim may cost a joined agent a turn
POSTPONE_SECONDS_MAX: Final = 300
_CHOICE: Final = f'Answer "{needs.RUN}" to start this step anyway, or cancel it.'


def check(store: Tessera, lease: Lease) -> list[Outcome] | Park | Release:
    """Return the current results of a step's dependencies if it may start, or else how to hold it back."""
    if lease.attempts > 1 and (hold := _interruption(store, lease)):
        return hold
    if lease.parent_id is not None or not needs.count(lease.labels):  # version 0.7 marks children too
        return lease.dependencies
    seconds = min(POSTPONE_SECONDS << (lease.attempts - 1), POSTPONE_SECONDS_MAX)
    postponed = Release(seconds, reason="it needs a task that has not finished")
    try:
        found = [_current(store, given) or postponed for given in lease.dependencies]
    except (Unavailable, RateLimited):
        return Release(POSTPONE_SECONDS, reason="the tasks that it needs could not be read")
    questions = [each for each in found if isinstance(each, Park)]
    if len(found) < needs.count(lease.labels):
        questions.append(_in_doubt("a task that is not in this store"))
    # Compared as JSON, because an MCP server's leases are not decoded.
    answers = [msgspec.json.encode(each.input) for each in lease.inputs]
    if questions and msgspec.json.encode(needs.RUN) not in answers:
        return questions[0]
    if postponed in found:
        return postponed
    pairs = zip(found, lease.dependencies, strict=True)
    return [each if isinstance(each, Outcome) else given for each, given in pairs]


def unless_held(store: Tessera, lease: Lease) -> Lease | None:
    """Return a step's lease, with current results, if it may start. Otherwise end the lease."""
    match check(store, lease):
        case Park() as question:
            store.park(lease.task_id, lease.fencing_token, **msgspec.structs.asdict(question))
        case Release(delay_seconds):
            store.release(lease.task_id, lease.fencing_token, delay_seconds)
        case results:
            return msgspec.structs.replace(lease, dependencies=results)
    return None


def _interruption(store: Tessera, lease: Lease) -> Park | Release | None:
    """Return how to hold back a task if the user has interrupted its agent, and has not decided since."""
    try:
        handover = lease.handover or store.handover(lease.task_id)
    except (Forbidden, NotFound, ScopeDenied):  # the API key may claim the task, but not read it
        return None
    except (Unavailable, RateLimited):
        return Release(POSTPONE_SECONDS, reason="its questions could not be read")
    asked = [each for each in handover.questions if INTERRUPTED_AT in each.subject]
    if not asked or asked[-1].answered_at:
        return None
    return Park(asked[-1].question, None, {}, "session", asked[-1].subject)


def _current(store: Tessera, given: Outcome) -> Outcome | Park | None:
    """Return a dependency's result, a question if it did not succeed, or None if it is unfinished."""
    hidden: set[str] = set()

    def read(task_id: str, is_followed: bool) -> TaskView:
        try:
            return store.task(task_id, follow=is_followed)
        except (Forbidden, ScopeDenied):
            hidden.add(task_id)
            raise

    records = Lookups(read, lambda task_id: (result := _result(store, task_id)) and result.output)
    chain = follow(records, given.task_id)
    if chain is None:  # the API key may claim the step, but not read this task
        records.lineage(derived_id("land", given.task_id))  # if there is a landing, it is hidden too
        is_done = given.state == "done" and hidden <= {given.task_id}
        return given if is_done else _in_doubt(f"{given.task_id}, whose success its worker cannot confirm")
    if chain.status in (Status.FAILED, Status.DISMISSED, Status.CANCELLED):
        return _about_failure(store, given.task_id, chain)
    if hidden or chain.has_expired:
        return _in_doubt(f"{given.task_id}, but its worker cannot tell whether that has landed")
    if chain.status in (Status.TO_DO, Status.WAITING):
        return None
    task = chain.tasks[-1]
    if (task.task_id, "done") == (given.task_id, given.state):
        return given
    result = _result(store, task.task_id)
    stored = (result.output, result.sha256, result.result_id) if result else (None, None, None)
    return Outcome(task.task_id, task.kind, task.state, *stored)


def _about_failure(store: Tessera, task_id: str, chain: Chain[TaskView]) -> Park:
    last = chain.last
    failure = "did not land" if chain.landing else "failed" if last.state == "dead" else "was cancelled"
    retry = (
        f" It starts by itself if `tessera retry {last.task_id}` succeeds." if last.state != "done" else ""
    )
    question = (
        f'This step needs "{store.handover(task_id).title}" ({task_id}), which {failure}. {_CHOICE}{retry}'
    )
    return Park(question, None, needs.ANSWER_SCHEMA, "dependency", {"task": task_id, **FOR_SENDER})


def _in_doubt(needed: str) -> Park:
    """Return an ordinary question. One about a dependency could be resumed by a swarm again and again."""
    question = f'This step needs {needed}. {_CHOICE} To check again, answer "{needs.RECHECK}".'
    return Park(question, None, needs.ANSWER_SCHEMA)


def _result(store: Tessera, task_id: str) -> Result | None:
    return next((each for each in store.results(task_id) if each.ok), None)
