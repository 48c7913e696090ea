"""The operations on changes. `advance_code_change` is the only writer of their state.

It reads a change, has `transitions.py` decide, and writes the new state, the record of the round and the
action on the task in one transaction. A task's *serial* is its row number, and its *brief* is its input.

Why: docs/decisions/coding-agents.md#a-change-is-one-task
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from types import SimpleNamespace
from typing import Any, Final

import msgspec
from msgspec import Raw, Struct
from msgspec.structs import replace

from tessera.access.grants import Caller, may_start, reject_delegate, require_effect_class, sees_queue
from tessera.changes import contests, reading, records, transitions
from tessera.changes.change import DELIVERED, DROPPED_REASON, RETURNED, Cause, Change, Ending, Phase
from tessera.changes.events import Adopted, AnyEvent, Overtaken, Redirected, SentBack, Stopped, Submitted
from tessera.changes.models import AdvanceChange, Advanced, AskChanges, AskCodeChange, Changes, StoredChange
from tessera.changes.names import derived_id
from tessera.changes.reading import Found
from tessera.changes.rows import RoundRow
from tessera.changes.transitions import Action, Cancel, Finish, FollowUp, Land, RunAgent, Step
from tessera.core import needs
from tessera.core.canonical_json import canonical, json_text
from tessera.core.errors import IdempotencyConflict, InvalidRequest, InvalidState
from tessera.core.limits import OUTPUT_BYTES_MAX, REASON_BYTES_MAX, TITLE_CHARS_MAX
from tessera.core.models import NULL
from tessera.core.runtime import Runtime
from tessera.core.states import CANCELLED, DEAD, DONE, FAILED, STATE_WORDS, STATES
from tessera.core.text import label_text, text_sizes
from tessera.core.timestamps import rfc3339
from tessera.queue import submit
from tessera.queue.cancel import require_not_moving
from tessera.queue.lifecycle import dependents, endings, hand_on, handover, leases
from tessera.queue.limits import task_groups
from tessera.queue.models import Submit
from tessera.queue.rows import TaskRow
from tessera.queue.state import briefs, event_log, new_tasks, routes, tasks
from tessera.queue.state import transitions as task_transitions
from tessera.storage.port import Overdue, OverdueStep, Transaction

EVENT_BYTES_MAX: Final = 512 << 10
DIFF: Final = "diff"  # the large field of an agent's output


def code_change(tx: Transaction, runtime: Runtime, caller: Caller, request: AskCodeChange) -> StoredChange:
    """Get a change, which is a task for a coding agent, with its state and its rounds.

    The id of any of its retries also finds it.
    """
    found = _found(tx, tasks.readable_task(tx, caller, request.task_id), any_queue=request.any_queue)
    task = found.task
    if task.task_id != request.task_id:
        tasks.readable_task(tx, caller, task.task_id)
    (stored,) = reading.listed(tx, [found])
    brief = briefs.intact(tx, task) if tasks.shows_brief(caller, task) else None
    view = replace(stored.task, brief=Raw(brief.text.encode())) if brief else stored.task
    return replace(stored, task=view, rounds=[*map(records.round_in, _rounds(tx, task))])


def code_changes(tx: Transaction, runtime: Runtime, caller: Caller, request: AskChanges) -> Changes:
    """List the changes in the queues that the caller can access, oldest first."""
    queues = tasks.queue_filter(tx, caller, request.queue)
    if request.task_ids is None:
        page, cursor = reading.page(
            tx,
            queues,
            phase=request.phase,
            unfinished=request.unfinished,
            after=request.after,
            limit=request.limit,
        )
    else:
        page, cursor = _named_page(tx, caller, request)
    return Changes(
        reading.listed(tx, [found for found in page if _is_visible(tx, caller, found.task)]), cursor
    )


def advance_code_change(
    tx: Transaction, runtime: Runtime, caller: Caller, request: AdvanceChange
) -> Advanced:
    """Apply an event to a change: hand it to an agent or the merge worker, deliver it, or stop it.

    Any lease of its task ends. Repeating a request that has a fencing token changes nothing.
    """
    named = tasks.writable_task(tx, caller, request.task_id)
    token = request.fencing_token
    found = _found(tx, named, any_queue=token is not None)
    rounds = _rounds(tx, found.task if token is None else named)
    if token is None:
        _require_steerable(tx, caller, found.task, request)
    elif any(token in (row.agent_token, row.landing_token) for row in rounds):
        return _repeated(tx, runtime, caller, named, token)
    else:
        leases.require_live(tx, caller, named, token)
    if request.round not in (None, found.change.round):
        raise InvalidState(f"{found.change.change_id} has just begun another round: look at it again")
    text_sizes.check_text_size(msgspec.json.encode(request.event).decode(), "event", EVENT_BYTES_MAX)
    change, action = transitions.advance(_as_ended(found), request.event)
    if change.contest and change.ending and not isinstance(action, FollowUp):
        _require_rivals_settled(tx, caller, found, change.ending)
    return _apply(tx, runtime, caller, found, rounds, request, (change, action))


def _apply(
    tx: Transaction,
    runtime: Runtime,
    caller: Caller,
    found: Found,
    rounds: list[RoundRow],
    request: AdvanceChange,
    step: Step,
) -> Advanced:
    """Record a request's event, and perform the step that follows from it."""
    change, action = step
    keeps_rounds = isinstance(action, FollowUp) or isinstance(request.event, Adopted)
    recorded = [] if keeps_rounds else _recorded(tx, found, rounds, request, action)
    planner = _Planner(tx, runtime, caller, found, change, request.fencing_token)
    planned = planner.plan(action, {row.number: row for row in (*rounds, *recorded)})
    runtime.crash_point("advance_code_change.read")

    planned.write()
    tx.save("save_code_change", records.change_row(found.task.task_id, planned.change))
    for row in recorded:
        tx.save("save_code_round", row)
    runtime.crash_point("advance_code_change.written")
    return planned.response


