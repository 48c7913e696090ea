"""The short form of the tools, which `tessera mcp install` sets up: what a model needs, told once and in few
words. To add a tool, add a row to `_ROWS`.

A result is structured content alone. Clients show a model the first kilobytes of a long one, or its
beginning and its end. So a lease begins with what every call on it needs, and what is too long for it is read
in pieces.

Why: docs/decisions/clients-and-workers.md#mcp-without-its-sdk
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from functools import cache
from typing import Any, Final

import msgspec
from msgspec import UNSET, Raw, Struct, UnsetType, structs

from tessera import models
from tessera.core.errors import TesseraError
from tessera.mcp import tool_results
from tessera.mcp.protocol import Result
from tessera.mcp.tool_catalog import Carry, Tool, catalog, problem, tool_of
from tessera.mcp.tool_schemas import input_schema, output_schema, shortened
from tessera.surface import SURFACE

LEASE_BYTES_MAX: Final = 8_000  # of all its parts; Codex shows 12,000 characters of a result
PIECE_BYTES: Final = 8_000  # of a part that is read
NEWS_BYTES_MAX: Final = 2_000  # that a heartbeat brings


class Outcome(Struct, frozen=True, omit_defaults=True):
    """A child or dependency, and what came of it."""

    task_id: str
    kind: str
    state: str
    output: Raw = models.NULL


class Asked(Struct, frozen=True, omit_defaults=True):
    """A question about the task, and its answer if it has one."""

    question: str
    answer: Raw | UnsetType = UNSET


class Held(Struct, frozen=True, omit_defaults=True):
    """A lease. A part that is too long is left out, and named in `to_read` with its bytes."""

    task_id: str
    fencing_token: int
    expires_at: str
    heartbeat_seconds: int
    kind: str
    effect_class: str
    attempts: int
    to_read: dict[str, int] = {}
    instructions: str | UnsetType = UNSET
    notes: list[str] | UnsetType = UNSET
    questions: list[Asked] | UnsetType = UNSET
    checkpoint: Raw | UnsetType = UNSET
    children: list[Outcome] | UnsetType = UNSET
    dependencies: list[Outcome] | UnsetType = UNSET
    brief: Raw | UnsetType = UNSET


class Claimed(Struct, frozen=True, omit_defaults=True):
    """A lease; or null, when to ask again, and what else there is in the queue."""

    lease: Held | None
    retry_after_seconds: int | UnsetType = UNSET
    leased: int | UnsetType = UNSET
    waiting: int | UnsetType = UNSET
    parked: int | UnsetType = UNSET


class Extended(Struct, frozen=True, omit_defaults=True):
    """Until when a lease lives, its token if that is a new one, and what others have said of its task since
    it began.
    """

    expires_at: str
    fencing_token: int | UnsetType = UNSET
    notes: list[str] = []
    answers: list[Asked] = []


class Told(Struct, frozen=True):
    """A question's id."""

    question_id: str


class Receipt(Struct, frozen=True, omit_defaults=True):
    """What a submit came to, and its proof. If `replayed`, an earlier result stands: nothing was stored."""

    state: str
    sha256: str
    replayed: bool = False


class State(Struct, frozen=True):
    """What has become of a task."""

    state: str


class Names(Struct, frozen=True, omit_defaults=True):
    """Names of queues; `next` if there are more."""

    queues: list[str]
    next: str | None = None


class Row(Struct, frozen=True):
    """A verb as a tool in the short form."""

    verb: str
    says: str
    takes: Mapping[str, str]  # the arguments it offers; each with what its name does not say
    gives: type[Struct] | None  # None: a text
    shown: Callable[[Any], Struct | str]
    name: str = ""  # the verb's, unless given
    required: tuple[str, ...] = ()  # although the verb does not ask for it
    filled: Callable[[dict[str, Any]], dict[str, Any]] = dict  # the arguments with what a model need not say
    completed: Callable[[Any, dict[str, Any], Carry], Awaitable[Any]] | None = (
        None  # an answer, after more looks
    )


