"""Enqueue the tasks in a file.

Up to 1,000 tasks are stored atomically. A larger file is stored in batches, and an interrupted run can be
resumed.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Generator, Iterable, Iterator
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import click
from msgspec import json

from tessera.core.canonical_json import strict_json
from tessera.core.errors import IdempotencyConflict, TesseraError
from tessera.core.limits import BATCH_BYTES_MAX, TASKS_PER_BATCH_MAX
from tessera.core.models import decode
from tessera.core.text.safe_text import visible
from tessera.plans.records.task_files import FileTask

if TYPE_CHECKING:
    from tessera.library import Tessera

WARNINGS_MAX: Final = 20
_PLACE: Final = re.compile(r"\btasks\[(\d+)\]")


class EncodedTask(NamedTuple):
    """A task encoded as JSON, with its line or row in the file. A stored one has only its id."""

    place: str
    body: bytes
    stored_id: str | None = None


def _encoded(entry: FileTask, task: Any, where: str) -> EncodedTask:
    if entry.is_stored:
        return EncodedTask(entry.place, b"", task["task_id"])
    return EncodedTask(entry.place, strict_json(task, where))


def encode_all(tasks: list[FileTask]) -> list[EncodedTask]:
    """Encode one batch of tasks. Errors identify a task by its index in the batch."""
    return [_encoded(entry, entry.task, f"tasks[{index}]") for index, entry in enumerate(tasks)]


def describe(tasks: Iterable[FileTask], emit: Callable[[Any], None] | None) -> None:
    """Print the tasks for `--dry-run`, each with its line or row number, without storing them.

    If `emit` is given, the tasks are passed to it as one JSON document instead. An invalid task raises
    `InvalidRequest`.
    """
    tasks = map(_validated, tasks)
    if emit is not None:
        emit({"tasks": [entry.task for entry in tasks]})
        return
    for entry in tasks:
        click.echo(f"{entry.place}: {visible(strict_json(entry.task, entry.place).decode())}")


def _validated(entry: FileTask) -> FileTask:
    from tessera.queue.enqueue import validate
    from tessera.queue.models import TaskSpec

    try:
        validate(decode(strict_json(entry.task), TaskSpec))
    except TesseraError as error:
        raise type(error)(f"{entry.place}: {error.detail}", **error.extra) from error
    return entry


class Sender:
    """Enqueues batches of tasks from a file, adding line or row numbers to errors and warnings."""

    def __init__(self, store: Tessera) -> None:
        self._store = store
        self._warnings = 0
        self._conflicts = 0

    def send(self, batch: list[EncodedTask]) -> list[str]:
        """Store up to 1,000 tasks atomically and return their ids.

        Report each task that already exists with a different brief (input).
        """
        new = [entry for entry in batch if entry.stored_id is None]
        task_ids = iter(self._enqueue(new) if new else ())
        return [entry.stored_id or next(task_ids) for entry in batch]

    def _enqueue(self, batch: list[EncodedTask]) -> list[str]:
        from tessera.queue.models import EnqueuedBatchElsewise

        body = b'{"tasks":[%s]}' % b",".join([entry.body for entry in batch])
        try:
            response = self._store.door.call("enqueue_batch", body)
        except TesseraError as error:
            raise type(error)(_with_places(error.detail, batch), **error.extra) from error
        if isinstance(response, EnqueuedBatchElsewise):
            for index in response.other_briefs:
                self._warn(f"{response.task_ids[index]} ({batch[index].place}) already exists")
                self._conflicts += json.decode(batch[index].body).get("task_id") == response.task_ids[index]
        return list(response.task_ids)

    def require_no_conflicts(self) -> None:
        """Raise an error if a task was not added, because its id belongs to one with a different input."""
        if self._conflicts:
            raise IdempotencyConflict(
                f"{self._conflicts:,} of the file's tasks were not added, because their ids belong to tasks "
                "with different inputs. Give them other ids, and add them again"
            )

    def _warn(self, message: str) -> None:
        self._warnings += 1
        if self._warnings <= WARNINGS_MAX:
            click.echo(f"warning: {message} and keeps its original input", err=True)
        elif self._warnings == WARNINGS_MAX + 1:
            click.echo("warning: more tasks already exist and keep their original inputs", err=True)


def store_all(sender: Sender, tasks: Iterable[FileTask], run: str, stored: int) -> Generator[list[str]]:
    """Store tasks in batches, and yield the task ids of each batch.

    If interrupted, print how to resume.

    Args:
        sender: Sends each batch to the store.
        tasks: All of the tasks in the file.
        run: The prefix for generated task ids. Resuming with the same prefix creates no duplicates.
        stored: The number of leading tasks to skip, because they are already stored.
    """
    place = ""
    try:
        for batch in _batches(_with_ids(tasks, run, stored)):
            task_ids = sender.send(batch)
            stored += len(batch)
            place = f", up to {batch[-1].place}"
            yield task_ids
    except BaseException:
        resume = f"To resume, run the same command with --continue {run}:{stored}"
        click.echo(f"{stored:,} tasks are stored{place}. {resume}", err=True)
        raise


def _with_ids(tasks: Iterable[FileTask], run: str, skipped: int) -> Iterator[EncodedTask]:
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


def _batches(tasks: Iterable[EncodedTask]) -> Iterator[list[EncodedTask]]:
    """Group tasks into batches that fit one request."""
    batch: list[EncodedTask] = []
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


def _with_places(detail: str, batch: list[EncodedTask]) -> str:
    """Extend the error message `detail` with where each task it mentions is in the input file."""
    indexes = dict.fromkeys(int(index) for index in _PLACE.findall(detail))
    places = [f"tasks[{index}] is in {batch[index].place}" for index in indexes if index < len(batch)]
    return f"{detail} ({', '.join(places)})" if places else detail
