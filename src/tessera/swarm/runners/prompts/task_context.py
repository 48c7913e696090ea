"""Read what a new conversation must know besides its task: earlier rounds, and the tasks beside it."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from tessera.core.errors import Forbidden, NotFound, ScopeDenied
from tessera.core.task_addresses import team_of
from tessera.core.text.safe_text import shortened
from tessera.features.user_tasks.calls import call_in
from tessera.library.briefing.sections import as_text, indented, section
from tessera.library.user_tasks.rounds import Round
from tessera.mcp.answer_authors import described
from tessera.swarm import blockers
from tessera.swarm.lifecycle import tasks
from tessera.swarm.lifecycle.listing import TITLE_CHARS
from tessera.swarm.lifecycle.work import split_brief, stored_output
from tessera.swarm.runners.committing.commit_message import summary_of
from tessera.worker import Context

TASKS_PER_STATE_MAX: Final = 8


def earlier_rounds(context: Context) -> list[str]:
    """Return the prompt's sections with the summaries and answered questions of all rounds so far."""
    store = context.store
    returned = split_brief(context.lease.brief)[1]
    summaries = []
    questions = []
    for task in tasks.lineage_of(store, store.task(context.lease.task_id)):
        # Approvals are left out, because they do not carry over to another round.
        questions += [each for each in store.questions(task.task_id).questions if each.purpose == "general"]
        if task.state == "done" and isinstance(output := stored_output(store, task.task_id), dict):
            summaries.append(summary_of(str(output.get("answer") or "")))
    if returned and returned.summary not in summaries:  # retention has removed the first round
        summaries.insert(0, returned.summary)
    answers = {
        asked.question_id: f"{indented(asked.question)}\n  Answer: {as_text(asked.answer)}"
        + (f"\n  From: {described(asked.answered_by)}" if asked.answered_by else "")
        for asked in (*questions, *context.handover.questions)
        if asked.answered_at and not asked.withdrawn_at and blockers.kind_of(asked) is None
    }
    earlier = section("Summaries of earlier rounds", map(indented, filter(None, dict.fromkeys(summaries))))
    return [
        earlier and f"{earlier}\n\nThese are kept, so your own summary should say only what you change now.",
        section("Answered questions", answers.values()),
    ]


def other_tasks(context: Context) -> str:
    """Return the prompt's section on the other tasks of the queue whose work may land first.

    One with the same title is left out: it is another attempt at this very task.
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
