"""Request and response models for workspaces (tenants), task claims and the claim log."""

from __future__ import annotations

from typing import Annotated, ClassVar, Final, Literal

from msgspec import UNSET, Meta, UnsetType

from tessera.core import limits, names
from tessera.core.models import (
    NULL,
    After,
    AfterId,
    Answer,
    Dependencies,
    Document,
    IdempotencyKey,
    KnownId,
    Limit,
    Listing,
    Model,
    Name,
    Priority,
    TaskId,
    WorkspaceId,
)
from tessera.queue.models import Input, Outcome

ROLES_PER_AGENT_MAX: Final = 100
CAPABILITIES_MAX: Final = 100  # capabilities that an agent has or a task requires
ACCOUNTS_PER_ROLE_MAX: Final = 16  # accounts whose messages are accepted in a role's topic

AgentId = Annotated[str, Meta(pattern=names.AGENT_PATTERN)]
RoleId = Annotated[str, Meta(pattern=names.ROLE_PATTERN)]
Label = Annotated[str, Meta(min_length=1, max_length=limits.LABEL_CHARS_MAX)]
Roles = Annotated[list[RoleId], Meta(max_length=ROLES_PER_AGENT_MAX)]
Capabilities = Annotated[list[Name], Meta(max_length=CAPABILITIES_MAX)]
LeaseSeconds = Annotated[int, Meta(ge=1, le=limits.LEASE_SECONDS_MAX)]
Number = Annotated[int, Meta(ge=-limits.INTEGER_MAX, le=limits.INTEGER_MAX)]
Reason = Literal[
    "inactive_agent",
    "unauthorized_scope",
    "queue_not_found",
    "agent_not_in_workspace",
    "role_not_assigned",
    "missing_capability",
    "invalid_lease",
    "rate_limited",
    "idempotency_conflict",
]
ClaimState = Literal["reserved", "claimed", "missed", "void"]


class DefineWorkspace(Model, frozen=True):
    """A request to create or rename a workspace: a tenant with its own agents and queues."""

    workspace_id: WorkspaceId
    name: Label


class Workspace(Answer, frozen=True):
    """A workspace: a tenant with its own roles, agents and queues."""

    workspace_id: str
    name: str
    created_at: str


class Workspaces(Listing, frozen=True):
    """A page of the workspaces (tenants) that the caller can see, sorted by id.

    `next` is the cursor for the next page, or null on the last page.
    """

    workspaces: list[Workspace]
    next: str | None


class WorkspaceRef(Model, frozen=True):
    """A reference to a workspace by its id."""

    workspace_id: KnownId


class DefineRole(Model, frozen=True):
    """A request to create or update an agent role, such as `reviewer`. Omitted fields stay unchanged.

    Attributes:
        topic_id: The Hedera topic (public log) that records claims on the role's tasks. Omit it
            unless the service is configured for the Hedera ledger.
        lease_seconds: The default lease duration for the role's tasks. If null, the queue's
            setting applies.
        accounts: The accounts that are trusted to write to the role's log, such as `0.0.1234`.
            Entries from other accounts are ignored. Default: the account that Tessera writes with.
    """

    workspace_id: WorkspaceId
    role_id: RoleId
    name: Label
    topic_id: TopicId | None = None
    lease_seconds: LeaseSeconds | UnsetType | None = UNSET
    accounts: Annotated[list[AccountId], Meta(max_length=ACCOUNTS_PER_ROLE_MAX)] | UnsetType = UNSET


class Role(Answer, frozen=True):
    """A role, such as `reviewer`, that agents can have and tasks can require.

    Each role has its own audit log of task claims, identified by `topic_id`.
    """

    workspace_id: str
    role_id: str
    name: str
    topic_id: str
    lease_seconds: int | None
    """The lease duration for this role, or null to use the queue's."""
    accounts: list[str]
    """The accounts whose messages are accepted in the topic."""


class AssignQueue(Model, frozen=True):
    """A request to assign a queue to a workspace (tenant).

    The queue must exist and must never have had a task.
    """

    workspace_id: WorkspaceId
    queue_id: Name


class WorkspaceQueue(Answer, frozen=True):
    """A queue and the workspace (tenant) that it belongs to."""

    workspace_id: str
    queue_id: str


class DefineAgent(Model, frozen=True):
    """A request to create or update an agent. Omitted fields stay unchanged.

    Set `active` to false to stop the agent from claiming tasks.
    """

    workspace_id: WorkspaceId
    agent_id: AgentId
    role_ids: Roles | UnsetType = UNSET
    capabilities: Capabilities | UnsetType = UNSET
    active: bool | UnsetType = UNSET


class Agent(Answer, frozen=True):
    """An agent in a workspace, with its roles and capabilities."""

    workspace_id: str
    agent_id: str
    role_ids: list[str]
    capabilities: list[str]
    active: bool


class WorkspaceView(Answer, frozen=True):
    """A workspace (tenant) with its queues, its agents and the roles that agents can have."""

    workspace_id: str
    name: str
    created_at: str
    roles: list[Role]
    queues: list[str]
    agents: list[Agent]


