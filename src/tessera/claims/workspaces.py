"""Set up and read workspaces. A workspace is a tenant with its own queues, roles, agents and tasks.

An admin key sees all workspaces. Any other key sees only its own.

A workspace's tasks are called lite tasks. Agents claim them by writing to an ordered log, or topic, of which
each role has one. The workspace's secret is the key with which ids are hashed for that log.

See docs/decisions/lite-claims.md#visibility.
"""

from __future__ import annotations

from typing import Final

import msgspec
from msgspec import UNSET, Struct

from tessera.access.api_keys import digest
from tessera.access.grants import Caller, require_admin, require_task_access, sees_workspace, workspace_filter
from tessera.access.guard import Guarded
from tessera.access.rows import WorkspaceRow
from tessera.claims.claim_message import Commitments
from tessera.claims.local_log import LOCAL
from tessera.claims.models import (
    Agent,
    AssignQueue,
    Claims,
    ClaimView,
    DefineAgent,
    DefineRole,
    DefineWorkspace,
    ListClaims,
    LiteTaskSpec,
    Role,
    Workspace,
    WorkspaceQueue,
    WorkspaceRef,
    Workspaces,
    WorkspaceView,
)
from tessera.claims.ordered_log import OrderedLog
from tessera.claims.rows import AgentRow, ClaimListRow, RoleRow
from tessera.claims.rules import CLAIM_STATES
from tessera.claims.settle_claim import proof_of
from tessera.core.canonical_json import canonical, json_text
from tessera.core.errors import IdempotencyConflict, InvalidRequest, InvalidState, NotFound
from tessera.core.limits import BRIEF_BYTES_MAX
from tessera.core.models import ListNames
from tessera.core.names import EFFECT_RANK, LITE
from tessera.core.paging import page_of
from tessera.core.runtime import Runtime
from tessera.core.states import ENDED
from tessera.core.timestamps import rfc3339, rfc3339_or_none
from tessera.queue import split
from tessera.queue.models import Details, Enqueued, EnqueuedBefore
from tessera.queue.rows import NamedTask, QueueRow
from tessera.queue.state import new_tasks, removed_tasks, tasks
from tessera.storage.operations import Operation, VerbStep
from tessera.storage.port import Transaction

_TOPIC_NOT_ALLOWED: Final = (
    "the local log creates topics automatically: omit the topic, or set TESSERA_LITE_LOG=hedera both here "
    "and for the service to use a Hedera topic"
)
_TOPIC_REQUIRED: Final = "required when claims are logged on Hedera: create a topic with `tessera lite topic`"
READ = EFFECT_RANK["read"]


def define_workspace(
    tx: Transaction, runtime: Runtime, caller: Caller, request: DefineWorkspace
) -> Workspace:
    """Create a workspace with a new secret, or rename an existing one."""
    require_admin(caller)
    before: WorkspaceRow | None = tx.one("workspace_named", workspace_id=request.workspace_id)
    new_secret = digest(runtime.token())
    secret = new_secret if before is None else before.secret
    created_at = tx.now if before is None else before.created_at
    runtime.crash_point("define_workspace.read")

    tx.write(
        "define_workspace",
        workspace_id=request.workspace_id,
        name=request.name,
        secret=secret,
        now=created_at,
    )
    caller.record(tx, "workspace_defined", workspace_id=request.workspace_id)
    runtime.crash_point("define_workspace.written")
    return _workspace_model(WorkspaceRow(request.workspace_id, request.name, secret, created_at))


class RoleDefinition(Struct, frozen=True):
    """A `DefineRole` request, plus where the service logs task claims.

    `is_local` is True for the service's own database, and False for the public Hedera ledger. On Hedera, a
    new role needs a `topic_id`.
    """

    request: DefineRole
    is_local: bool


def define_role(request: DefineRole, log: OrderedLog = LOCAL) -> Operation[Role]:
    """Create or update a role, such as `reviewer`, that agents can have and tasks can require.

    Claims on a role's tasks are recorded in a log, called a topic. If the service keeps these logs on the
    public Hedera ledger, a new role requires `topic_id`. Otherwise, omit `topic_id`. A role cannot switch to
    a different topic later.
    """
    return (yield VerbStep(Guarded(define_role_at), RoleDefinition(request, log.is_local)))


