"""Create, find and cancel the tasks that belong to a repository's issues.

A task's text is built from its issue and the comments, using only what trusted accounts wrote.

An issue that is closed or loses its label is *withdrawn*, and a note on its task records that. If the issue
returns, it gets a new task, with the next *generation* number.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

import msgspec

from tessera.changes import steering
from tessera.changes.change import DELIVERED, Ending, Phase
from tessera.changes.lookups import all_changes, find_change, with_follow_ups
from tessera.changes.models import StoredChange
from tessera.core.errors import NotFound
from tessera.core.purposes import NoteKind
from tessera.core.text.safe_text import shortened
from tessera.landing.dependencies import task_status
from tessera.landing.dependencies.task_status import UserTask
from tessera.landing.lifecycle import origin
from tessera.landing.lifecycle.origin import ORIGIN, Origin
from tessera.landing.lifecycle.work import fitted
from tessera.landing.pull_requests import texts
from tessera.library import Tessera
from tessera.queue.state.titles import TITLE_CHARS
from tessera.repository.forges.model import Comment, Forge, Issue
from tessera.repository.forges.quotations import without_untrusted

WITHDRAWN: Final = "The issue was closed or lost its label."
REPLACED: Final = "Its issue has a newer task."
ADOPT: Final = texts.COMMAND_PREFIX  # starts a comment that takes the place of an untrusted description
TEXT_BYTES_MAX: Final = 400_000
TRUNCATED: Final = "\n[The remaining comments are too long to include.]"
COMMENT: Final = "\n\nComment by "
_OWN_COMMENT: Final = re.compile(r"^<!-- tessera\b", re.MULTILINE)
_ADOPTION: Final = re.compile(rf"\s*{ADOPT}\s+(\S.*)", re.DOTALL)
_HIDDEN: Final = re.compile(r"^ {0,3}(```|~~~).*?^ {0,3}\1|<!--.*?-->", re.DOTALL | re.MULTILINE)
_DEPENDENCIES: Final = re.compile(
    r"^[ \t*_+-]*(?:depends on|blocked by)[:*_\s]+((?:(?:[,&*+\s-]|and\b|\[[ xX]\])*#\d{1,9}\b)+)",
    re.IGNORECASE | re.MULTILINE,
)


@dataclass(frozen=True)
class IssueTask:
    """One of an issue's tasks, with the follow-ups that people have asked for."""

    generation: int
    changes: Sequence[StoredChange]  # the issue's own, and then its follow-ups
    current: UserTask  # the last of them

    @property
    def task_id(self) -> str:
        """The id that is shown on the issue."""
        return self.changes[0].change.change_id

    @property
    def has_ended(self) -> bool:
        """True if nothing more happens, unless a person retries the task or follows it up."""
        return self.current.stored.has_ended


class IssueTasks:
    """Creates, finds and cancels the tasks of one repository's issues."""

    def __init__(self, store: Tessera, queue: str, repository: str, worker: str) -> None:
        self._store = store
        self._queue = queue
        self._repository = repository
        self._worker = worker
        self._positions: dict[str, tuple[int, int] | None] = {}  # by the change's id
        self._withdrawn_at: dict[str, str | None] = {}  # by `IssueTask.task_id`

    def latest(self) -> dict[int, IssueTask]:
        """Return the newest task of each issue, by its number. Record that older ones are replaced."""
        by_position = dict(self._listed())
        latest = {position[0]: position for position in sorted(by_position)}
        for position, changes in by_position.items():
            if position != latest[position[0]]:
                self._replace(changes[-1])
        newest = [by_position[position][-1] for position in latest.values()]
        return {
            number: IssueTask(generation, by_position[number, generation], current)
            for (number, generation), current in zip(
                latest.values(), task_status.of_changes(self._store, newest), strict=True
            )
        }

    def id_for(self, number: int, generation: int) -> str:
        """Return the id of one of an issue's tasks."""
        return origin.task_id_for(self._repository, number, generation)

    def enqueue(self, issue: Issue, generation: int, text: TaskText, depends_on: Sequence[str]) -> bool:
        """Create a task for `issue`, and return True on success.

        If that generation once had a task which is now deleted, create nothing and return False.
        """
        task_id = self.id_for(issue.number, generation)
        source = Origin(self._repository, issue.number, issue.url, generation)
        self._store.enqueue(
            queue=self._queue,
            kind="task",
            task_id=task_id,
            title=text.title or None,
            brief={"do": text.text, ORIGIN: msgspec.to_builtins(source)},
            depends_on=list(depends_on),
        )
        try:
            self._store.task(task_id)
        except NotFound:
            return False
        return True

    def is_tracked(self, task: IssueTask) -> bool:
        """Return True unless the issue of `task` was withdrawn, and the task has not run since."""
        return not task.has_ended or (self._withdrawal(task) or "") < task.current.task.created_at

    def is_overruled(self, task: IssueTask) -> bool:
        """Return True if a person has continued `task` although its issue was withdrawn."""
        return not task.has_ended and self._withdrawal(task) is not None

    def mark(self, task: IssueTask, *, has_ended: bool) -> None:
        """Record whether later polls should stop tracking `task` and updating its issue."""
        kind: NoteKind = "issue_closed" if has_ended else "issue_reopened"
        text = WITHDRAWN if has_ended else "The issue is open and has its label again."
        with suppress(NotFound):
            self._store.note(text, task.current.task.task_id, worker=self._worker, kind=kind)
        self._withdrawn_at.pop(task.task_id, None)

    def withdraw(self, task: IssueTask) -> bool:
        """Cancel a task and its subtasks. Return False if its work is delivered, or is just being merged."""
        return steering.stop(self._store, task.current.task.task_id, Ending.WITHDRAWN, WITHDRAWN)

    def _listed(self) -> Iterator[tuple[tuple[int, int], list[StoredChange]]]:
        """Yield the issue number and generation of each issue's task, with its change and follow-ups."""
        by_id = {each.change.change_id: each for each in all_changes(self._store, self._queue)}
        for found in by_id.values():
            if position := self._position_of(found):
                yield position, with_follow_ups(found, by_id.get)

    def _position_of(self, listed: StoredChange) -> tuple[int, int] | None:
        """Return the issue number and generation of a change, if it is an issue's task. This is cached."""
        change_id = listed.change.change_id
        if change_id not in self._positions:
            found = find_change(self._store, listed.task.task_id)  # a list has no inputs
            self._positions[change_id] = None
            if found and (source := origin.origin_in(found.task.brief)):
                here = msgspec.structs.replace(source, repository=self._repository)
                if generation := origin.generation_of(here, change_id):
                    self._positions[change_id] = source.number, generation
        return self._positions[change_id]

    def _replace(self, found: StoredChange) -> None:
        """End a change whose issue has a newer task."""
        change = found.change
        if change.ending is Ending.REPLACED or change.ending in DELIVERED or found.task.state == "done":
            return
        # Work that the merge worker has seen may have a merge to record, and otherwise ends unaided.
        if found.has_ended or (change.phase is Phase.WORKING and not change.round):
            steering.stop(self._store, found.task.task_id, Ending.REPLACED, REPLACED)

    def _withdrawal(self, task: IssueTask) -> str | None:
        """Return when the task's issue was withdrawn, or None. The result is cached."""
        if task.task_id not in self._withdrawn_at:
            task_ids = (task_id for each in task.changes for task_id in each.task_ids)
            self._withdrawn_at[task.task_id] = origin.withdrawn_at(self._store, task_ids)
        return self._withdrawn_at[task.task_id]


