"""Add, correct and cancel the tasks that one agent delegates: its `delegate`, `tell` and `cancel` tools.

`held` has the tasks that the agent itself works on. A task delegated for one of them is its *part*, and the
held task is the part's *waiter*. A *started* agent is one that Tessera runs for a task, with an
`Assignment`. Only a *lead*, an agent that holds no task, may ask for one.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from itertools import count
from pathlib import Path
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from tessera.api.untrusted import attributed, quote_note
from tessera.changes import attachments, cancelling, steering
from tessera.changes.assignments import Assignment
from tessera.changes.lookups import find_change, newest_change
from tessera.changes.names import attempt_ids
from tessera.core.errors import Forbidden, InvalidRequest, InvalidState, NotFound, TesseraError
from tessera.core.runtime import Runtime
from tessera.core.states import ENDED_STATES
from tessera.core.task_addresses import ORIGIN, PART_CANCELLED, origin_of, sender_of
from tessera.mcp.declarations import Caller, Declaration
from tessera.models import Lease, TaskView
from tessera.monitoring.agent_reasons import unseen_note
from tessera.queue.state import removed_tasks
from tessera.team.joined.joined_session import JoinedSession
from tessera.team.joined.neighbours import Neighbours
from tessera.team.lead import (
    attaching,
    attempts,
    blocking_delegation,
    change_reports,
    follow_ups,
    new_tasks,
    stalls,
)
from tessera.team.lead.attaching import Gathered
from tessera.team.lead.delegation_tools import Cancel, Delegate, Request, Tell
from tessera.team.lead.other_leads import OtherLeads
from tessera.team.lead.reporter import Held, Reporter
from tessera.team.lead.reports import Reports
from tessera.team.lead.sent_list import SentList
from tessera.team.setup.set_up_record import missing_tools

_CANCELLED: Final = (
    "Cancelled. Any task that was to run after it still runs, without its result. One that needs it waits"
    " for your decision."
)
_NO_FILES: Final = "files: only a worktree task can have them"


class _NewTask(NamedTuple):
    """A task that is about to be delegated."""

    fields: dict[str, Any]  # the arguments of `enqueue`
    identity: list[Any]  # from which its id is derived, so that a repeated call adds nothing
    assignment: Assignment | None  # set if an agent is started for it
    agents: list[tuple[str | None, str]]  # the recipient and the model of each attempt
    origin: str
    parent: Lease | None  # the held task of which it is a part
    waiter: Lease | None  # the same task, unless waiting could cause a deadlock
    gathered: Gathered


class Sender:
    """One agent's delegated tasks. Only one method may run at a time, and most of them block."""

    def __init__(self, session: JoinedSession, directory: Path, runtime: Runtime) -> None:
        self._session = session
        self._runtime = runtime
        self._run_id = runtime.new_id("run")  # stands for the conversation of an unknown client
        self._list = SentList(session, directory)
        self._neighbours = Neighbours(session)
        self._caller = Caller()  # of the running tool
        self.reporter = Reporter(session, self._list, runtime)

    def waiters(self, held: Held) -> set[str | None]:
        """Return the ids of the held tasks that wait for delegated ones. None is the conversation."""
        unfinished = [task for task in self._list.tasks.values() if task.state not in ENDED_STATES]
        return set(stalls.by_waiter(unfinished, held))

    def has_parts(self, held: Held) -> bool:
        """Return True if an unfinished or unread task was delegated for a held one."""
        return any(stalls.by_waiter(list(self._list.tasks.values()), held))

    def run(self, tool: Declaration, request: Request, held: Held, caller: Caller) -> str:
        """Carry out a tool call, and return text for the model. Raise `DialogNeeded` to ask the user."""
        self._caller = caller
        self.reporter.forget()
        self.reporter.refresh()
        return tool.function(self, request, held)

    def take_over(self, task_id: str) -> bool:
        """Wait for what earlier attempts at a task have delegated. Return False if there is nothing."""
        store = self._session.store()
        if task_ids := new_tasks.delegated_from(store, origin_of(task_id)):
            self._list.add(task_ids)
            self.reporter.refresh()
        return bool(task_ids)

    def cancel_parts(self, task_id: str) -> None:
        """Cancel what is left of the parts of a task that was cancelled while the agent held it.

        The store leaves a part that was added during the cancellation.
        """
        for part in stalls.by_waiter(list(self._list.tasks.values()), [task_id]).get(task_id, []):
            with suppress(InvalidState):  # it has ended
                self._session.store().cancel(part.task_id, PART_CANCELLED.format(task_id))

    def delegate(self, request: Delegate, held: Held) -> str:
        """Add a task or its attempts, unless the agent still waits for identical ones."""
        new = self._build(request, held)
        self.reporter.move_on()
        task_ids = self._ids_for(new.identity, len(new.agents))
        is_known = not self._list.tasks.keys().isdisjoint(task_ids)
        if not is_known:
            self._enqueue(new, task_ids)
        self._attach(new.gathered, task_ids)

        lines = [f"{'Already delegated' if is_known else 'Delegated'} as {', '.join(task_ids)}."]
        if new.assignment:
            lines += new_tasks.remarks_on_files(new.assignment)
            lines += new.gathered.remarks
            lines += filter(None, [self._session.starter.notice])
        if request.attempts:
            lines.append(attempts.PICKING)
        if not request.worktree:
            lines += self._warn_of_absence(new, task_ids[0], held)
        return "\n".join([*lines, *self._advice(new, held)])

    def _build(self, request: Delegate, held: Held) -> _NewTask:
        """Check the arguments of `delegate`, and turn them into a task."""
        session = self._session
        agents = [self._recipient(attempt, held) for attempt in attempts.requests_in(request)]
        recipient, model = agents[0]
        after = new_tasks.with_follow_ups(session.store(), request.earlier())
        parent = new_tasks.parent_among(held, request.part_of)
        waiter = parent if parent and new_tasks.may_wait(session.store(), parent, after) else None
        origin = origin_of(waiter.task_id if waiter else session.conversation() or self._run_id)

        fields: dict[str, Any] = {"queue": session.member.queues[0], "recipient": recipient}
        fields |= new_tasks.task_fields(session.store(), request.text, session.name, origin, parent)
        owner = origin if waiter else session.name
        identity = [owner, fields["queue"], request.text.strip(), recipient, after]

        gathered = Gathered()
        if request.worktree:
            names = request.files or ()
            proof = request.proof if request.worktree == "change" else None
            gathered = attaching.gather(session, self._caller, names, request.text, proof or "")
        assignment = new_tasks.assignment_for(session, request, model, gathered.attachments)
        new_tasks.require_order(session, after, assignment)
        if assignment:
            fields |= new_tasks.started_fields(fields["brief"], assignment)
            identity.append(new_tasks.identity_of(assignment))
        elif request.needs:
            identity.append("needs")
        fields |= new_tasks.dependency_fields(session.store(), after, are_needed=bool(request.needs))
        return _NewTask(
            fields, [*identity, *agents[1:]], assignment, agents, origin, parent, waiter, gathered
        )

    def _attach(self, gathered: Gathered, task_ids: list[str]) -> None:
        """Send a call's files to its tasks, whose agents wait for them. Cancel the tasks if that fails."""
        store = self._session.store()
        try:
            for task_id in task_ids if gathered.files else ():
                if store.task(task_id).state not in ENDED_STATES:  # the call may be a repetition
                    attachments.send(store, task_id, gathered.files)
        except TesseraError:
            for task_id in task_ids:
                with suppress(TesseraError):
                    cancelling.cancel(store, task_id, "its files could not be stored")
                    self._list.mark_read([task_id])
            raise
        gathered.finish(store)

    def _enqueue(self, new: _NewTask, task_ids: list[str]) -> None:
        session = self._session
        new_tasks.require_room(session.store(), new.origin, is_task=new.waiter is not None)
        if not new.assignment:
            session.checkouts.note(task_ids[0], session.name, "sent")
        if new.assignment and len(new.agents) > 1:
            tasks = attempts.tasks_for(new.fields, new.assignment, task_ids, new.agents)
            session.store().enqueue_batch(tasks)
        else:
            session.store().enqueue(task_id=task_ids[0], **new.fields)
        self.reporter.refresh()

    def _warn_of_absence(self, new: _NewTask, task_id: str, held: Held) -> list[str]:
        """Return what to do if no running agent can take a new task. That stall then causes no wake."""
        session = self._session
        recipient = new.fields["recipient"]
        absence = session.roster.absence(new.fields["queue"], recipient, session.name)
        if not absence:
            return []
        set_up = missing_tools(Path(session.member.directory), recipient)
        self.reporter.note_stall(task_id)
        lines = [f"{absence}{set_up} Tell the user, or cancel the task."]
        if not held:
            lines.append(f"{session.starter.offer()} In that case, cancel this task.")
        return lines

    def _advice(self, new: _NewTask, held: Held) -> Iterator[str]:
        """Yield how the agent should continue after it has delegated."""
        for_joined = [task for task in self._list.tasks.values() if not new_tasks.is_started(task)]
        if not held and sum(task.state in ("ready", "leased") for task in for_joined) > 1:
            yield from filter(None, [self._neighbours.advice(new.fields["queue"])])
        if new.parent and not new.waiter:
            yield f"It may have to wait for your task {new.parent.task_id}, so finish that without it."
        else:
            yield self.reporter.how_to_wait()
        if new.waiter:
            yield f"You keep your task {new.waiter.task_id} meanwhile."

    def _recipient(self, request: Delegate, held: Held) -> tuple[str | None, str]:
        """Return a new task's recipient, and the model that it must select, if any."""
        session = self._session
        if request.worktree:
            _require_lead(held)
            return session.starter.choose(request.to, request.model, request.effort, session.member.program)
        for name in ("model", "effort"):
            if getattr(request, name):
                raise InvalidRequest(
                    f"{name}: a running agent keeps its {name}", next="Set worktree, to start one."
                )
        if request.files:
            raise InvalidRequest(
                _NO_FILES, next="Set worktree, or give the files' absolute paths in the text."
            )
        recipient = session.roster.resolve(request.to) if request.to else None
        if recipient == session.name:
            raise InvalidRequest("to: that is your own name", next="Do the work, or name another agent.")
        return recipient, ""

    def _ids_for(self, identity: list[Any], size: int) -> list[str]:
        """Return the ids of `size` identical tasks that the agent still waits for, or else unused ones.

        Once their results have been read, the same words ask for the work to be done again.
        """
        for repetition in count():
            base = blocking_delegation.task_id_of([*identity, repetition])
            task_ids = attempt_ids(base, size) if size > 1 else [base]
            used = list(filter(None, map(self._newest_id, task_ids)))
            if not used or not self._list.tasks.keys().isdisjoint(used):
                break
        return used or task_ids

    def _newest_id(self, task_id: str) -> str | None:
        """Return the id of a task's latest retry, or None if the id has never been used."""
        try:
            return self._session.store().task(task_id, follow=True).task_id
        except NotFound as error:
            return task_id if removed_tasks.was_removed(error) else None

    def tell(self, request: Tell, held: Held) -> str:
        """Pass a correction to the agent of a task, or continue the conversation of a started agent."""
        store = self._session.store()
        name = self._session.name
        task = self._own(request.task_id, held)
        text = steering.checked(request.text)
        if new_tasks.is_started(task):
            return self._tell_started(replace(request, task_id=task.task_id, text=text), held)
        if request.to or request.branch:
            raise InvalidRequest(
                f"{'to' if request.to else 'branch'}: only a worktree task can move",
                next="Cancel it, and delegate it again.",
            )
        if request.files:
            raise InvalidRequest(_NO_FILES, next="Give the files' absolute paths in the text.")
        task_id = self._unfinished(task.task_id).task_id
        if find_change(store, task_id):  # `tessera up` serves the same queue
            try:
                return steering.tell(
                    store, task_id, attributed("message", text, f"The AI agent {name}"), name
                )
            except InvalidState:  # its advice is for people
                raise InvalidState(
                    "its agent has already finished, so the message was not sent",
                    next="Wait for the task to end. Then call tell again, or delegate a new task.",
                ) from None
        store.note(quote_note(text), task_id, worker=name)
        task = self._unfinished(task_id)
        caveat = unseen_note(store, task)
        return f"Added as a note. {caveat}" if caveat else f"Sent to {task.worker}."

    def _tell_started(self, request: Tell, held: Held) -> str:
        session = self._session
        task_id = request.task_id
        unread = self._list.tasks.get(task_id)
        has_ended = unread is not None and unread.state in ENDED_STATES
        unread_result = [Reports(session).of_task(session.store().task(task_id), 0)] if has_ended else []
        if has_ended or unread is None:
            _require_lead(held)
        gathered = attaching.gather(session, self._caller, request.files or (), request.text)
        sent = follow_ups.send(session, request, gathered, self._runtime)
        gathered.finish(session.store())
        if sent.task_id != task_id:
            self._list.mark_read([task_id])
        self._list.take_over([sent.task_id])
        self.reporter.move_on()
        self.reporter.refresh()
        return "\n".join([*unread_result, *sent.remarks, *gathered.remarks, self.reporter.how_to_wait()])

    def cancel(self, request: Cancel, held: Held) -> str:
        """Cancel a task, which then needs no reading."""
        task_id = self._unfinished(self._own(request.task_id, held).task_id).task_id
        cancelling.cancel(self._session.store(), task_id, f"{self._session.name}: {request.reason}")
        self._list.mark_read([task_id])
        edits = self._session.checkouts.of_unfinished(task_id)
        merge = new_tasks.merge_of(find_change(self._session.store(), task_id))
        return "\n".join(filter(None, [_CANCELLED, edits, change_reports.of_leftovers(merge)]))

    def _own(self, task_id: str, held: Held) -> TaskView:
        """Return a task of this sender, or its last follow-up. The job of an exited lead is taken over."""
        session = self._session
        store = session.store()
        task = (
            newest_change(store, task_id).task
            if find_change(store, task_id)
            else store.task(task_id, follow=True)
        )
        is_from_conversation = (task.labels or {}).get(ORIGIN) == origin_of(
            session.conversation() or self._run_id
        )
        if task.task_id in self._list.tasks or is_from_conversation:
            return task
        others = OtherLeads(session)
        if lead := others.running_lead(task.task_id):
            raise Forbidden(f"this task belongs to {lead}, which is running", next="Mail that agent.")
        is_taken = not held and (self.reporter.take_over(task, others) or others.may_continue(task))
        if not (is_taken or sender_of(task.labels) == session.name):
            raise Forbidden("you did not delegate this task", next="Add a note to it, or mail its agent.")
        return task

    def _unfinished(self, task_id: str) -> TaskView:
        task = self._session.store().task(task_id, follow=True)
        if task.state in ENDED_STATES:
            raise InvalidState(
                "the task has already ended", next="Call status. If more work is needed, delegate a new task."
            )
        return task


def _require_lead(held: Held) -> None:
    if held:
        raise Forbidden(
            "worktree: an agent that holds a task cannot start others",
            next="Finish your task first, or delegate without worktree.",
        )
