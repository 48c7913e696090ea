"""Token-saving ("short") versions of the MCP tools, which `tessera mcp install` configures.

Descriptions and schemas are minimal. A structured result is sent without the text copy that MCP servers
usually add.

MCP clients truncate a long result: the LLM sees only the first few kilobytes, or only the start and the end.
The `claim` tool therefore puts essential fields, such as the task id, first. The LLM fetches large fields
separately, in chunks, with the `read` tool.

A lease is a worker's exclusive right to a task, and its `brief` is the task's input. Its handover is what
earlier workers and people have left: instructions, notes, questions and a checkpoint.

To add a tool, add it to `TOOLS`.

Why: docs/decisions/clients-and-workers.md#mcp-results-are-small
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from functools import cache
from typing import Any, Final

import msgspec
from msgspec import UNSET, Raw, Struct, UnsetType, structs

from tessera import models
from tessera.api.operations import OPERATIONS
from tessera.core.errors import TesseraError
from tessera.mcp import tool_catalog
from tessera.mcp.declarations import Declaration, Result, by_name
from tessera.mcp.tool_catalog import Execute, Tool, WillBeWoken, catalog, internal, problem
from tessera.mcp.tool_schemas import input_schema, output_schema, shortened

LEASE_BYTES_MAX: Final = 8_000  # for all parts together; Codex shows 12,000 characters of a result
CHUNK_BYTES: Final = 8_000  # default chunk size of the `read` tool
UPDATE_BYTES_MAX: Final = 2_000  # limit on the notes and answers in a heartbeat result
_WRITES: Final = {"destructiveHint": False, "openWorldHint": False}


class Outcome(Struct, frozen=True, omit_defaults=True):
    """A child task or dependency of the leased task, with its state and output."""

    task_id: str
    kind: str
    state: str
    output: Raw = models.NULL


class TitledOutcome(Outcome, frozen=True, omit_defaults=True):
    """An outcome with its task's title, which only joined agents get. The schema omits it to save tokens."""

    title: str = ""


class CompactQuestion(Struct, frozen=True, omit_defaults=True):
    """A question about the task, with its answer if there is one."""

    question: str
    answer: Raw | UnsetType = UNSET


class CompactLease(Struct, frozen=True, omit_defaults=True):
    """A lease as the `claim` MCP tool returns it, shortened to save tokens.

    Fields that are too large, such as a long `brief` (the task's input), are omitted. `to_read` maps the name
    of each omitted field to its size in bytes.
    """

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
    questions: list[CompactQuestion] | UnsetType = UNSET
    checkpoint: Raw | UnsetType = UNSET
    children: list[Outcome] | UnsetType = UNSET
    dependencies: list[Outcome] | UnsetType = UNSET
    brief: Raw | UnsetType = UNSET


class Claimed(Struct, frozen=True, omit_defaults=True):
    """The result of the `claim` MCP tool.

    If no task was claimed, `lease` is null. The other fields then say how long to wait before retrying, and
    how many tasks are still leased, waiting or parked (stalled until a person acts).
    """

    lease: CompactLease | None
    retry_after_seconds: int | UnsetType = UNSET
    leased: int | UnsetType = UNSET
    waiting: int | UnsetType = UNSET
    parked: int | UnsetType = UNSET


class LiteStatus(Struct, frozen=True):
    """The field that every result of the `claim_next` MCP tool has."""

    status: str


class HeartbeatResult(Struct, frozen=True, omit_defaults=True):
    """The result of the `heartbeat` MCP tool.

    Attributes:
        expires_at: The lease's new expiry time.
        fencing_token: A new token. Present only if the tool was called with `renew=true`.
        notes: Notes added to the task since it was claimed.
        answers: The task's questions that were answered since it was claimed.
    """

    expires_at: str
    fencing_token: int | UnsetType = UNSET
    notes: list[str] = []
    answers: list[CompactQuestion] = []


class QuestionId(Struct, frozen=True):
    """The id of a newly asked question."""

    question_id: str


