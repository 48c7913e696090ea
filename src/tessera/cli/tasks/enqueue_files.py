"""Storing the tasks of a file: up to 1,000 all or none, more of them batch by batch."""

from __future__ import annotations

import re
from collections.abc import Generator, Iterable, Iterator
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import click

from tessera.cli.tasks.task_files import Written
from tessera.core.errors import TesseraError
from tessera.core.limits import BATCH_BYTES_MAX, TASKS_PER_BATCH_MAX

if TYPE_CHECKING:
    from tessera.library import Tessera

WARNINGS_MAX: Final = 20
_PLACE: Final = re.compile(r"\btasks\[(\d+)\]")
_RUN: Final = re.compile("(t_[0-9a-f]{1,64})(?::([0-9]{1,15}))?", re.ASCII)


class Mark(click.ParamType[tuple[str, int]]):
    """Where a run that was cut off goes on: the beginning of its ids, and how many tasks it had stored."""

    name = "mark"

    def convert(
        self, value: Any, param: click.Parameter | None, ctx: click.Context | None
    ) -> tuple[str, int]:
        """Both parts."""
        found = _RUN.fullmatch(str(value))
        if found is None:
            self.fail(f"{value!r} is not what a run that was cut off has printed", param, ctx)
        return found[1], int(found[2] or 0)


class Ready(NamedTuple):
    """A task as JSON, and its place in the file."""

    place: str
    body: bytes


def ready(tasks: list[Written]) -> list[Ready]:
    """Tasks that go together, whose faults are named by their places among them."""
    from tessera.core.canonical_json import strict_json

    return [Ready(one.place, strict_json(one.task, f"tasks[{index}]")) for index, one in enumerate(tasks)]


class Sender:
    """Puts tasks of a file on their queues. Its refusals and warnings name lines or rows of the file."""

    def __init__(self, store: Tessera) -> None:
        self._store = store
        self._warnings = 0

    def send(self, batch: list[Ready]) -> list[str]:
        """Store up to 1,000 tasks, all or none; their ids. Warns of each that is there with another brief."""
        from tessera.queue.models import EnqueuedBatchElsewise

        body = b'{"tasks":[%s]}' % b",".join([one.body for one in batch])
        try:
            answer = self._store.door.call("enqueue_batch", body)
        except TesseraError as refusal:
            raise type(refusal)(_with_places(refusal.detail, batch), **refusal.extra) from refusal
        if isinstance(answer, EnqueuedBatchElsewise):
            for index in answer.other_briefs:
                self._warn(f"{answer.task_ids[index]} ({batch[index].place}) is there already")
        return list(answer.task_ids)

    def _warn(self, said: str) -> None:
        self._warnings += 1
        if self._warnings <= WARNINGS_MAX:
            click.echo(f"warning: {said} and keeps its own brief", err=True)
        elif self._warnings == WARNINGS_MAX + 1:
            click.echo("warning: so do more tasks", err=True)


def store_all(sender: Sender, tasks: Iterable[Written], run: str, stored: int) -> Generator[list[str]]:
    """Store any number of tasks, from the one after those that are `stored`; the ids of each batch. Whatever
    ends this early, the user is told how to go on.

    A task without an id gets one, made of the run's name and the task's number in the file. So a batch makes
    no task twice when it is sent again, after a cut or because its answer was lost.
    """
    place = ""
    try:
        for batch in _batches(_named(tasks, run, stored)):
            task_ids = sender.send(batch)
            stored += len(batch)
            place = f", the last of them in {batch[-1].place}"
            yield task_ids
    except BaseException:
        said = (
            f"{stored:,} tasks are stored{place}. To go on, give the same command --continue {run}:{stored}"
        )
        click.echo(said, err=True)
        raise


def _named(tasks: Iterable[Written], run: str, skipped: int) -> Iterator[Ready]:
    """The tasks after those that are skipped, each with an id."""
    from tessera.core.canonical_json import strict_json

    for number, written in enumerate(tasks):
        if number < skipped:
            continue
        task = written.task
        if isinstance(task, dict) and task.get("task_id") is None:
            task = {**task, "task_id": f"{run}_{number:09}"}
        yield Ready(written.place, strict_json(task, written.place))


def _batches(tasks: Iterable[Ready]) -> Iterator[list[Ready]]:
    """Batches that a service takes in one request."""
    batch: list[Ready] = []
    size = 0
    for one in tasks:
        if batch and size + len(one.body) > BATCH_BYTES_MAX:
            yield batch
            batch, size = [], 0
        batch.append(one)
        size += len(one.body)
        if len(batch) == TASKS_PER_BATCH_MAX:  # before the next line is read, which may be broken
            yield batch
            batch, size = [], 0
    if batch:
        yield batch


def _with_places(detail: str, batch: list[Ready]) -> str:
    """A refusal with the lines or rows of the tasks that it names by their places in the batch."""
    indexes = dict.fromkeys(int(index) for index in _PLACE.findall(detail))
    places = [f"tasks[{index}] is in {batch[index].place}" for index in indexes if index < len(batch)]
    return f"{detail} ({', '.join(places)})" if places else detail
