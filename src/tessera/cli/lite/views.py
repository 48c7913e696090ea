"""Terminal output for workspaces and for claims made with `tessera lite`."""

from __future__ import annotations

from tessera import models
from tessera.cli.common import text_layout
from tessera.cli.common.text_layout import Group, Renderable, Text, view
from tessera.core.text.safe_text import visible

NO_WORKSPACES = "No workspaces. Create one: tessera lite workspace define WS --name LABEL"


@view
def _render_workspace(response: models.Workspace) -> Renderable:
    """Render one workspace as a table."""
    return _render_workspaces(models.Workspaces([response], next=None))


@view
def _render_workspaces(response: models.Workspaces) -> Renderable:
    """Render workspaces as a table."""
    rows = (
        (entry.workspace_id, entry.name, text_layout.moment(entry.created_at))
        for entry in response.workspaces
    )
    return text_layout.table("workspace, name, created", rows, none=NO_WORKSPACES)


@view
def _render_workspace_view(response: models.WorkspaceView) -> Renderable:
    """Render a workspace with its roles, queues and agents."""
    return Group(
        _render_workspace(models.Workspace(response.workspace_id, response.name, response.created_at)),
        _roles(response.roles),
        text_layout.table("queue", ((name,) for name in response.queues), none="No queues."),
        _agents(response.agents),
    )


@view
def _render_role(response: models.Role) -> Renderable:
    """Render one role as a table."""
    return _roles([response])


@view
def _render_queue(response: models.WorkspaceQueue) -> Renderable:
    """Render a table that shows which workspace a queue belongs to."""
    return text_layout.table("queue, workspace", [(response.queue_id, response.workspace_id)], none="")


@view
def _render_agent(response: models.Agent) -> Renderable:
    """Render one agent as a table."""
    return _agents([response])


@view
def _render_claimed(response: models.Claimed) -> Renderable:
    """Render a claimed task, its lease, the proof of the claim, and the command that submits a result."""
    facts: dict[str, str | None] = {
        "title": response.title,
        "brief": response.brief,
        "input": text_layout.pretty(response.input),
        "lease": f"token {response.fencing_token}, until {response.lease_expires_at}",
        "claim": response.claim_id,
        "proof": f"{response.proof.status}: {_log_position(response.proof)}, {response.proof.running_hash}",
        "next": f"tessera submit {response.task_id} {response.fencing_token} OUTPUT --idempotency-key KEY",
    }
    return text_layout.Facts(f"{response.task_id}: claimed", facts, "leased")


@view
def _render_no_tasks(response: models.NoTasks) -> Renderable:
    """Report that no task is available, and when to retry."""
    hint = f"Try again in {response.retry_after_seconds} s."
    return Text(f"No tasks for {response.agent_id} in {response.queue_id}. {hint}")


@view
def _render_missed(response: models.Missed) -> Renderable:
    """Report that the requested task is unavailable, and say how long to wait before retrying."""
    return Text(f"{response.task_id} is not available. Try again in {response.retry_after_seconds} s.")


@view
def _render_rejected(response: models.Rejected) -> Renderable:
    """Report why a claim was rejected, and whether a retry could succeed."""
    advice = "A retry may succeed." if response.retryable else "Retrying will not help."
    return Text(f"Rejected: {response.reason}. {response.detail or advice}")


@view
def _render_claims(response: models.Claims) -> Renderable:
    """Render claims as a table."""
    rows = (
        (
            claim.claim_id,
            claim.state,
            claim.task_id,
            claim.fencing_token,
            claim.agent_id,
            claim.role_id,
            claim.queue_id,
            _log_position(claim.proof),
            claim.proof and claim.proof.status,
            text_layout.moment(claim.reserved_at),
        )
        for claim in response.claims
    )
    columns = "claim, state, task, token, agent, role, queue, log position, proof, reserved"
    return text_layout.table(columns, rows, none="No claims found.")


@view
def _render_recovered(response: models.Recovered) -> Renderable:
    """Render the totals of `tessera lite recover`, which finishes interrupted attempts to claim tasks."""
    ended = f"{response.claimed} claimed, {response.missed} missed, {response.void} void"
    return Text(f"{ended}; {response.verified} proofs verified")


@view
def _render_topics_verified(response: models.TopicsVerified) -> Renderable:
    """Render a table that shows whether each topic (a log of claims) is valid.

    The first problem found in each topic is listed below the table.
    """
    rows = (
        (
            topic.topic_id,
            topic.workspace_id,
            topic.role_id,
            topic.rows,
            topic.contests,
            topic.claims,
            topic.unseen,
            "not read" if topic.unread else "valid" if topic.finding is None else "BROKEN",
        )
        for topic in response.topics
    )
    columns = "topic, workspace, role, rows, contests, claims, unseen, verdict"
    table = text_layout.table(columns, rows, none="No topics to verify, because no roles are defined.")
    if response.ok:
        return Group(table, Text("All claims match the log.", "green"))
    problems = [
        Text(visible(f"{topic.topic_id}: {topic.finding}")) for topic in response.topics if topic.finding
    ]
    if problems:
        problems = [Text("The log and the claims do NOT agree:", "bold red"), *problems]
    unread = [
        Text(visible(f"{topic.topic_id}: not read: {topic.unread}"))
        for topic in response.topics
        if topic.unread
    ]
    return Group(table, *problems, *unread)


@view
def _render_secret(response: models.WorkspaceSecret) -> Renderable:
    """Render only a workspace's secret, so that the output can be redirected to a file."""
    return Text(response.secret)


@view
def _render_made_topic(response: models.MadeTopic) -> Renderable:
    """Render the id of a new log on the Hedera public ledger, and the command to start using it."""
    topic_id = response.topic_id
    return Text(f"Created topic {topic_id}. To use it: tessera lite role define … --topic {topic_id}")


def _roles(roles: list[models.Role]) -> Renderable:
    rows = (
        (role.role_id, role.name, role.topic_id, role.lease_seconds, "\n".join(role.accounts))
        for role in roles
    )
    return text_layout.table("role, name, topic, lease (s), accounts", rows, none="No roles.")


def _agents(agents: list[models.Agent]) -> Renderable:
    rows = (
        (
            agent.agent_id,
            "active" if agent.active else "inactive",
            "\n".join(agent.role_ids),
            "\n".join(agent.capabilities),
        )
        for agent in agents
    )
    return text_layout.table("agent, state, roles, capabilities", rows, none="No agents.")


def _log_position(proof: models.Proof | None) -> str | None:
    if proof is None:
        return None
    # On a network, a transaction gets its id before it is sent, so the id cannot contain its consensus time.
    is_local = proof.status == "verified" and proof.transaction_id.endswith(f"@{proof.consensus_timestamp}")
    return f"{'local log' if is_local else 'Hedera'} {proof.topic_id} #{proof.sequence_number}"
