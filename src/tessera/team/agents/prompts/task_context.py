"""Read what a new conversation must know besides its task: earlier rounds, and the tasks beside it."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from msgspec.structs import replace

from tessera.api.briefing.sections import as_text, indented, section
from tessera.changes.calls import call_in
from tessera.changes.names import REASONS, round_of
from tessera.changes.rounds import Round, landed_rounds, output_of
from tessera.core.errors import Forbidden, NotFound, ScopeDenied
from tessera.core.task_addresses import team_of
from tessera.core.text.safe_text import shortened
from tessera.landing.lifecycle import tasks
from tessera.landing.lifecycle.commit_message import summary_of
from tessera.landing.lifecycle.tasks import TITLE_CHARS
from tessera.landing.lifecycle.work import Returned, split_brief, stored_output
from tessera.library import Tessera
from tessera.mcp.answer_authors import described
from tessera.queue.models import Outcome
from tessera.repository import blockers
from tessera.worker import Context

TASKS_PER_STATE_MAX: Final = 8


def earlier_rounds(context: Context) -> list[str]:
    """Return the prompt's sections with the summaries and answered questions of all rounds so far."""
    store = context.store
    returned = split_brief(context.lease.brief)[1]
    summaries: dict[str, Returned | None] = {}
    questions = []
    for task in tasks.lineage_of(store, store.task(context.lease.task_id)):
        # Approvals are left out, because they do not carry over to another round.
        questions += [each for each in store.questions(task.task_id).questions if each.purpose == "general"]
        if task.state == "done" and isinstance(output := stored_output(store, task.task_id), dict):
            summaries[summary_of(str(output.get("answer") or ""))] = split_brief(task.brief)[1]
    if returned and returned.summary not in summaries:  # retention has removed the first round
        summaries = {returned.summary: None, **summaries}
    rounds = (
        f"{text}\n(This round was needed because {REASONS[again.cause]}.)"
        if again and again.cause in REASONS
        else text
        for text, again in summaries.items()
        if text
    )
    answers = {
        asked.question_id: f"{indented(asked.question)}\n  Answer: {as_text(asked.answer)}"
        + (f"\n  From: {described(asked.answered_by)}" if asked.answered_by else "")
        for asked in (*questions, *context.handover.questions)
        if asked.answered_at and not asked.withdrawn_at and blockers.kind_of(asked) is None
    }
    earlier = section("Summaries of earlier rounds", map(indented, rounds))
    return [
        earlier and f"{earlier}\n\nThese are kept, so your own summary should say only what you change now.",
        section("Answered questions", answers.values()),
    ]


def with_all_commits(store: Tessera, dependency: Outcome) -> Outcome:
    """Give the result of a task that has landed several commits the messages of all of them."""
    output = dependency.output
    if not (isinstance(output, dict) and "branch" in output and round_of(dependency.task_id)[0]):
        return dependency
    chain = tasks.chain_of(store, tasks.attempts_of(store.task(dependency.task_id))[0])
    landed = (
        [output_of(store, each.brief["task"]) for each, _ in landed_rounds(store, chain)] if chain else []
    )
    messages = dict.fromkeys(filter(None, (each.get("message") for each in (*landed, output))))
    return replace(dependency, output=output | {"message": "\n".join(messages)})


def other_tasks(context: Context) -> str:
    """Return the prompt's section on the other tasks of the queue whose work may land first.

    One with the same title is omitted, because it is another attempt at this very task.
    """
    queue = context.lease.queue
    own = tasks.original_id(context.lease.task_id)
    own_title = _title(context.handover.title)
    items = []
    for name, state, label in (
        (queue, "leased", "running"),
        (queue, "ready", "queued"),
        *((tasks.queue_for(queue), each, "not merged yet") for each in ("leased", "ready", "waiting")),
    ):
        with suppress(Forbidden, NotFound, ScopeDenied):
            items += [
                f"{_title(task.title)} ({label})"
                for task in context.store.overview(name, state, limit=TASKS_PER_STATE_MAX).tasks
                if tasks.original_id(task.task_id) != own
                and _title(task.title) != own_title
                and _shares_target(context, task.task_id)
            ]
    # In some agent programs, `@` attaches a file.
    return section("Other tasks, which are not yours to do", dict.fromkeys(items)).replace("@", "")


def _title(title: str) -> str:
    return shortened(title.removeprefix(tasks.TITLE_PREFIX), TITLE_CHARS)


def _shares_target(context: Context, task_id: str) -> bool:
    """Return False if a task's work cannot land beside a lead's change. Repositories share those queues."""
    change = call_in(context.lease.brief).change
    if change is None:
        return True
    other = call_in(Round.newest(context.store, task_id).task.brief).change
    return bool(other and (other.target, team_of(other.lander)) == (change.target, team_of(change.lander)))
