"""Present a *job*, the tasks that a lead agent has delegated, as a tree and as a conversation.

One delegated change takes several stored tasks: a *round* for each pass of an agent, and a *landing* that
reviews and merges its branch. A `Chain` holds all tasks of one change, and a `Card` summarizes it as on the
team board. The tree has one node per card. A *part* is a task that was delegated for another task.

Why: docs/decisions/web-ui.md#a-job-is-a-workflow
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Final, NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from tessera.access.grants import Caller
from tessera.changes import names, stored
from tessera.changes.cards import Card, CardMaker
from tessera.changes.chains import Chain
from tessera.changes.loading import CardTask, Loader, Positions, by_serial, coding_queues
from tessera.changes.names import RETURNED, Cause, round_of, with_landings
from tessera.changes.reviews.verdicts import Verdict
from tessera.changes.state import Stage
from tessera.core import text_tasks
from tessera.core.canonical_json import json_text
from tessera.core.documents import lenient
from tessera.core.purposes import PERSON_LABEL
from tessera.core.redaction import redact
from tessera.core.runtime import Runtime
from tessera.core.task_addresses import (
    RECIPIENT,
    SENDER,
    STARTED_WORKER,
    WORKTREE_PREFIX,
    agent_name,
    without_warning,
)
from tessera.core.text.label_text import value_of
from tessera.core.timestamps import instant_us, rfc3339
from tessera.monitoring.workflows.members import Member, Workflow
from tessera.monitoring.workflows.models import TeamJob, TeamTask
from tessera.queue.lifecycle import handover
from tessera.queue.models import Question
from tessera.queue.state import tasks
from tessera.storage.port import Transaction

UNFINISHED: Final = ("needs-you", "working", "in-review", "checking", "blocked", "queued")
# In the order in which tasks are chosen for a short list.
STAGES: Final = (
    "needs-you", "failed", *UNFINISHED[1:], "submitted", "returned", "landed", "unchanged", "done",
    "rejected", "cancelled",
)  # fmt: skip
_JOINED_NAME: Final = re.compile(r"[^.@]+\.[^@]+-([a-z]+-\d+)")  # such as laptop.api-claude-1
DOCUMENT_CHARS_MAX: Final = 200_000  # a longer input or output is not read
TEXT_CHARS_MAX: Final = 2_000  # of a message
_Said = tuple[int, str, str, str | None, str]  # the time, task id, verb, author and text


class Job:
    """The stored facts about a job, from which its tree and its conversation are built."""

    def __init__(self, tx: Transaction, caller: Caller, flow: Workflow) -> None:
        self._flow = flow
        self.loader = Loader(tx, caller, {member.queue for member in flow.members})
        self.loader.add(tasks.numbered(tx, {member.serial for member in flow.members}).values())
        positions = Positions(self.loader)
        chain_of = {task.task_id: chain for chain in positions.chains for task in chain.tasks}
        # The oldest member of each chain stands for it. Reversed, so that it overwrites the later ones.
        first_members = {id(chain_of.get(member.task_id)): member for member in reversed(flow.members)}
        self.chains = {
            first: chain_of[first.task_id] for first in first_members.values() if first.task_id in chain_of
        }
        self.maker = CardMaker(self.loader, positions, [*self.chains.values()])
        cards = self.maker.cards([(chain, positions.of(chain)) for chain in self.chains.values()])
        self.cards = dict(zip(self.chains, cards, strict=True))
        coding_queue_names = with_landings({row.name for row in tx.all("all_queues")})
        self._unreadable = {*coding_queue_names} - {
            *coding_queues(tx, caller)
        }  # the key cannot read their landings
        senders = [value_of(task.row.labels, SENDER) for _, task in sorted(self.loader.tasks.items())]
        self.lead = next(filter(None, senders), "")
        names = {*filter(None, senders), *(card.worker for card in cards)}
        self._namesakes = Counter(match[1] for name in names if (match := _JOINED_NAME.fullmatch(name)))
        self._queues = {task.task_id: task.queue for task in self.loader.tasks.values()}

    def short_name(self, name: str | None, task_id: str = "") -> str:
        """Return an agent's name without its machine and directory, unless that would be ambiguous."""
        name = agent_name(name, task_id, self._queues.get(task_id))
        if started := STARTED_WORKER.fullmatch(name):  # a worker of `tessera up` has taken a part or a retry
            return f"{started[1]} (started)"
        joined = _JOINED_NAME.fullmatch(name)
        if joined and self._namesakes[joined[1]] <= 1:
            return joined[1]
        return re.sub(r"@[^@]*:.*", "", name)

    def view(self, limit: int, *, focus: bool = False, stage: str | None = None) -> TeamJob:
        """Return the job with its `limit` most urgent tasks, and the tasks above those.

        With `focus`, the requested task and its parts are chosen first. With `stage`, only tasks in it are.
        """
        start = self._flow.start
        roots = [member for member in self._flow.members if member.parent is None]
        nodes = {member: self._node(member) for member in _outline(roots) if member in self.chains}
        ranked = sorted(
            (member for member in nodes if stage in (None, nodes[member].stage)),
            key=lambda each: (focus and start not in (each, each.parent), STAGES.index(nodes[each].stage)),
        )
        listed = {each for member in ranked[:limit] for each in (member, *member.ancestors)}
        counts = Counter(node.stage for node in nodes.values())
        first = next(iter(nodes.values()), None)
        return TeamJob(
            task_id=first.task_id if first else start.task_id,
            title=first.title if first else start.kind,
            lead=self.short_name(self.lead),
            created_at=rfc3339(min(member.first_created_at for member in self._flow.members)),
            updated_at=rfc3339(max(task.row.updated_at for task in self.loader.tasks.values())),
            counts={name: counts[name] for name in STAGES if name in counts},
            is_finished=counts.keys().isdisjoint(UNFINISHED),
            cost_usd=self._cost_usd(nodes.values()),
            unmeasured=sum(node.is_unmeasured for node in nodes.values()),
            is_truncated=self._flow.is_truncated or self._flow.has_hidden or "submitted" in counts,
            tasks=[node for member, node in nodes.items() if member in listed],
        )

    def _cost_usd(self, nodes: Iterable[TeamTask]) -> float | None:
        """Return the recorded cost, with that of the children that a restart from scratch has discarded."""
        discarded = round(self._flow.cost_usd - sum(each.cost_usd for each in self._flow.members), 9)
        is_recorded = discarded or any(node.cost_usd is not None for node in nodes)
        return self.maker.cost_usd + discarded if is_recorded else None

    def _node(self, member: Member) -> TeamTask:
        chain = self.chains[member]
        card = self.cards[member]
        question = card.position.state.question
        outcomes = [self.loader.outcomes.get(each.task_id) for each in chain.landings]
        landed = [each.outcome for each in chain.landed_rounds]
        recipient = value_of(chain.tasks[-1].row.labels, RECIPIENT) or ""
        node = TeamTask(
            task_id=member.task_id,
            parent_id=member.parent.task_id if member.parent else None,
            depth=len(member.ancestors),
            title=card.title,
            stage=self._stage(chain, card),
            note=redact(self._note(member, card)),
            agent=self.short_name(card.worker)
            or self.short_name(question.asked_by if question else "", card.last_id),
            recipient=self.short_name(recipient.removeprefix(WORKTREE_PREFIX).partition("@")[0]),
            question=question,
            review=self._review(chain),
            commits=[each.landed for each in landed],
            branch=landed[-1].into if landed and not landed[-1].pushed_to else "",
            has_diff=any(not isinstance(each, stored.Accepted) for each in outcomes),
            cost_usd=card.cost_usd if self.maker.has_prices(chain) else None,
            is_unmeasured=card.is_unmeasured,
        )
        return self._with_attempt(node, chain)

    def _with_attempt(self, node: TeamTask, chain: Chain[CardTask]) -> TeamTask:
        """Add what the user compares, if a task is a competing attempt. Only its newest round counts."""
        group = names.attempt_group(chain.tasks[0].task_id)
        review = self.maker.checkpoints.get(chain.last.row.serial, stored.Checkpoint()).review
        if not (group and review):
            return replace(node, attempt_of=group)
        summary = redact(review.summary)
        return replace(node, attempt_of=group, summary=summary, check=review.check, size=review.diff.size)

    def _stage(self, chain: Chain[CardTask], card: Card) -> str:
        if chain.is_only_answer:
            return "submitted" if card.queue in self._unreadable else "done"
        return card.position.stage.value

    def _note(self, member: Member, card: Card) -> str:
        if card.waits_for:
            return f"Waits for: {', '.join(other.title for other in card.waits_for)}"
        parts = [self.cards[other] for other in member.children if other.origin and other in self.cards]
        pending = sum(part.can_cancel for part in parts)
        if pending and card.position.stage is Stage.WORKING and not card.position.note:
            return f"Waits for {pending:,} of {len(parts):,} delegated parts"
        return card.position.note

    def _review(self, chain: Chain[CardTask]) -> str:
        for landing in reversed(chain.landings):
            review = self.maker.checkpoints.get(landing.row.serial, stored.Checkpoint()).review
            if review and review.approvers:
                names = (name.removesuffix(", reviewer agent") for name in review.approvers)
                return f"{' and '.join(names)} approved"
            if review and review.verdict:
                return f"{review.reviewer} {review.verdict.verb}"
        return ""


