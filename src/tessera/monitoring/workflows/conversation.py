"""Collect what the agents of a job have told each other and their user, for the job's page."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final, NamedTuple

from msgspec import Struct

from tessera.access.grants import Caller
from tessera.changes import stored
from tessera.changes.loading import CardTask, by_serial
from tessera.changes.names import RETURNED, Cause, round_of
from tessera.changes.reviews.verdicts import Verdict
from tessera.core import text_tasks
from tessera.core.canonical_json import json_text
from tessera.core.credentials.redaction import redact
from tessera.core.documents import lenient
from tessera.core.purposes import PERSON_LABEL
from tessera.core.runtime import Runtime
from tessera.core.task_addresses import SENDER, without_warning
from tessera.core.text.label_text import value_of
from tessera.core.times.timestamps import instant_us
from tessera.monitoring.workflows.jobs import Job
from tessera.monitoring.workflows.members import Workflow
from tessera.monitoring.workflows.models import TeamJob
from tessera.queue.lifecycle import handover
from tessera.queue.models import Question
from tessera.storage.port import Transaction

DOCUMENT_CHARS_MAX: Final = 200_000  # a longer input or output is not read
TEXT_CHARS_MAX: Final = 2_000  # of a message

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


class JobPage(NamedTuple):
    """A job with its latest messages, oldest first."""

    job: TeamJob
    messages: list[Message]
    has_earlier: bool


class _Round(Struct, frozen=True):
    why: str = ""
    causes: tuple[str, ...] = ()


def job_page(tx: Transaction, runtime: Runtime, caller: Caller, request: AskJob) -> JobPage:
    """Return a job's tree, and its latest delegations, notes, questions, answers, reviews and results."""
    job = Job(tx, caller, request.flow)
    members = {step.task_id: member for member, c in job.chains.items() for step in (*c.tasks, *c.landings)}
    steps = [step for _, step in sorted(job.loader.steps.items()) if step.task_id in members]
    page = {"serials": json_text([step.row.serial for step in steps]), "limit": request.messages + 1}
    sent = [step for step in steps if step.queue in job.loader.queues and not step.row.requeued_from]
    questions = handover.questions(tx, [row.value for row in tx.all("question_numbers_of_task", **page)])
    said = [
        *_requests(job, sent[-request.messages - 1 :]),
        *_notes(tx, page),
        *_questions(questions),
        *_results(job, page),
        *(each for step in steps for each in _endings(job, step, questions)),
    ]
    said.sort(key=lambda each: each[0])
    messages = [
        Message(
            at,
            members[task_id].task_id,
            job.cards[members[task_id]].title,
            verb,
            job.short_name(author, task_id),
            bool(author) and author == job.lead,
            redact(text)[:TEXT_CHARS_MAX],
            len(text) > TEXT_CHARS_MAX,
        )
        for at, task_id, verb, author, text in said[-request.messages :]
    ]
    return JobPage(job.view(request.tasks, stage=request.stage), messages, len(said) > len(messages))


def _requests(job: Job, steps: list[CardTask]) -> Iterator[_Said]:
    """Yield each task's input, and the reason for each further round unless a review already gives it."""
    briefs = by_serial(job.loader.tx, "short_briefs_of_tasks", steps, chars=DOCUMENT_CHARS_MAX)
    for step in steps:
        row = briefs.get(step.row.serial)
        brief = lenient.decode(row.text if row else None, dict) or {}
        at = step.row.created_at
        if not round_of(step.task_id)[0]:
            sender = value_of(step.row.labels, SENDER)
            words = without_warning(str(brief.get(text_tasks.WORDS, "")), sender)
            yield at, step.task_id, "delegated" if sender else "added", sender, words
        elif (again := lenient.convert(brief, _Round, key=RETURNED)) and again.causes:
            words = without_warning(again.why, job.lead)
            if words != again.why:
                yield at, step.task_id, "followed up on", job.lead, words
            elif again.causes[-1] not in (Cause.REVIEWER, Cause.PERSON):
                yield at, step.task_id, "sent back", None, words


def _notes(tx: Transaction, page: dict[str, Any]) -> Iterator[_Said]:
    for note in tx.all("newest_notes", queue=0, **page):
        author = (note.worker or "").removesuffix(PERSON_LABEL)
        yield note.created_at, note.task_id, "wrote about", author, without_warning(note.text, author)


def _questions(questions: list[Question]) -> Iterator[_Said]:
    for asked in questions:
        is_review = asked.purpose == "review"
        if not is_review:
            yield instant_us(asked.asked_at), asked.task_id, "asked about", asked.asked_by, asked.question
        if asked.answered_at and not asked.withdrawn_at:
            verdict = lenient.decode(bytes(asked.answer), Verdict) if is_review else None
            verb, words = _findings(verdict) if verdict else ("answered about", _words(bytes(asked.answer)))
            yield instant_us(asked.answered_at), asked.task_id, verb, asked.answered_by or "The user", words


def _results(job: Job, page: dict[str, Any]) -> Iterator[_Said]:
    for row in job.loader.tx.all("newest_results", chars=DOCUMENT_CHARS_MAX, **page):
        step = job.loader.steps[row.serial]
        if not row.ok:
            yield row.submitted_at, step.task_id, "failed at", row.worker, row.error or ""
        elif step.queue in job.loader.queues:
            words = _words(row.output) if row.output else "(The result is too long to show here.)"
            yield row.submitted_at, step.task_id, "finished", row.worker, words


def _endings(job: Job, step: CardTask, questions: list[Question]) -> Iterator[_Said]:
    """Yield a reviewer agent's findings, a landing and a cancellation."""
    review = job.maker.checkpoints.get(step.row.serial, stored.Checkpoint()).review
    outcome = job.loader.outcomes.get(step.task_id)
    if review and review.verdict:
        verb, words = _findings(review.verdict)
        # A verdict has no time of its own. It is saved before a person is asked, and before the merge.
        asked = (instant_us(each.asked_at) for each in questions if each.task_id == step.task_id)
        at = min([job.maker.progress[step.row.serial].saved_at or step.row.updated_at, *asked])
        yield at, step.task_id, verb, review.reviewer, words
    if isinstance(outcome, stored.Landed):
        words = f"Commit `{outcome.landed[:12]}` in `{outcome.into}`"
        yield step.row.updated_at, step.task_id, "landed", None, words
    if step.state == "cancelled":
        yield step.row.updated_at, step.task_id, "cancelled", None, step.row.cancel_reason or ""


def _findings(verdict: Verdict) -> tuple[str, str]:
    lines = (f"- `{each.place}` {each.text}" for each in verdict.comments)
    return verdict.verb.replace("changes", "changes to"), "\n".join([verdict.comment, "", *lines]).strip()


def _words(document: bytes) -> str:
    """Return a text, an agent's final message, or else JSON in a code block."""
    value = lenient.decode(document, object)
    words = value.get("answer") if isinstance(value, dict) else value
    return words if isinstance(words, str) else f"    {document.decode(errors='replace')}"
