"""Read a chain of tasks from version 0.9 or earlier, and compute the state of its changes.

- The user's task `ID` is the first *round*, and `againN:ID` is a further one. Its input has `_Returned`.
- A round's *landing* is `land:ID`, in the queue `QUEUE.landing`. `tick:ID` only ticks an item of a plan.
- Each of them can have retries. A round that follows a delivered one becomes a separate change.
- A workflow's calls and landings stay separate changes, so they are not followed.

The strings in this module are a stored format, and must not change.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Any, Final

import msgspec
from msgspec.structs import asdict, replace

from tessera.changes import stored
from tessera.changes.assignments import assignment_in
from tessera.changes.change import DELIVERED, RETURNED, Cause, Change, Ending, Phase, Returned, Work
from tessera.core.documents import lenient
from tessera.core.names import CALL_KIND, LANDING_KIND
from tessera.core.states import CANCELLED, DONE, ENDED, LEASED, READY
from tessera.core.task_addresses import RECIPIENT
from tessera.core.text import label_text
from tessera.core.timestamps import rfc3339
from tessera.queue.rows import TaskRow

_ID_CHARS_MAX: Final = 128
_ROUND_ID: Final = re.compile(r"again(\d{1,9}):(.+)")
_ISSUE_ID: Final = re.compile(r"(.+-issue-\d+)(?:\.(\d+))?")
_RESUMED: Final = "resumed"  # the cause of a round that only resubmits work, for a reopened pull request
_ENDING_OF_REASON: Final = {
    "Dropped, because the user has picked another attempt": Ending.DROPPED,
    "Replaced by a newer version from its plan": Ending.REPLACED,
    "Its item in the plan is no longer open": Ending.CLOSED_IN_PLAN,
    "The issue was closed or lost its label.": Ending.WITHDRAWN,
}


class _Returned(Returned, frozen=True):
    times: int = 0  # the number of the round; early releases recorded no causes
    task: str = ""  # from whose id those of later rounds are derived


@dataclass(eq=False)
class Member:
    """A task of a chain.

    Attributes:
        worker: The one that has submitted `output`.
        withdrawal: Set if its newest note about its issue says that the issue was closed.
        removed_landing: The output that retention has kept of its landing, if it has removed one.
    """

    row: TaskRow
    title: str
    brief: dict[str, Any]
    output: dict[str, Any]
    checkpoint: Any
    worker: str | None
    withdrawal: Ending | None = None
    removed_landing: dict[str, Any] | None = None

    @property
    def returned(self) -> _Returned | None:
        """Why its round was started, unless it is the first."""
        returned = lenient.convert(self.brief, _Returned, key=RETURNED)
        return returned if returned and returned.times else None


@dataclass
class Round:
    """The tasks of a round, oldest first."""

    agents: list[Member] = field(default_factory=list)
    landings: list[Member] = field(default_factory=list)

    @property
    def returned(self) -> _Returned | None:
        """Why it was started. After a `_RESUMED` round has joined it, that is still the original reason."""
        return self.agents[0].returned

    @property
    def agent(self) -> Member:
        """The task in which its agent has worked, or is to work."""
        return _current([each for each in self.agents if not _is_resumed(each)] or self.agents)

    @property
    def last(self) -> Member:
        """The task that decides how it stands."""
        agent = _current(self.agents)
        own = [each for each in self.landings if each.brief.get("task") == agent.row.task_id]
        return _current(own) if own and agent.row.state == DONE else agent

    @property
    def is_landing(self) -> bool:
        """True if its agent has submitted work to the merge queue."""
        return self.last in self.landings or _is_resumed(self.last) or self.last.removed_landing is not None

    @property
    def output(self) -> dict[str, Any]:
        """What its agent has submitted."""
        returned = self.returned
        if self.agent.output or not (returned and _is_resumed(self.agent)):
            return self.agent.output
        return {"answer": returned.summary} | {
            name: getattr(returned, name) for name in Work.__struct_fields__
        }

    @property
    def outcome(self) -> stored.Outcome | None:
        """The result of its landing, if that is known."""
        last = self.last
        if "unchanged" in last.brief and last in self.landings:  # a failed tick did not fail the change
            return stored.Accepted(None) if last.row.state in ENDED else None
        return stored.outcome_in(last.output if last in self.landings else last.removed_landing)

    @property
    def checkpoint(self) -> Any:
        """The checkpoint with which its current phase continues."""
        resumed = _current(self.agents)
        if not (_is_resumed(resumed) and resumed.returned and resumed.returned.pull_request):
            return self.last.checkpoint
        publication = msgspec.to_builtins(stored.Publication(resumed.returned.pull_request))
        return {"pull_request": publication} | (self.last.checkpoint or {})


@dataclass
class OldChange:
    """The rounds of one change, its state in the new format, and the state that its task must have."""

    rounds: list[Round]
    change: Change
    task_state: int
    cancel_reason: str | None

    @property
    def members(self) -> list[Member]:
        """All its tasks, oldest first."""
        members = (member for each in self.rounds for member in (*each.agents, *each.landings))
        return sorted(members, key=lambda member: member.row.serial)

    @property
    def unlinked(self) -> list[tuple[TaskRow, TaskRow]]:
        """Each later task that is not a retry, after the task that precedes it."""
        pairs = pairwise(member.row for member in self.members)
        return [(earlier, later) for earlier, later in pairs if later.requeued_from is None]

    @property
    def continues_in_place(self) -> bool:
        """True if its newest task can hold the change. Otherwise a new one must."""
        newest = self.rounds[-1]
        last = newest.last
        if last.row.state not in ENDED:
            return not newest.is_landing and last is self.members[-1]
        return not (self.unlinked or _is_resumed(last)) and last.row.state == self.task_state

    @property
    def output(self) -> dict[str, Any]:
        """Its result, if it is delivered."""
        change = self.change
        delivery = change.landed or stored.Accepted(change.accepted_by)
        is_known = change.phase is Phase.LANDING and (change.landed or change.ending is Ending.UNCHANGED)
        return self.rounds[-1].output | (msgspec.to_builtins(delivery) if is_known else {})


def derived_id(prefix: str, task_id: str) -> str:
    """Return an id such as `land:ID`. An id that would be too long has a hash in place of `task_id`."""
    derived = f"{prefix}:{task_id}"
    is_short = len(derived) <= _ID_CHARS_MAX
    return derived if is_short else f"{prefix}:{hashlib.sha256(task_id.encode()).hexdigest()}"


def follower_ids(member: Member) -> list[str]:
    """Return the ids that a task's landing and its next round would have."""
    task_id = member.row.task_id
    if member.row.kind in (CALL_KIND, LANDING_KIND):
        return []
    number, first = (member.returned.times, member.returned.task) if member.returned else (0, task_id)
    next_round = derived_id(f"again{number + 1}", first)
    return [derived_id("land", task_id), derived_id("tick", task_id), next_round]