class LiteTaskSpec(Model, frozen=True):
    """A request to add a task to a workspace's queue. Dependencies must be in the same workspace."""

    workspace_id: WorkspaceId
    queue_id: Name
    """The name of one of the workspace's queues."""
    title: Annotated[str, Meta(min_length=1, max_length=limits.TITLE_CHARS_MAX)]
    brief: str
    """The task's instructions, as text."""
    required_role_id: RoleId
    """The role that an agent needs to claim the task."""
    input: Document = NULL
    """Data that accompanies the brief, as any JSON."""
    required_capabilities: Capabilities = []
    """The capabilities that an agent needs to claim the task."""
    priority: Priority = 0
    task_id: TaskId | None = None
    """Your own id for the task; if the queue already has it, nothing changes."""
    depends_on: Dependencies = []
    """The ids of tasks that must end before this one starts."""

    @property
    def dependency_ids(self) -> tuple[str, ...]:
        """The ids of the tasks that this one waits for."""
        return tuple(self.depends_on)


class _Attempt(Model, frozen=True):
    """The common fields of requests to claim a task."""

    agent_id: KnownId
    idempotency_key: IdempotencyKey
    role_ids: Annotated[list[KnownId], Meta(max_length=ROLES_PER_AGENT_MAX)] | None = None
    lease_seconds: Number | None = None  # values outside 1 to 3,600 are rejected with invalid_lease


class ClaimNext(_Attempt, frozen=True, kw_only=True):
    """An agent's request to claim the next task in a queue.

    `role_ids` limits the choice to tasks that require one of these roles, such as `reviewer`. It defaults to
    all of the agent's roles. Repeating the request with the same `idempotency_key` returns the original
    response.
    """

    queue_id: KnownId


class ClaimTask(_Attempt, frozen=True, kw_only=True):
    """A request to claim a specific task in a workspace for an agent."""

    task_id: KnownId


class Claimed(Answer, frozen=True, tag_field="status", tag="claimed"):
    """A successful claim, with the lease and the task's content.

    `proof` locates the claim in the audit log, so that a third party can verify that no other agent claimed
    the task earlier.
    """

    status: ClassVar[str] = "claimed"

    task_id: str
    claim_id: str
    """The claim's id in the ordered log."""
    event_id: str
    """The position of the claim's event in the event log."""
    title: str
    """The task's title."""
    brief: str
    """The task's instructions, as text."""
    input: Document
    """Data that accompanies the brief, as any JSON."""
    fencing_token: int
    lease_expires_at: str
    """When the lease expires."""
    proof: Proof
    """The claim's position in the ordered log."""
    children: list[Outcome] = []
    dependencies: list[Outcome] = []
    inputs: list[Input] = []


class NoTasks(Answer, frozen=True, tag_field="status", tag="no_tasks"):
    """The response when no task is available to the agent. Retry after `retry_after_seconds`."""

    status: ClassVar[str] = "no_tasks"

    agent_id: str
    queue_id: str
    retry_after_seconds: int


class Missed(Answer, frozen=True, tag_field="status", tag="missed"):
    """The response when another claim won the requested task, or the task is not available now."""

    status: ClassVar[str] = "missed"

    agent_id: str
    task_id: str
    retry_after_seconds: int


class Rejected(Answer, frozen=True, tag_field="status", tag="rejected"):
    """The response when a claim request is refused. `reason` says why.

    If `retryable` is true, a later attempt may succeed. Give that attempt a new idempotency key, because the
    old key may return this rejection again.
    """

    status: ClassVar[str] = "rejected"

    reason: Reason
    retryable: bool
    retry_after_seconds: int | None = None
    detail: str | UnsetType = UNSET
    """What to do instead. Present only if the task or queue is not in a workspace, or a mirror node lags."""


ClaimAnswer = Claimed | NoTasks | Missed | Rejected


class ListClaims(Model, frozen=True):
    """A request to list agents' attempts to claim tasks, oldest first.

    `workspace_id`, `topic_id`, `state` and `task_id` are optional filters. `after` is the last claim id of
    the previous page.
    """

    workspace_id: WorkspaceId | None = None
    topic_id: TopicId | None = None
    state: ClaimState | None = None
    limit: Limit = limits.PAGE_DEFAULT
    after: AfterId | None = None
    task_id: TaskId | None = None


class ClaimView(Answer, frozen=True):
    """One attempt by an agent to claim a task.

    `fencing_token` is valid only if `state` is `claimed`.
    """

    claim_id: str
    """The claim's id in the ordered log."""
    workspace_id: str
    task_id: str
    queue_id: str
    role_id: str
    agent_id: str
    fencing_token: int
    lease_seconds: int
    """The lease duration in seconds."""
    idempotency_sha256: str
    """The hash of the claim's idempotency key."""
    state: str
    """The claim's state: `reserved`, then `claimed`, `missed` or `void`."""
    reserved_at: str
    """When the claim was started."""
    settled_at: str | None
    """When the claim was won or lost."""
    topic_id: str
    proof: Proof | None
    """The claim's position in the ordered log."""


