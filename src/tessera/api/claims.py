"""`Tessera` methods for workspaces (tenants) and lite claims.

"Lite" claims are an auditable way to assign tasks. Agents post their requests to an ordered log, so third
parties can verify who asked first.

The class is a mixin of `Tessera`, whose `_call` runs the named operation with the given fields.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Any, Unpack

from msgspec import UNSET, UnsetType

from tessera import models
from tessera.api.typed_arguments import LiteTaskFields


class LiteMethods:
    """The methods of `Tessera` for workspaces (tenants) and lite claims.

    A lite claim is a way to assign tasks that third parties can audit. Agents post their requests for a task
    to a shared, ordered log, and the first request wins.
    """

    _call: Callable[..., Any]
    _all_pages: Callable[[str], list[Any]]

    def define_workspace(self, workspace_id: str, name: str) -> models.Workspace:
        """Create a workspace (a tenant), or rename an existing one. Requires admin permission.

        Args:
            workspace_id: An id that starts with "ws_".
            name: The display name.

        Returns:
            The workspace.
        """
        return self._call("define_workspace", workspace_id=workspace_id, name=name)

    def define_role(
        self,
        workspace_id: str,
        role_id: str,
        name: str,
        *,
        topic_id: str | None = None,
        lease_seconds: int | UnsetType | None = UNSET,
        accounts: Iterable[str] | UnsetType = UNSET,
    ) -> models.Role:
        """Create or update a role: a group of agents that compete for the same tasks in a workspace.

        Each role has a "topic": an ordered log to which its agents post their claims. The order of the claims
        determines who gets each task. Requires admin permission.

        Args:
            workspace_id: The id of the workspace (tenant).
            role_id: An id that starts with "role_".
            name: The display name.
            topic_id: The role's topic, which cannot be changed later. Defaults to a new topic in the
                store's built-in log.
            lease_seconds: The duration of the role's leases. None uses the queue's setting.
            accounts: The log accounts whose claims count, such as "0.0.1234" on the Hedera public ledger.
                If the list is empty, only the account that Tessera itself posts from counts.

        Returns:
            The role.

        Raises:
            NotFound: The workspace does not exist.
            InvalidState: The role already has a different topic.
            IdempotencyConflict: Another role uses the topic.
        """
        return self._call(
            "define_role",
            workspace_id=workspace_id,
            role_id=role_id,
            name=name,
            topic_id=topic_id,
            **_without_unset(lease_seconds=lease_seconds, accounts=accounts),
        )

    def assign_queue(self, workspace_id: str, queue_id: str) -> models.WorkspaceQueue:
        """Assign a queue to a workspace permanently. Requires admin permission.

        Args:
            workspace_id: The workspace's id.
            queue_id: The name of an existing queue that has never had a task.

        Returns:
            The assignment.

        Raises:
            NotFound: The workspace or queue does not exist.
            InvalidState: The queue has had tasks or belongs to another workspace.
        """
        return self._call("assign_queue", workspace_id=workspace_id, queue_id=queue_id)

    def define_agent(
        self,
        workspace_id: str,
        agent_id: str,
        role_ids: Iterable[str] | UnsetType = UNSET,
        capabilities: Iterable[str] | UnsetType = UNSET,
        *,
        active: bool | UnsetType = UNSET,
    ) -> models.Agent:
        """Create an agent in a workspace, or update the given settings. Requires admin permission.

        Args:
            workspace_id: The workspace's id.
            agent_id: An id that starts with "agt_".
            role_ids: The agent's roles. A new agent has none.
            capabilities: The agent's capabilities. A new agent has none.
            active: If False, the agent cannot claim tasks. A new agent is active.

        Returns:
            The agent.

        Raises:
            NotFound: The workspace or a role does not exist.
        """
        return self._call(
            "define_agent",
            workspace_id=workspace_id,
            agent_id=agent_id,
            **_without_unset(role_ids=role_ids, capabilities=capabilities, active=active),
        )

    def define_lite_task(
        self, spec: Mapping[str, Any] | None = None, /, **fields: Unpack[LiteTaskFields]
    ) -> str:
        """Add a task that a tenant's agents can claim with `claim_next` or `claim_task`.

        `workspace_id`, `queue_id`, `title`, `brief` and `required_role_id` are required. Requires admin
        permission.

        Args:
            spec: The same fields as a dict. Keyword arguments take precedence.
            **fields: Any of the following.
                workspace_id: The workspace's id.
                queue_id: The name of one of the workspace's queues.
                title: A short title.
                brief: The task's instructions, as text.
                required_role_id: The role that an agent needs to claim the task.
                input: Data that accompanies the brief, as any JSON.
                required_capabilities: The capabilities that an agent needs to claim the task. Up to 100.
                priority: Tasks with a higher priority are claimed first. From -1000 to 1000. Default: 0.
                task_id: Your own id for the task; if the queue already has it, nothing changes.
                depends_on: The ids of tasks that must end before this one starts. Up to 100.

        Returns:
            The task's id.

        Raises:
            NotFound: The workspace, queue, role or a dependency does not exist.
            IdempotencyConflict: The `task_id` is already used in another queue.
        """
        return self._call("define_lite_task", **{**(spec or {}), **fields}).task_id

    def claim_next(
        self,
        queue_id: str,
        agent_id: str,
        idempotency_key: str,
        role_ids: Iterable[str] | None = None,
        lease_seconds: int | None = None,
    ) -> models.ClaimAnswer:
        """Try to claim the next task in a tenant's queue, in a way that others can audit.

        The claim is posted to an ordered log that the competing agents share. If several agents claim the
        same task, the order of their messages determines who gets it.

        Args:
            queue_id: The queue's name.
            agent_id: The claiming agent's id.
            idempotency_key: A unique key for this attempt. Repeating it returns the same response.
            role_ids: Claim only tasks that require one of these roles. Defaults to all the agent's roles.
            lease_seconds: The duration of the lease. Defaults to the role's setting, or to the queue's
                setting if the role has none.

        Returns:
            `Claimed` with the lease and proof that this claim won, `NoTasks`, or `Rejected` with a reason.
            Each has a `status`.
        """
        return self._call(
            "claim_next",
            queue_id=queue_id,
            agent_id=agent_id,
            idempotency_key=idempotency_key,
            role_ids=None if role_ids is None else list(role_ids),
            lease_seconds=lease_seconds,
        )

    def claim_task(
        self,
        task_id: str,
        agent_id: str,
        idempotency_key: str,
        role_ids: Iterable[str] | None = None,
        lease_seconds: int | None = None,
    ) -> models.ClaimAnswer:
        """Try to claim a specific task for one of the agents of a workspace (tenant).

        The claim is published to an ordered log. If several agents claim the same task, the order of their
        messages in the log decides who gets it.

        Args:
            task_id: The task's id.
            agent_id: The claiming agent's id.
            idempotency_key: A unique key for this attempt. Repeating it returns the same response.
            role_ids: Claim the task only if it requires one of these roles. Defaults to the agent's roles.
            lease_seconds: The duration of the lease. Defaults to the role's setting, or to the queue's
                setting if the role has none.

        Returns:
            `Claimed` with the lease and proof that this claim won, `Missed` if the task went to another
            agent, or `Rejected` with a reason. Each has a `status`.

        Raises:
            NotFound: The task does not exist.
        """
        return self._call(
            "claim_task",
            task_id=task_id,
            agent_id=agent_id,
            idempotency_key=idempotency_key,
            role_ids=None if role_ids is None else list(role_ids),
            lease_seconds=lease_seconds,
        )

    def workspaces(self) -> list[models.Workspace]:
        """List all workspaces visible to the caller.

        Returns:
            The workspaces, sorted by id.
        """
        return self._all_pages("workspaces")

    def workspaces_page(self, *, limit: int = 100, after: str | None = None) -> models.Workspaces:
        """List one page of the workspaces visible to the caller, sorted by id.

        Args:
            limit: The maximum number of items per page, up to 1,000.
            after: The `next` cursor of the previous page.

        Returns:
            The `workspaces` and the `next` cursor, which is None on the last page.
        """
        return self._call("workspaces", limit=limit, after=after)

    def workspace(self, workspace_id: str) -> models.WorkspaceView:
        """Get a workspace: a tenant with its own queues and agents.

        Args:
            workspace_id: The workspace's id.

        Returns:
            The workspace with its roles, queues and agents.

        Raises:
            NotFound: The workspace does not exist or is not visible to the caller.
        """
        return self._call("workspace", workspace_id=workspace_id)

    def claims(
        self,
        workspace_id: str | None = None,
        topic_id: str | None = None,
        state: str | None = None,
        *,
        limit: int = 100,
        after: str | None = None,
        task_id: str | None = None,
    ) -> models.Claims:
        """List one page of the claims made with `claim_next` or `claim_task`, oldest first.

        Both winning and losing claims are listed.

        Args:
            workspace_id: Only claims in this workspace (tenant).
            topic_id: Only claims posted to this topic (the ordered log that decides who wins).
            state: Only claims in this state: "reserved" (undecided), "claimed" (won), "missed" (lost) or
                "void" (abandoned).
            limit: The maximum number of items per page, up to 1,000.
            after: The `next` cursor of the previous page.
            task_id: Only claims for this task.

        Returns:
            The `claims` and the `next` cursor, which is None on the last page.

        Raises:
            NotFound: The workspace does not exist or is not visible to the caller.
        """
        return self._call(
            "claims",
            workspace_id=workspace_id,
            topic_id=topic_id,
            state=state,
            limit=limit,
            after=after,
            task_id=task_id,
        )

    def topic_messages(
        self, role_id: str, workspace_id: str | None = None, *, after: int = 0, limit: int = 100
    ) -> models.TopicMessages:
        """Read one page of a role's "topic": the ordered log in which agents post their claims on tasks.

        Args:
            role_id: The role's id.
            workspace_id: The role's tenant. Needed only if several tenants have a role with this id.
            after: Return messages whose sequence number is greater than this.
            limit: The maximum number of messages, up to 1,000.

        Returns:
            The `messages`, and the `next` cursor to pass as `after`. Messages use the format of Hedera, a
            public ledger that can host the log.

        Raises:
            NotFound: The role does not exist.
        """
        return self._call(
            "topic_messages", role_id=role_id, workspace_id=workspace_id, after=after, limit=limit
        )

    def workspace_secret(self, workspace_id: str) -> str:
        """Get the secret key with which a workspace (tenant) hides its ids in the claim log.

        The log of task claims can be public, so task and agent ids appear there only as keyed hashes.

        Args:
            workspace_id: The workspace's id.

        Returns:
            The secret in hex.

        Raises:
            NotFound: The workspace does not exist.
            InvalidRequest: The store is a remote service. This operation needs direct access.
            ScopeDenied: The store was opened with an API key.
        """
        found: models.WorkspaceSecret = self._call("workspace_secret", workspace_id=workspace_id)
        return found.secret

    def recover_claims(self) -> models.Recovered:
        """Finish `claim_next` and `claim_task` calls that were interrupted at least a minute ago.

        Also checks stored claims against the ordered log that shows which agent asked first. A running
        service does all this automatically. Requires admin permission.

        Returns:
            How many interrupted claims got their task (`claimed`), lost it to another agent (`missed`) or
            were abandoned (`void`), and how many stored claims passed the check (`verified`).
        """
        return self._call("recover_claims")


def _without_unset(**fields: Any) -> dict[str, Any]:
    """Drop unset fields and convert iterables to lists."""
    return {
        name: list(value) if isinstance(value, Iterable) else value
        for name, value in fields.items()
        if value is not UNSET
    }