class ShortTool(Tool, frozen=True):
    """A tool of the short form."""

    short: Row

    def ask(self, arguments: dict[str, Any]) -> tuple[models.Model, bytes]:
        """What the verb is asked, and the same as JSON."""
        return super().ask(self.short.filled(arguments))

    async def run(self, arguments: dict[str, Any], carry: Carry) -> Result:
        """Call the tool."""
        try:
            answer = await carry(self, arguments)
            if self.short.completed is not None:
                answer = await self.short.completed(answer, arguments, carry)
        except TesseraError as refusal:
            return refused(refusal)
        shown = self.short.shown(answer)
        return Result(shown) if isinstance(shown, str) else tool_results.told_once(_encode(shown))

    def listed(self) -> dict[str, Any]:
        """What a client is told of it."""
        hints = {"readOnlyHint": True} if self.reads else {"destructiveHint": False, "openWorldHint": False}
        told = {"name": self.name, "description": self.description, "annotations": hints}
        gives = {} if self.short.gives is None else {"outputSchema": self.gives}
        return {**told, "inputSchema": self.takes, **gives}


class ToldOnce(Tool, frozen=True):
    """A tool without a short form, whose results are told once all the same."""

    async def run(self, arguments: dict[str, Any], carry: Carry) -> Result:
        """Call the tool."""
        try:
            return tool_results.told_once(self.answer(await carry(self, arguments)))
        except TesseraError as refusal:
            return refused(refusal)


def refused(refusal: TesseraError) -> Result:
    """A refusal in few words: its code, why, and what to do."""
    told = msgspec.json.decode(problem(refusal))
    for name in ("type", "title", "status", "definite"):
        del told[name]
    return Result(_encode(told).decode(), is_error=True)


def _held(lease: models.Lease) -> Held:
    """A lease with as many of its parts as there is room for, the brief first."""
    parts: dict[str, Any] = {
        "brief": lease.brief,
        **_passed_on(lease),
        "dependencies": [_outcome(one) for one in lease.dependencies],
        "children": [_outcome(one) for one in lease.children],
    }
    room, to_read = LEASE_BYTES_MAX, {}
    for name, part in list(parts.items()):
        document = _encode(part)
        if len(document) > room or tool_results.is_deep(document):
            to_read[name] = len(document)
            del parts[name]
        else:
            room -= len(document)
    return Held(
        lease.task_id,
        lease.fencing_token,
        lease.expires_at,
        lease.heartbeat_seconds,
        lease.kind,
        lease.effect_class,
        lease.attempts,
        to_read,
        **parts,
    )


def _passed_on(lease: models.Lease) -> dict[str, Any]:
    """What others pass on with a lease, as far as there is something. A park's answer that came without its
    question, from an earlier version, is told all the same.
    """
    told = lease.handover
    if not isinstance(told, models.Handover):
        return {}
    known = {one.park for one in told.questions}
    asked = [Asked("", one.input) for one in lease.inputs if one.park not in known]
    parts = {
        "instructions": "\n\n".join(one.text or _SHOWN_BEFORE for one in told.instructions),
        "questions": asked + [_asked(one) for one in told.questions],
        "notes": [_note(one) for one in told.notes],
        "checkpoint": None if bytes(told.checkpoint) == bytes(models.NULL) else told.checkpoint,
    }
    return {name: part for name, part in parts.items() if part}


def _asked(one: models.Question) -> Asked:
    return Asked(one.question, UNSET if one.answered_at is None else one.answer)


def _note(one: models.Note) -> str:
    return f"{one.worker or 'somebody'}: {one.text}"


async def _with_news(lease: Any, arguments: dict[str, Any], carry: Carry) -> Any:
    """A heartbeat's answer with the notes and answers that have come since the claim, as far as they are
    short: the agent that asked goes on working, and calls nothing else meanwhile.
    """
    token = lease.fencing_token if arguments.get("renew") else UNSET
    try:
        told = await carry(_handover(), {"task_id": lease.task_id})
    except TesseraError:
        return Extended(lease.expires_at, token)  # a service of an earlier version does not tell it
    notes = [
        _note(one) for one in told.notes if one.created_at > lease.claimed_at and one.worker != lease.worker
    ]
    answers = [_asked(one) for one in told.questions if (one.answered_at or "") > lease.claimed_at]
    if len(_encode([notes, answers])) > NEWS_BYTES_MAX:
        notes, answers = ["There is more than fits here: read the parts notes and questions."], []
    return Extended(lease.expires_at, token, notes, answers)


