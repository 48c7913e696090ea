"""What an agent program prints about its own run: the answer, what it has used, what it has cost.

Two programs are known: Claude Code (`claude -p --output-format json`, also `stream-json`) and Codex
(`codex exec --json`). Both print JSON objects that name their type. Anything else is no report.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Any, Final

from msgspec import Struct

from tessera.core.errors import IdempotencyConflict

if TYPE_CHECKING:
    from tessera.library import Tessera
    from tessera.queue.models import Lease

# What stands for the model where none is named: Codex never does, Claude Code not when no model answered.
CLAUDE: Final = "claude"
CODEX: Final = "codex"


class AgentRun(Struct):
    """One run of an agent program, as the program reports it."""

    session: str  # the program's own id of the conversation; it can be resumed under that
    model: str
    answer: str = ""
    error: str | None = None
    usage: dict[str, Any] = {}
    cost_usd: float | None = None

    @property
    def reached_no_model(self) -> bool:
        """Whether the run failed before any model answered: no login, no credit, no network."""
        tokens = [self.usage.get(name) for name in ("input_tokens", "output_tokens")]
        return self.error is not None and tokens == [0, 0]


def run_in(lines: Iterable[bytes]) -> AgentRun | None:
    """The run that these lines report. None if one of them is no JSON, or if no line ends a run."""
    codex: AgentRun | None = None
    try:
        for event in _events(lines):
            match event:
                case {
                    "type": "result",
                    "session_id": str(),
                    "total_cost_usd": int() | float(),
                    "usage": dict(),
                }:
                    return _of_claude(event)
                case {"type": "thread.started", "thread_id": str(thread)}:
                    codex = AgentRun(thread, CODEX)
                case _ if codex is not None:
                    _add(codex, event)
    except (ValueError, RecursionError):
        return None
    return codex


def note(store: Tessera, lease: Lease, run: AgentRun, *, ok: bool) -> None:
    """Note the run as a model job of the lease, under the session's id. Raises what the store refuses, such
    as `StaleLease` when the lease has ended.
    """
    status = "completed" if ok else "failed"
    store.update_job(register(store, lease, run), status=status, usage=run.usage, cost_usd=run.cost_usd)


def register(store: Tessera, lease: Lease, run: AgentRun) -> str:
    """Make a run a model job of the lease. Returns the job's id, which begins with the session's."""
    job_id = run.session
    try:
        store.register_job(lease.task_id, lease.fencing_token, job_id, run.model)
    except IdempotencyConflict:  # a session that was resumed: its earlier run is a job of another lease
        of_lease = hashlib.sha256(f"{lease.task_id}:{lease.fencing_token}".encode()).hexdigest()
        job_id = f"{run.session}:{of_lease[:12]}"
        store.register_job(lease.task_id, lease.fencing_token, job_id, run.model)
    return job_id


def _events(lines: Iterable[bytes]) -> Iterator[dict[str, Any]]:
    """The objects of the lines. With `--verbose` Claude Code prints all of its own in one list."""
    for line in lines:
        if line.strip():
            found = json.loads(line)
            for event in found if isinstance(found, list) else [found]:
                if not isinstance(event, dict) or "type" not in event:
                    raise ValueError("no event of an agent program")
                yield event


def _of_claude(result: dict[str, Any]) -> AgentRun:
    said = result.get("result")
    answer = _text(said) if isinstance(said, str) else ""
    errors = [_text(error) for error in result.get("errors") or () if isinstance(error, str)]
    costs = {
        name: one.get("costUSD") or 0
        for name, one in (result.get("modelUsage") or {}).items()
        if isinstance(one, dict)
    }
    return AgentRun(
        session=result["session_id"],
        model=max(costs, key=lambda name: costs[name], default=CLAUDE),  # small models help the one asked
        answer=answer,
        error=(answer or "\n".join(errors) or None) if result.get("is_error") else None,
        usage=result["usage"],
        cost_usd=result["total_cost_usd"],
    )


def _add(run: AgentRun, event: dict[str, Any]) -> None:
    """What one more of Codex's events tells of a run."""
    match event:
        case {"type": "item.completed", "item": {"type": "agent_message", "text": str(text)}}:
            run.answer = _text(text)  # the last message is the answer
        case {"type": "turn.completed", "usage": dict(usage)}:
            run.usage = usage
        case {"type": "turn.failed", "error": {"message": str(message)}}:
            run.error = _text(message)


def _text(said: str) -> str:
    """A text that can be stored: half an emoji, which JSON can spell, becomes a question mark."""
    return said.encode(errors="replace").decode()
