"""The delegated tasks that an agent has yet to hear about.

The store lists them under the agent's name, which passes to the next agent while a conversation is closed.
A file therefore remembers what the conversation itself waits for, and it gets those back when it is resumed.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

import msgspec

from tessera.core.errors import Forbidden, NotFound
from tessera.core.operations.paging import all_items
from tessera.core.task_addresses import ORIGIN, origin_of
from tessera.library.user_tasks.sent_rounds import Rounds
from tessera.models import SentTask
from tessera.team.leases import lease_tokens
from tessera.team.sessions.joined_session import JoinedSession


class SentList:
    """One session's list. Its methods block.

    Attributes:
        tasks: The unfinished and unread tasks by id. It is replaced and never changed, for other threads.
    """

    def __init__(self, session: JoinedSession, directory: Path) -> None:
        self._session = session
        self._directory = directory
        self._owner = ("", "")  # a conversation and its name
        self._awaited: list[str] = []  # the ids in the conversation's file
        self.rounds = Rounds(session.store)
        self.tasks: dict[str, SentTask] = {}

    def refresh(self) -> None:
        """Read the list from the store."""
        session = self._session
        conversation = session.conversation()
        name = session.name
        if conversation and (conversation, name) != self._owner:
            self._restore(conversation)
            self._owner = conversation, name
        found = list(all_items(session.store().sent_tasks, name))
        if not session.is_still_named(name):  # a resumed conversation has taken back the name and its list
            return
        self.tasks = {task.task_id: task for task in self.rounds.follow(found)}
        origin = origin_of(conversation)
        own = [
            each.task_id
            for each in found
            if each.labels.get(ORIGIN) == origin or each.task_id in self._awaited
        ]
        if own != self._awaited:
            self._save(conversation, own)

    def add(self, task_ids: list[str]) -> None:
        """Move tasks to this list, even if another agent has read them. They appear after a `refresh`."""
        if task_ids:
            self._session.store().mark_sent_tasks(self._session.name, task_ids, unread=True)

    def mark_read(self, task_ids: list[str]) -> None:
        """Remove ended tasks from the list."""
        if task_ids:
            self._session.store().mark_sent_tasks(self._session.name, task_ids, unread=False)
            self.tasks = {key: task for key, task in self.tasks.items() if key not in task_ids}

    def _restore(self, conversation: str) -> None:
        current = []
        for task_id in self._load([conversation, *self._session.earlier_conversations()]):
            with suppress(NotFound, Forbidden):
                current.append(self._session.store().task(task_id, follow=True).task_id)
        self.add(current)
        self._save(conversation, current)

    def _load(self, conversations: list[str]) -> list[str]:
        for conversation in conversations:
            with suppress(OSError, msgspec.MsgspecError):
                return msgspec.json.decode(self._file(conversation).read_bytes(), type=list[str])
        return []

    def _save(self, conversation: str, task_ids: list[str]) -> None:
        self._awaited = task_ids
        with suppress(OSError):
            lease_tokens.write(self._file(conversation), task_ids)

    def _file(self, conversation: str) -> Path:
        return self._directory / f"{origin_of(conversation)}.sent"
