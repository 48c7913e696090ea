"""`tessera answer`: answer whatever a task waits for."""

from __future__ import annotations

from contextlib import suppress
from typing import Any, get_args

import click

from tessera.changes.reviews.verdicts import Decision
from tessera.cli import pending_reviews
from tessera.cli import review as reviews
from tessera.cli.common import answers, options, text_layout
from tessera.cli.tasks.coding_queues import coding_queues
from tessera.core.errors import InvalidState, NotFound
from tessera.core.text.safe_text import shortened, visible
from tessera.landing.lifecycle.team_tasks import read_title
from tessera.library import Tessera
from tessera.models import Question, Questions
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
        found = list(all_open_questions(store, None))
        if found and not options.wants_json() and coding_queues(store, None):
            text_layout.write(text_layout.Group(*(_with_task(store, asked) for asked in found)))
        else:
            emit(Questions(found, None))
        return
    asked = _question(store, task_id)
    if any(verdict.values()) and not (given and asked.purpose == "review"):
        raise click.UsageError("--commit, --message and --comment apply only to the verdict of a review")
    if asked.purpose == "review":
        pending = pending_reviews.of_question(store, asked)
        if given:
            decision = click.Choice(get_args(Decision)).convert(answers.text_or_json(given[0]), None, None)
            emit(reviews.decide(store, pending, decision, worker=worker, **verdict))
        else:
            emit(pending, wire=pending_reviews.json_document(pending))
    elif given:
        from tessera.cli.common.user_decisions import require_right_to_answer
        from tessera.team.joined.calling_agent import calling_agent

        require_right_to_answer(store, asked.question_id)
        value = answers.resolve(given[0], lambda: [asked])
        emit(store.answer(asked.question_id, value, worker=worker or calling_agent()))
    else:
        emit(asked)


def _with_task(store: Tessera, asked: Question) -> text_layout.Facts:
    """Show a question under its task's title, with the command that answers it."""
    facts: dict[str, str | None] = {
        "task": asked.task_id,
        "asks": asked.question,
        "next": answer_command(asked),
    }
    return text_layout.Facts(read_title(store, asked.task_id), facts, "")


def _question(store: Tessera, name: str) -> Question:
    """Return the question with the id `name`, or else the only one that the task `name` waits for."""
    with suppress(NotFound):
        return store.question(name)
    found = pending_reviews.questions_about(store, name)
    if not found:
        task = store.task(name, follow=True)
        advice = f"tessera tell {name} TEXT" if task.wait_reason == "messages" else f"tessera logs {name}"
        raise InvalidState(f"{name} is not waiting for an answer. Try: {advice}")
    if len(found) > 1:
        choices = "".join(
            f"\n  tessera answer {each.question_id} ANSWER  # {visible(shortened(each.question, 60))}"
            for each in found
        )
        raise InvalidState(f"{name} has {len(found)} open questions. Choose one:{choices}")
    return found[0]
