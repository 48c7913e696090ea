"""Enqueue the records of a file: its JSON objects, rows or lines, each of which is one task.

Up to 1,000 tasks are stored atomically. A larger file is stored in batches, and an interrupted run can be
resumed.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Generator, Iterable, Iterator
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from msgspec import json

from tessera.core.canonical_json import strict_json
from tessera.core.errors import IdempotencyConflict, TesseraError
from tessera.core.limits import BATCH_BYTES_MAX, TASKS_PER_BATCH_MAX
from tessera.core.models import decode
from tessera.plans.records.task_files import FileTask

if TYPE_CHECKING:
    from tessera.library import Tessera

WARNINGS_MAX: Final = 20
_PLACE: Final = re.compile(r"\btasks\[(\d+)\]")


class _EncodedTask(NamedTuple):
    """A task encoded as JSON, with its line or row in the file. A stored one has only its id."""

    place: str
    body: bytes
    stored_id: str | None = None


class Sender:
    """Enqueues batches of tasks from a file, adding line or row numbers to errors and warnings."""

    def __init__(self, store: Tessera, say: Callable[[str], object]) -> None:
        """`say` prints a line, such as the warning that a task already exists with a different input."""
        self._store = store
        self._say = say
        self._warnings = 0
        self._conflicts = 0

    def store_atomically(self, tasks: list[FileTask]) -> list[str]:
        """Store up to 1,000 tasks and return their ids. Errors identify a task by its index."""
        return self._send(
            [_encoded(entry, entry.task, f"tasks[{index}]") for index, entry in enumerate(tasks)]
        )

    def store_in_batches(self, tasks: Iterable[FileTask], run: str, stored: int) -> Generator[list[str]]:
        """Store any number of tasks, and yield the ids of each batch. If interrupted, print how to resume.

        Args:
            tasks: All of the tasks in the file.
            run: The prefix for generated task ids. Resuming with the same prefix creates no duplicates.
            stored: The number of leading tasks to skip, because they are already stored.
        """
        place = ""
        try:
            for batch in _batches(_with_ids(tasks, run, stored)):
                task_ids = self._send(batch)
                stored += len(batch)
                place = f", up to {batch[-1].place}"
                yield task_ids
        except BaseException:
            resume = f"To resume, run the same command with --continue {run}:{stored}"
            self._say(f"{stored:,} tasks are stored{place}. {resume}")
            raise

    def require_no_conflicts(self) -> None:
        """Raise an error if a task was not added, because its id belongs to one with a different input."""
        if self._conflicts:
            raise IdempotencyConflict(
                f"{self._conflicts:,} of the file's tasks were not added, because their ids belong to tasks "
                "with different inputs. Give them other ids, and add them again"
            )

    def _send(self, batch: list[_EncodedTask]) -> list[str]:
        new = [entry for entry in batch if entry.stored_id is None]
        task_ids = iter(self._enqueue(new) if new else ())
        return [entry.stored_id or next(task_ids) for entry in batch]

    def _enqueue(self, batch: list[_EncodedTask]) -> list[str]:
        from tessera.queue.models import EnqueuedBatchElsewise

        body = b'{"tasks":[%s]}' % b",".join([entry.body for entry in batch])
        try:
            response = self._store.door.call("enqueue_batch", body)
        except TesseraError as error:
            raise type(error)(_with_places(error.detail, batch), **error.extra) from error
        if isinstance(response, EnqueuedBatchElsewise):  # some tasks already exist with different inputs
            for index in response.other_briefs:
                self._warn(f"{response.task_ids[index]} ({batch[index].place}) already exists")
                if json.decode(batch[index].body).get("task_id") == response.task_ids[index]:
                    self._conflicts += 1
        return list(response.task_ids)

    def _warn(self, message: str) -> None:
        self._warnings += 1
        if self._warnings <= WARNINGS_MAX:
            self._say(f"warning: {message} and keeps its original input")
        elif self._warnings == WARNINGS_MAX + 1:
            self._say("warning: more tasks already exist and keep their original inputs")


def validated(entry: FileTask) -> FileTask:
    """Return a task after checking it as the store would. An error names its line or row."""
    from tessera.queue.enqueue import validate
    from tessera.queue.models import TaskSpec

    try:
        validate(decode(strict_json(entry.task), TaskSpec))
    except TesseraError as error:
        raise type(error)(f"{entry.place}: {error.detail}", **error.extra) from error
    return entry


def _encoded(entry: FileTask, task: Any, where: str) -> _EncodedTask:
    if entry.is_stored:
        return _EncodedTask(entry.place, body=b"", stored_id=task["task_id"])
    return _EncodedTask(entry.place, strict_json(task, where))


def _with_ids(tasks: Iterable[FileTask], run: str, skipped: int) -> Iterator[_EncodedTask]:
    """Encode the tasks as JSON, generating an id for each task that lacks one.

    A generated id is the `run` argument followed by the task's position. The first `skipped` tasks are left
    out, because they are already stored.
    """
    for number, entry in enumerate(tasks):
        if number < skipped:
            continue
        task = entry.task
        if isinstance(task, dict) and task.get("task_id") is None:
            task = {**task, "task_id": f"{run}_{number:09}"}
        yield _encoded(entry, task, entry.place)


def _batches(tasks: Iterable[_EncodedTask]) -> Iterator[list[_EncodedTask]]:
    """Group tasks into batches that fit one request."""
    batch: list[_EncodedTask] = []
    size = 0
    for entry in tasks:
        if batch and size + len(entry.body) > BATCH_BYTES_MAX:
            yield batch
            batch = []
            size = 0
        batch.append(entry)
        size += len(entry.body)
        if len(batch) == TASKS_PER_BATCH_MAX:  # yield before reading the next line, which may be invalid
            yield batch
            batch = []
            size = 0
    if batch:
        yield batch


def _with_places(detail: str, batch: list[_EncodedTask]) -> str:
    """Extend the error message `detail` with where each task it mentions is in the input file."""
    indexes = dict.fromkeys(int(index) for index in _PLACE.findall(detail))
    places = [f"tasks[{index}] is in {batch[index].place}" for index in indexes if index < len(batch)]
    return f"{detail} ({', '.join(places)})" if places else detail
