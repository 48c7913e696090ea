"""Read what a job's page shows besides the tree: the agents' conversation, and each task's tests and review.

A *job* is the tasks that a lead agent has delegated. One delegated change takes several stored tasks: a
*round* for each pass of an agent, and a *landing* that checks, reviews and merges its branch.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import Any, Final, NamedTuple

from msgspec import Struct

from tessera.access.grants import Caller
from tessera.changes import stored
from tessera.changes.cards import Card, Landing
from tessera.changes.failures import Failure, failure_in
from tessera.changes.loading import CardTask, by_serial
from tessera.changes.names import RETURNED, Cause, round_of
from tessera.changes.problems import description_in
from tessera.changes.reviews.verdicts import Verdict
from tessera.changes.state import Need
from tessera.core import text_tasks
from tessera.core.canonical_json import json_text
from tessera.core.documents import lenient
from tessera.core.purposes import PERSON_LABEL
from tessera.core.redaction import redact
from tessera.core.runtime import Runtime
from tessera.core.task_addresses import SENDER, without_warning
from tessera.core.text.label_text import value_of
from tessera.core.timestamps import instant_us
from tessera.monitoring.workflows.jobs import Job, urgency
from tessera.monitoring.workflows.members import Member, Workflow
from tessera.monitoring.workflows.models import TeamJob, TeamTask
from tessera.queue.lifecycle import handover
from tessera.queue.models import Question
from tessera.storage.port import Transaction

DOCUMENT_CHARS_MAX: Final = 200_000  # a longer input is not read, and only the start of a longer output
TEXT_CHARS_MAX: Final = 2_000  # of a message
_FAILED: Final = "failed at"
_NOT_LANDED: Final = "could not land"
_SENT_BACK: Final = "sent back"
_BLOCKED: Final = "blocked"
# The start of an output's text or of its field `answer`, in JSON that has been cut off.
_CUT_ANSWER: Final = re.compile(r'(?:^|[{,]"answer":)"((?:[^"\\]++|\\u\w{4}|\\[^u])*+)')
_Said = tuple[int, str, str, str | None, str]  # the time, task id, verb, author and text


class AskJob(Struct, frozen=True):
    """A request for the page of a job. `flow` must have been loaded for the same caller."""

    flow: Workflow
    tasks: int
    messages: int
    stage: str | None = None


class Message(NamedTuple):
    """One thing that was said about a task. `verb` completes a sentence such as "claude-1 asked"."""

    at: int
    task_id: str
    title: str
    verb: str
    author: str
    is_from_lead: bool
    text: str
    is_cut: bool
    failure: Failure | None = None  # replaces the text
    is_repeat: bool = False  # the page already shows that failure


class TaskFacts(NamedTuple):
    """A listed task's card, its newest landing, and the failure that holds it up."""

    card: Card
    landing: Landing | None
    failure: Failure | None


class JobPage(NamedTuple):
    """A job with its latest messages, oldest first."""

    job: TeamJob
    messages: list[Message]
    has_earlier: bool
    facts: dict[str, TaskFacts]  # by the id of a listed task
    waiting: list[TeamTask]  # the listed tasks that need the user, most pressing first


class _Round(Struct, frozen=True):
    """The part of a later round's input that says why the work was sent back."""

    why: str = ""
    causes: tuple[str, ...] = ()


def job_page(tx: Transaction, runtime: Runtime, caller: Caller, request: AskJob) -> JobPage:
    """Return a job's tree, and its latest delegations, notes, questions, answers, reviews and results."""
    job = Job(tx, caller, request.flow)
    members = {
        task.task_id: member
        for member, chain in job.chains.items()
        for task in (*chain.tasks, *chain.landings)
    }
    loaded = [task for _, task in sorted(job.loader.tasks.items()) if task.task_id in members]
    query = {"serials": json_text([task.row.serial for task in loaded]), "limit": request.messages + 1}
    sent = [task for task in loaded if task.queue in job.loader.queues and not task.row.requeued_from]
    questions = handover.questions(tx, [row.value for row in tx.all("question_numbers_of_task", **query)])
    said = [
        *_requests(job, sent[-request.messages - 1 :]),
        *_notes(tx, query),
        *_questions(questions),
        *_results(job, query),
        *(entry for task in loaded for entry in _endings(job, task, questions)),
    ]
    said.sort(key=lambda entry: entry[0])  # by time
    view = job.view(request.tasks, stage=request.stage)
    listed = {task.task_id for task in view.tasks}
    facts = {member.task_id: _facts(job, member) for member in job.chains if member.task_id in listed}
    messages = _messages(job, members, said[-request.messages :])
    waiting = sorted((task for task in view.tasks if task.need), key=urgency)
    return JobPage(view, [*_without_repeats(messages, facts)], len(said) > request.messages, facts, waiting)


def _facts(job: Job, member: Member) -> TaskFacts:
    card = job.cards[member]
    chain = job.chains[member]
    landing = chain.shown_round.landing if chain.shown_round else chain.landing
    has_failed = card.position.state.need in (Need.RETRY, Need.UNBLOCK) and card.position.note
    return TaskFacts(
        card,
        job.maker.landing(landing) if landing else None,
        failure_in(card.position.note) if has_failed else None,
    )


def _messages(job: Job, members: dict[str, Member], said: list[_Said]) -> Iterator[Message]:
    for at, task_id, verb, author, text in said:
        member = members[task_id]
        failure = (
            failure_in(text)
            if verb in (_FAILED, _NOT_LANDED, _SENT_BACK, _BLOCKED) and text.strip()
            else None
        )
        yield Message(
            at,
            member.task_id,
            job.cards[member].title,
            verb,
            job.short_name(author, task_id),
            bool(author) and author == job.lead,
            "" if failure else redact(text)[:TEXT_CHARS_MAX],
            not failure and len(text) > TEXT_CHARS_MAX,
            failure,
        )