def define_role_at(tx: Transaction, runtime: Runtime, caller: Caller, definition: RoleDefinition) -> Role:
    """Validate and save an agent role, such as `reviewer`, within the transaction `tx`."""
    require_admin(caller)
    role = _role_row(tx, caller, definition)
    runtime.crash_point("define_role.read")

    tx.save("define_role", role)
    caller.record(tx, "role_defined", workspace_id=role.workspace_id, role_id=role.role_id)
    runtime.crash_point("define_role.written")
    return _role_model(role)


def _role_row(tx: Transaction, caller: Caller, definition: RoleDefinition) -> RoleRow:
    """Validate a role definition and return the row to store."""
    request = definition.request
    workspace = require_workspace(tx, caller, request.workspace_id)
    before: RoleRow | None = tx.one("role_named", workspace_id=request.workspace_id, role_id=request.role_id)
    local_topic = Commitments(bytes.fromhex(workspace.secret)).topic(request.role_id)
    topic_id = request.topic_id or (local_topic if before is None else before.topic_id)
    if before is not None and topic_id != before.topic_id:
        raise InvalidState(
            "topic_id: an existing role cannot switch to another topic (log of claims): omit `topic_id`, "
            "or define a new role"
        )
    owner: RoleRow | None = tx.one("role_of_topic", topic_id=topic_id)
    if owner is not None and (owner.workspace_id, owner.role_id) != (request.workspace_id, request.role_id):
        raise IdempotencyConflict(
            "topic_id: another role already logs its task claims to this topic: give each role its own "
            "topic; on Hedera, create one with `tessera lite topic`"
        )
    if before is None and definition.is_local != (topic_id == local_topic):
        raise InvalidRequest(f"topic_id: {_TOPIC_NOT_ALLOWED if definition.is_local else _TOPIC_REQUIRED}")
    accounts = [] if before is None else decode_names(before.accounts)
    lease_seconds = None if before is None else before.lease_seconds
    return RoleRow(
        workspace_id=request.workspace_id,
        role_id=request.role_id,
        name=request.name,
        topic_id=topic_id,
        lease_seconds=lease_seconds if request.lease_seconds is UNSET else request.lease_seconds,
        accounts=json_text(sorted(set(accounts if request.accounts is UNSET else request.accounts))),
    )


def assign_queue(tx: Transaction, runtime: Runtime, caller: Caller, request: AssignQueue) -> WorkspaceQueue:
    """Permanently assign a queue to a workspace (tenant), hiding the queue from other tenants.

    Admin keys can still see the queue. The queue must exist and must never have had a task.
    """
    require_admin(caller)
    require_workspace(tx, caller, request.workspace_id)
    queue = tasks.accessible_queue(tx, caller, request.queue_id)
    assignment = WorkspaceQueue(workspace_id=request.workspace_id, queue_id=queue.name)
    if queue.workspace_id not in (None, request.workspace_id):
        raise InvalidState("the queue belongs to another workspace and cannot be moved: define a new queue")
    if queue.workspace_id is None and tx.one("has_tasks", queue=queue.queue).value:
        raise InvalidState(
            "only a queue that has never had tasks can be assigned to a workspace: define a new queue"
        )
    runtime.crash_point("assign_queue.read")
    if queue.workspace_id == request.workspace_id:
        return assignment

    tx.write("assign_queue", queue=queue.queue, workspace_id=request.workspace_id)
    caller.record(tx, "queue_assigned", queue.queue, workspace_id=request.workspace_id)
    runtime.crash_point("assign_queue.written")
    return assignment


def define_agent(tx: Transaction, runtime: Runtime, caller: Caller, request: DefineAgent) -> Agent:
    """Register an agent in a workspace, or update its roles, capabilities or active flag.

    The agent keeps any leases that it already holds.
    """
    require_admin(caller)
    require_workspace(tx, caller, request.workspace_id)
    known = {role.role_id for role in tx.all("roles_of", workspace_id=request.workspace_id)}
    for position, role_id in enumerate([] if request.role_ids is UNSET else request.role_ids, 1):
        if role_id not in known:
            raise NotFound(f"role_ids: the role at position {position} does not exist: define it first")
    row: AgentRow | None = tx.one("agent_named", workspace_id=request.workspace_id, agent_id=request.agent_id)
    before = Agent(request.workspace_id, request.agent_id, role_ids=[], capabilities=[], active=True)
    if row is not None:
        before = _agent_model(row)
    role_ids = before.role_ids if request.role_ids is UNSET else request.role_ids
    capabilities = before.capabilities if request.capabilities is UNSET else request.capabilities
    agent = AgentRow(
        workspace_id=request.workspace_id,
        agent_id=request.agent_id,
        role_ids=json_text(sorted(set(role_ids))),
        capabilities=json_text(sorted(set(capabilities))),
        active=int(before.active if request.active is UNSET else request.active),
    )
    runtime.crash_point("define_agent.read")

    tx.save("define_agent", agent)
    caller.record(tx, "agent_defined", workspace_id=request.workspace_id, agent_id=request.agent_id)
    runtime.crash_point("define_agent.written")
    return _agent_model(agent)