def _lines(answer: models.Overview) -> str:
    """A line for each task."""
    lines = [_line(one) for one in answer.tasks]
    more = [f"More: after={answer.next}"] if answer.next else []
    return "\n".join([*lines, *more]) or "No tasks."


def _line(one: models.TaskLine) -> str:
    """A task in a line: id, state, who and since when, title, how far, the last words."""
    said = [
        one.task_id,
        f"{one.state} ({one.wait_reason})" if one.wait_reason else one.state,
        f"{one.worker}, since {one.since[:16]}Z" if one.worker else f"since {one.since[:16]}Z",
        one.title,
        _how_far(one.progress),
        f"asks ({one.question_id}): {one.open_question}" if one.open_question else None,
        f"note: {one.last_note}" if one.last_note else None,
        one.last_error,
        f"requeued as {one.requeued_as}" if one.requeued_as else None,
    ]
    return " | ".join(part for part in said if part)


def _how_far(progress: models.Progress | None) -> str:
    if progress is None:
        return ""
    share = "" if progress.fraction is None else f"{progress.fraction:.0%} "
    return f"{share}{progress.line or ''}".strip()


def _outcome(one: models.Outcome) -> Outcome:
    return Outcome(one.task_id, one.kind, one.state, one.output)


def _claimed(answer: Any) -> Claimed:
    return answer if isinstance(answer, Claimed) else Claimed(_held(answer))


async def _with_backlog(answer: Any, arguments: dict[str, Any], carry: Carry) -> Any:
    """An empty claim with what else is in its queue, so that an agent knows whether to stay."""
    if not isinstance(answer, models.Empty):
        return answer
    empty = Claimed(None, answer.retry_after_seconds)
    try:
        found = [await carry(_backlog(), {"name": name}) for name in _queues(arguments)]
    except TesseraError:
        return empty  # a service of an earlier version does not tell it
    return Claimed(
        None,
        answer.retry_after_seconds,
        sum(one.leased for one in found),
        sum(one.ready + one.waiting for one in found),
        sum(one.parked for one in found),
    )


def _queues(arguments: dict[str, Any]) -> list[str]:
    return [arguments["queue"]] if arguments.get("queue") else arguments["queues"]


def _with_key(arguments: dict[str, Any]) -> dict[str, Any]:
    """A submit under the one key that fits its lease, unless it has another."""
    if arguments.get("idempotency_key") or not {"task_id", "fencing_token"} <= arguments.keys():
        return arguments
    return {**arguments, "idempotency_key": f"{arguments['task_id']}:{arguments['fencing_token']}"}


def _piece(piece: models.LeaseText) -> str:
    more = "the end" if piece.next is None else f"go on with first={piece.next}"
    return f"[{piece.first} to {piece.first + piece.length} of {piece.size} bytes; {more}]\n{piece.text}"


