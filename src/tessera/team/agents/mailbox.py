"""Read people's messages and changed instructions for a running task.

Delivery is at least once. The attempt's checkpoint (`saved`) lists a message under `sent` when it goes into a
prompt, and under `heard` only when the agent has then reached an outcome.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import cached_property
from typing import Final

from tessera.core.errors import RateLimited, Unavailable
from tessera.landing.description.description import instructions_text, message_text
from tessera.landing.lifecycle import attached_files, issue_messages
from tessera.landing.lifecycle.agent_checkpoint import Checkpoint
from tessera.landing.lifecycle.attached_files import AttachedFile
from tessera.landing.lifecycle.held_change import change_of
from tessera.landing.lifecycle.prompt_text import MAY_NEED_NO_CHANGE
from tessera.queue.models import Note
from tessera.repository.git.worktree import Worktree
from tessera.team.agents import history, prompts
from tessera.worker import Context

POLL_SECONDS: Final = 1.0


@dataclass
class Mailbox:
    """The messages for one attempt. Methods block unless they are async."""

    context: Context
    saved: Checkpoint
    worktree: Worktree | None = None  # gets the task's files whenever messages are taken

    @cached_property
    def _task_ids(self) -> list[str]:
        return history.task_ids(self.context)

    def unread(self) -> list[Note]:
        """Return the messages that the agent has not heard, from all rounds and requeues, oldest first."""
        notes = issue_messages.all_messages(self.context.store, self._task_ids)
        return [note for note in notes if note.note_id not in self.saved.heard]

    def take(self) -> list[str]:
        """Return the unsent instructions, messages and files as paragraphs, and mark them as sent."""
        new = self._unsent()
        files = [file for file in self._files() if file.key not in self.saved.sent]  # they precede a message
        self.saved.sent = [*self.saved.sent, *new, *(file.key for file in files)]
        return [*new.values(), *filter(None, [attached_files.paragraph(files)])]

    def take_rest(self) -> list[str]:
        """Mark everything as sent, and return only the paragraphs that the task's description lacks.

        Call this before reading the description, so that no message is marked without being in it.
        """
        self.take()
        advice = dict.fromkeys(filter(None, map(self._advice, self.unread())))
        request = [self.saved.query.text] if self.saved.query else []
        return [*(f"About the messages above: {text}" for text in advice), *request]

    def _files(self) -> list[AttachedFile]:
        if self.worktree is None:
            return []
        context = self.context
        assignment = change_of(context).assignment
        return attached_files.provide(context.store, context.lease.task_id, assignment, self.worktree)

    def has_unsent(self) -> bool:
        """Return True if there is something to take. Return False while the store is unavailable."""
        try:
            return bool(self._unsent())
        except (Unavailable, RateLimited):
            return False

    def limit_dialogue(self, runs: int) -> None:
        """Raise `Failed` if the task's issue still has new comments after too many `runs` of the agent."""
        if runs >= issue_messages.RUNS_MAX and any(map(issue_messages.is_from_issue, self.unread())):
            raise issue_messages.endless_dialogue()

    async def watch(self, interrupt: Callable[[], Awaitable[None]]) -> None:
        """Call `interrupt` at each poll that finds something to take. Run until cancelled."""
        while True:
            await asyncio.sleep(POLL_SECONDS)
            if await asyncio.to_thread(self.has_unsent):
                await interrupt()

    def _unsent(self) -> dict[str, str]:
        """Return the paragraphs that the agent has not been sent, by the key that marks each as sent."""
        texts = {
            f"{entry.kind} {entry.version}": instructions_text(entry.text or "")
            for entry in self.context.store.handover(self.context.lease.task_id).instructions
        } | {note.note_id: self._paragraphs(note) for note in self.unread()}
        texts["request"] = self.saved.query.text if self.saved.query else ""
        return {key: text for key, text in texts.items() if text and key not in self.saved.sent}

    def _paragraphs(self, note: Note) -> str:
        advice = self._advice(note)
        return message_text(note) + (advice and f"\n\n({advice})")

    def _advice(self, note: Note) -> str:
        if issue_messages.is_from_issue(note):
            return MAY_NEED_NO_CHANGE
        return "" if change_of(self.context).assignment.is_read_only else prompts.MAY_RETITLE
