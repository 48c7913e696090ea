"""Look up workspaces (tenants), and convert their rows to response models.

See docs/decisions/lite-claims.md#visibility.
"""

from __future__ import annotations

import msgspec

from tessera.access.grants import Caller, sees_workspace
from tessera.access.rows import WorkspaceRow
from tessera.claims.models import Agent, Role, Workspace
from tessera.claims.rows import AgentRow, RoleRow
from tessera.core.errors import NotFound
from tessera.core.times.timestamps import rfc3339
from tessera.storage.port import Transaction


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
