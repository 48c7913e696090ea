"""The delegated tasks that an agent has yet to hear about: those that are unfinished or unread.

The store lists them under the agent's name. While a conversation is closed, that name can pass to another
one. A file therefore remembers what the conversation itself waits for, and it gets those tasks back when it
is resumed. If another conversation takes over a task of a running one, the task returns once the other has
read it or exited.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import msgspec

from tessera.changes.change import Ending
from tessera.changes.lookups import find_change
from tessera.core.errors import Forbidden, NotFound
from tessera.core.paging import all_items
from tessera.core.task_addresses import ORIGIN, origin_of
from tessera.models import SentTask
from tessera.team.joined.joined_session import JoinedSession
from tessera.team.joined.leases import lease_files
from tessera.team.lead.new_tasks import merge_of


class Facts(NamedTuple):
    """What the store's list does not show of a task. The defaults are those of one that is not a change."""

    is_change: bool = False  # its work is to land
    ending: Ending | None = None
    attempts: tuple[str, ...] = ()
    awaits_pick: bool = False
    depends_on: tuple[str, ...] = ()


class SentList:
    """One session's list. Its methods block.

    Attributes:
        tasks: The unfinished and unread tasks by id. It is replaced and never changed, for other threads.
        changes: The ids of the changes among them, and of the tasks that those wait for. Likewise replaced.
    """

    def __init__(self, session: JoinedSession, directory: Path) -> None:
        self._session = session
        self._directory = directory
        self._owner = ("", "")  # a conversation and its name
        self._awaited: list[str] = []  # the ids in the conversation's file
        self._elsewhere: set[str] = set()  # those of them that were last seen on a running agent's list
        self._facts: dict[str, Facts] = {}  # by task id; likewise replaced
        self.tasks: dict[str, SentTask] = {}
        self.changes: set[str] = set()

    def refresh(self) -> None:
        """Read the list from the store."""
        session = self._session
        conversation = session.conversation()
        name = session.name
        if conversation and (conversation, name) != self._owner:
            self._restore(conversation)
            self._owner = conversation, name
        sent = list(all_items(session.store().sent_tasks, name))
        if not session.is_still_named(name):  # a resumed conversation has taken back the name and its list
            return
        missing = self._follow_missing({each.task_id for each in sent})
        self._facts = {task.task_id: self._current_facts(task) for task in sent}
        self.changes = self._changes()
        self.tasks = {task.task_id: task for task in sent}
        origin = origin_of(conversation)
        own_ids = [
            each.task_id
            for each in sent
            if each.labels.get(ORIGIN) == origin or each.task_id in self._awaited
        ]
        if (awaited := list(dict.fromkeys(own_ids + missing))) != self._awaited:
            self._save(conversation, awaited)

    def facts(self, task: SentTask) -> Facts:
        """Return what the last `refresh` has read about a task's change."""
        return self._facts.get(task.task_id, Facts())

    def take_over(self, task_ids: list[str]) -> None:
        """Move another lead's tasks to this list, and wait for them as if this conversation had sent them."""
        self._save(self._session.conversation(), [*self._awaited, *task_ids])
        self.add(task_ids)

    def add(self, task_ids: list[str]) -> None:
        """Move tasks to this list, even if another agent has read them. They appear after a `refresh`."""
        if task_ids:
            self._session.store().mark_sent_tasks(self._session.name, task_ids, unread=True)

    def mark_read(self, task_ids: list[str]) -> None:
        """Remove ended tasks from the list."""
        if task_ids:
            self._session.store().mark_sent_tasks(self._session.name, task_ids, unread=False)
            self.tasks = {key: task for key, task in self.tasks.items() if key not in task_ids}
            self._save(
                self._session.conversation(),
                [awaited for awaited in self._awaited if awaited not in task_ids],
            )

    def _follow_missing(self, listed: set[str]) -> list[str]:
        """Return the awaited tasks that another conversation has taken. Take back those that it has left."""
        missing = [task_id for task_id in self._awaited if task_id not in listed]
        if not missing:
            return []
        session = self._session
        others = (agent.name for agent in session.roster.agents().running if agent.name != session.name)
        taken = {task.task_id for name in others for task in all_items(session.store().sent_tasks, name)}
        was_taken = self._current(task_id for task_id in missing if task_id in self._elsewhere - taken)
        self.add([task_id for task_id in was_taken if task_id not in taken])
        self._elsewhere = taken.intersection(missing + was_taken)
        return sorted(self._elsewhere.union(was_taken))

    def _changes(self) -> set[str]:
        pending = [task_id for task_id, facts in self._facts.items() if facts.is_change]
        change_ids = set(pending)
        while pending:
            earlier = (self._facts.keys() & self._facts[pending.pop()].depends_on) - change_ids
            change_ids |= earlier
            pending += earlier
        return change_ids

    def _current_facts(self, task: SentTask) -> Facts:
        """Read a task's facts, unless it is as it was at the last poll."""
        if self.tasks.get(task.task_id) == task:
            return self.facts(task)
        store = self._session.store()
        found = find_change(store, task.task_id)
        if found is None:
            with suppress(NotFound):  # retention has just removed it
                return Facts(depends_on=tuple(store.task(task.task_id).depends_on))
            return Facts()
        change = found.change
        attempts = change.assignment.merge.attempts
        asked = store.question(task.question_id) if attempts and task.question_id else None
        return Facts(
            is_change=merge_of(found) is not None,
            ending=change.ending,
            attempts=attempts,
            awaits_pick=asked is not None and asked.purpose == "review",
            depends_on=tuple(found.task.depends_on),
        )

    def _restore(self, conversation: str) -> None:
        current = self._current(self._load([conversation, *self._session.earlier_conversations()]))
        self.add(current)
        self._save(conversation, current)

    def _current(self, task_ids: Iterable[str]) -> list[str]:
        """Return the ids of the tasks that still exist, or of their retries."""
        current = []
        for task_id in task_ids:
            with suppress(NotFound, Forbidden):
                current.append(self._session.store().task(task_id, follow=True).task_id)
        return current

    def _load(self, conversations: list[str]) -> list[str]:
        for conversation in conversations:
            with suppress(OSError, msgspec.MsgspecError):
                return msgspec.json.decode(self._file(conversation).read_bytes(), type=list[str])
        return []

    def _save(self, conversation: str, task_ids: list[str]) -> None:
        self._awaited = task_ids
        with suppress(OSError):
            lease_files.write_and_prune(self._file(conversation), task_ids)

    def _file(self, conversation: str) -> Path:
        return self._directory / f"{origin_of(conversation)}.sent"
