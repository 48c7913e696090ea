"""Create, find and cancel the tasks that belong to a repository's issues.

A task's text is built from its issue and the comments, using only what trusted accounts wrote.

An issue that is closed or loses its label is *withdrawn*, and a note on its task records that. If the issue
returns, it gets a new task, with the next *generation* number in its id. A *round* is one pass of an agent
over a task: work that is sent back gets another one.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

import msgspec

from tessera.changes.cancelling import Canceller
from tessera.changes.chains import UNFINISHED
from tessera.changes.names import WITHDRAWN
from tessera.core.errors import InvalidState, NotFound
from tessera.core.purposes import NoteKind
from tessera.core.text.safe_text import shortened
from tessera.landing.dependencies import task_status
from tessera.landing.dependencies.task_status import UserTask
from tessera.landing.lifecycle import team_tasks
from tessera.landing.lifecycle.origin import ORIGIN, Origin, generation_of, withdrawn_at
from tessera.landing.lifecycle.work import fitted
from tessera.landing.pull_requests import texts
from tessera.library import Tessera
from tessera.queue.state.titles import TITLE_CHARS
from tessera.repository.forges.model import Comment, Forge, Issue
from tessera.repository.forges.quotations import without_untrusted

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


class IssueTasks:
    """Creates, finds and cancels the tasks of one repository's issues.

    A task's text is built from its issue and the comments, using only what trusted accounts wrote.
    """

    def __init__(self, store: Tessera, queue: str, repository: str, worker: str) -> None:
        self._store = store
        self._queue = queue
        self._repository = repository
        self._worker = worker
        self._withdrawn_at: dict[str, str | None] = {}  # by the id of a task's first round
        name = re.sub(r"[^a-z0-9]+", "-", repository.rpartition("/")[2].lower()).strip("-")
        self._prefix = f"{name[:60] or 'repository'}-issue-"

    def latest(self) -> dict[int, UserTask]:
        """Return the newest task of each issue, by its number. Cancel older ones that were retried."""
        by_generation = {}
        for task in task_status.of_queue(self._store, self._queue):
            name, generation = generation_of(id_of(task)) or ("", 0)
            digits = name.removeprefix(self._prefix)
            if digits.isdecimal():
                by_generation[int(digits), generation] = task
        latest = {number: by_generation[number, generation] for number, generation in sorted(by_generation)}
        for (number, _), task in by_generation.items():
            # A later round or a merge task may have a merge to record, and otherwise ends by itself.
            is_first_round = team_tasks.original_id(task.last.task_id) == task.last.task_id
            if (
                task is not latest[number]
                and task.status in UNFINISHED
                and is_first_round
                and task.last.kind != team_tasks.KIND
            ):
                self.cancel(latest_id(task))
        return latest

    def next_id(self, number: int, previous: str | None) -> str:
        """Return the id for an issue's next task: `NAME-issue-7` at first, then `NAME-issue-7.2`, etc."""
        name_and_generation = generation_of(previous or "")
        return f"{self._prefix}{number}" + (f".{name_and_generation[1] + 1}" if name_and_generation else "")

    def enqueue(self, task_id: str, issue: Issue, text: TaskText, depends_on: Sequence[str]) -> bool:
        """Create the task for `issue`, and return True on success.

        If a deleted task once had `task_id`, create nothing and return False.
        """
        origin = Origin(self._repository, issue.number, issue.url)
        self._store.enqueue(
            queue=self._queue,
            kind="task",
            task_id=task_id,
            title=text.title or None,
            brief={"do": text.text, ORIGIN: msgspec.to_builtins(origin)},
            depends_on=list(depends_on),
        )
        try:
            self._store.task(task_id)
        except NotFound:
            return False
        return True

    def has_ended(self, task: UserTask) -> bool:
        """Return True if Tessera has stopped tracking `task`, for example because its issue was closed."""
        return task.status not in UNFINISHED and (self._withdrawal(task) or "") >= task.last.created_at

    def is_overruled(self, task: UserTask) -> bool:
        """Return True if a person has continued `task` although its issue was withdrawn."""
        return task.status in UNFINISHED and self._withdrawal(task) is not None

    def mark(self, task: UserTask, *, has_ended: bool) -> None:
        """Record whether later polls should stop tracking `task` and updating its issue."""
        kind: NoteKind = "issue_closed" if has_ended else "issue_reopened"
        text = WITHDRAWN if has_ended else "The issue is open and has its label again."
        with suppress(NotFound):
            self._store.note(text, latest_id(task), worker=self._worker, kind=kind)
        self._withdrawn_at.pop(id_of(task), None)

    def cancel(self, task_id: str) -> None:
        """Cancel a task's remaining work, including its retries, review rounds, merge and subtasks."""
        with suppress(InvalidState, NotFound):  # it has ended, or is landing
            Canceller(self._store, WITHDRAWN).cancel(task_id)

    def _withdrawal(self, task: UserTask) -> str | None:
        """Return when the task's issue was withdrawn, or None. The result is cached."""
        task_id = id_of(task)
        if task_id not in self._withdrawn_at:
            self._withdrawn_at[task_id] = withdrawn_at(self._store, task.task_ids)
        return self._withdrawn_at[task_id]


def is_withdrawn(store: Tessera, task: UserTask) -> bool:
    """Return True if the issue of `task` was closed or lost its label, and the task has not run since."""
    return (withdrawn_at(store, task.task_ids) or "") >= task.last.created_at


def latest_id(task: UserTask) -> str:
    """Return the id of the newest task among `task`'s retries and review rounds."""
    return task.task_ids[-1]


def id_of(task: UserTask) -> str:
    """Return the id under which `task` was first enqueued, before any retries or review rounds.

    This works even if the retention policy has deleted the original task.
    """
    return team_tasks.original_id(task.task_ids[0])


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
