"""Row types for queries on the SQLite database of wake-up prompts, with fields in column order.

Times are Unix time in milliseconds. States are defined in `states.py`.
"""

from __future__ import annotations

import msgspec

from tessera.core.rows import Row, Scalar, Text

__all__ = [
    "AttemptRow",
    "Awaiting",
    "Body",
    "Count",
    "Due",
    "EndpointRow",
    "EventRow",
    "MessageRow",
    "Scalar",
    "Text",
]


class EndpointRow(Row, frozen=True):
    """An agent session that is registered to receive wake-up prompts.

    Each registration creates a new row.
    """

    endpoint_id: str
    name: str
    kind: str
    target: str
    harness: str
    repos: str
    ack_mode: str
    max_attempts: int
    ack_timeout_ms: int
    state: str
    reason: str | None
    activity: str
    owner_pid: int | None
    owner_start: str | None
    resume_sha256: str
    registered_at: int
    last_seen: int
    away_since: int | None

    @property
    def repo_names(self) -> list[str]:
        """The repositories for which this agent session receives prompts, decoded from `repos`."""
        return msgspec.json.decode(self.repos)


class MessageRow(Row, frozen=True):
    """A stored wake-up prompt and its delivery state."""

    seq: int
    message_id: str
    client_id: str
    idempotency_key: str
    correlation_id: str | None
    sender_repo: str
    target_repo: str
    provenance: str | None
    metadata: str
    body: str
    endpoint_id: str
    ack_mode: str
    max_attempts: int
    ack_timeout_ms: int
    state: str
    attempt_count: int
    total_attempts: int
    retry_count: int
    next_attempt_at: int | None
    ack_deadline_at: int | None
    lease_id: str | None
    lease_expires_at: int | None
    deferred_reason: str | None
    deferred_since: int | None
    last_failure_reason: str | None
    created_at: int
    updated_at: int
    acknowledged_at: int | None
    ack_source: str | None
    ack_by: str | None
    ack_note: str | None
    ack_late: int


class AttemptRow(Row, frozen=True):
    """A delivery attempt, with the phase it reached and its outcome."""

    message_id: str
    n: int
    endpoint_id: str
    lease_id: str
    phase: str
    started_at: int
    ended_at: int | None
    outcome: str | None
    reason: str | None


class EventRow(Row, frozen=True):
    """An entry in the event log."""

    seq: int
    at: int
    type: str
    message_id: str | None
    endpoint_id: str | None
    data: str


class Due(Row, frozen=True):
    """A registered agent session for which a wake-up prompt is due to be delivered."""

    endpoint_id: str
    state: str


class Awaiting(Row, frozen=True):
    """A delivered wake-up prompt that the agent has not acknowledged yet."""

    message_id: str
    endpoint_id: str


class Body(Row, frozen=True):
    """The text of a wake-up prompt."""

    message_id: str
    body: str


class Count(Row, frozen=True):
    """A named count from a grouped query."""

    name: str
    number: int
