"""Database rows for workspaces, claims and topics. List values are stored as JSON arrays."""

from __future__ import annotations

from tessera.core.rows import Row


class WorkspaceRow(Row, frozen=True):
    """A workspace. `secret` is the hex key used to hash the workspace's ids for the log."""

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

    The fields from `sequence_number` onward locate the claim's message in the ordered log. They are None
    until the message's position is recorded.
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
    """The latest state of a local topic, as needed to append the next message.

    `sequence_number` and `running_hash` describe the last message, and are None for a new topic.
    """

    sequence_number: int | None
    running_hash: bytes | None
    latest_ns: int | None  # the latest consensus time in any topic
    store_id: str


class TopicMessageRow(Row, frozen=True):
    """One message in a local topic."""

    sequence_number: int
    consensus_ns: int
    payer: str
    message: bytes
    running_hash: bytes


class RoleTopic(Row, frozen=True):
    """An agent role and the topic (message stream) that logs the claims on the role's tasks.

    `accounts` is a JSON array of the sender accounts whose messages are trusted in the topic.
    """

    topic_id: str
    workspace_id: str
    role_id: str
    accounts: str


class PlacedClaim(Row, frozen=True):
    """A stored task claim, with the position of the message that recorded it in the ordered log.

    The row has all the values needed to rebuild that message and compare it with the log.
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
    """A claim's recorded position in the ordered log, not yet checked against the log itself."""

    claim_id: str
    message: str
    sequence_number: int
    consensus_timestamp: str | None
    running_hash: str


class VerifiedPlace(Row, frozen=True):
    """The last verified message in a topic. The next verification can start after it."""

    sequence_number: int
    consensus_timestamp: str
    running_hash: str
