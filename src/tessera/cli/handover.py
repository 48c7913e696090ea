"""The `notes`, `questions` and `instructions` commands: what a worker is given along with a task.

Together with the last checkpoint (saved progress), these are the task's handover. A task can park on a
question, which suspends it until the answer arrives.

The decorators from `options` pass each command the open `store` and `emit`, which prints a result with the
`@view` function for its type, or as JSON.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import click

from tessera import models
from tessera.changes.reviews.verdicts import without_diff
from tessera.cli.common import answers, options, text_layout
from tessera.cli.common.text_layout import Group, Renderable, Text, view
from tessera.core.errors import InvalidState
from tessera.core.states import state_word
from tessera.core.system.identity import user_name
from tessera.core.task_addresses import agent_name
from tessera.core.text.safe_text import visible
from tessera.core.timestamps import moment
from tessera.monitoring.attention import answer_command
from tessera.queue.parking.input_schema import is_absent

if TYPE_CHECKING:
    from tessera.library import Tessera

_QUESTION = click.argument("question_id", metavar="QUESTION")
_TEXT = click.argument("text", type=options.TEXT)
_TASK_FILTER = click.option("--task", "task_id", metavar="TASK", type=options.TASK_ID, help="Only this task.")
_OF_TASK = click.option(
    "--task",
    "task_id",
    metavar="TASK",
    type=options.TASK_ID,
    help="Attach the note to this task.",
)
_OF_QUEUE = click.option(
    "--queue",
    metavar="QUEUE",
    shell_complete=options.complete_queues,
    help="Attach the note to this whole queue.",
)


@click.group()
def notes() -> None:
    """Add and read notes on tasks and queues.

    To correct or add to a task, use `tessera tell`. `tessera logs` shows a task's notes.

    \b
    Example:
      tessera notes add "The brief names the wrong file: it is b.py." --task t_0198c2
    """


@notes.command("add")
@_TEXT
@_OF_TASK
@_OF_QUEUE
@click.option("--worker", metavar="NAME", help="The author's name. Optional for the lease holder.")
@options.prints
@options.takes_store
def add(store: Tessera, emit: Any, text: str, task_id: str, queue: str | None, worker: str | None) -> None:
    """Add a note to a task or a queue.

    TEXT may be @FILE, or - for standard input. A worker receives a task's note when it claims that task, and
    a queue's note when it claims any task in that queue. Your note on a coding agent's task is delivered
    immediately, as with `tessera tell`.

    \b
    Example:
      tessera notes add "Skip the vendored files." --queue review --worker ann
    """
    from tessera.changes import steering
    from tessera.changes.lookups import find_change

    found = find_change(store, task_id) if task_id and "TESSERA_TASK_ID" not in os.environ else None
    if found is None:
        emit(store.note(text, task_id, queue=queue, worker=worker))
        return
    emit(store.note(text, found.task.task_id, queue=queue, worker=worker or user_name(), kind="message"))
    try:
        options.hint(steering.delivery(store.code_change(task_id)))
    except InvalidState as error:
        click.echo(f"warning: {error.detail}", err=True)


@notes.command("list")
@_TASK_FILTER
@click.option(
    "--queue",
    metavar="QUEUE",
    shell_complete=options.complete_queues,
    help="Only notes on this queue and its tasks.",
)
@click.option("--id", "note_id", metavar="ID", help="Only this note.")
@options.paged("note", "ID")
@options.prints
@options.takes_store
def list_notes(store: Tessera, emit: Any, **filters: Any) -> None:
    """List notes, oldest first.

    \b
    Example:
      tessera notes list --task t_0198c2
    """
    emit(store.notes(**filters))


@click.group()
def questions() -> None:
    """Ask, list and answer questions about tasks.

    To see and answer the open questions, use `tessera answer`. These commands also ask questions, list
    answered ones, and revoke agents' permissions.

    \b
    Example:
      tessera questions list --open
    """


@questions.command()
@options.lease
@click.argument("question", type=options.TEXT)
@click.option(
    "--answer-schema",
    type=options.DOCUMENT,
    metavar="JSON",
    help="A JSON Schema that the answer must satisfy; may be @FILE or -.",
)
@options.prints
@options.takes_store
def ask(store: Tessera, emit: Any, task_id: str, fencing_token: int, question: str, **fields: Any) -> None:
    """Ask a question about a running task and keep working.

    \b
    Example:
      tessera questions ask t_0198c2 1 "Which licence?"
    """
    emit(store.ask(task_id, fencing_token, question, **fields))


@questions.command()
@_QUESTION
@click.argument("answer", type=answers.ANSWER)
@click.option(
    "--worker", metavar="NAME", help="The name to record with the answer. Default: your key's or user name."
)
@options.prints
@options.takes_store
def answer(store: Tessera, emit: Any, question_id: str, answer: Any, worker: str | None) -> None:
    """Answer a question.

    ANSWER is JSON, @FILE, or - for standard input. Free text and choices, such as allow, need no JSON
    quotes. A task that is waiting for this answer resumes.

    \b
    Example:
      tessera questions answer q_0198c2 Apache-2.0 --worker ann
    """
    from tessera.cli.common.user_decisions import require_right_to_answer
    from tessera.team.joined.calling_agent import calling_agent

    require_right_to_answer(store, question_id)
    answer = answers.resolve(answer, lambda: [store.question(question_id)])
    emit(store.answer(question_id, answer, worker=worker or calling_agent()))


@questions.command()
@_QUESTION
@options.prints
@options.takes_store
def show(store: Tessera, emit: Any, question_id: str) -> None:
    """Show one question and its answer.

    \b
    Example:
      tessera questions show q_0198c2 --json
    """
    emit(store.question(question_id))


@questions.command("list")
@_TASK_FILTER
@options.queue_filter
@click.option("--open", "open", is_flag=True, help="Only unanswered questions.")
@options.paged("question", "ID")
@options.prints
@options.takes_store
def list_questions(store: Tessera, emit: Any, **filters: Any) -> None:
    """List questions and their answers.

    \b
    Example:
      tessera questions list --queue review --open
    """
    emit(store.questions(**filters))


@questions.command()
@options.queue_filter
@options.prints
@options.takes_store
def always(store: Tessera, emit: Any, queue: str | None) -> None:
    """List the permissions that agents were granted permanently.

    When an agent asks for permission, for example to run a command, you can answer "always". The same request
    is then allowed in every later task of that queue. Undo this with `tessera questions revoke`.

    \b
    Example:
      tessera questions always
    """
    from tessera.team.agents import permissions

    emit(models.Questions(permissions.standing_approvals(store, queue), next=None))


@questions.command()
@_QUESTION
@options.prints
@options.takes_store
def revoke(store: Tessera, emit: Any, question_id: str) -> None:
    """Revoke a permission that agents were granted permanently.

    QUESTION is the id of a permission request that was answered with "always"; `tessera questions always`
    lists them. Agents must ask for that permission again in later tasks.

    \b
    Example:
      tessera questions revoke q_0198c2
    """
    from tessera.team.agents import permissions

    revoked = permissions.revoke(store, question_id)
    emit(Revocation(question_id, bool(revoked)), wire=models.Questions(revoked, next=None))


@click.group()
def instructions() -> None:
    """Set and show instructions for the workers of a queue.

    \b
    Example:
      tessera instructions set review @how-we-review.md
    """


@instructions.command("set")
@options.queue
@_TEXT
@click.option("--kind", metavar="KIND", help="Apply only to this kind of task.")
@options.prints
@options.takes_store
def set_(store: Tessera, emit: Any, queue: str, text: str, kind: str | None) -> None:
    """Set a queue's instructions.

    TEXT may be @FILE, or - for standard input. Empty text removes the instructions. A worker receives the
    text with the first task that it claims, and again whenever the text changes.

    \b
    Example:
      tessera instructions set review "Answer in English." --kind code
    """
    emit(store.set_instructions(queue, text, kind=kind))


@instructions.command("show")
@options.queue
@options.prints
@options.takes_store
def show_instructions(store: Tessera, emit: Any, queue: str) -> None:
    """Show a queue's instructions.

    Instructions for all tasks come first, followed by those for one kind of task.

    \b
    Example:
      tessera instructions show review
    """
    emit(models.QueueInstructions(store.instructions(queue)))


@view
def _render_note(note: models.Note) -> Renderable:
    return _render_notes(models.Notes([note], next=None))


@view
def _render_notes(response: models.Notes) -> Renderable:
    rows = ((note.note_id, moment(note.created_at), _author(note), note.text) for note in response.notes)
    return text_layout.table("note, created, by, text", rows, none="No notes.")


@view
def _render_question(question: models.Question) -> Renderable:
    unanswered = "not answered yet" + ("; the park has timed out" if question.timed_out else "")
    if question.awaited is False:
        unanswered = "not answered, and the task no longer waits for it"
    facts = {
        "question": question.question,
        "answer": _outcome(question, text_layout.pretty) or unanswered,
        "answered": _by(question.answered_by, question.answered_at),
        "asked": _by(agent_name(question.asked_by, question.task_id, question.queue), question.asked_at),
        "task": question.task_id,
        "schema": None if is_absent(question.answer_schema) else text_layout.pretty(question.answer_schema),
        "next": None if question.answered_at or question.awaited is False else answer_command(question),
    }
    return text_layout.Facts(question.question_id, facts, "")


def _outcome(question: models.Question, show: Callable[[Any], str] = text_layout.compact) -> str | None:
    return "withdrawn" if question.withdrawn_at else question.answered_at and show(question.answer)


def _author(note: models.Note) -> str | None:
    return agent_name(note.worker, note.task_id or "", note.queue) or note.key_id


def _by(who: str | None, at: str | None) -> str | None:
    return None if at is None else f"{moment(at)} by {who or 'the owner'}"


@view
def _render_questions(response: models.Questions) -> Renderable:
    rows = (
        (
            question.question_id,
            question.task_id,
            moment(question.asked_at),
            agent_name(question.asked_by, question.task_id, question.queue) or question.asked_key,
            question.question,
            _outcome(question) or ("closed" if question.awaited is False else "open"),
            question.answered_by,
        )
        for question in response.questions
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
def _render_revocation(revocation: Revocation) -> Renderable:
    outcome = "is revoked: later tasks will ask again" if revocation.was_in_effect else "was already revoked"
    return Text(f'The answer "always" to {revocation.question_id} {outcome}.')


@view
def _render_instructions(response: models.Instructions) -> Renderable:
    title = f"{response.queue}, {response.kind or 'every kind'}, version {response.version}"
    return Group(Text(title, "bold"), Text(visible(response.text or "(removed)")))


@view
def _render_queue_instructions(response: models.QueueInstructions) -> Renderable:
    return (
        Group(*map(_render_instructions, response.instructions))
        if response.instructions
        else Text("No instructions.")
    )


def facts(answer: models.Handover) -> dict[str, str | None]:
    """Format what a worker is given when it takes over a task. Return the text keyed by label.

    The labels are `instructions`, `notes`, `questions`, `last attempt` and `checkpoint`.
    """
    progress = answer.progress
    return {
        "instructions": "\n".join(
            f"{entry.kind or 'every kind'}, version {entry.version}: {entry.text or 'shown before'}"
            for entry in answer.instructions
        ),
        "notes": "\n".join(
            f"{moment(note.created_at)} {_author(note) or 'the owner'}: {note.text}" for note in answer.notes
        ),
        "questions": "\n".join(
            f"{entry.question} -> {_outcome(entry) or 'not answered'}" for entry in answer.questions
        ),
        "last attempt": None
        if progress is None
        else f"{progress_text(progress)}, at {moment(progress.told_at)}",
        "checkpoint": None
        if answer.checkpoint is None
        else text_layout.pretty(without_diff(answer.checkpoint)),
    }


@view
def _render_handover(handover: models.Handover) -> Renderable:
    fields = facts(handover)
    return text_layout.Facts(handover.title, fields if any(fields.values()) else {"notes": "nothing yet"}, "")


@view
def _render_overview(overview: models.Overview) -> Renderable:
    rows = (
        (
            task.task_id,
            task.title,
            f"waits: {task.wait_reason}" if task.wait_reason else state_word(task.state),
            agent_name(task.worker, task.task_id, task.queue),
            moment(task.since),
            task.progress and progress_text(task.progress),
            _latest(task),
        )
        for task in overview.tasks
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
