"""Database rows for workspaces, claims and topics. List values are stored as JSON arrays."""

from __future__ import annotations

from tessera.core.rows import Row


class WorkspaceRow(Row, frozen=True):
    """A workspace (tenant). `secret` is the hex key that hashes ids before claims are logged."""

    workspace_id: str
    name: str
    secret: str
    created_at: int


class RoleRow(Row, frozen=True):
    """A role in a workspace."""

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

    The fields from `sequence_number` onward locate the attempt in the audit log of claims. They are None
    until that position is recorded.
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
    """The end of one stream (topic) in the store's claim log, as needed to append to it.

    `sequence_number` and `running_hash` describe the last message, and are None for a new topic.
    """

    sequence_number: int | None
    running_hash: bytes | None
    latest_ns: int | None  # the latest consensus time in any topic
    store_id: str


class TopicMessageRow(Row, frozen=True):
    """One entry in the store's append-only log of task claims."""

    sequence_number: int
    consensus_ns: int
    payer: str
    message: bytes
    running_hash: bytes


class RoleTopic(Row, frozen=True):
    """A role and the id of its claim log (topic).

    `accounts` is a JSON array of the senders whose claims count.
    """

    topic_id: str
    workspace_id: str
    role_id: str
    accounts: str


class PlacedClaim(Row, frozen=True):
    """A stored task claim, with its position in the audit log of claims.

    The row has all the values needed to rebuild the log entry and compare the two.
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
    """A task claim whose stored position and hash have not been checked against the claim log yet."""

    claim_id: str
    message: str
    sequence_number: int
    consensus_timestamp: str | None
    running_hash: str


class VerifiedPlace(Row, frozen=True):
    """The last entry of a claim log whose hash was verified. Verification resumes after it."""

    sequence_number: int
    consensus_timestamp: str
    running_hash: str
