"""Parse a coding agent's JSON output for its final message, token usage and cost.

Supports Claude Code (`claude -p --output-format json` or `stream-json`) and Codex (`codex exec --json`). Both
print JSON objects with a `type` field. Any other output is ignored.

The usage and cost are stored as a *job*: the store's record of a model call that was made under a lease.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable, Iterator
from typing import Any, Final

from msgspec import Struct

from tessera.core.account_errors import AccountError, Signal, diagnose
from tessera.core.errors import IdempotencyConflict
from tessera.library import Tessera
from tessera.queue.models import Lease

# Fallback model names. Codex never names its model, and Claude Code names none if no model responded.
CLAUDE: Final = "claude"
CODEX: Final = "codex"


class AgentRun(Struct):
    """One run of an agent program (such as Claude Code), as reported by that program."""

    session: str  # the program's conversation id, which can be used to resume it
    model: str
    answer: str = ""
    error: str | None = None
    usage: dict[str, Any] = {}
    cost_usd: float | None = None
    error_status: str = ""  # of the provider's response

    @property
    def account_error(self) -> AccountError | None:
        """The run's error, if its account or its provider has caused it."""
        return diagnose(self.error, Signal(self.error_status)) if self.error else None

    @property
    def reached_no_model(self) -> bool:
        """True if the run failed before any model responded.

        Typical causes are a missing login, exhausted credit or a network failure.
        """
        tokens = [self.usage.get(name) for name in ("input_tokens", "output_tokens")]
        return self.error is not None and tokens == [0, 0]


def parse_run(lines: Iterable[bytes]) -> AgentRun | None:
    """Parse the JSON output of Claude Code or Codex into a summary of the agent's run.

    Return None if the output is anything else.
    """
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
                    return _parse_claude_result(event)
                case {"type": "thread.started", "thread_id": str(thread)}:
                    codex = AgentRun(thread, CODEX)
                case _ if codex is not None:
                    _apply_codex_event(codex, event)
    except (ValueError, RecursionError):
        return None
    return codex


def record_job(store: Tessera, lease: Lease, run: AgentRun, *, ok: bool) -> None:
    """Record a finished agent run, with its usage and cost, as an LLM call made under the lease.

    Store errors propagate, such as `StaleLease` if the lease has ended.
    """
    status = "completed" if ok else "failed"
    store.update_job(register(store, lease, run), status=status, usage=run.usage, cost_usd=run.cost_usd)


def register(store: Tessera, lease: Lease, run: AgentRun) -> str:
    """Create the record that tracks an agent run's usage and cost, and return the record's id.

    The id is the agent's session id. If an earlier run of the same session already used that id, a suffix is
    added.
    """
    job_id = run.session
    try:
        store.register_job(lease.task_id, lease.fencing_token, job_id, run.model)
    except IdempotencyConflict:  # a resumed session, whose earlier run is a job of another lease
        lease_hash = hashlib.sha256(f"{lease.task_id}:{lease.fencing_token}".encode()).hexdigest()
        job_id = f"{run.session}:{lease_hash[:12]}"
        store.register_job(lease.task_id, lease.fencing_token, job_id, run.model)
    return job_id


def _events(lines: Iterable[bytes]) -> Iterator[dict[str, Any]]:
    """Yield the JSON events in the lines. With `--verbose`, Claude Code prints all events as one list."""
    for line in lines:
        if line.strip():
            parsed = json.loads(line)
            for event in parsed if isinstance(parsed, list) else [parsed]:
                if not isinstance(event, dict) or "type" not in event:
                    raise ValueError("this line is not a JSON event from Claude Code or Codex")
                yield event


def _parse_claude_result(result: dict[str, Any]) -> AgentRun:
    message = result.get("result")
    answer = _storable(message) if isinstance(message, str) else ""
    errors = [_storable(error) for error in result.get("errors") or () if isinstance(error, str)]
    costs = {
        name: usage.get("costUSD") or 0
        for name, usage in (result.get("modelUsage") or {}).items()
        if isinstance(usage, dict)
    }
    return AgentRun(
        session=result["session_id"],
        model=max(costs, key=lambda name: costs[name], default=CLAUDE),  # the costliest model is the main one
        answer=answer,
        error=(answer or "\n".join(errors) or None) if result.get("is_error") else None,
        usage=result["usage"],
        cost_usd=result["total_cost_usd"],
        error_status=str(result.get("api_error_status") or ""),
    )


def _apply_codex_event(run: AgentRun, event: dict[str, Any]) -> None:
    """Update a run with one Codex event."""
    match event:
        case {"type": "item.completed", "item": {"type": "agent_message", "text": str(text)}}:
            run.answer = _storable(text)  # the last message is the final one
        case {"type": "turn.completed", "usage": dict(usage)}:
            run.usage = usage
        case {"type": "turn.failed", "error": {"message": str(message)}}:
            run.error = _storable(message)


def _storable(text: str) -> str:
    """Replace lone Unicode surrogates with question marks. JSON allows them, but the store rejects them."""
    return text.encode(errors="replace").decode()