def _require_rivals_settled(tx: Transaction, caller: Caller, found: Found, ending: Ending) -> None:
    """Raise `Overdue` if the end of an attempt affects its rivals. The engine then reruns the request.

    Before one lands, it takes over its rivals' dependents, and drops the rivals. Before one is stopped, it
    leaves its dependents to a rival that may still land.
    """
    own_id = found.task.task_id
    rivals = [rival for rival in contests.rivals_of(tx, found) if rival.task.state != DONE]
    steps: list[OverdueStep] = []
    if ending is Ending.LANDED:
        for rival in rivals:
            if dependents.waiting_for(tx, rival.task):
                steps.append(partial(dependents.pass_on, rival.task.task_id, own_id))
            elif rival.change.ending is not Ending.DROPPED:
                steps.append(partial(_drop, caller, rival.task.task_id))
    elif ending not in DELIVERED and dependents.waiting_for(tx, found.task):
        heirs = [rival.task.task_id for rival in rivals if rival.task.state not in FAILED]
        steps += [partial(dependents.pass_on, own_id, heir) for heir in heirs[:1]]
    if steps:
        raise Overdue(*steps)


def _drop(caller: Caller, task_id: str, tx: Transaction, runtime: Runtime) -> int:
    found = _found(tx, tasks.tasks_by_id(tx, [task_id])[task_id], any_queue=True)
    if found.task.state == DONE or found.change.ending is Ending.DROPPED:
        return 0
    request = AdvanceChange(found.task.task_id, Stopped(Ending.DROPPED, DROPPED_REASON))
    _apply(
        tx,
        runtime,
        caller,
        found,
        _rounds(tx, found.task),
        request,
        transitions.advance(found.change, request.event),
    )
    return 1


class _Planned(Struct, frozen=True):
    """The state to store, the function that writes the action, and the response."""

    change: Change
    write: Callable[[], None]
    response: Advanced


