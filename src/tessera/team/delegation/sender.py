"""Add, follow, correct and cancel the tasks of one joined agent."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from itertools import count
from pathlib import Path
from typing import Any, Final

from tessera.core.errors import Forbidden, InvalidRequest, InvalidState, NotFound
from tessera.core.runtime import Runtime
from tessera.core.states import ENDED_STATES
from tessera.core.task_addresses import PART_CANCELLED, barred_agent, origin_of, recipient_of, sender_of
from tessera.features.queue.state import removed_tasks
from tessera.library.briefing.untrusted import attributed, quote_note
from tessera.library.user_tasks import steering
from tessera.library.user_tasks.cancelling import Canceller
from tessera.mcp import delegation
from tessera.mcp.declarations import Declaration
from tessera.mcp.delegate_tools import WAIT_SECONDS_MAX
from tessera.models import Lease, SentTask, TaskView
from tessera.team.delegation import attention, new_tasks, reports
from tessera.team.delegation.sent_list import SentList
from tessera.team.notices import BETWEEN_TURNS, Notice
from tessera.team.sessions.joined_session import JoinedSession
from tessera.team.tools.delegation_tools import Cancel, Delegate, Request, Status, Tell

STATUS_BYTES_MAX: Final = 10_000  # Codex shows 12,000 characters of a result
REMINDERS_MAX: Final = 8  # they span eight hours, and so outlast a usage limit
_UPGRADE: Final = "Do not retry. Tell the user, who may need to upgrade the Tessera service."
_REASSIGN: Final = (
    "If another agent can do it, cancel any tasks that run after it, then this one, and delegate them again. "
    "Otherwise tell the user."
)
Held = Mapping[str, Lease]  # the agent's own tasks, by id


class Sender:
    """One agent's delegated tasks. Only one method may run at a time, and all but the first two block."""

    def __init__(self, session: JoinedSession, directory: Path, runtime: Runtime) -> None:
        self._session = session
        self._runtime = runtime
        self._run_id = runtime.new_id("run")  # stands for the conversation of an unknown client
        self._list = SentList(session, directory)
        self._stranded: set[str] = set()  # the ids of the tasks that no running agent takes
        self._seen: set[str] = set()  # the questions and stalls that `status` has shown

    def notice(self, held: Held) -> Notice | None:
        """Return why the agent should call `status`, as of the last `refresh`."""
        reasons = self._reasons(held)
        if not reasons:
            return None
        summary = "; ".join(dict.fromkeys(reasons.values()))
        text = f"About the Tessera tasks that you delegated: {summary}. Call the status tool, then continue."
        return Notice(" ".join(reasons), text, BETWEEN_TURNS, REMINDERS_MAX)

    def waiters(self, held: Held) -> set[str | None]:
        """Return the ids of the held tasks that wait for delegated ones. None is the conversation."""
        unfinished = [task for task in self._list.tasks.values() if task.state not in ENDED_STATES]
        return set(attention.by_waiter(unfinished, held))

    def refresh(self) -> None:
        """Read the agent's list from the store."""
        self._list.refresh()
        now_us = self._runtime.now_us()
        unreported = [
            task for task in self._list.tasks.values() if attention.stall_of(task.task_id) not in self._seen
        ]
        if late := [task for task in unreported if attention.is_late(task, now_us)]:
            agents = self._session.roster.agents()
            late = [task for task in late if agents.absence(*_route(task))]
        self._stranded = {task.task_id for task in late}

    def run(self, tool: Declaration, request: Request, held: Held) -> str:
        """Carry out a tool call, and return text for the model."""
        try:
            self.refresh()
        except NotFound as error:
            raise NotFound(f"cannot delegate: {error.detail}", next=_UPGRADE) from None
        return tool.function(self, request, held)

    def take_over(self, task_id: str) -> bool:
        """Wait for what earlier attempts at a task have delegated. Return False if there is nothing."""
        store = self._session.store()
        if task_ids := new_tasks.delegated_from(store, origin_of(task_id)):
            self._list.add(task_ids)
            self.refresh()
        return bool(task_ids)

    def cancel_parts(self, task_id: str) -> None:
        """Cancel what is left of the parts of a task that was cancelled while the agent held it.

        Version 0.7 leaves all of them. Later ones leave a part that was added during the cancellation, and a
        swarm's later rounds and landings.
        """
        canceller = Canceller(self._session.store(), PART_CANCELLED.format(task_id))
        for part in attention.by_waiter(list(self._list.tasks.values()), [task_id]).get(task_id, []):
            with suppress(InvalidState):  # it has ended
                canceller.cancel(part.task_id)

    def delegate(self, request: Delegate, held: Held) -> str:
        """Add a task, unless the agent still waits for an identical one."""
        session = self._session
        recipient = session.roster.resolve(request.to) if request.to else None
        if recipient == session.name:
            raise InvalidRequest("to: that is your own name", next="Do the work, or name another agent.")
        after = sorted(set(request.after or ()))
        parent = new_tasks.parent_among(held, request.part_of)
        waiter = parent if parent and new_tasks.may_wait(session.store(), parent, after) else None
        origin = origin_of(waiter.task_id if waiter else session.conversation() or self._run_id)
        fields: dict[str, Any] = {
            "queue": session.member.queues[0],
            "recipient": recipient,
            "depends_on": after,
        }
        fields |= new_tasks.fields(session.store(), request.text, session.name, origin, parent)
        identity = [
            origin if waiter else session.name,
            fields["queue"],
            request.text.strip(),
            recipient,
            after,
        ]
        task_id = self._id_for(identity)
        if task_id in self._list.tasks:
            lines = [f"Already delegated as {task_id}."]
        else:
            new_tasks.require_room(session.store(), origin, is_task=waiter is not None)
            session.store().enqueue(task_id=task_id, **fields)
            self.refresh()
            lines = [f"Delegated as {task_id}."]
        if absence := session.roster.absence(fields["queue"], recipient, session.name):
            lines.append(f"{absence} Tell the user, or cancel the task.")
            self._seen.add(attention.stall_of(task_id))
        if parent and not waiter:
            lines.append(f"It may have to wait for your task {parent.task_id}, so finish that without it.")
        else:
            lines.append(self._how_to_wait())
        if waiter:
            lines.append(f"You keep your task {waiter.task_id} meanwhile.")
        return "\n".join(lines)

    def _id_for(self, identity: list[Any]) -> str:
        """Return the id of an identical task that the agent still waits for, or else an unused one.

        Once its result has been read, the same words ask for the work to be done again.
        """
        for repetition in count():
            task_id = delegation.task_id_of([*identity, repetition])
            try:
                task_id = self._session.store().task(task_id, follow=True).task_id
            except NotFound as error:
                if not removed_tasks.was_removed(error):
                    break
            if task_id in self._list.tasks:
                break
        return task_id

    def status(self, request: Status, held: Held) -> str:
        """Describe the requested task, or else the most urgent ones."""
        if request.task_id:
            return self._status_of(request.task_id, request.first, held)
        if not self._list.tasks:
            return "You have no unfinished or unread delegated tasks."
        reasons = self._reasons(held)

        def urgency(task: SentTask) -> tuple[bool, bool]:
            return task.state in ENDED_STATES, not reasons.keys().isdisjoint(_subjects(task))

        shown: dict[str, str] = {}
        room = STATUS_BYTES_MAX
        for task in sorted(self._list.tasks.values(), key=urgency, reverse=True):
            text = self._describe(task)
            room -= len(text.encode())
            if room < 0 and shown:
                break
            shown[task.task_id] = text
        others = [task for task in self._list.tasks.values() if task.task_id not in shown]
        if any(any(urgency(task)) for task in others):
            closing = f"{len(others)} more: call status again."
        elif unfinished := sum(task.state not in ENDED_STATES for task in self._list.tasks.values()):
            closing = f"{unfinished} unfinished. {self._how_to_wait()}"
        else:
            closing = "All your delegated tasks have ended."
        self._mark_shown([self._list.tasks[task_id] for task_id in shown], held)
        return "\n\n".join([*shown.values(), closing])

    def _status_of(self, task_id: str, first: int, held: Held) -> str:
        store = self._session.store()
        task = store.task(task_id, follow=True)
        sent = self._list.tasks.get(task.task_id)
        if sent is None:
            return reports.of_task(store, task, first)
        text = self._describe(sent, first)
        self._mark_shown([sent], held)
        return text if sent.state in ENDED_STATES else f"{text}\n{self._how_to_wait()}"

    def _describe(self, task: SentTask, first: int = 0) -> str:
        session = self._session
        text = reports.of_sent(session.store(), task, first)
        if task.state == "ready" and (absence := session.roster.absence(*_route(task))):
            return f"{text}\n{absence} {_REASSIGN}"
        if task.state == "leased" and session.roster.agents().has_exited(task.worker):
            return f"{text}\nThat agent has exited. The task is retried when its lease expires."
        return text

    def tell(self, request: Tell) -> str:
        """Pass a correction to the agent of a task."""
        store = self._session.store()
        name = self._session.name
        task_id = self._unfinished(request.task_id).task_id
        text = steering.checked(request.text)
        if steering.is_coding_task(store, task_id):  # a swarm shares the queue
            return steering.tell(store, task_id, attributed("message", text), name)
        store.note(quote_note(text), task_id, worker=name)
        task = self._unfinished(task_id)
        return f"Sent to {task.worker}." if task.worker else "Added. The agent that claims the task gets it."

    def cancel(self, request: Cancel) -> str:
        """Cancel a task, which then needs no reading."""
        task_id = self._unfinished(request.task_id).task_id
        Canceller(self._session.store(), f"{self._session.name}: {request.reason}").cancel(task_id)
        self._list.mark_read([task_id])
        return "Cancelled. Any task that was to run after it still runs, without its result."

    def _unfinished(self, task_id: str) -> TaskView:
        """Return an unfinished task of this sender, or raise an error that tells the agent what to do."""
        task = self._session.store().task(task_id, follow=True)
        if task.task_id not in self._list.tasks and sender_of(task.labels) != self._session.name:
            raise Forbidden("you did not delegate this task", next="Add a note to it, or mail its agent.")
        if task.state in ENDED_STATES:
            raise InvalidState(
                "the task has already ended", next="Call status. If more work is needed, delegate a new task."
            )
        return task

    def _mark_shown(self, tasks: list[SentTask], held: Held) -> None:
        self._seen |= self._reasons(held).keys() & {each for task in tasks for each in _subjects(task)}
        self._list.mark_read([task.task_id for task in tasks if task.state in ENDED_STATES])

    def _reasons(self, held: Held) -> dict[str, str]:
        found = attention.reasons(
            list(self._list.tasks.values()), held, self._stranded, self._runtime.now_us()
        )
        return {subject: reason for subject, reason in found.items() if subject not in self._seen}

    def _how_to_wait(self) -> str:
        if self._session.member.is_wakeable:
            return "When you have nothing else to do, end your turn. You will be woken, so do not poll."
        return f"You cannot be woken. To wait, call status with wait_seconds {WAIT_SECONDS_MAX}."


def _route(task: SentTask) -> tuple[str, str | None, str | None]:
    """Return a task's queue, its recipient, and the agent that may not claim it."""
    return task.queue, recipient_of(task.labels), barred_agent(task.labels, task.sender)


def _subjects(task: SentTask) -> list[str]:
    return [task.question_id or "", attention.stall_of(task.task_id)]
