"""Read what a job's page shows besides the tree: the conversation, and each task's tests and review."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import Any, Final, NamedTuple

from msgspec import Struct

from tessera.access.grants import Caller
from tessera.changes.cards import Card, Landing
from tessera.changes.change import Cause, Ending, Phase
from tessera.changes.failures import Failure, failure_in
from tessera.changes.loading import Loaded, by_serial
from tessera.changes.lookups import phase_at
from tessera.changes.problems import description_in
from tessera.changes.reviews.verdicts import Verdict
from tessera.changes.state import Need
from tessera.core import text_tasks
from tessera.core.canonical_json import json_text
from tessera.core.documents import lenient
from tessera.core.purposes import PERSON_LABEL
from tessera.core.redaction import redact
from tessera.core.runtime import Runtime
from tessera.core.states import CANCELLED
from tessera.core.task_addresses import SENDER, without_warning
from tessera.core.text.label_text import value_of
from tessera.core.timestamps import instant_us, rfc3339
from tessera.monitoring.workflows.jobs import Job, urgency
from tessera.monitoring.workflows.members import Member, Workflow
from tessera.monitoring.workflows.models import TeamJob, TeamTask
from tessera.queue.lifecycle import handover
from tessera.queue.models import Question
from tessera.queue.state import tasks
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


def job_page(tx: Transaction, runtime: Runtime, caller: Caller, request: AskJob) -> JobPage:
    """Return a job's tree, and its latest delegations, notes, questions, answers, reviews and results."""
    job = Job(tx, caller, request.flow)
    parts = [(member, part) for member, each in job.changes.items() for part in each.parts]
    members = {task_id: member for member, part in parts for task_id in part.task_ids}
    loaded = sorted((part for _, part in parts), key=lambda part: part.serials[0])
    serials = sorted(serial for part in loaded for serial in part.serials)
    query = {"serials": json_text(serials), "limit": request.messages + 1}
    sent = [part for part in loaded if not part.change.source]
    questions = handover.questions(tx, [row.value for row in tx.all("question_numbers_of_task", **query)])
    said = [
        *_requests(job, sent[-request.messages - 1 :]),
        *_notes(tx, query),
        *_questions(questions),
        *_results(job, query),
        *(entry for part in loaded for entry in _rounds(job, part)),
        *(entry for part in loaded for entry in _reviews(job, part, questions)),
        *(entry for part in loaded for entry in _ending(part)),
    ]
    said.sort(key=lambda entry: entry[0])  # by time
    view = job.view(request.tasks, stage=request.stage)
    listed = {task.task_id for task in view.tasks}
    facts = {job.id_of(member): _facts(job, member) for member in job.changes if job.id_of(member) in listed}
    messages = _messages(job, members, said[-request.messages :])
    waiting = sorted((task for task in view.tasks if task.need), key=urgency)
    return JobPage(view, [*_without_repeats(messages, facts)], len(said) > request.messages, facts, waiting)


def _facts(job: Job, member: Member) -> TaskFacts:
    card = job.cards[member]
    has_failed = card.position.state.need in (Need.RETRY, Need.UNBLOCK) and card.position.note
    return TaskFacts(
        card,
        job.current_landing(job.changes[member]),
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
            job.id_of(member),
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


def _requests(job: Job, loaded: list[Loaded]) -> Iterator[_Said]:
    """Yield each task's input or, for a follow-up, what it asks for."""
    tx = job.loader.tx
    serials = {each.serials[0] for each in loaded}
    briefs = by_serial(tx, "short_briefs_of_tasks", serials, chars=DOCUMENT_CHARS_MAX)
    rows = tasks.numbered(tx, serials)
    for each in loaded:
        row = rows[each.serials[0]]
        returned = each.change.returned
        if each.change.follows and returned:
            yield _request(job, row.created_at, row.task_id, (returned.requests or [returned.why])[-1])
        elif not each.earlier:
            stored = briefs.get(row.serial)
            brief = lenient.decode(stored.text if stored else None, dict) or {}
            sender = value_of(row.labels, SENDER)
            words = without_warning(str(brief.get(text_tasks.WORDS, "")), sender)
            yield row.created_at, row.task_id, "delegated" if sender else "added", sender, words


def _request(job: Job, at: int, task_id: str, why: str) -> _Said:
    words = without_warning(why, job.lead)
    if words != why:  # text from the lead is wrapped in a warning for models
        return at, task_id, "followed up on", job.lead, words
    return at, task_id, "asked to redo", None, words


def _rounds(job: Job, loaded: Loaded) -> Iterator[_Said]:
    """Yield the agent's answer in each round, and why another followed unless a review already says that."""
    change = loaded.change
    task_id = loaded.row.task_id
    rounds = job.maker.rounds(loaded)
    for each in rounds:
        if each.submitted_at and not change.source and lenient.decode(bytes(each.output), dict):
            yield instant_us(each.submitted_at), task_id, "finished", each.worker, _words(bytes(each.output))
        if not (each.why and each.ended_at):
            continue
        if each.cause == Cause.REDO:
            yield _request(job, instant_us(each.ended_at), task_id, each.why)
        elif each.cause not in (Cause.REVIEWER, Cause.PERSON):
            yield instant_us(each.ended_at), task_id, _SENT_BACK, None, without_warning(each.why, job.lead)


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
        loaded = job.loader.by_serial[row.serial]
        task_id = loaded.task_ids[loaded.serials.index(row.serial)]
        rounds = job.maker.rounds(loaded)
        if not row.ok and phase_at(loaded.change, rounds, rfc3339(row.submitted_at))[1] is Phase.LANDING:
            yield row.submitted_at, task_id, _NOT_LANDED, None, row.error or ""
        elif not row.ok:
            yield row.submitted_at, task_id, _FAILED, row.worker, row.error or ""
        elif not (rounds or loaded.change.source):  # otherwise the rounds have the agent's answers
            yield row.submitted_at, task_id, "finished", row.worker, _words(row.output.encode())


def _reviews(job: Job, loaded: Loaded, questions: list[Question]) -> Iterator[_Said]:
    """Yield a reviewer agent's findings in each round."""
    rounds = {each.number + 1: each for each in job.maker.rounds(loaded)}
    progress = job.maker.progress.get(loaded.row.serial)
    asked = [question.asked_at for question in questions if question.task_id in loaded.task_ids]
    for landing in job.maker.landings_of_part(loaded):
        if not (landing.review and landing.review.verdict):
            continue
        # A verdict has no timestamp. It is saved before a person is asked, and before the round ends.
        record = rounds.get(landing.number)
        began_at = (record and record.submitted_at) or ""
        saved_at = rfc3339((progress and progress.saved_at) or loaded.row.updated_at)
        at = min([(record and record.ended_at) or saved_at, *(time for time in asked if time >= began_at)])
        verb, words = _findings(landing.review.verdict)
        yield instant_us(at), loaded.row.task_id, verb, landing.review.reviewer, words


def _ending(loaded: Loaded) -> Iterator[_Said]:
    """Yield a landing or a cancellation. A review already shows a rejection."""
    row = loaded.row
    if landed := loaded.change.landed:
        yield row.updated_at, row.task_id, "landed", None, f"Commit `{landed.landed[:12]}` in `{landed.into}`"
    elif row.state == CANCELLED and loaded.change.ending is not Ending.REJECTED:
        yield row.updated_at, row.task_id, "cancelled", None, row.cancel_reason or ""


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