class Receipt(Struct, frozen=True, omit_defaults=True):
    """The result of the `submit` MCP tool.

    `replayed` is True if the call repeated an earlier submit. The earlier result was then kept, and nothing
    new was stored.
    """

    state: str
    sha256: str
    replayed: bool = False


class State(Struct, frozen=True):
    """A task's new state."""

    state: str


class Names(Struct, frozen=True, omit_defaults=True):
    """A page of queue names. `next` is set if there are more."""

    queues: list[str]
    next: str | None = None


def short_tool(
    operation: str,
    description: str,
    takes: Mapping[str, str],
    gives: type[Struct] | None,
    present: Callable[[Any], Struct | dict[str, Any] | str],
    *,
    name: str = "",
    required: tuple[str, ...] = (),
    fill_in: Callable[[dict[str, Any]], dict[str, Any]] = dict,
    enrich: Callable[[Any, dict[str, Any], Execute], Awaitable[Any]] | None = None,
) -> Tool:
    """Declare a tool whose description, schemas and result are shortened to save tokens.

    Args:
        operation: The operation that it runs.
        description: What the model reads about it.
        takes: The offered arguments, each with an optional description.
        gives: The result's model, or None for text.
        present: Turns the response into the result.
        name: Default: the operation's name.
        required: Arguments that the tool requires but the operation does not.
        fill_in: Adds arguments that the model can omit.
        enrich: Adds the results of further queries to the response.
    """

    async def run(tool: Tool, arguments: dict[str, Any], execute: Execute) -> Result:
        try:
            response = await execute(tool, arguments)
            if enrich is not None:
                response = await enrich(response, arguments, execute)
        except TesseraError as error:
            return error_result(error)
        shown = present(response)
        return Result(shown) if isinstance(shown, str) else tool_catalog.structured_only(_encode(shown))

    row = OPERATIONS[operation]
    return Tool(
        row=row,
        name=name or operation,
        description=description,
        request=row.request,
        function=run,
        takes=shortened(input_schema(row.request, takes, frozenset(required)), takes.keys()),
        gives={} if gives is None else shortened(output_schema(gives)),
        annotations={"readOnlyHint": True} if row.reads else _WRITES,
        fill_in=fill_in,
    )


def own_tool(
    name: str, request: type[models.Model], function: Callable[..., Any], description: str, /, **texts: str
) -> Declaration:
    """Declare a short tool that the MCP server itself carries out. `texts` describe its arguments."""
    return Declaration(
        name=name,
        description=description,
        request=request,
        function=function,
        takes=shortened(input_schema(request, texts, frozenset()), request.__struct_fields__),
        annotations=_WRITES,
    )


async def _run_without_text(tool: Tool, arguments: dict[str, Any], execute: Execute) -> Result:
    """Run a regular tool, and save tokens by returning structured content without a text copy."""
    try:
        return tool_catalog.structured_only(tool.encode(await execute(tool, arguments), short=True))
    except TesseraError as error:
        return error_result(error)


def error_result(error: TesseraError) -> Result:
    """Return a compact error result with the code, the detail and the next step."""
    document = msgspec.json.decode(problem(error))
    for name in ("type", "title", "status", "definite"):
        del document[name]
    return Result(_encode(document).decode(), is_error=True)


def compact_lease(lease: models.Lease, titles: Mapping[str, str] | None = None) -> CompactLease:
    """Convert a lease to the `claim` MCP tool's result, leaving out fields that are too large.

    Fields are included while they fit in `LEASE_BYTES_MAX`, starting with `brief` (the task's input). The
    result lists the omitted fields, so that the agent can fetch them with the `read` tool.

    `titles` has titles for the children and dependencies, by task id.
    """
    parts: dict[str, Any] = {
        "brief": lease.brief,
        **_handover_parts(lease),
        "dependencies": [_outcome(item, titles) for item in lease.dependencies],
        "children": [_outcome(item, titles) for item in lease.children],
    }
    return CompactLease(
        lease.task_id,
        lease.fencing_token,
        lease.expires_at,
        lease.heartbeat_seconds,
        lease.kind,
        lease.effect_class,
        lease.attempts,
        **_fitted(parts),
    )


