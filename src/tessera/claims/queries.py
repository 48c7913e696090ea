"""Read-only operations on workspaces (tenants) and their task claims.

An admin key sees all workspaces. Any other key sees only its own.
"""

from __future__ import annotations

from tessera.access.grants import Caller, workspace_filter
from tessera.claims import workspace_views
from tessera.claims.claim_details import proof_of
from tessera.claims.eligibility import CLAIM_STATES
from tessera.claims.models import Claims, ClaimView, ListClaims, WorkspaceRef, Workspaces, WorkspaceView
from tessera.claims.rows import ClaimListRow
from tessera.core.models import ListNames
from tessera.core.operations.paging import page_of
from tessera.core.runtime import Runtime
from tessera.core.times.timestamps import rfc3339, rfc3339_or_none
from tessera.storage.port import Transaction


def workspaces(tx: Transaction, runtime: Runtime, caller: Caller, request: ListNames) -> Workspaces:
    """List the workspaces that the caller can see, sorted by id."""
    visible_id = workspace_filter(caller)
    rows = tx.all("workspaces_page", after=request.after or "", only=visible_id, limit=request.limit + 1)
    page, after = page_of(rows, request.limit, "workspace_id")
    return Workspaces(workspaces=[workspace_views._workspace_model(row) for row in page], next=after)


def workspace(tx: Transaction, runtime: Runtime, caller: Caller, request: WorkspaceRef) -> WorkspaceView:
    """Return a workspace with its roles, queues and agents."""
    row = workspace_views.require_workspace(tx, caller, request.workspace_id)
    return WorkspaceView(
        workspace_id=row.workspace_id,
        name=row.name,
        created_at=rfc3339(row.created_at),
        roles=[
            workspace_views._role_model(item) for item in tx.all("roles_of", workspace_id=row.workspace_id)
        ],
        queues=[item.value for item in tx.all("queues_of_workspace", workspace_id=row.workspace_id)],
        agents=[
            workspace_views._agent_model(item) for item in tx.all("agents_of", workspace_id=row.workspace_id)
        ],
    )


def claims(tx: Transaction, runtime: Runtime, caller: Caller, request: ListClaims) -> Claims:
    """List the claims in the workspaces that the caller can see, oldest first."""
    workspace_id = request.workspace_id if caller.admin else caller.workspace_id
    if request.workspace_id is not None:
        workspace_views.require_workspace(tx, caller, request.workspace_id)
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
