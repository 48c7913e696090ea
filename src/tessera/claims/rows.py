"""Database rows for workspaces, claims and topics. List values are stored as JSON arrays."""

from __future__ import annotations

from tessera.core.rows import Row


class RoleRow(Row, frozen=True):
    """A role, such as `reviewer`, that agents can have and tasks can require."""

    workspace_id: str
    role_id: str
    name: str
    topic_id: str
    lease_seconds: int | None
    accounts: str


class AgentRow(Row, frozen=True):
    """An agent in a workspace."""

    workspace_id: str
    agent_id: str
    role_ids: str
    capabilities: str
    active: int


class ClaimRow(Row, frozen=True):
    """One attempt by an agent to claim a task.

    The attempt is also written to an audit log. `sequence_number` and the other details of that log entry are
    None until the write is recorded.
    """

    claim_id: str
    workspace_id: str
    serial: int
    fencing_token: int
    role_id: str
    agent_id: str
    key_id: str | None
    target: str
    lease_seconds: int
    idempotency_sha256: str
    state: int
    reserved_at: int
    settled_at: int | None
    event_id: str | None
    message: str
    topic_id: str
    after_sequence: int
    sequence_number: int | None
    consensus_timestamp: str | None
    running_hash: str | None
    transaction_id: str | None
    proof_status: str | None


class ClaimListRow(ClaimRow, frozen=True):
    """A claim with the ids of its task and queue."""

    task_id: str
    queue_id: str


class RequestRow(Row, frozen=True):
    """The idempotency record of a claim request. It holds either the stored response or a claim id."""

    workspace_id: str
    agent_id: str
    target: str
    idempotency_sha256: str
    body_sha256: str
    claim_id: str | None
    answer: str | None
    until: int


class TopicRow(Row, frozen=True):
    """The values needed to append the next message to a topic (message stream).

    `sequence_number` and `running_hash` describe the last message, and are None for a new topic.
    """

    sequence_number: int | None
    running_hash: bytes | None
    latest_ns: int | None  # the latest consensus time in any topic
    store_id: str


class TopicMessageRow(Row, frozen=True):
    """One stored message in a topic: an append-only log of agents' attempts to claim tasks."""

    sequence_number: int
    consensus_ns: int
    payer: str
    message: bytes
    running_hash: bytes


class RoleTopic(Row, frozen=True):
    """An agent role, such as `reviewer`, and the id of its log of task claims (`topic_id`).

    `accounts` is a JSON array of the accounts trusted to write to that log, such as `["0.0.1234"]`.
    """

    topic_id: str
    workspace_id: str
    role_id: str
    accounts: str


class PlacedClaim(Row, frozen=True):
    """An agent's attempt to claim a task, with the sequence number and hash of its audit log entry.

    `tessera lite verify` rebuilds the expected entry from this row, and compares it with the real entry.
    """

    claim_id: str
    state: int
    workspace_id: str
    secret: str
    queue_id: str
    role_id: str
    task_id: str
    agent_id: str
    fencing_token: int
    lease_seconds: int
    idempotency_sha256: str
    reserved_at: int
    sequence_number: int
    consensus_timestamp: str | None
    running_hash: str
    proof_status: str


class PendingProof(Row, frozen=True):
    """The position and hash of an audit log entry, not yet verified against the log itself.

    The entry records an agent's attempt to claim a task.
    """

    claim_id: str
    message: str
    sequence_number: int
    consensus_timestamp: str | None
    running_hash: str


class VerifiedPlace(Row, frozen=True):
    """The point up to which the audit log of task claims has been verified."""

    sequence_number: int
    consensus_timestamp: str
    running_hash: str