def _lite_claimed(response: models.ClaimAnswer) -> Struct | dict[str, Any]:
    """Shorten a lite claim as `compact_lease` does. The proof is always included."""
    if not isinstance(response, models.Claimed):
        return response
    parts = {
        "brief": {"title": response.title, "brief": response.brief, "input": response.input},
        "inputs": response.inputs,
        "dependencies": [_outcome(item) for item in response.dependencies],
        "children": [_outcome(item) for item in response.children],
    }
    names = ("status", "task_id", "fencing_token", "lease_expires_at", "claim_id", "proof")
    return {name: getattr(response, name) for name in names} | _fitted(parts)


def _fitted(parts: dict[str, Any]) -> dict[str, Any]:
    """Return the parts that fit in `LEASE_BYTES_MAX`, and the sizes of the others as `to_read`."""
    room = LEASE_BYTES_MAX
    to_read = {}
    for name, part in list(parts.items()):
        document = _encode(part)
        if len(document) > room or tool_catalog.is_deep(document):
            to_read[name] = len(document)
            del parts[name]
        else:
            room -= len(document)
    return {"to_read": to_read, **parts}


def _handover_parts(lease: models.Lease) -> dict[str, Any]:
    """Collect what a new worker inherits with a task: instructions, questions, notes and checkpoint.

    The parts are keyed by name, and empty parts are omitted. Questions include their answers. Older versions
    of Tessera stored only the answer, so a question's text may be empty.
    """
    handover = lease.handover
    if not isinstance(handover, models.Handover):
        return {}
    questioned_parks = {item.park for item in handover.questions}
    bare_answers = [
        CompactQuestion("", item.input) for item in lease.inputs if item.park not in questioned_parks
    ]
    parts = {
        "instructions": "\n\n".join(item.text or _SHOWN_BEFORE for item in handover.instructions),
        "questions": bare_answers + [_compact_question(item) for item in handover.questions],
        "notes": [_note(item) for item in handover.notes],
        "checkpoint": None if bytes(handover.checkpoint) == bytes(models.NULL) else handover.checkpoint,
    }
    return {name: part for name, part in parts.items() if part}


def _compact_question(question: models.Question) -> CompactQuestion:
    return CompactQuestion(question.question, UNSET if question.answered_at is None else question.answer)


def _note(note: models.Note) -> str:
    return f"{note.worker or 'somebody'}: {note.text}"


async def with_updates(
    lease: Any,
    arguments: dict[str, Any],
    execute: Execute,
    notes_on: Callable[[list[models.Question]], list[str]] = lambda _: [],
) -> Any:
    """Build the heartbeat result, including the notes and answers added since the task was claimed.

    An agent keeps working after it asks a question, so a heartbeat may be its only chance to see the answer.
    If the notes and answers are too large, the result tells the agent to fetch them with the `read` MCP tool.
    `notes_on` returns further notes about the answers.
    """
    token = lease.fencing_token if arguments.get("renew") else UNSET
    try:
        handover = await execute(internal("handover"), {"task_id": lease.task_id})
    except TesseraError:
        return HeartbeatResult(lease.expires_at, token)  # the lease was extended all the same
    # A renewal raises the token by one. Any more means that the expired lease was claimed again.
    was_reclaimed = lease.fencing_token > arguments["fencing_token"] + (1 if token else 0)
    since = "" if was_reclaimed else lease.claimed_at  # the agent's own claim was earlier
    notes = [
        _note(item) for item in handover.notes if item.created_at > since and item.worker != lease.worker
    ]
    answered = [item for item in handover.questions if (item.answered_at or "") > since]
    answers = list(map(_compact_question, answered))
    if len(_encode([notes, answers])) > UPDATE_BYTES_MAX:
        notes = ["Too long to show. Call read with the parts notes and questions."]
        answers = []
    return HeartbeatResult(lease.expires_at, token, notes + notes_on(answered), answers)


def _lines(response: models.Overview) -> str:
    """Format an overview with one line per task."""
    lines = [_line(task) for task in response.tasks]
    more = [f"More: after={response.next}"] if response.next else []
    return "\n".join([*lines, *more]) or "No tasks."