def define_lite_task(tx: Transaction, runtime: Runtime, caller: Caller, request: LiteTaskSpec) -> Enqueued:
    """Add a task to a queue that belongs to a workspace (tenant).

    Only agents with the required role and capabilities can claim the task. If the queue already has a task
    with this id, nothing changes.
    """
    details = msgspec.json.encode(Details(title=request.title, brief=request.brief, input=request.input))
    brief = canonical(details, "", BRIEF_BYTES_MAX)
    require_admin(caller)
    queue = _task_queue(tx, caller, request)
    known = tasks.named(tx, (request.task_id, *request.depends_on))
    if request.task_id in known:
        if known[request.task_id].queue != queue.queue:
            raise IdempotencyConflict("the task id is already in use: choose another")
        return EnqueuedBefore(task_id=known[request.task_id].task_id)
    if request.task_id is not None and removed_tasks.of_tasks(tx, [request.task_id]):
        raise IdempotencyConflict(
            "this id belonged to a task that has since been deleted, and ids cannot be reused: choose a "
            "different id"
        )
    depends_on = _dependencies(tx, request, known)
    requirement_key = (
        queue.queue,
        request.required_role_id,
        split.capabilities_text(request.required_capabilities),
    )
    requirement_numbers, missing = split.number_requirements(tx, [requirement_key])
    task_id = request.task_id or runtime.new_id("task_")
    task = msgspec.structs.replace(
        new_tasks.build(tx, tasks.fact_values(request), task_id, queue, LITE, READ, brief),
        depends_on=tuple(depends_on),
        pending_deps=sum(state not in ENDED for state in depends_on.values()),
        requirement=requirement_numbers[requirement_key],
    )
    # A lane is a combination of queue, kind and effect class. Tasks refer to it by number.
    lanes = tasks.missing_lanes(tx, {(queue.queue, LITE, READ)})
    runtime.crash_point("define_lite_task.read")

    tasks.add_lanes(tx, lanes)
    split.add_requirements(tx, missing)
    tasks.add_all(tx, [task], "enqueued", caller.key_id, {})
    runtime.crash_point("define_lite_task.written")
    return Enqueued(task_id=task.task_id)


def _task_queue(tx: Transaction, caller: Caller, request: LiteTaskSpec) -> QueueRow:
    """Return the queue that `request` adds a task to.

    Raises `NotFound` if the queue or `required_role_id` does not belong to the tenant `workspace_id`.
    """
    require_workspace(tx, caller, request.workspace_id)
    queue = tasks.get_queue(tx, caller, request.queue_id)
    require_task_access(caller, queue.name, LITE)
    if queue.workspace_id != request.workspace_id:
        raise NotFound(
            f"queue {request.queue_id} is not in workspace {request.workspace_id}: add it with `tessera "
            "lite queue assign`"
        )
    if tx.one("role_named", workspace_id=request.workspace_id, role_id=request.required_role_id) is None:
        raise NotFound(
            "required_role_id: the role does not exist in the workspace: create the role with `tessera "
            "lite role define`"
        )
    return queue


def _dependencies(tx: Transaction, request: LiteTaskSpec, known: dict[str, NamedTask]) -> dict[str, int]:
    """Return the state of each dependency, keyed by task id.

    Raises `NotFound` if a dependency is not in the workspace.
    """
    for index, task_id in enumerate(request.depends_on):
        if task_id not in known or known[task_id].workspace_id != request.workspace_id:
            raise NotFound(f"depends_on[{index}]: the task does not exist: enqueue it first")
    current = known | tasks.replacements(tx, known.values())
    return {current[task_id].task_id: current[task_id].state for task_id in request.depends_on}