@dataclass(frozen=True)
class TaskText:
    """The title, instructions and dependencies of a task, as extracted from an issue."""

    title: str
    text: str
    depends_on: tuple[int, ...]  # the issues that the description names


def read_text(forge: Forge, issue: Issue, comments: Sequence[Comment]) -> TaskText | None:
    """Build a task's text like `text_of`, without the comments that were answers or commands for Tessera."""
    answers = texts.answer_ids(forge, comments)
    kept = [each for each in comments if each.id not in answers and not is_for_tessera(each)]
    return text_of(issue, kept, forge.is_trusted)


def text_of(issue: Issue, comments: Sequence[Comment], is_trusted: Callable[[str], bool]) -> TaskText | None:
    """Build a task's text from `issue` and the comments of trusted accounts.

    If the issue's author is untrusted, a trusted account must describe the task in a `/tessera` comment.
    Return None if there is no such comment.
    """
    trusted = [each for each in comments if not _OWN_COMMENT.search(each.body) and is_trusted(each.author)]
    if is_trusted(issue.author):
        description = f"{issue.title}\n\n{issue.body}"
    else:
        adoptions = [(n, match) for n, each in enumerate(trusted) if (match := _ADOPTION.match(each.body))]
        if not adoptions:
            return None
        position, match = adoptions[-1]
        description = match[1]
        trusted = trusted[position + 1 :]
    parts = [description.strip()]
    quotable = [Comment(0, issue.author, issue.body, ""), *comments]
    for each in trusted:
        parts.append(f"{COMMENT}{each.author}:\n{without_untrusted(each, quotable, is_trusted).strip()}")
    text = cleaned("".join(parts))
    start = fitted(text, TEXT_BYTES_MAX)
    if start != text:
        text = start + TRUNCATED
    return TaskText(shortened(text.partition("\n")[0], TITLE_CHARS), text, dependencies_in(description))


def is_for_tessera(comment: Comment) -> bool:
    """Return True if `comment` is a command such as `retry`, or one of Tessera's own comments."""
    is_command = texts.word_in(comment.body) in (texts.RETRY, texts.ACCEPT)
    return is_command or bool(_OWN_COMMENT.search(comment.body))


def cleaned(text: str) -> str:
    """Return `text` with plain line ends, and without the characters that a store rejects."""
    return text.replace("\r\n", "\n").replace("\0", "")


def description_in(text: str) -> str:
    """Return a task's text without the issue's comments."""
    return text.partition(COMMENT)[0]


def dependencies_in(description: str) -> tuple[int, ...]:
    """Return the numbers of the issues in lines such as `Depends on #3`."""
    lists = _DEPENDENCIES.findall(_HIDDEN.sub("", description))
    return tuple(dict.fromkeys(int(number) for each in lists for number in re.findall(r"\d+", each)))