_LEASE: Final = {"task_id": "", "fencing_token": ""}
_SHOWN_BEFORE: Final = "You were shown the instructions before. To see them again: read, part instructions."
_ROWS: Final = (
    Row(
        "queues", "List queues.", {"after": "next of the page before"}, Names,
        lambda answer: Names([queue.name for queue in answer.queues], answer.next),
    ),
    Row(
        "claim",
        "Take the next task of a queue. Do what the lease's brief asks, then submit, split or park. children "
        "and dependencies are earlier tasks' results; notes, questions and checkpoint come from others who "
        "worked on it. Parts in to_read are long: get them with read. lease null: nothing to do now. If "
        "leased or waiting is not 0, call again with wait_seconds 25. Else stop.",
        {
            "queue": "", "worker": "your name, always the same", "kinds": "only these",
            "wait_seconds": "up to 25", "idempotency_key": "",
        },
        Claimed, _claimed, required=("queue",), completed=_with_backlog,
        filled=lambda arguments: {**arguments, "handover": True},
    ),
    Row(
        "read_lease", "Read a part of the lease that is named in to_read, piece by piece.",
        {**_LEASE, "part": "", "first": "the byte to start at", "length": ""}, None, _piece, name="read",
        filled=lambda arguments: {"length": PIECE_BYTES, **arguments},
    ),
    Row(
        "heartbeat",
        "Keep the lease during long work, at least every heartbeat_seconds. Gives new notes and answers.",
        {
            **_LEASE, "progress": "what you are at", "fraction": "done, 0 to 1",
            "checkpoint": "any JSON that the next worker needs should you fail",
            "renew": "if expires_at stops rising; gives a new fencing_token",
        },
        Extended, lambda extended: extended, completed=_with_news,
    ),
    Row(
        "note", "Tell others what to know about a task or a queue.",
        {"text": "", "task_id": "", "queue": "", "worker": ""}, None, lambda note: "Noted.",
    ),
    Row(
        "ask", "Ask a person and work on. heartbeat brings the answer.",
        {**_LEASE, "question": "", "answer_schema": ""}, Told, lambda asked: Told(asked.question_id),
    ),
    Row(
        "answer", "Answer a question of overview.", {"question_id": "", "answer": "any JSON"}, None,
        lambda _: "Answered.",
    ),
    Row(
        "overview", "See tasks with state, worker, progress, questions, notes.",
        {"queue": "", "state": "", "after": ""}, None, _lines,
    ),
    Row(
        "submit",
        "End the lease with the task's output. If you failed: ok false and error; it is tried again.",
        {**_LEASE, "output": "any JSON", "ok": "", "error": "", "idempotency_key": ""}, Receipt,
        lambda receipt: Receipt(receipt.state, receipt.sha256, receipt.replayed), filled=_with_key,
    ),
    Row(
        "release", "End the lease and give the task back undone, without a failure.",
        {**_LEASE, "pause_seconds": "if a provider refuses"}, State,
        lambda task: State(task.state),
    ),
    Row(
        "split", "End the lease by making smaller tasks of it. It comes back with their outputs.",
        {
            **_LEASE, "children": "", "children.brief": "an object", "children.kind": "",
            "children.after": "positions of earlier ones to wait for",
        },
        models.Children, lambda answer: answer,
    ),
    Row(
        "park", "End the lease with a question to a person. The task comes back with the answer.",
        {**_LEASE, "reason": "the question", "input_schema": "JSON Schema of the answer"}, State,
        lambda task: State(task.state),
    ),
    Row(
        "resume", "Answer the question of a task that another agent parked.",
        {"task_id": "", "input": "any JSON"}, State, lambda task: State(task.state),
    ),
)  # fmt: skip

_encode = msgspec.json.Encoder().encode


@cache
def short_catalog(wide: bool) -> dict[str, Tool]:
    """The tools of the short form by name; `wide` adds those of the wide set that have no short form."""
    tools = {tool.name: tool for tool in map(_tool, _ROWS)}
    more = [tool_of(SURFACE[name]) for name in catalog(wide) if name not in tools]
    return {**tools, **{tool.name: ToldOnce(**structs.asdict(tool)) for tool in more}}


@cache
def _backlog() -> Tool:
    """The look behind an empty claim; no client is offered it."""
    return _tool(Row("backlog", "", {"name": ""}, models.Backlog, lambda answer: answer))


@cache
def _handover() -> Tool:
    """The look behind a heartbeat; no client is offered it."""
    return _tool(Row("handover", "", {"task_id": ""}, models.Handover, lambda answer: answer))


def _tool(row: Row) -> ShortTool:
    verb = SURFACE[row.verb]
    takes = input_schema(
        verb.ask, {name: text for name, text in row.takes.items() if text}, frozenset(row.required)
    )
    gives = {} if row.gives is None else shortened(output_schema(row.gives))
    return ShortTool(
        verb,
        row.name or row.verb,
        "",
        row.says,
        shortened(takes, row.takes.keys()),
        gives,
        verb.reads,
        verb.reads or row.verb in ("heartbeat", "submit"),
        False,
        frozenset(),
        row,
    )
