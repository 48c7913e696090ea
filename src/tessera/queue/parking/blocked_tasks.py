"""Park a task that needs a failed one, and resume it when that one is retried.

A task that lists others in `needs` may start only if they succeed. It is *marked* with a label that says so.
If one of them fails, the task is *parked*: it waits for a person to answer a question. The store asks that
question itself, so no worker ever gets the task. The answer "run" waives that one failure.

A task's *serial* is its row number, and its *lineage* is the chain of its retries.

Why: docs/decisions/leases-and-claims.md#the-store-enforces-needs
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from tessera.core import needs, task_addresses
from tessera.core.canonical_json import json_text
from tessera.core.purposes import FOR_SENDER, Subject
from tessera.core.states import DEAD, DEPENDENCIES, INPUT, LEASED
from tessera.core.text import label_text
from tessera.queue.lifecycle import handover
from tessera.queue.rows import DependencyQuestion, FailedLink, TaskRow
from tessera.queue.state import lineages, tasks, transitions
from tessera.storage.port import Transaction

_SCHEMA: Final = json_text(needs.ANSWER_SCHEMA)
_CHOICE: Final = f'Answer "{needs.RUN}" to start it anyway, or cancel it.'


class Blocker(Struct, frozen=True):
    """Why a task cannot start. `task_id` is the dependency that has failed, if that is known."""

    question: str
    task_id: str | None = None


def is_marked(task: TaskRow) -> bool:
    """Return True if a task needs others to succeed. A child that version 0.7 has marked does not."""
    has_key = task.labels is not None and needs.LABEL in task.labels
    return has_key and task.parent is None and needs.count(label_text.decode(task.labels)) > 0


def is_needed(task: TaskRow, dependency_id: str, serial: int, known: lineages.Lineages) -> bool:
    """Return True if a marked task needs one of its dependencies, whose lineage is loaded, to succeed."""
    task_ids = [dependency_id, *(member.task_id for member in known.members(serial))]
    return needs.is_needed(label_text.decode(task.labels), task_ids)


def failure(title: str, task_id: str, outcome: str, retry_id: str | None) -> Blocker:
    """Describe a failed dependency. `outcome` completes "which …"."""
    retry = f" It starts automatically if `tessera retry {retry_id}` succeeds." if retry_id else ""
    name = f'"{title}" ({task_id})' if title else task_id
    return Blocker(f"This task needs {name}, which {outcome}.{retry} {_CHOICE}", task_id)


def doubt(needed: str) -> Blocker:
    """Describe a dependency whose outcome is unknown."""
    return Blocker(f'This task needs {needed}. {_CHOICE} To check again, answer "{needs.RECHECK}".')


def outcome_of(state: int) -> str:
    """Return what has become of a dead or cancelled task."""
    return "failed" if state == DEAD else "was cancelled"


def questions(tx: Transaction, serials: Sequence[int]) -> list[DependencyQuestion]:
    """Return the questions about failed dependencies that the given tasks were parked with."""
    return tx.all("dependency_questions", serials=json_text(serials)) if serials else []


def waived(tx: Transaction, rows: Iterable[TaskRow]) -> set[tuple[int, str | None]]:
    """Return the serial of each task whose question was answered with "run", and that question's blocker."""
    all_questions = questions(tx, [task.serial for task in rows if task.parks])
    answered = (question for question in all_questions if question.input == json_text(needs.RUN))
    return {
        (question.serial, msgspec.json.decode(question.subject or "{}").get("task")) for question in answered
    }


def blocked_by(tx: Transaction, waiting: Iterable[TaskRow], failed: Mapping[int, int]) -> dict[int, Blocker]:
    """Find those of the `waiting` tasks that need one that is now failing, and return why by serial.

    `failed` has the new state of each failing task by serial.
    """
    marked = {
        task.serial: task
        for task in waiting
        if task.state != LEASED and task.wait_reason in (DEPENDENCIES, None) and is_marked(task)
    }
    if not (marked and failed):
        return {}
    exempt = waived(tx, marked.values())
    links: list[FailedLink] = tx.all("dependents_of", serials=json_text(sorted(failed)))
    links = [
        link for link in links if link.dependent in marked and (link.dependent, link.task_id) not in exempt
    ]
    serials = {link.dependency for link in links}
    loaded_lineages = lineages.Lineages(tx, serials)
    title_of = handover.titles_of(tx, sorted(serials))
    return {
        link.dependent: failure(
            title_of[link.dependency], link.task_id, outcome_of(failed[link.dependency]), link.task_id
        )
        for link in links
        if is_needed(marked[link.dependent], link.task_id, link.dependency, loaded_lineages)
    }


def park_new(tx: Transaction, task_ids: list[str], failed: Mapping[int, int]) -> None:
    """Park those of the tasks just added that need one of the `failed` tasks, given as for `blocked_by`."""
    rows = {task.serial: task for task in tasks.tasks_by_id(tx, task_ids).values()}
    for serial, blocker in blocked_by(tx, rows.values(), failed).items():
        park(tx, rows[serial], rows[serial], blocker)


def park(tx: Transaction, before: TaskRow, counted: TaskRow, blocker: Blocker) -> None:
    """Park a ready or waiting task. `counted` is its row with the current counts of unfinished relatives."""
    after = transitions.parked(
        replace(counted, revision=before.revision), tx.now, blocker.question, key_id=None, resume_within=None
    )
    subject: Subject = {"task": blocker.task_id} if blocker.task_id else {}
    if label_text.value_of(before.labels, task_addresses.SENDER):
        subject |= FOR_SENDER
    digest = hashlib.sha256(f"{after.task_id} {after.parks} {tx.now}".encode()).hexdigest()
    tx.write("insert_park_schema", serial=after.serial, park=after.parks, input_schema=_SCHEMA)
    tx.write(
        "insert_question",
        question_id=f"q_{digest[:32]}",
        serial=after.serial,
        queue=after.queue,
        park=after.parks,
        fencing_token=after.fencing_token,
        worker=None,
        key_id=None,
        text=blocker.question,
        answer_schema=_SCHEMA,
        now=tx.now,
        purpose="dependency",
        subject=json_text(subject),
    )
    tasks.move(tx, before, after, "parked", None, park=after.parks)


def open_questions(tx: Transaction, rows: Iterable[TaskRow]) -> list[DependencyQuestion]:
    """Return the question of each of the tasks that the store or a worker has parked as blocked."""
    parks = {task.serial: task.parks for task in rows if task.wait_reason == INPUT}
    return [
        question
        for question in questions(tx, [*parks])
        if question.input is None and question.park == parks[question.serial]
    ]


def resume(tx: Transaction, before: TaskRow, counted: TaskRow, asked: DependencyQuestion) -> TaskRow:
    """Withdraw a blocked task's question, and return its new row. `counted` is as for `park`."""
    answer = json_text(needs.RECHECK)
    tx.write("insert_input", serial=asked.serial, park=asked.park, input=answer, key_id=None, now=tx.now)
    tx.write(
        "answer_question",
        question_id=asked.question_id,
        closed_as="withdrawn",
        answer=None,
        answered_by=None,
        answer_key=None,
        now=tx.now,
    )
    after = transitions.started(replace(counted, revision=before.revision), tx.now)
    tasks.move(tx, before, after, "resumed", None, park=asked.park)
    return after
