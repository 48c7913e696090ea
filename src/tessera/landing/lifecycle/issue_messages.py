"""Read the messages that a task has received from its issue.

Each is a message like those of `tessera tell`. Its subject names the comment and its version, so one write
both delivers a comment and records that.

The agent's checkpoint of each round lists the messages that it has read, in `heard`.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from tessera.changes.lookups import predecessors
from tessera.changes.models import Round, StoredChange
from tessera.core.limits import PAGE_MAX
from tessera.core.paging import all_pages
from tessera.landing.lifecycle import agent_checkpoint
from tessera.library import Tessera
from tessera.queue.models import Note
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


def received(store: Tessera, found: StoredChange) -> list[Note]:
    """Return the messages from the issue to a change, and to those that it follows up."""
    return _history(store, found)[0]


def unread(store: Tessera, found: StoredChange) -> list[Note]:
    """Return the messages from the issue with which no round has finished."""
    notes, rounds = _history(store, found)
    heard = _heard_in(rounds)
    return [note for note in notes if note.note_id not in heard]


def newly_read(store: Tessera, found: StoredChange) -> list[Note]:
    """Return the messages from the issue that were new in the last round."""
    notes, rounds = _history(store, found)
    new = _heard_in(rounds[-1:]) - _heard_in(rounds[:-1])
    return [note for note in notes if note.note_id in new]


def endless_dialogue() -> Failed:
    """Return the failure of a task whose issue gets a new comment whenever the agent runs."""
    problem = f"its issue still has new comments after {RUNS_MAX} runs of the agent"
    return Failed(f"{problem}. Retry it to continue", retry=False)


def _history(store: Tessera, found: StoredChange) -> tuple[list[Note], list[Round]]:
    """Return the issue's messages to a change and its predecessors, and their rounds."""
    changes = [*predecessors(store, found), found]
    messages = all_messages(store, (task_id for each in changes for task_id in each.task_ids))
    return list(filter(is_from_issue, messages)), [one for each in changes for one in each.rounds]


def _heard_in(rounds: Iterable[Round]) -> set[str]:
    """Return the ids of the messages that the agent had read when it submitted these rounds."""
    checkpoints = (agent_checkpoint.read(each.agent) for each in rounds if each.output is not None)
    return {note_id for saved in checkpoints if saved for note_id in saved.heard}