def _line(task: models.TaskLine) -> str:
    """Format a task as one line: id, state, worker, title, progress, question, note and error."""
    parts = [
        task.task_id,
        f"waiting ({task.wait_reason})" if task.wait_reason else task.state,
        f"{task.worker}, since {task.since[:16]}Z" if task.worker else f"since {task.since[:16]}Z",
        task.title,
        _format_progress(task.progress),
        f"asks ({task.question_id}): {task.open_question}" if task.open_question else None,
        f"note: {task.last_note}" if task.last_note else None,
        task.last_error,
        f"requeued as {task.requeued_as}" if task.requeued_as else None,
    ]
    return " | ".join(part for part in parts if part)


def _format_progress(progress: models.Progress | None) -> str:
    if progress is None:
        return ""
    share = "" if progress.fraction is None else f"{progress.fraction:.0%} "
    return f"{share}{progress.line or ''}".strip()


def _outcome(outcome: models.Outcome, titles: Mapping[str, str] | None = None) -> Outcome:
    title = (titles or {}).get(outcome.task_id, "")
    return TitledOutcome(outcome.task_id, outcome.kind, outcome.state, outcome.output, title)


def _claimed(response: Any) -> Claimed:
    return response if isinstance(response, Claimed) else Claimed(compact_lease(response))


async def with_backlog(response: Any, arguments: dict[str, Any], execute: Execute) -> Any:
    """If a claim found no task, add counts of the queues' unfinished tasks to the response.

    The agent uses these counts to decide whether to wait for more work. One that will be woken gets none, so
    that it stops.
    """
    if isinstance(response, WillBeWoken):
        return Claimed(None)
    if not isinstance(response, models.Empty):
        return response
    empty = Claimed(None, response.retry_after_seconds)
    try:
        counts = [await _remaining(name, arguments.get("kinds"), execute) for name in _queues(arguments)]
    except TesseraError:
        return empty  # the key may claim tasks, but not count them
    totals = map(sum, zip(*counts, strict=True))  # leased, waiting and parked
    return Claimed(None, response.retry_after_seconds, *totals)


async def _remaining(queue: str, kinds: list[str] | None, execute: Execute) -> tuple[int, int, int]:
    """Count a queue's tasks that are leased, that the agent can expect to claim, and that need a person."""
    backlog = await execute(internal("backlog"), {"name": queue, "outlook": True})
    upcoming = sum(count for kind, count in backlog.upcoming.items() if not kinds or kind in kinds)
    return backlog.leased, upcoming, backlog.needs_person


def _queues(arguments: dict[str, Any]) -> list[str]:
    return [arguments["queue"]] if arguments.get("queue") else arguments["queues"]


def _with_key(arguments: dict[str, Any]) -> dict[str, Any]:
    """Give the `submit` tool's arguments a default idempotency key, `TASK_ID:FENCING_TOKEN`."""
    if arguments.get("idempotency_key") or not {"task_id", "fencing_token"} <= arguments.keys():
        return arguments
    return {**arguments, "idempotency_key": f"{arguments['task_id']}:{arguments['fencing_token']}"}


def _format_chunk(chunk: models.LeaseText) -> str:
    more = "the end" if chunk.next is None else f"continue with first={chunk.next}"
    return f"[{chunk.first} to {chunk.first + chunk.length} of {chunk.size} bytes; {more}]\n{chunk.text}"