def replacement_id(task_id: str) -> str:
    """Return the id that the next task of the same issue would have, or an empty string."""
    later_round = _ROUND_ID.fullmatch(task_id)
    match = _ISSUE_ID.fullmatch(later_round[2] if later_round else task_id)
    return f"{match[1]}.{int(match[2] or 1) + 1}" if match else ""


def landing_record(checkpoint: Any, returned: Returned | None) -> Any:
    """Return a landing's last checkpoint, with a mark if it has `returned` the work for its conflicts."""
    if returned is None:
        return checkpoint
    pull_request = returned.pull_request if returned.cause == Cause.PULL_REQUEST else None
    has_conflicts = returned.why.startswith(("Conflicts in ", "Conflicts with "))
    if pull_request:
        has_conflicts = pull_request.purpose == "resolve conflicts"
    return (checkpoint or {}) | {"has_conflicts": True} if has_conflicts else checkpoint


def changes_in(members: Sequence[Member]) -> list[OldChange]:
    """Return the change that a chain's tasks form, and then each follow-up."""
    if members[0].row.kind == LANDING_KIND:
        return [_of_workflow_landing(members)]
    changes: list[OldChange] = []
    rounds: list[Round] = []
    for each in _rounds(members):
        is_requested = each.returned and each.returned.cause in (Cause.REDO, Cause.TAKE_OVER)
        if rounds and is_requested and _ending(rounds[-1]) in DELIVERED:
            changes.append(_of_rounds(rounds, changes[-1] if changes else None))
            rounds = []
        rounds.append(each)
    return [*changes, _of_rounds(rounds, changes[-1] if changes else None)]


def _rounds(members: Sequence[Member]) -> Iterator[Round]:
    rounds: dict[int, Round] = {}
    round_of: dict[str, Round] = {}
    number = 0
    for member in members:
        if member.row.kind == LANDING_KIND:
            round_of.get(member.brief.get("task", ""), rounds[number]).landings.append(member)
            continue
        if member.returned and not (rounds and _is_resumed(member)):
            number = member.returned.times
        round_of[member.row.task_id] = rounds.setdefault(number, Round())
        rounds[number].agents.append(member)
    return (rounds[number] for number in sorted(rounds))


