"""Read the messages that a task has received from its issue.

Each is a message like those of `tessera tell`. Its subject names the comment and its version, so one write
both delivers a comment and records that.

A *round* is one pass of an agent over the task. Its checkpoint lists the messages that the agent has read, in
`heard`.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from tessera.core.limits import PAGE_MAX
from tessera.core.paging import all_pages
from tessera.landing.lifecycle import agent_checkpoint, team_tasks
from tessera.library import Tessera
from tessera.queue.models import Note, TaskView
from tessera.worker import Failed

SUBJECT_PREFIX: Final = "issue:"
RUNS_MAX: Final = 20  # which ends a dialogue with an auto-responder, or of an agent with itself


def all_messages(store: Tessera, task_ids: Iterable[str]) -> list[Note]:
    """Return these tasks' messages from any source, oldest first."""
    pages = (page for each in task_ids for page in all_pages(store.notes, task_id=each, limit=PAGE_MAX))
    messages = (note for page in pages for note in page.notes if note.kind == "message")
    unique: dict[str | None, Note] = {}
    for note in sorted(messages, key=lambda note: note.created_at):
        # The poller and a merge worker can store the same comment concurrently.
        unique.setdefault(note.subject if is_from_issue(note) else note.note_id, note)
    return list(unique.values())


def is_from_issue(note: Note) -> bool:
    """Return True if a message carries a comment on the task's issue, or an edit of that issue."""
    return (note.subject or "").startswith(SUBJECT_PREFIX)


def received(store: Tessera, task: TaskView) -> list[Note]:
    """Return the messages from the issue to `task` and its earlier rounds."""
    task_ids = (each.task_id for each in team_tasks.lineage_of(store, task))
    return list(filter(is_from_issue, all_messages(store, task_ids)))


def unread(store: Tessera, task: TaskView) -> list[Note]:
    """Return the messages from the issue with which no round has finished."""
    return [note for note, reader in _first_readers(store, task) if reader is None]


def first_read_by(store: Tessera, task: TaskView) -> list[Note]:
    """Return the messages from the issue that were new in the finished round `task`."""
    return [note for note, reader in _first_readers(store, task) if reader == task.task_id]


def endless_dialogue() -> Failed:
    """Return the failure of a task whose issue gets a new comment whenever the agent runs."""
    problem = f"its issue still has new comments after {RUNS_MAX} runs of the agent"
    return Failed(f"{problem}. Retry it to continue", retry=False)


def _first_readers(store: Tessera, task: TaskView) -> list[tuple[Note, str | None]]:
    """Return each message from the issue, with the id of the first finished round that read it, or None."""
    notes = received(store, task)
    if not notes:
        return []
    readers: dict[str, str] = {}
    for round_task in reversed(team_tasks.lineage_of(store, task)):
        if round_task.state == "done" and (
            saved := agent_checkpoint.read(store.handover(round_task.task_id).checkpoint)
        ):
            readers |= dict.fromkeys(saved.heard, round_task.task_id)
    return [(note, readers.get(note.note_id)) for note in notes]