def _without_repeats(messages: Iterable[Message], facts: dict[str, TaskFacts]) -> Iterator[Message]:
    """Mark the failures that the page already shows, and drop further tries that only fail the same way."""
    shown = {(task_id, each.failure.identity) for task_id, each in facts.items() if each.failure}
    previous: dict[str, tuple[str, str]] = {}  # by task
    for message in messages:
        identity = message.failure.identity if message.failure else ""
        if not identity:
            yield message
        elif previous.get(message.task_id) != (message.verb, identity):
            yield message._replace(is_repeat=(message.task_id, identity) in shown)
        shown.add((message.task_id, identity))
        previous[message.task_id] = message.verb, identity


def _requests(job: Job, loaded: list[CardTask]) -> Iterator[_Said]:
    """Yield each task's input, and the reason for each further round unless a review already gives it."""
    briefs = by_serial(job.loader.tx, "short_briefs_of_tasks", loaded, chars=DOCUMENT_CHARS_MAX)
    for task in loaded:
        row = briefs.get(task.row.serial)
        brief = lenient.decode(row.text if row else None, dict) or {}
        at = task.row.created_at
        if not round_of(task.task_id)[0]:  # the first round has the number 0
            sender = value_of(task.row.labels, SENDER)
            words = without_warning(str(brief.get(text_tasks.WORDS, "")), sender)
            yield at, task.task_id, "delegated" if sender else "added", sender, words
        elif (rework := lenient.convert(brief, _Round, key=RETURNED)) and rework.causes:
            words = without_warning(rework.why, job.lead)
            if words != rework.why:  # text from the lead is wrapped in a warning for models
                yield at, task.task_id, "followed up on", job.lead, words
            elif rework.causes[-1] == Cause.REDO:
                yield at, task.task_id, "asked to redo", None, words
            elif rework.causes[-1] not in (Cause.REVIEWER, Cause.PERSON):
                yield at, task.task_id, _SENT_BACK, None, words


def _notes(tx: Transaction, query: dict[str, Any]) -> Iterator[_Said]:
    for note in tx.all("newest_notes", queue=0, **query):
        author = (note.worker or "").removesuffix(PERSON_LABEL)
        yield note.created_at, note.task_id, "wrote about", author, without_warning(note.text, author)


def _questions(questions: list[Question]) -> Iterator[_Said]:
    for question in questions:
        is_review = question.purpose == "review"
        asked_at = instant_us(question.asked_at)
        if question.purpose == "problem":
            yield asked_at, question.task_id, _BLOCKED, None, description_in(question.question)[1]
        elif not is_review:
            yield asked_at, question.task_id, "asked about", question.asked_by, question.question
        if question.answered_at and not question.withdrawn_at:
            verdict = lenient.decode(bytes(question.answer), Verdict) if is_review else None
            verb, words = (
                _findings(verdict) if verdict else ("answered about", _words(bytes(question.answer)))
            )
            yield (
                instant_us(question.answered_at),
                question.task_id,
                verb,
                question.answered_by or "The user",
                words,
            )


def _results(job: Job, query: dict[str, Any]) -> Iterator[_Said]:
    for row in job.loader.tx.all("newest_results", chars=DOCUMENT_CHARS_MAX, **query):
        task = job.loader.tasks[row.serial]
        author = row.worker if task.queue in job.loader.queues else None  # no agent works on a landing
        if not row.ok:
            yield row.submitted_at, task.task_id, _FAILED if author else _NOT_LANDED, author, row.error or ""
        elif task.queue in job.loader.queues:
            yield row.submitted_at, task.task_id, "finished", author, _words(row.output.encode())


def _endings(job: Job, task: CardTask, questions: list[Question]) -> Iterator[_Said]:
    """Yield a reviewer agent's findings, a landing and a cancellation."""
    review = job.maker.checkpoints.get(task.row.serial, stored.Checkpoint()).review
    outcome = job.loader.outcomes.get(task.task_id)
    if review and review.verdict:
        verb, words = _findings(review.verdict)
        # A verdict has no time of its own. It is saved before a person is asked, and before the merge.
        question_times = (
            instant_us(question.asked_at) for question in questions if question.task_id == task.task_id
        )
        at = min([job.maker.progress[task.row.serial].saved_at or task.row.updated_at, *question_times])
        yield at, task.task_id, verb, review.reviewer, words
    if isinstance(outcome, stored.Landed):
        words = f"Commit `{outcome.landed[:12]}` in `{outcome.into}`"
        yield task.row.updated_at, task.task_id, "landed", None, words
    if task.state == "cancelled":
        yield task.row.updated_at, task.task_id, "cancelled", None, task.row.cancel_reason or ""


def _findings(verdict: Verdict) -> tuple[str, str]:
    lines = (f"- `{comment.place}` {comment.text}" for comment in verdict.comments)
    return verdict.verb.replace("changes", "changes to"), "\n".join([verdict.comment, "", *lines]).strip()


def _words(document: bytes) -> str:
    """Return a text, an agent's final message, or else JSON in a code block."""
    value = lenient.decode(document, object)
    if value is None and (start := _CUT_ANSWER.search(document.decode(errors="replace"))):
        value = lenient.decode(f'"{start[1]}"'.encode(), str)
    words = value.get("answer") if isinstance(value, dict) else value
    return words if isinstance(words, str) else f"    {document.decode(errors='replace')}"