class Claims(Listing, frozen=True):
    """A page of claims. `next` is the cursor for the next page, or null on the last page."""

    claims: list[ClaimView]
    next: str | None


class Recovered(Answer, frozen=True):
    """The result of finishing task claims that were interrupted, for example by a crash.

    Attributes:
        claimed: The number of claims that got their task.
        missed: The number of claims that lost to another agent.
        void: The number of claims that were cancelled.
    """

    claimed: int
    """The number of claims that won their lease."""
    missed: int
    """The number of claims that lost to another claim."""
    void: int
    """The number of claims that failed without losing to another claim."""
    verified: int
    """The number of pending proofs that were confirmed against the log."""


TopicId = Annotated[str, Meta(pattern=names.ENTITY_PATTERN)]
AccountId = Annotated[str, Meta(pattern=names.ENTITY_PATTERN)]


class Proof(Answer, frozen=True):
    """A reference to the audit log entry that records an agent's claim on a task.

    `status` changes from `pending` to `verified` once Tessera has read the entry back and checked its hash.
    Until then, the entry's time (`consensus_timestamp`) is provisional.
    """

    status: Literal["pending", "verified"]
    """Whether the proof has been verified against the ordered log."""
    topic_id: str
    sequence_number: int
    """The message's position in its topic, starting at 1."""
    consensus_timestamp: str | None
    """When the ordered log sequenced the message, as `seconds.nanoseconds`. A string keeps all digits."""
    running_hash: str
    """A hash of this message and all earlier ones, in base64."""
    transaction_id: str
    """The transaction that submitted the message, as `account@seconds.nanoseconds`."""


class InitialTransaction(Answer, frozen=True):
    """The id of the Hedera transaction that carried the first chunk of a message.

    Hedera, a public ledger, splits a long message into chunks and sends each chunk in its own transaction.
    """

    account_id: str
    transaction_valid_start: str
    nonce: int = 0
    scheduled: bool = False


class ChunkInfo(Answer, frozen=True):
    """The position of one chunk in a message that was split up. Tessera's messages have one chunk."""

    number: int
    """The chunk's number, starting at 1."""
    total: int
    """The total number of chunks."""
    initial_transaction_id: InitialTransaction | None = None


class TopicMessage(Answer, frozen=True):
    """One entry in the append-only log of task claims.

    The fields match those that the public Hedera ledger's REST API returns.
    """

    consensus_timestamp: str
    message: bytes
    payer_account_id: str
    running_hash: bytes
    running_hash_version: int
    sequence_number: int
    topic_id: str
    chunk_info: ChunkInfo | None = None


class AppendMessage(Model, frozen=True):
    """A request to append a message to a topic (message stream), which is created if needed.

    If `after` is set, the response includes the topic's messages after that sequence number.
    """

    topic_id: TopicId
    message: Annotated[bytes, Meta(min_length=1, max_length=limits.TOPIC_MESSAGE_BYTES_MAX)]
    after: After | None = None


class ReadTopic(Model, frozen=True):
    """A request for the messages in a topic (message stream) after the sequence number `after`."""

    topic_id: TopicId
    after: After = 0
    limit: Annotated[int, Meta(ge=1, le=limits.PAGE_MAX)] = limits.PAGE_DEFAULT


class MadeTopic(Answer, frozen=True):
    """A topic that was just created on a Hedera network."""

    topic_id: str


class TopicMessages(Listing, frozen=True):
    """A page of a topic's messages. `next` is the cursor for the next request, even if the page is empty."""

    topic_id: str
    messages: list[TopicMessage]
    next: int
    """The cursor for the next page, which may still be empty."""


class TopicRows(Model, frozen=True):
    """A request for one page of the log of agents' attempts to claim tasks.

    Each agent role, such as `reviewer`, has its own log. `after` is the sequence number to start after.
    `workspace_id` is required if `role_id` exists in several workspaces.
    """

    role_id: KnownId
    workspace_id: WorkspaceId | None = None
    after: After = 0
    limit: Annotated[int, Meta(ge=1, le=limits.PAGE_MAX)] = limits.PAGE_DEFAULT


class TopicVerified(Answer, frozen=True):
    """The result of auditing one log of task claims (a topic).

    Attributes:
        rows: The number of log entries checked.
        contests: The number of races for a task in the log. A race has one or more claims.
        claims: The number of stored claims that were compared with the log.
        unseen: The number of stored claims that have not appeared in the log yet.
        finding: The first problem found, if any.
        unread: The reason if the log could not be read. Such a log may still be valid.
    """

    topic_id: str
    role_id: str
    workspace_id: str
    rows: int
    contests: int
    claims: int
    unseen: int
    finding: str | None
    unread: str | None = None


class TopicsVerified(Answer, frozen=True):
    """The results of auditing several topics (logs of which agent claimed which task).

    `ok` is true if every topic could be read and is valid.
    """

    ok: bool
    topics: list[TopicVerified]


class WorkspaceSecret(Answer, frozen=True):
    """A workspace's secret key, in hex.

    Ids in the workspace's audit log are hashed with this key, so an auditor needs it to check them.
    """

    workspace_id: str
    secret: str
