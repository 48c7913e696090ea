"""`tessera answer` and `tessera tell`: send a person's text to a task.

A task can wait for several kinds of question, which its `purpose` distinguishes. A review is one of them, and
its answer is a verdict. The decorators from `options` pass each command the open `store` and `emit`, which
prints a result as text or JSON.
"""

from __future__ import annotations

import os
from contextlib import suppress
from typing import Any, get_args

import click

from tessera.changes import steering
from tessera.changes.lookups import coding_queues
from tessera.changes.reviews.verdicts import Decision
from tessera.cli import pending_reviews
from tessera.cli import review as reviews
from tessera.cli.common import answers, options, text_layout
from tessera.cli.workers.steering import person
from tessera.core.errors import InvalidState, NotFound
from tessera.core.names import DEFAULT_MAILBOX
from tessera.core.system.identity import user_name
from tessera.core.text.safe_text import shortened, visible
from tessera.landing.lifecycle.team_tasks import read_title
from tessera.library import Tessera
from tessera.models import Question, Questions
from tessera.monitoring.agent_reasons import unseen_note
from tessera.monitoring.attention import answer_command
from tessera.repository.blockers import all_open_questions


@click.command()
@click.argument("task_id", metavar="[TASK]", type=options.TASK_ID, required=False)
@click.argument("given", metavar="[ANSWER]", type=answers.ANSWER, nargs=-1)  # a tuple, as null is an answer
@click.option(
    "--worker", metavar="NAME", help="The name to record with the answer. Default: your key's or user name."
)
@reviews.verdict_options
@options.prints
@options.takes_store
def answer(
    store: Tessera, emit: Any, task_id: str | None, given: tuple[Any, ...], worker: str | None, **verdict: Any
) -> None:
    """Answer a task's question, approval, permission request, budget or review.

    TASK is the id of a task, or of one of its questions. Without ANSWER, show what the task waits for.
    Without TASK, list all open questions.

    ANSWER is JSON, @FILE, or - for standard input. Free text and choices, such as allow, need no JSON quotes.
    For a coding task that changed nothing, answer accept or refuse. For a review, answer approve, reject or
    request-changes. Only reviews take --commit, --message and --comment.

    \b
    Example:
      tessera answer t_0198c2 Apache-2.0
      tessera answer report-1 yes
      tessera answer fix-parser request-changes -m "Handle an empty file."
    """
    if len(given) > 1:
        raise click.UsageError("expected one ANSWER: put quotes around text that contains spaces")
    if task_id is None:
        open_questions = list(all_open_questions(store, None))
        if open_questions and not options.wants_json() and coding_queues(store):
            text_layout.write(
                text_layout.Group(*(_with_task(store, question) for question in open_questions))
            )
        else:
            emit(Questions(open_questions, next=None))
        return
    question = _question(store, task_id)
    if any(verdict.values()) and not (given and question.purpose == "review"):
        raise click.UsageError("--commit, --message and --comment apply only to the verdict of a review")
    if question.purpose == "review":
        pending = pending_reviews.of_question(store, question)
        if given:
            decision = click.Choice(get_args(Decision)).convert(answers.text_or_json(given[0]), None, None)
            emit(reviews.decide(store, pending, decision, worker=worker, **verdict))
        else:
            emit(pending, wire=pending_reviews.json_document(pending))
    elif given:
        from tessera.cli.common.user_decisions import require_right_to_answer
        from tessera.team.joined.calling_agent import calling_agent

        require_right_to_answer(store, question.question_id)
        value = answers.resolve(given[0], lambda: [question])
        emit(store.answer(question.question_id, value, worker=worker or calling_agent()))
    else:
        emit(question)


@click.command()
@options.task
@click.argument("text", type=options.TEXT)
@click.option("--mailbox", metavar="NAME", help=f"A Python task's mailbox. Default: {DEFAULT_MAILBOX}.")
@click.option("--idempotency-key", "key", metavar="KEY", help="A Python task receives one message per key.")
@options.takes_team_store
def tell(store: Tessera, task_id: str, text: str, mailbox: str | None, key: str | None) -> None:
    """Send text to an unfinished task.

    A coding agent is interrupted, and continues its conversation with your text. If the agent is a plain
    command, it runs again once it has exited. The task does not finish until its agent has received the text.

    A Python task gets a message from `context.receive`. JSON is parsed, and other text is sent as a string.

    Any other task gets a note, which comes with its next claim. `tessera work` adds it to the input of an
    agent program, and with --context to that of any command. A command that is already running does not
    get it. A joined agent that is working on the task sees the note before it can submit, and is woken if it
    is idle. The task also gets the message, because it may be a Python task that has not recorded a step yet.

    TEXT may be @FILE, or - for standard input.

    \b
    Example:
      tessera tell do-3f9c2a61b07e "Use tabs, and leave the parser alone."
      tessera tell t_0198c2 '{"paid": true}' --mailbox payments --idempotency-key evt_42
    """
    task = store.task(task_id, follow=True)
    addressing = options.given(mailbox=mailbox, key=key)
    is_receiving = task.wait_reason == "messages"
    if not is_receiving and _is_coding_task(store, task_id):
        if addressing:
            raise click.UsageError(f"{task_id} is a coding task, so omit --mailbox and --idempotency-key")
        click.echo(f"Sent. {steering.tell(store, task_id, text, person())}")
    elif is_receiving or addressing or store.steps(task.task_id, limit=1).steps:
        click.echo(f"Sent message {store.send_message(task_id, _json_or_text(text), **addressing).number}.")
    else:
        note = steering.checked(text)
        store.send_message(task_id, _json_or_text(text))
        store.note(note, task.task_id, worker=os.environ.get("TESSERA_WORKER") or user_name())
        task = store.task(task.task_id)  # a worker may have claimed it before the note was stored
        caveat = unseen_note(store, task)
        click.echo(
            f"Saved as a message for a Python task's `context.receive`, and as a note.\n{caveat}"
            if caveat
            else f"Sent to {task.worker}."
        )


def _with_task(store: Tessera, question: Question) -> text_layout.Facts:
    """Show a question under its task's title, with the command that answers it."""
    facts: dict[str, str | None] = {
        "task": question.task_id,
        "asks": question.question,
        "next": answer_command(question),
    }
    return text_layout.Facts(read_title(store, question.task_id), facts, "")


def _question(store: Tessera, name: str) -> Question:
    """Return the question with the id `name`, or else the only one that the task `name` waits for."""
    with suppress(NotFound):
        return store.question(name)
    open_questions = pending_reviews.questions_about(store, name)
    if not open_questions:
        task = store.task(name, follow=True)
        advice = f"tessera tell {name} TEXT" if task.wait_reason == "messages" else f"tessera logs {name}"
        raise InvalidState(f"{name} is not waiting for an answer. Try: {advice}")
    if len(open_questions) > 1:
        choices = "".join(
            f"\n  tessera answer {question.question_id} ANSWER  # {visible(shortened(question.question, 60))}"
            for question in open_questions
        )
        raise InvalidState(f"{name} has {len(open_questions)} open questions. Choose one:{choices}")
    return open_questions[0]


def _is_coding_task(store: Tessera, task_id: str) -> bool:
    """Return True for a coding task. Store errors propagate, so that an outage cannot misdirect the text."""
    try:
        return bool(store.code_change(task_id))
    except InvalidState:
        return False


def _json_or_text(text: str) -> Any:
    from tessera.core.documents.exact_json import document

    try:
        return document(text)
    except (ValueError, RecursionError):
        return text