def _outline(members: Sequence[Member]) -> Iterator[Member]:
    for member in sorted(members, key=lambda each: each.first_created_at):
        yield member
        yield from _outline(member.children)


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
            elif rework.causes[-1] not in (Cause.REVIEWER, Cause.PERSON):
                yield at, task.task_id, "sent back", None, words


def _notes(tx: Transaction, query: dict[str, Any]) -> Iterator[_Said]:
    for note in tx.all("newest_notes", queue=0, **query):
        author = (note.worker or "").removesuffix(PERSON_LABEL)
        yield note.created_at, note.task_id, "wrote about", author, without_warning(note.text, author)


def _questions(questions: list[Question]) -> Iterator[_Said]:
    for question in questions:
        is_review = question.purpose == "review"
        if not is_review:
            yield (
                instant_us(question.asked_at),
                question.task_id,
                "asked about",
                question.asked_by,
                question.question,
            )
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
        if not row.ok:
            yield row.submitted_at, task.task_id, "failed at", row.worker, row.error or ""
        elif task.queue in job.loader.queues:
            words = _words(row.output) if row.output else "(The result is too long to show here.)"
            yield row.submitted_at, task.task_id, "finished", row.worker, words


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
    words = value.get("answer") if isinstance(value, dict) else value
    return words if isinstance(words, str) else f"    {document.decode(errors='replace')}"
