"""Admin operations that set up a workspace: a tenant with its own queues, agents and roles."""

from __future__ import annotations

from typing import Final

from msgspec import UNSET, Struct

from tessera.access.grants import Caller, require_admin
from tessera.access.guard import Guarded
from tessera.access.key_lookup import digest
from tessera.access.rows import WorkspaceRow
from tessera.claims import workspace_views
from tessera.claims.claim_message import Commitments
from tessera.claims.local_log import LOCAL
from tessera.claims.models import (
    Agent,
    AssignQueue,
    DefineAgent,
    DefineRole,
    DefineWorkspace,
    Role,
    Workspace,
    WorkspaceQueue,
)
from tessera.claims.ordered_log import OrderedLog
from tessera.claims.rows import AgentRow, RoleRow
from tessera.core.canonical_json import json_text
from tessera.core.errors import IdempotencyConflict, InvalidRequest, InvalidState, NotFound
from tessera.core.runtime import Runtime
from tessera.queue.state import tasks
from tessera.storage.operations import Operation, VerbStep
from tessera.storage.port import Transaction

_TOPIC_NOT_ALLOWED: Final = (
    "the local log creates topics automatically: omit the topic, or set TESSERA_LITE_LOG=hedera both here "
    "and for the service to use a Hedera topic"
)
_TOPIC_REQUIRED: Final = "required when claims are logged on Hedera: create a topic with `tessera lite topic`"


def define_workspace(
    tx: Transaction, runtime: Runtime, caller: Caller, request: DefineWorkspace
) -> Workspace:
    """Create a workspace with a new secret, or rename an existing one."""
    require_admin(caller)
    before: WorkspaceRow | None = tx.one("workspace_named", workspace_id=request.workspace_id)
    secret = digest(runtime.token())
    created_at = tx.now
    if before is not None:
        secret = before.secret
        created_at = before.created_at
    runtime.reach("define_workspace.read")

    tx.write(
        "define_workspace",
        workspace_id=request.workspace_id,
        name=request.name,
        secret=secret,
        now=created_at,
    )
    caller.record(tx, "workspace_defined", workspace_id=request.workspace_id)
    runtime.reach("define_workspace.written")
    return workspace_views._workspace_model(
        WorkspaceRow(request.workspace_id, request.name, secret, created_at)
    )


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
    return (yield VerbStep(_DEFINE_ROLE, RoleDefinition(request, log.is_local)))


def define_role_at(tx: Transaction, runtime: Runtime, caller: Caller, definition: RoleDefinition) -> Role:
    """Validate and save an agent role, such as `reviewer`, within the transaction `tx`."""
    require_admin(caller)
    role = _role_row(tx, caller, definition)
    runtime.reach("define_role.read")

    tx.save("define_role", role)
    caller.record(tx, "role_defined", workspace_id=role.workspace_id, role_id=role.role_id)
    runtime.reach("define_role.written")
    return workspace_views._role_model(role)


def _role_row(tx: Transaction, caller: Caller, definition: RoleDefinition) -> RoleRow:
    """Validate a role definition and return the row to store."""
    request = definition.request
    workspace = workspace_views.require_workspace(tx, caller, request.workspace_id)
    before: RoleRow | None = tx.one("role_named", workspace_id=request.workspace_id, role_id=request.role_id)
    local_topic = Commitments(bytes.fromhex(workspace.secret)).topic(request.role_id)
    topic_id = request.topic_id or (local_topic if before is None else before.topic_id)
    if before is not None and topic_id != before.topic_id:
        raise InvalidState(
            "topic_id: an existing role cannot switch to another topic (log of claims): omit `topic_id`, "
            "or define a new role"
        )
    taken: RoleRow | None = tx.one("role_of_topic", topic_id=topic_id)
    if taken is not None and (taken.workspace_id, taken.role_id) != (request.workspace_id, request.role_id):
        raise IdempotencyConflict(
            "topic_id: another role already logs its task claims to this topic: give each role its own "
            "topic; on Hedera, create one with `tessera lite topic`"
        )
    if before is None and definition.is_local != (topic_id == local_topic):
        raise InvalidRequest(f"topic_id: {_TOPIC_NOT_ALLOWED if definition.is_local else _TOPIC_REQUIRED}")
    accounts = [] if before is None else workspace_views.decode_names(before.accounts)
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
    workspace_views.require_workspace(tx, caller, request.workspace_id)
    queue = tasks.accessible_queue(tx, caller, request.queue_id)
    assignment = WorkspaceQueue(workspace_id=request.workspace_id, queue_id=queue.name)
    if queue.workspace_id not in (None, request.workspace_id):
        raise InvalidState("the queue belongs to another workspace and cannot be moved: define a new queue")
    if queue.workspace_id is None and tx.one("has_tasks", queue=queue.queue).value:
        raise InvalidState(
            "only a queue that has never had tasks can be assigned to a workspace: define a new queue"
        )
    runtime.reach("assign_queue.read")
    if queue.workspace_id == request.workspace_id:
        return assignment

    tx.write("assign_queue", queue=queue.queue, workspace_id=request.workspace_id)
    caller.record(tx, "queue_assigned", queue.queue, workspace_id=request.workspace_id)
    runtime.reach("assign_queue.written")
    return assignment


def define_agent(tx: Transaction, runtime: Runtime, caller: Caller, request: DefineAgent) -> Agent:
    """Register an agent in a workspace, or update its roles, capabilities or active flag.

    The agent keeps any leases that it already holds.
    """
    require_admin(caller)
    workspace_views.require_workspace(tx, caller, request.workspace_id)
    known = {role.role_id for role in tx.all("roles_of", workspace_id=request.workspace_id)}
    for position, role_id in enumerate([] if request.role_ids is UNSET else request.role_ids, 1):
        if role_id not in known:
            raise NotFound(f"role_ids: the role at position {position} does not exist: define it first")
    row: AgentRow | None = tx.one("agent_named", workspace_id=request.workspace_id, agent_id=request.agent_id)
    before = Agent(request.workspace_id, request.agent_id, [], [], active=True)
    if row is not None:
        before = workspace_views._agent_model(row)
    role_ids = before.role_ids if request.role_ids is UNSET else request.role_ids
    capabilities = before.capabilities if request.capabilities is UNSET else request.capabilities
    agent = AgentRow(
        workspace_id=request.workspace_id,
        agent_id=request.agent_id,
        role_ids=json_text(sorted(set(role_ids))),
        capabilities=json_text(sorted(set(capabilities))),
        active=int(before.active if request.active is UNSET else request.active),
    )
    runtime.reach("define_agent.read")

    tx.save("define_agent", agent)
    caller.record(tx, "agent_defined", workspace_id=request.workspace_id, agent_id=request.agent_id)
    runtime.reach("define_agent.written")
    return workspace_views._agent_model(agent)


_DEFINE_ROLE: Final = Guarded(define_role_at)
