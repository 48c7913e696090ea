"""Commands for notes on tasks, questions from workers, and instructions for a queue's workers."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Any

import click

from tessera import models
from tessera.cli.common import answers, options
from tessera.core.errors import InvalidState
from tessera.core.system.user_name import user_name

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
    from tessera.changes.rounds import Round

    is_message = task_id and "TESSERA_TASK_ID" not in os.environ and steering.is_coding_task(store, task_id)
    author = (worker or user_name()) if is_message else worker
    emit(store.note(text, task_id, queue=queue, worker=author, kind="message" if is_message else None))
    try:
        if is_message:
            options.hint(steering.delivery(Round.newest(store, task_id)))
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

    emit(models.Questions(permissions.standing_approvals(store, queue), None))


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
    from tessera.cli.handover.views import Revocation
    from tessera.team.agents import permissions

    revoked = permissions.revoke(store, question_id)
    emit(Revocation(question_id, bool(revoked)), models.Questions(revoked, None))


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
