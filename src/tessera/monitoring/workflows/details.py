"""Load titles, errors and timelines for just those tasks of a workflow that the web UI displays.

A timeline is a list of *phases*: the periods in which a task ran or waited, rebuilt from the event log. A
`Member` is one task of the workflow, and its `serial` is its row id.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from typing import Final

from msgspec import Struct

from tessera.access.grants import Caller
from tessera.core.canonical_json import json_text
from tessera.core.names import EVENT_TYPES
from tessera.core.runtime import Runtime
from tessera.monitoring.workflows.members import FINISHED, Member, state_of
from tessera.monitoring.workflows.rows import LeaseCostRow, StepOutline, TransitionRow
from tessera.queue.lifecycle import handover
from tessera.queue.state import tasks
from tessera.queue.state.event_log import first_event_at
from tessera.storage.port import Transaction

EVENTS_SEARCHED_MAX: Final = 200_000
TRANSITIONS_MAX: Final = 5_000
STEPS_MAX: Final = 5_000
# The phase that each event begins. An empty name ends the task.
_BEGINS: Final = {
    "enqueued": "queued", "requeued": "queued", "claimed": "attempt", "retry_scheduled": "backoff",
    "released": "delay", "parked": "input", "split": "children", "parent_ready": "queued",
    "dependencies_met": "queued", "resumed": "queued", "park_expired": "queued", "submitted": "",
    "dead_lettered": "", "cancelled": "", "held_back": "queued",
}  # fmt: skip
# The phases that a task can be in for each state. A finished task is in none.
_EXPECTED: Final = {
    "ready": ("queued", "backoff", "delay", "timer", "messages", "budget", "limit"),
    "leased": ("attempt",),
    "parked": ("input",),
    "waiting": ("children", "queued", "delay", "timer", "messages", "budget", "limit"),
}
# The events that reveal what the phase before them was waiting for.
_ENDS_WAIT: Final = {"dependencies_met": "dependencies", "parent_ready": "children"}


class AskDetails(Struct, frozen=True):
    """A request for the titles and timelines of the workflow tasks that a page displays.

    Permissions are not checked again, so the tasks must come from a `Workflow` loaded by the requesting user.

    Attributes:
        named: The tasks that need a title.
        timed: The tasks that also need a timeline of their attempts and waits.
    """

    named: Sequence[Member]
    timed: Sequence[Member]


class Details(Struct, frozen=True):
    """Display details for the tasks on a workflow page, keyed by internal task id.

    Attributes:
        titles: Each task's title.
        remarks: Each task's question, cancellation reason or error.
        phases: Each task's timeline of attempts and waits.
    """

    titles: dict[int, str]
    remarks: dict[int, str]
    phases: dict[int, list[Phase]]

    def title(self, member: Member) -> str:
        """Return a task's title, or its kind if it has none."""
        return self.titles.get(member.serial) or member.kind


class AskHistory(Struct, frozen=True):
    """A request for a task's history. Only steps numbered higher than `after` are included."""

    task_id: str
    after: int = 0


class History(Struct, frozen=True):
    """One task's history: its timeline, its steps and its costs.

    `phases` lists the periods in which the task ran or waited. `costs` maps a lease's fencing token to the
    cost of the LLM calls made under that lease.
    """

    phases: list[Phase]
    steps: list[StepOutline]
    has_more_steps: bool
    costs: dict[int, LeaseCostRow]


def details(tx: Transaction, runtime: Runtime, caller: Caller, request: AskDetails) -> Details:
    """Return the titles, timelines and remarks (such as errors) of the requested tasks.

    An API key that is limited to one tenant gets no titles, because a title can quote task input that the key
    may not read.
    """
    serials = sorted({member.serial for member in (*request.named, *request.timed)})
    remarks = tx.all("workflow_remarks", serials=json_text(serials))
    return Details(
        titles=handover.titles_of(tx, serials) if caller.workspace_id is None else {},
        remarks={row.serial: row.text for row in remarks if row.text},
        phases=_read_timelines(tx, request.timed) if request.timed else {},
    )


def history(tx: Transaction, runtime: Runtime, caller: Caller, request: AskHistory) -> History:
    """Return a task's timeline, steps and costs. Steps are included only if the caller may read them."""
    task = tasks.readable_task(tx, caller, request.task_id)
    steps = []
    if tasks.shows_brief(caller, task):
        steps = tx.all("step_outlines", serial=task.serial, after=request.after, limit=STEPS_MAX + 1)
    state = state_of(task)
    member = Member(
        task.serial, task.task_id, task.kind, state, task.created_at, task.updated_at, first_created_at=0
    )
    return History(
        phases=_read_timelines(tx, [member])[task.serial],
        steps=steps[:STEPS_MAX],
        has_more_steps=len(steps) > STEPS_MAX,
        costs={row.fencing_token: row for row in tx.all("lease_costs", serial=task.serial)},
    )


def _read_timelines(tx: Transaction, members: Sequence[Member]) -> dict[int, list[Phase]]:
    last = tx.one("last_seq").value or 0
    rows = tx.all(
        "transitions_of",
        first=first_event_at(tx, min(member.created_at for member in members), last),
        until=first_event_at(tx, max(member.updated_at for member in members) + 1, last),
        searched=EVENTS_SEARCHED_MAX,
        heartbeat=EVENT_TYPES.index("heartbeat"),
        released=EVENT_TYPES.index("released"),
        task_ids=json_text([member.task_id for member in members]),
        limit=TRANSITIONS_MAX,
    )
    by_task = defaultdict(list)
    for row in rows:
        by_task[row.task_id].append(row)
    return {member.serial: phases(member, by_task[member.task_id], tx.now) for member in members}


class Phase(Struct):
    """One period in a task's timeline: an attempt or a wait, with times in microseconds.

    `ended_by` is the type of the event that ended the phase, or empty if the phase continues. `kind` is
    "unknown" if the period's events are unavailable: they were deleted, or the event log is too long to
    search in full.
    """

    kind: str
    start: int
    end: int
    ended_by: str = ""
    worker: str | None = None
    tokens: list[int] = []  # an attempt has a new fencing token after each renewal


def phases(task: Member, events: Sequence[TransitionRow], now: int) -> list[Phase]:
    """Build a task's timeline of attempts and waits from its events, oldest first."""
    timeline: list[Phase] = []
    current: Phase | None = Phase("unknown", task.created_at, now)
    for event in events:
        name = EVENT_TYPES[event.type]
        if current and name == "renewed" and event.fencing_token:
            current.tokens.append(event.fencing_token)
        elif current and name == "lease_lapsed":
            current.ended_by = name
        elif name in _BEGINS:
            if current and (current.kind != "unknown" or event.at > current.start):
                current.end = event.at
                current.ended_by = current.ended_by or name
                current.kind = _ENDS_WAIT.get(name, current.kind)
                timeline.append(current)
            elif timeline and timeline[-1].ended_by == "submitted":  # the result was a failure
                timeline[-1].ended_by = name
            kind = _BEGINS[name]
            tokens = [event.fencing_token or 0] if name == "claimed" else []
            current = (
                Phase(event.waits_for or kind, event.at, now, worker=event.worker, tokens=tokens)
                if kind
                else None
            )
    if current is not None:
        if current.kind not in _EXPECTED.get("leased" if task.question_id else task.state, ()):
            current.kind = "unknown"
        elif task.waits_for:  # the events of earlier versions lack it
            current.kind = task.waits_for
        elif task.state == "waiting" and current.kind == "queued":
            current.kind = "dependencies"
        if task.state in FINISHED:
            current.end = task.updated_at
        timeline.append(current)
    return timeline
