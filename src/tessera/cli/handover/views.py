"""Views of what workers and people tell each other."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Mapping
from typing import Any, Final

from tessera import models
from tessera.cli.common import text_layout
from tessera.cli.common.text_layout import Group, Shown, Text
from tessera.core.canonical_json import json_text
from tessera.core.safe_text import visible
from tessera.queue.input_schema import template


def _note(answer: models.Note) -> Shown:
    return _notes(models.Notes([answer], next=None))


def _notes(answer: models.Notes) -> Shown:
    rows = (
        (one.note_id, text_layout.moment(one.created_at), one.worker or one.key_id, one.text)
        for one in answer.notes
    )
    return text_layout.table("note, left, by, text", rows, none="No notes.")


def _question(answer: models.Question) -> Shown:
    waits = "nobody has answered" + (", and the park's time is up" if answer.timed_out else "")
    facts = {
        "question": answer.question,
        "answer": text_layout.pretty(answer.answer) if answer.answered_at else waits,
        "answered": _by(answer.answered_by, answer.answered_at),
        "asked": _by(answer.asked_by, answer.asked_at),
        "task": answer.task_id,
        "must fit": None if answer.answer_schema is None else text_layout.pretty(answer.answer_schema),
        "next": None if answer.answered_at else answer_command(answer),
    }
    return text_layout.Facts(answer.question_id, facts, "")


def answer_command(question: models.Question) -> str:
    """Return the command that answers a question, with a template for the answer."""
    schema = None if question.answer_schema is None else json_text(question.answer_schema)
    return f"tessera questions answer {question.question_id} {shlex.quote(template(schema))}"


def _by(who: str | None, at: str | None) -> str | None:
    return None if at is None else f"{text_layout.moment(at)} by {who or 'the owner'}"


def _questions(answer: models.Questions) -> Shown:
    rows = (
        (
            one.question_id,
            one.task_id,
            text_layout.moment(one.asked_at),
            one.asked_by or one.asked_key,
            one.question,
            text_layout.short(one.answer) if one.answered_at else "open",
            one.answered_by,
        )
        for one in answer.questions
    )
    return text_layout.table(
        "question, task, asked, by, text, answer, answered by", rows, none="No questions."
    )


def _instructions(answer: models.Instructions) -> Shown:
    title = f"{answer.queue}, {answer.kind or 'every kind'}, version {answer.version}"
    return Group(Text(title, "bold"), Text(visible(answer.text or "(taken back)")))


def _queue_instructions(answer: models.QueueInstructions) -> Shown:
    return (
        Group(*map(_instructions, answer.instructions)) if answer.instructions else Text("No instructions.")
    )


def facts(answer: models.Handover) -> dict[str, str | None]:
    """What others pass on, as facts about a task."""
    at = answer.progress
    return {
        "instructions": "\n".join(
            f"{one.kind or 'every kind'}, version {one.version}: {one.text or 'shown before'}"
            for one in answer.instructions
        ),
        "notes": "\n".join(
            f"{text_layout.moment(one.created_at)} {one.worker or one.key_id or 'the owner'}: {one.text}"
            for one in answer.notes
        ),
        "questions": "\n".join(
            f"{one.question} -> {text_layout.short(one.answer) if one.answered_at else 'not answered'}"
            for one in answer.questions
        ),
        "last attempt": None if at is None else f"{progress_text(at)}, at {text_layout.moment(at.told_at)}",
        "checkpoint": None if answer.checkpoint is None else text_layout.pretty(answer.checkpoint),
    }


def _handover(answer: models.Handover) -> Shown:
    found = facts(answer)
    return text_layout.Facts(answer.title, found if any(found.values()) else {"notes": "nothing yet"}, "")


def _overview(answer: models.Overview) -> Shown:
    rows = (
        (
            one.task_id,
            one.title,
            f"waits: {one.wait_reason}" if one.wait_reason else one.state,
            one.worker,
            text_layout.moment(one.since),
            one.progress and progress_text(one.progress),
            _last_word(one),
        )
        for one in answer.tasks
    )
    return text_layout.table(
        "task, title, state, worker, since, progress, last word", rows, none="No such tasks."
    )


def _last_word(one: models.TaskLine) -> str | None:
    if one.requeued_as:
        return f"requeued as {one.requeued_as}"
    return one.last_error if one.state == "dead" else one.open_question or one.last_note


def progress_text(progress: models.Progress) -> str:
    """Format progress as a percentage followed by its message."""
    share = None if progress.fraction is None else f"{progress.fraction:.0%}"
    return " ".join(filter(None, (share, progress.line)))


VIEWS: Final[Mapping[type[Any], Callable[[Any], Shown]]] = {
    models.Note: _note,
    models.Notes: _notes,
    models.Question: _question,
    models.Questions: _questions,
    models.Instructions: _instructions,
    models.QueueInstructions: _queue_instructions,
    models.Handover: _handover,
    models.Overview: _overview,
}
