"""Store what trusted accounts write on an issue as messages to its task and the unfinished subtasks.

Why: docs/decisions/coding-agents.md#a-comment-is-a-message
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from typing import Final

from tessera.core.limits import NOTE_BYTES_MAX
from tessera.landing.issues import answers, news, text, topics
from tessera.landing.lifecycle import issue_messages, resolution, tasks
from tessera.landing.lifecycle.work import fitted
from tessera.library import Tessera
from tessera.queue.models import Note, TaskView
from tessera.repository.forges.model import Comment, Forge, Issue

UNFINISHED: Final = (resolution.State.UNFINISHED, resolution.State.LANDING)


def relay(
    forge: Forge,
    store: Tessera,
    issue: Issue,
    comments: Sequence[Comment],
    task_id: str,
    listed: Collection[str],
) -> None:
    """Store the missing messages for an issue's task. This is safe to repeat, and to call concurrently."""
    members = list(family(store, task_id))
    if not members or (task := members[0].task) is None:
        return
    notes = issue_messages.received(store, task)
    stored = {note.subject for note in notes}
    latest = _latest_versions(notes)
    items = list(news._changes_since(forge, issue, comments, str(task.brief.get("do")), latest, listed))
    taken = set(map(str, answers.answer_ids(forge, store, comments, members))) if items else set()
    for item in (each for each in items if each.name not in taken):
        # The number distinguishes an edit that restores an earlier version.
        number, version = latest.get(item.name, (0, ""))
        number += version != item.version
        for position, part in enumerate(_split(text.cleaned(item.text))):
            subject = f"{issue_messages.SUBJECT_PREFIX}{item.name}:{number}:{item.version}:{position}"
            if subject not in stored:
                author = topics.on_the_forge(item.author)
                notes.append(store.note(part, task.task_id, worker=author, kind="message", subject=subject))
    for member in members[1:]:
        if notes and member.task and member.state in UNFINISHED:
            _copy(store, notes, member.task)


def family(store: Tessera, task_id: str) -> Iterator[resolution.Dependency]:
    """Yield the current state of a task, and then of its subtasks at any depth."""
    found = resolution.resolve(store, task_id)
    if found and found.task:
        yield found
        for child in {child for each in tasks.lineage_of(store, found.task) for child in each.children}:
            yield from family(store, child)


def _latest_versions(notes: Sequence[Note]) -> dict[str, tuple[int, str]]:
    """Return the number and version of the newest message about each item, by the item's name."""
    latest = {}
    for note in notes:
        match str(note.subject).split(":"):
            case [_, name, number, version, _] if number.isdecimal():
                latest[name] = int(number), version
    return latest


def _split(message: str) -> Iterator[str]:
    """Yield the parts of a message, each of which fits in a note."""
    while message := message.strip():
        part = fitted(message, NOTE_BYTES_MAX)
        yield part
        message = message[len(part) :]


def _copy(store: Tessera, notes: Sequence[Note], subtask: TaskView) -> None:
    stored = {note.subject for note in issue_messages.received(store, subtask)}
    for note in notes:
        if note.subject not in stored:
            store.note(note.text, subtask.task_id, worker=note.worker, kind="message", subject=note.subject)
