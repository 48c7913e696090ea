"""The `tessera lite` commands that set up workspaces, roles, queues, agents and tasks.

In a "lite" queue, an auditable log decides which agent gets a task. A workspace is a tenant that owns such
queues, and a role decides which of its agents may claim which tasks.

Only the store's owner or an admin key can make changes. Defining an existing item again updates the fields
that are given. Tasks are the exception: an existing task is never changed.

The decorators from `options` pass each command the open `store` and `emit`, which prints a result with the
`@view` function for its type, or as JSON.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from tessera import models
from tessera.cli.common import options, text_layout
from tessera.cli.common.text_layout import Group, Renderable, view
from tessera.core.timestamps import moment

if TYPE_CHECKING:
    from tessera.library import Tessera

WORKSPACE = click.option("--workspace", "workspace_id", required=True, metavar="WS", help="The workspace id.")
NAME = click.option("--name", required=True, metavar="LABEL", help="The display name.")
NO_WORKSPACES = "No workspaces. Create one: tessera lite workspace define WS --name LABEL"
CAPABILITIES = "A capability of the agent. Can be repeated. Default: unchanged."


@click.group()
def workspace() -> None:
    """Create, list and show workspaces (tenants).

    \b
    Example:
      tessera lite workspace define ws_acme --name Acme
    """


@workspace.command("define")
@click.argument("workspace_id", metavar="WS")
@NAME
@options.prints
@options.makes_store
def define_workspace(store: Tessera, emit: Any, workspace_id: str, name: str) -> None:
    """Create or rename a workspace. WS must start with ws_.

    \b
    Example:
      tessera lite workspace define ws_acme --name "Acme Ltd"
    """
    emit(store.define_workspace(workspace_id, name))


@workspace.command("list")
@options.paged("workspace", "WS")
@options.prints
@options.takes_store
def list_(store: Tessera, emit: Any, **page: Any) -> None:
    """List the workspaces that you can access.

    \b
    Example:
      tessera lite workspace list
    """
    emit(store.workspaces_page(**page))


@workspace.command("show")
@click.argument("workspace_id", metavar="WS")
@options.prints
@options.takes_store
def show(store: Tessera, emit: Any, workspace_id: str) -> None:
    """Show one workspace with its roles, queues and agents.

    \b
    Example:
      tessera lite workspace show ws_acme
    """
    emit(store.workspace(workspace_id))


@click.group()
def role() -> None:
    """Create and update roles, which decide who may claim which tasks.

    \b
    Example:
      tessera lite role define role_writer --workspace ws_acme --name Writer
    """


@role.command("define")
@click.argument("role_id", metavar="ROLE")
@WORKSPACE
@NAME
@click.option(
    "--topic",
    "topic_id",
    metavar="TOPIC",
    help="The role's Hedera topic. Default: a new topic in the store's local log.",
)
@click.option(
    "--lease-seconds",
    type=options.WHOLE_SECONDS,
    help="Lease duration for claims that specify none. Default: unchanged, initially the queue's.",
)
@click.option(
    "--account",
    "accounts",
    multiple=True,
    metavar="ACCOUNT",
    help="An account allowed to post claims. Can be repeated. Default: unchanged, initially the store's.",
)
@options.prints
@options.takes_store
def define_role(store: Tessera, emit: Any, workspace_id: str, role_id: str, name: str, **fields: Any) -> None:
    """Create or update a role. ROLE must start with role_.

    An agent can claim a task only if it has the role that the task requires. All claims made in a role are
    recorded in one ordered log, called the role's topic. The topic cannot be changed later.

    \b
    Example:
      tessera lite role define role_writer --workspace ws_acme --name Writer --lease-seconds 900
    """
    emit(store.define_role(workspace_id, role_id, name, **options.given(**fields)))


@click.group()
def queue() -> None:
    """Assign a queue to a tenant (called a workspace).

    \b
    Example:
      tessera lite queue assign drafts --workspace ws_acme
    """


@queue.command()
@options.queue
@WORKSPACE
@options.prints
@options.takes_store
def assign(store: Tessera, emit: Any, workspace_id: str, queue: str) -> None:
    """Permanently assign a queue to a tenant (called a workspace).

    The queue must never have contained a task.

    \b
    Example:
      tessera queues define drafts
      tessera lite queue assign drafts --workspace ws_acme
    """
    emit(store.assign_queue(workspace_id, queue))


@click.group()
def agent() -> None:
    """Register and update the agents that may claim a tenant's tasks.

    \b
    Example:
      tessera lite agent define agt_ann --workspace ws_acme --role role_writer
    """


@agent.command("define")
@click.argument("agent_id", metavar="AGENT")
@WORKSPACE
@click.option(
    "--role",
    "role_ids",
    multiple=True,
    metavar="ROLE",
    help="A role of the agent. Can be repeated. Default: unchanged.",
)
@click.option("--capability", "capabilities", multiple=True, metavar="NAME", help=CAPABILITIES)
@click.option(
    "--active/--inactive",
    default=None,
    help="Only active agents can claim tasks. Default: unchanged, initially active.",
)
@options.prints
@options.takes_store
def define_agent(store: Tessera, emit: Any, workspace_id: str, agent_id: str, **fields: Any) -> None:
    """Create or update an agent. AGENT must start with agt_.

    \b
    Example:
      tessera lite agent define agt_ann --workspace ws_acme --role role_writer --capability english
    """
    emit(store.define_agent(workspace_id, agent_id, **options.given(**fields)))


@click.group()
def task() -> None:
    """Add a task to a workspace's queue.

    \b
    Example:
      tessera lite task define drafts --workspace ws_acme --role role_writer --title Letter --brief "Write it"
    """


@task.command("define")
@options.queue
@WORKSPACE
@click.option("--title", required=True, help="The task's title.")
@click.option("--brief", required=True, metavar="TEXT", help="Instructions for the agent.")
@click.option("--input", type=options.DOCUMENT, help="Input data: JSON, @FILE, or - for standard input.")
@click.option(
    "--role", "required_role_id", required=True, metavar="ROLE", help="The role required to claim the task."
)
@click.option(
    "--capability",
    "required_capabilities",
    multiple=True,
    metavar="NAME",
    help="A capability required to claim the task. Can be repeated.",
)
@click.option("--priority", type=int, help="From -1000 to 1000; higher runs first. Default: 0.")
@click.option(
    "--depends-on", multiple=True, metavar="ID", help="A task that must finish first. Can be repeated."
)
@click.option(
    "--task-id", metavar="ID", help="The task's id. If the queue already has this task, nothing changes."
)
@options.prints
@options.takes_store
def define_task(store: Tessera, emit: Any, queue: str, **spec: Any) -> None:
    """Add a task to a tenant's (workspace's) queue and print its id.

    \b
    Example:
      tessera lite task define drafts --workspace ws_acme --role role_writer --title Letter --brief "Write it"
    """
    emit(models.Enqueued(store.define_lite_task(queue_id=queue, **options.given(**spec))))


@view
def _render_workspace(response: models.Workspace) -> Renderable:
    """Render one workspace as a table."""
    return _render_workspaces(models.Workspaces([response], next=None))


@view
def _render_workspaces(response: models.Workspaces) -> Renderable:
    """Render workspaces as a table."""
    rows = ((entry.workspace_id, entry.name, moment(entry.created_at)) for entry in response.workspaces)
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