_LEASE: Final = {"task_id": "", "fencing_token": ""}
HEARTBEAT: Final = {
    **_LEASE,
    "progress": "one-line status",
    "fraction": "done, 0 to 1",
    "checkpoint": "any JSON for the next attempt to resume from",
}
_SHOWN_BEFORE: Final = "You received these instructions before. To see them again, read part instructions."
TOOLS: Final = by_name(
    short_tool(
        "queues", "List queues.", {"after": "the previous page's next"}, Names,
        lambda response: Names([queue.name for queue in response.queues], response.next),
    ),
    short_tool(
        "claim",
        "Lease the next task in a queue. Do what its brief asks, then submit, split or park. children and "
        "dependencies hold earlier tasks' results; notes, questions and checkpoint come from other workers. "
        "Get the parts listed in to_read with read. If lease is null and leased or waiting is above 0, call "
        "again with wait_seconds 25; otherwise stop.",
        {
            "queue": "", "worker": "a stable name for you", "kinds": "only these",
            "wait_seconds": "up to 25", "idempotency_key": "",
        },
        Claimed, _claimed, required=("queue",), enrich=with_backlog,
        fill_in=lambda arguments: {**arguments, "handover": True},
    ),
    short_tool(
        "claim_next",
        "Like claim, for a workspace's (lite) queue; returns a proof. Finish before lease_expires_at. Stop "
        "if status is no_tasks, or rejected and not retryable.",
        {"queue_id": "", "agent_id": "agt_...", "idempotency_key": "new for each claim", "lease_seconds": ""},
        LiteStatus, _lite_claimed,
    ),
    short_tool(
        "read_lease", "Read a lease part listed in to_read, in chunks.",
        {**_LEASE, "part": "", "first": "byte offset", "length": ""}, None, _format_chunk, name="read",
        fill_in=lambda arguments: {"length": CHUNK_BYTES, **arguments},
    ),
    short_tool(
        "heartbeat",
        "Extend the lease, at least every heartbeat_seconds. Returns new notes and answers.",
        {**HEARTBEAT, "renew": "if expires_at stops rising; returns a new fencing_token"},
        HeartbeatResult, lambda extended: extended, enrich=with_updates,
    ),
    short_tool(
        "note", "Add a note for others to a task or a queue.",
        {"text": "", "task_id": "", "queue": "", "worker": ""}, None, lambda note: "Noted.",
    ),
    short_tool(
        "ask", "Ask a person and keep working. heartbeat returns the answer.",
        {**_LEASE, "question": "", "answer_schema": ""}, QuestionId,
        lambda question: QuestionId(question.question_id),
    ),
    short_tool(
        "answer", "Answer a question from overview.", {"question_id": "", "answer": "any JSON"}, None,
        lambda _: "Answered.",
    ),
    short_tool(
        "overview", "List tasks with state, worker, progress, questions, notes.",
        {"queue": "", "state": "", "after": ""}, None, _lines,
    ),
    short_tool(
        "submit",
        "End the lease with the task's output. On failure set ok false and error; it is retried.",
        {**_LEASE, "output": "any JSON", "ok": "", "error": "", "idempotency_key": ""}, Receipt,
        lambda receipt: Receipt(receipt.state, receipt.sha256, receipt.replayed), fill_in=_with_key,
    ),
    short_tool(
        "release", "End the lease and return the task to its queue, without a failure.",
        {**_LEASE, "pause_seconds": "after a rate limit"}, State,
        lambda task: State(task.state),
    ),
    short_tool(
        "split", "End the lease and create subtasks. The task resumes with their outputs.",
        {
            **_LEASE, "children": "", "children.brief": "an object", "children.kind": "",
            "children.after": "indexes of earlier children to wait for",
        },
        models.Children, lambda response: response,
    ),
    short_tool(
        "park", "End the lease with a question to a person. The task resumes with the answer.",
        {**_LEASE, "reason": "the question", "input_schema": "JSON Schema of the answer"}, State,
        lambda task: State(task.state),
    ),
    short_tool(
        "resume", "Answer the question of a task that another agent parked.",
        {"task_id": "", "input": "any JSON"}, State, lambda task: State(task.state),
    ),
)  # fmt: skip

_encode = msgspec.json.Encoder().encode


@cache
def short_catalog(wide: bool) -> dict[str, Tool]:
    """Return the token-saving versions of the MCP tools, keyed by name.

    With `wide`, also include the tools that exist only in a regular version, such as `enqueue` and
    `put_record`.
    """
    more = (tool for name, tool in catalog(wide).items() if name not in TOOLS)
    return TOOLS | {tool.name: structs.replace(tool, function=_run_without_text) for tool in more}