class _Planner(Struct, frozen=True):
    """Plans what a change's next state means for its task. `token` is set if the lease's holder reports."""

    tx: Transaction
    runtime: Runtime
    caller: Caller
    found: Found
    change: Change
    token: int | None

    def plan(self, action: Action, rounds: dict[int, RoundRow]) -> _Planned:
        """Read what an action needs. `rounds` already has the record of this event."""
        task = self.found.task
        match action:
            case RunAgent(recipient, is_urgent):
                return self._hand_on(hand_on.returned(self.tx, task, recipient, is_urgent=is_urgent))
            case Land(address):
                return self._hand_on(routes.routed(task, address))
            case Finish():
                outputs = [row.output for _, row in sorted(rounds.items()) if row.output]
                return self._finish(_result(self.change, outputs[-1] if outputs else "null"))
            case Cancel(reason):
                text_sizes.check_text_size(reason, "reason", REASON_BYTES_MAX)
                return self._dismiss(reason) if task.state in FAILED else self._cancel(reason)
            case FollowUp():
                return self._follow_up(action)

    def _hand_on(self, addressed: TaskRow) -> _Planned:
        task = self.found.task
        move = hand_on.HandingOn(self.tx, task, addressed, by_holder=self.token is not None)
        change = replace(self.change, since=rfc3339(self.tx.now), parks_before=task.parks)
        write = partial(move.write, self.tx, self.caller.key_id)
        return _Planned(change, write, Advanced(task.task_id, STATES[move.after.state]))

    def _finish(self, output: Raw) -> _Planned:
        task_id = self.found.task.task_id
        assert self.token is not None
        group = submit.plan(self.tx, self.runtime, [(self.caller, _submit(task_id, self.token, output))])
        (receipt,) = group.outcomes
        if isinstance(receipt, Exception):
            raise receipt
        if receipt.replayed:
            raise IdempotencyConflict(
                f"another result already has the idempotency key {receipt.idempotency_key}"
            )
        write = partial(group.write, self.tx, self.runtime)
        return _Planned(self.change, write, Advanced(task_id, STATES[DONE], receipt))

    def _cancel(self, reason: str) -> _Planned:
        task = self.found.task
        planned = endings.plan_cancellation(self.tx, [task])
        if self.token is not None:  # its worker has stopped
            locks = {serial: held for serial, held in planned.locks.items() if serial != task.serial}
            planned = replace(planned, locks=locks)
        write = partial(endings.write_cancellation, self.tx, planned, reason, self.caller.key_id)
        return _Planned(self.change, write, Advanced(task.task_id, STATES[CANCELLED]))

    def _dismiss(self, reason: str) -> _Planned:
        """Record the ending of a task that has failed or was cancelled. A failure then needs no attention."""
        task = self.found.task

        def write() -> None:
            if task.state == DEAD:
                tasks.save(self.tx, task_transitions.dismissed(task, reason))
                event_log.note(self.tx, "dismissed", task, self.caller.key_id, json_text({"dismissed": True}))

        return _Planned(self.change, write, Advanced(task.task_id, STATES[task.state]))

    def _follow_up(self, action: FollowUp) -> _Planned:
        tx = self.tx
        task = self.found.task
        brief = briefs.intact(tx, task)
        if brief is None:
            raise InvalidState("the task's stored input (`brief`) is damaged: enqueue the task again")
        task_id = self.runtime.new_id("t_")
        labels = label_text.encode(needs.without_mark(label_text.decode(task.labels)))
        source = replace(task, labels=hand_on.with_recipient(labels, action.change.author))
        title = action.title[:TITLE_CHARS_MAX] or handover.stored_titles(tx, [task.serial]).get(task.serial)
        new = new_tasks.copy_of(tx, source, task_id, brief, title)
        missing_checks = task_groups.missing_checks(tx, [new])
        first = replace(action.change, change_id=task_id)
        extension = dependents.extension(tx, task, new)

        def write() -> None:
            tasks.save(tx, task_transitions.revised(task))  # a concurrent follow-up must start again
            task_groups.enable_checks(tx, missing_checks)
            tasks.add_all(tx, [new], "enqueued", self.caller.key_id, {})
            tx.save("save_code_change", records.change_row(task_id, first))
            tx.save_any("copy_messages", [SimpleNamespace(task_id=task_id, serial=task.serial)])  # its files
            extension.write(tx)

        followed = replace(self.found.change, followed_by=task_id)
        return _Planned(followed, write, Advanced(task_id, STATES[new.state]))


def _found(tx: Transaction, task: TaskRow, *, any_queue: bool) -> Found:
    found = reading.changes_of(tx, [task], any_queue=any_queue).get(task.serial)
    if found is None:
        raise InvalidState("the task is not one for a coding agent: see `tessera tasks show`")
    return found


def _rounds(tx: Transaction, task: TaskRow) -> list[RoundRow]:
    return tx.all("code_rounds_of", serials=json_text([task.serial]))


def _is_visible(tx: Transaction, caller: Caller, task: TaskRow) -> bool:
    return tasks.is_visible(tx, caller, task) and sees_queue(caller, tasks.queue_of(tx, task).name)


def _named_page(tx: Transaction, caller: Caller, request: AskChanges) -> tuple[list[Found], int | None]:
    """Return a page of the changes that a request names, and the cursor of the next one."""
    named = tasks.tasks_by_id(tx, request.task_ids or []).values()
    changes = reading.changes_of(tx, (task for task in named if _is_visible(tx, caller, task)))
    by_origin = {found.serials[0]: found for found in changes.values()}
    matching = [
        found
        for origin, found in sorted(by_origin.items())
        if origin > request.after
        and request.queue in (None, tasks.queue_of(tx, found.task).name)
        and request.phase in (None, found.change.phase)
        and not (request.unfinished and found.task.state >= DONE)
    ]
    page = matching[: request.limit]
    return page, page[-1].serials[0] if len(matching) > len(page) else None