def _of_rounds(rounds: list[Round], earlier: OldChange | None) -> OldChange:
    """Convert the rounds of a change. `earlier` is the change that it follows up."""
    newest = rounds[-1]
    agent = newest.agent
    last = newest.last.row
    outcome = newest.outcome
    ending = _ending(newest)
    returned = _returned(rounds, is_follow_up=earlier is not None)
    phase = Phase.TAKEN_OVER if returned and returned.cause == Cause.TAKE_OVER else Phase.WORKING
    phase_tasks = newest.landings if newest.last in newest.landings else newest.agents
    change = Change(
        rounds[0].agents[0].row.task_id,
        assignment_in(agent.brief, agent.row.kind),
        Phase.LANDING if newest.is_landing else phase,
        len(returned.tasks) if returned and returned.tasks else len(rounds) - 1,
        work=lenient.convert({"branch": ""} | newest.output, Work),
        returned=returned,
        author=agent.output.get("author") or label_text.value_of(agent.row.labels, RECIPIENT),
        ending=ending,
        landed=outcome if isinstance(outcome, stored.Landed) else None,
        accepted_by=outcome.accepted_by if isinstance(outcome, stored.Accepted) else None,
        since=rfc3339(phase_tasks[0].row.created_at),
    )
    if earlier is not None:
        alone = replace(change.assignment, merge=replace(change.assignment.merge, attempts=()))
        change = replace(change, assignment=alone, follows=earlier.change.change_id)
        earlier.change = replace(earlier.change, followed_by=change.change_id)
    if ending in DELIVERED:
        return OldChange(rounds, change, DONE, None)
    if last.state in ENDED:
        change = replace(change, ending=newest.agents[-1].withdrawal or ending)
    if last.state == DONE:  # refused, or sent back to a round that is no longer stored
        return OldChange(rounds, change, CANCELLED, getattr(outcome, "why", "") or "It has not landed")
    return OldChange(rounds, change, READY if last.state == LEASED else last.state, last.cancel_reason)


def _of_workflow_landing(members: Sequence[Member]) -> OldChange:
    """Convert a landing whose round is a workflow's call, or has been removed by retention."""
    last = _current(members)
    outcome = stored.outcome_in(last.output)
    returned = lenient.convert(last.output, _Returned, key=RETURNED)
    change = Change(
        members[0].row.task_id,
        phase=Phase.LANDING,
        round=returned.times - 1 if returned else 0,
        returned=returned and _with_causes(returned, of_workflow=True),
        ending=(_ending_of(outcome) or Ending.KEPT) if last.row.state == DONE else None,
        landed=outcome if isinstance(outcome, stored.Landed) else None,
        source=last.brief.get("task"),
    )
    return OldChange([Round(list(members))], change, last.row.state, None)


def _ending(newest: Round) -> Ending | None:
    last = newest.last.row
    if last.state == DONE and not newest.is_landing:
        return Ending.KEPT if newest.agent.output.get("commit") else Ending.UNCHANGED
    if last.state == DONE or newest.outcome:
        return _ending_of(newest.outcome)
    return _ENDING_OF_REASON.get(last.cancel_reason or "")


def _ending_of(outcome: stored.Outcome | None) -> Ending | None:
    match outcome:
        case stored.SentBack():
            return None
        case stored.Refused():
            return Ending.REJECTED
        case stored.Accepted():
            return Ending.UNCHANGED
    return Ending.LANDED  # also if retention has removed the output; git shows whether it has


def _returned(rounds: list[Round], *, is_follow_up: bool) -> Returned | None:
    old = rounds[-1].returned
    if old is None:
        return None
    returned = _with_causes(old, of_workflow=rounds[-1].agent.row.kind == CALL_KIND)
    return replace(returned, causes=returned.causes[-len(rounds) :]) if is_follow_up else returned


def _with_causes(old: _Returned, *, of_workflow: bool) -> Returned:
    fields = {name: value for name, value in asdict(old).items() if name in Returned.__struct_fields__}
    unrecorded = (Cause.MERGE_QUEUE.value,) * (old.times - len(old.causes))
    fields["causes"] = (*unrecorded, *(cause for cause in old.causes if cause != _RESUMED))
    if of_workflow:
        fields["tasks"] = (old.task, *(derived_id(f"again{each}", old.task) for each in range(1, old.times)))
    return Returned(**fields)


def _is_resumed(member: Member) -> bool:
    return member.returned is not None and member.returned.cause == _RESUMED


def _current(retries: Sequence[Member]) -> Member:
    """Return the newest of a task's retries, unless that was cancelled after an earlier one had succeeded."""
    uncancelled = [member for member in retries if member.row.state != CANCELLED]
    is_kept = uncancelled and uncancelled[-1].row.state == DONE and retries[-1].row.requeued_from
    return uncancelled[-1] if is_kept else retries[-1]