def workspaces(tx: Transaction, runtime: Runtime, caller: Caller, request: ListNames) -> Workspaces:
    """List the workspaces that the caller can see, sorted by id."""
    visible_id = workspace_filter(caller)
    rows = tx.all("workspaces_page", after=request.after or "", only=visible_id, limit=request.limit + 1)
    page, after = page_of(rows, request.limit, "workspace_id")
    return Workspaces(workspaces=[_workspace_model(row) for row in page], next=after)


def workspace(tx: Transaction, runtime: Runtime, caller: Caller, request: WorkspaceRef) -> WorkspaceView:
    """Return a workspace with its roles, queues and agents."""
    row = require_workspace(tx, caller, request.workspace_id)
    return WorkspaceView(
        workspace_id=row.workspace_id,
        name=row.name,
        created_at=rfc3339(row.created_at),
        roles=[_role_model(item) for item in tx.all("roles_of", workspace_id=row.workspace_id)],
        queues=[item.value for item in tx.all("queues_of_workspace", workspace_id=row.workspace_id)],
        agents=[_agent_model(item) for item in tx.all("agents_of", workspace_id=row.workspace_id)],
    )


def claims(tx: Transaction, runtime: Runtime, caller: Caller, request: ListClaims) -> Claims:
    """List the claims in the workspaces that the caller can see, oldest first."""
    workspace_id = request.workspace_id if caller.admin else caller.workspace_id
    if request.workspace_id is not None:
        require_workspace(tx, caller, request.workspace_id)
    elif workspace_id is None and not caller.admin:
        return Claims(claims=[], next=None)
    params = dict(
        workspace_id=workspace_id,
        topic_id=request.topic_id,
        state=None if request.state is None else CLAIM_STATES.index(request.state),
        after=request.after or "",
        limit=request.limit + 1,
    )
    rows: list[ClaimListRow]
    if request.task_id is None:
        rows = tx.all("claims_page", **params)
    else:
        rows = tx.all("claims_page_of_task", task_id=request.task_id, **params)
    page, after = page_of(rows, request.limit, "claim_id")
    return Claims(claims=[_claim_model(row) for row in page], next=after)


def _claim_model(row: ClaimListRow) -> ClaimView:
    return ClaimView(
        claim_id=row.claim_id,
        workspace_id=row.workspace_id,
        task_id=row.task_id,
        queue_id=row.queue_id,
        role_id=row.role_id,
        agent_id=row.agent_id,
        fencing_token=row.fencing_token,
        lease_seconds=row.lease_seconds,
        idempotency_sha256=row.idempotency_sha256,
        state=CLAIM_STATES[row.state],
        reserved_at=rfc3339(row.reserved_at),
        settled_at=rfc3339_or_none(row.settled_at),
        topic_id=row.topic_id,
        proof=proof_of(row),
    )


def require_workspace(tx: Transaction, caller: Caller, workspace_id: str) -> WorkspaceRow:
    """Return a workspace's row. Raises `NotFound` if it does not exist or the caller may not see it."""
    workspace: WorkspaceRow | None = tx.one("workspace_named", workspace_id=workspace_id)
    if workspace is None or not sees_workspace(caller, workspace_id):
        raise NotFound(f"workspace {workspace_id} does not exist: define it first")
    return workspace


def decode_names(text: str) -> list[str]:
    """Decode a JSON array of names from a row."""
    return msgspec.json.decode(text, type=list[str])


def _workspace_model(workspace: WorkspaceRow) -> Workspace:
    """Convert a workspace's row to its response model, which does not include the secret."""
    return Workspace(
        workspace_id=workspace.workspace_id, name=workspace.name, created_at=rfc3339(workspace.created_at)
    )


def _role_model(role: RoleRow) -> Role:
    """Convert a role's row to its response model."""
    return Role(
        workspace_id=role.workspace_id,
        role_id=role.role_id,
        name=role.name,
        topic_id=role.topic_id,
        lease_seconds=role.lease_seconds,
        accounts=decode_names(role.accounts),
    )


def _agent_model(agent: AgentRow) -> Agent:
    """Convert an agent's row to its response model."""
    return Agent(
        workspace_id=agent.workspace_id,
        agent_id=agent.agent_id,
        role_ids=decode_names(agent.role_ids),
        capabilities=decode_names(agent.capabilities),
        active=bool(agent.active),
    )