def _require_steerable(tx: Transaction, caller: Caller, task: TaskRow, request: AdvanceChange) -> None:
    """Raise an error unless a caller without the task's lease may apply the request's event."""
    event = request.event
    if not isinstance(event, Redirected | Overtaken | Stopped):
        raise InvalidRequest("fencing_token: missing; only the worker that holds the task reports this event")
    tasks.writable_task(tx, caller, task.task_id)
    if _names_work(event):
        reject_delegate(caller, "choose the commit of a change")
    if isinstance(event, Redirected):
        may_start(caller, task.effect)
    else:
        require_effect_class(caller, task.effect)
    if task.state in FAILED and not isinstance(event, Stopped):
        raise InvalidState(
            f"the task is {STATE_WORDS[task.state]}. To continue it: tessera retry {task.task_id}"
        )
    require_not_moving(tx, task)


def _names_work(event: AnyEvent) -> bool:
    """Return True if an event gives a change a commit that its agent has not made."""
    if isinstance(event, Redirected):
        return event.work is not None or event.cause is not Cause.REDO
    return isinstance(event, Overtaken)


def _as_ended(found: Found) -> Change:
    """Return a change's state, with an ending even if a worker has submitted its task like any other."""
    if found.task.state == DONE and found.change.ending is None:
        return replace(found.change, ending=Ending.UNCHANGED)
    return found.change


def _repeated(tx: Transaction, runtime: Runtime, caller: Caller, task: TaskRow, token: int) -> Advanced:
    """Return the response to an event that was already applied under this token."""
    request = _submit(task.task_id, token, NULL)
    has_result = task.state == DONE and task.fencing_token == token
    receipt = submit.submit(tx, runtime, caller, request) if has_result else None
    return Advanced(task.task_id, STATES[task.state], receipt)


def _submit(task_id: str, token: int, output: Raw) -> Submit:
    return Submit(task_id=task_id, fencing_token=token, output=output, idempotency_key=f"{task_id}:{token}")


def _recorded(
    tx: Transaction, found: Found, rounds: list[RoundRow], request: AdvanceChange, action: Action
) -> list[RoundRow]:
    """Return the rows of rounds that an event adds or changes."""
    task = found.task
    event = request.event
    number = found.change.round
    row = next((row for row in rounds if row.number == number), RoundRow(task.task_id, number, task.task_id))
    progress = tx.one("progress_of", serial=task.serial)
    checkpoint = progress and progress.checkpoint
    if found.change.phase is Phase.LANDING:
        row = replace(row, landing=checkpoint, landing_token=request.fencing_token)
    else:
        row = replace(row, ran_in=task.task_id, worker=task.worker, key_id=task.key_id)
        row = replace(row, agent=checkpoint, agent_token=request.fencing_token)
    if isinstance(event, SentBack | Redirected):
        row = replace(row, why=event.why, cause=event.cause.value)
    if isinstance(event, Submitted | Overtaken):
        row = replace(row, submitted_at=tx.now)
    row = replace(row, ended_at=None if isinstance(action, Land) else tx.now)
    if not isinstance(event, Submitted):
        return [row]
    row = replace(row, output=canonical(request.output, "output", OUTPUT_BYTES_MAX))
    earlier = [each for each in rounds if each.output and each.number < number][-1:]
    return [*(replace(each, output=_without_diff(each.output or "")) for each in earlier), row]


def _without_diff(output: str) -> str:
    fields = _fields(output)
    return (
        msgspec.json.encode({name: fields[name] for name in fields if name != DIFF}).decode()
        if DIFF in fields
        else output
    )


def _fields(output: str) -> dict[str, Any]:
    """Return the members of a JSON object, still encoded. Any other value has none."""
    return msgspec.json.decode(output, type=dict[str, Raw]) if output.startswith("{") else {}


def _result(change: Change, output: str) -> Raw:
    """Return the output of a delivered change's task, given its agent's last output."""
    if change.phase is not Phase.LANDING:
        return Raw(output.encode())
    added: dict[str, Any] = {"landed": None}
    if change.landed:
        added = msgspec.to_builtins(change.landed)
    elif change.ending is Ending.UNCHANGED:
        added["accepted_by"] = change.accepted_by
    elif returned := change.returned:
        added["sent_back_as"] = derived_id(f"again{len(returned.causes)}", returned.tasks[0])
        added |= {"branch": returned.branch, "why": returned.why, RETURNED: returned}
        if change.assignment.proof:  # a person may have replaced the one that the workflow has
            added["proof"] = change.assignment.proof
    result = msgspec.json.encode(_fields(output) | added)
    if len(result) > OUTPUT_BYTES_MAX:
        result = msgspec.json.encode(_fields(_without_diff(output)) | added)
    return Raw(result if len(result) <= OUTPUT_BYTES_MAX else msgspec.json.encode(added))
