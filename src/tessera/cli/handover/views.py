"""Views of notes, questions, instructions and task overviews."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from tessera import models
from tessera.changes.reviews.verdicts import without_diff
from tessera.cli.common import text_layout
from tessera.cli.common.text_layout import Group, Renderable, Text, view
from tessera.core.states import state_word
from tessera.core.task_addresses import agent_name
from tessera.core.text.safe_text import visible
from tessera.monitoring.attention import answer_command
from tessera.queue.parking.input_schema import is_absent


@view
def _render_note(answer: models.Note) -> Renderable:
    return _render_notes(models.Notes([answer], next=None))


@view
def _render_notes(answer: models.Notes) -> Renderable:
    rows = (
        (note.note_id, text_layout.moment(note.created_at), _author(note), note.text) for note in answer.notes
    )
    return text_layout.table("note, created, by, text", rows, none="No notes.")


@view
def _render_question(answer: models.Question) -> Renderable:
    waits = "not answered yet" + ("; the park has timed out" if answer.timed_out else "")
    if answer.awaited is False:
        waits = "not answered, and the task no longer waits for it"
    facts = {
        "question": answer.question,
        "answer": _outcome(answer, text_layout.pretty) or waits,
        "answered": _by(answer.answered_by, answer.answered_at),
        "asked": _by(agent_name(answer.asked_by, answer.task_id, answer.queue), answer.asked_at),
        "task": answer.task_id,
        "schema": None if is_absent(answer.answer_schema) else text_layout.pretty(answer.answer_schema),
        "next": None if answer.answered_at or answer.awaited is False else answer_command(answer),
    }
    return text_layout.Facts(answer.question_id, facts, "")


def _outcome(question: models.Question, show: Callable[[Any], str] = text_layout.compact) -> str | None:
    return "withdrawn" if question.withdrawn_at else question.answered_at and show(question.answer)


def _author(note: models.Note) -> str | None:
    return agent_name(note.worker, note.task_id or "", note.queue) or note.key_id


def _by(who: str | None, at: str | None) -> str | None:
    return None if at is None else f"{text_layout.moment(at)} by {who or 'the owner'}"


@view
def _render_questions(answer: models.Questions) -> Renderable:
    rows = (
        (
            question.question_id,
            question.task_id,
            text_layout.moment(question.asked_at),
            agent_name(question.asked_by, question.task_id, question.queue) or question.asked_key,
            question.question,
            _outcome(question) or ("closed" if question.awaited is False else "open"),
            question.answered_by,
        )
        for question in answer.questions
    )
    return text_layout.table(
        "question, task, asked-, by-, text, answer, answered by-", rows, none="No questions."
    )


@dataclass(frozen=True)
class Revocation:
    """The result of `tessera questions revoke`.

    That command withdraws an "always" answer to an agent's request for permission, such as to run a shell
    command.
    """

    question_id: str
    was_in_effect: bool


@view
def _render_revocation(answer: Revocation) -> Renderable:
    outcome = "is revoked: later tasks will ask again" if answer.was_in_effect else "was already revoked"
    return Text(f'The answer "always" to {answer.question_id} {outcome}.')


@view
def _render_instructions(answer: models.Instructions) -> Renderable:
    title = f"{answer.queue}, {answer.kind or 'every kind'}, version {answer.version}"
    return Group(Text(title, "bold"), Text(visible(answer.text or "(removed)")))


@view
def _render_queue_instructions(answer: models.QueueInstructions) -> Renderable:
    return (
        Group(*map(_render_instructions, answer.instructions))
        if answer.instructions
        else Text("No instructions.")
    )


def facts(answer: models.Handover) -> dict[str, str | None]:
    """Format what a worker is told when it takes over a task. Return the text keyed by label.

    The labels are `instructions`, `notes`, `questions`, `last attempt` and `checkpoint`.
    """
    progress = answer.progress
    return {
        "instructions": "\n".join(
            f"{entry.kind or 'every kind'}, version {entry.version}: {entry.text or 'shown before'}"
            for entry in answer.instructions
        ),
        "notes": "\n".join(
            f"{text_layout.moment(note.created_at)} {_author(note) or 'the owner'}: {note.text}"
            for note in answer.notes
        ),
        "questions": "\n".join(
            f"{entry.question} -> {_outcome(entry) or 'not answered'}" for entry in answer.questions
        ),
        "last attempt": None
        if progress is None
        else f"{progress_text(progress)}, at {text_layout.moment(progress.told_at)}",
        "checkpoint": None
        if answer.checkpoint is None
        else text_layout.pretty(without_diff(answer.checkpoint)),
    }


@view
def _render_handover(answer: models.Handover) -> Renderable:
    found = facts(answer)
    return text_layout.Facts(answer.title, found if any(found.values()) else {"notes": "nothing yet"}, "")


@view
def _render_overview(answer: models.Overview) -> Renderable:
    rows = (
        (
            task.task_id,
            task.title,
            f"waits: {task.wait_reason}" if task.wait_reason else state_word(task.state),
            agent_name(task.worker, task.task_id, task.queue),
            text_layout.moment(task.since),
            task.progress and progress_text(task.progress),
            _latest(task),
        )
        for task in answer.tasks
    )
    return text_layout.table(
        "task, title*, state, worker, since-, progress*, latest*", rows, none="No matching tasks."
    )


def _latest(task: models.TaskLine) -> str | None:
    return task.last_error if task.state == "dead" else task.open_question or task.last_note


def progress_text(progress: models.Progress) -> str:
    """Format progress as a percentage followed by its message."""
    share = None if progress.fraction is None else f"{progress.fraction:.0%}"
    return " ".join(filter(None, (share, progress.line)))
