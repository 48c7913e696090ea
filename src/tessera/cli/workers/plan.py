"""`tessera plan`: have an agent write a plan for `tessera up`.

A plan is a Markdown checklist of coding tasks. A block is one `[[agents]]` table of `swarm.toml`, the file
with the agents' settings.
"""

from __future__ import annotations

import os
import shlex
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from tessera.cli.common import options

if TYPE_CHECKING:
    from tessera.core.runtime import Runtime
    from tessera.repository.config import Agents, TeamConfig
    from tessera.repository.workspace.workspaces import Workspaces

INTERRUPTED: Final = 130  # the shells' exit code for Ctrl-C


@click.command()
@click.argument("goal", required=False)
@click.option(
    "--from",
    "document",
    metavar="FILE",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="Convert this document to a plan. GOAL can add instructions.",
)
@click.option(
    "--output",
    "-o",
    metavar="FILE",
    type=click.Path(dir_okay=False, path_type=Path),
    help="Where to write the plan.  [default: PLAN.md, or NAME.tasks.md for --from NAME.md]",
)
@click.option("--force", is_flag=True, help="Replace the file if it exists.")
@click.option("--agent", metavar="PROGRAM", help="The agent program.  [default: the first in swarm.toml]")
@click.option("--model", metavar="NAME", help="The agent's model.")
@click.option(
    "--task-usd", type=click.FloatRange(min=0, min_open=True), metavar="DOLLARS", help="Cost limit."
)
@click.option("--task-tokens", type=click.IntRange(min=1), metavar="N", help="Token limit.")
@options.keep_settings
@options.takes_url
def plan(
    url: str,
    goal: str | None,
    document: Path | None,
    output: Path | None,
    force: bool,
    agent: str | None,
    keep_settings: bool,
    **overrides: Any,
) -> None:
    """Have an agent study the repository and write a plan.

    The plan is a Markdown checklist of tasks. It gives each task's dependencies, and the paths to lock while
    the task runs. Edit the plan, then pass it to `tessera up`. If the plan is invalid, the agent is asked to
    fix it, at most twice. Every draft is kept in .tessera/plans.

    The agent reads the target branch in a temporary worktree, and its changes are discarded. It runs in the
    sandbox if there is one. Without a sandbox, Tessera denies the agent permission for anything but reading.
    An agent that is a plain script (`command` in swarm.toml) never asks for permission, so only a sandbox can
    restrict it.

    --task-usd and --task-tokens default to the agent's settings in swarm.toml.

    \b
    Example:
      tessera plan "Export reports as CSV"
      tessera up PLAN.md
      tessera plan --from docs/design.md
    """
    from tessera.cli.common.confinement import read_settings
    from tessera.core.errors import InvalidRequest
    from tessera.core.runtime import real_runtime
    from tessera.plans import importer
    from tessera.repository import config
    from tessera.repository.git.checkout import Checkout
    from tessera.team import planning
    from tessera.team.agents.daily_budget import Allowance, Ledger, is_subscription
    from tessera.team.agents.launching.choices import choices_of
    from tessera.team.supervisor.progress import say

    if document is not None:
        goal = planning.conversion_goal(document.name, importer.text_of(document), goal)
    if goal is None:
        raise click.UsageError("give a GOAL, or pass --from FILE")
    if not goal.strip() or (agent is not None and not agent.strip()):
        raise click.UsageError("GOAL and --agent cannot be empty")
    output = output or Path(f"{document.stem}.tasks.md" if document else "PLAN.md")
    if os.path.lexists(output) and not force:
        raise InvalidRequest(f"{output} already exists: choose another file with --output, or pass --force")
    if not (output.parent.is_dir() and os.access(output.parent, os.W_OK)):
        raise InvalidRequest(f"cannot write {output}: {output.parent} is not a writable directory")
    checkout = Checkout(Path.cwd())
    file = checkout.root / config.FILE
    if agent is None or file.exists():
        team_config = read_settings(checkout, file, keep=keep_settings)
    else:
        team_config = config.TeamConfig((config.Agents(program=agent),))
    block = _block(team_config, agent, overrides)
    workspaces = _workspaces(checkout.root, team_config, url, real_runtime())
    into = team_config.landing.into
    commit = (into and checkout.git.resolve(f"refs/heads/{into}")) or checkout.commit_of("HEAD")
    say(f"planning with {choices_of(block)[0]}, from the files of commit {commit[:8]}")
    if workspaces.sandbox is not None:
        say(f"sandbox: {workspaces.sandbox.backend.name}")
    elif block.command is not None:
        say("warning: without a sandbox, a plain command runs with all of your permissions")
    is_included = is_subscription(block.executable, block.model)
    ledger = Ledger(checkout.root, real_runtime())
    allowance = Allowance(ledger, team_config.budget, is_included, slots=2, store=None, by_queue={})
    draft = planning.Planner(
        block, allowance, workspaces, partial(planning.validate_draft, team_config), say
    ).run(goal, commit)
    if draft is None:
        say("interrupted: no plan was written")
        raise click.exceptions.Exit(INTERRUPTED)
    planning.publish_draft(draft, output, replace=force)
    click.echo(planning.task_tree(team_config, output))
    command = shlex.join(["tessera", "up", str(output)])
    click.echo(f"Wrote {output}. Review it, then run: {'' if file.exists() else 'tessera init && '}{command}")


def _block(team_config: TeamConfig, agent: str | None, overrides: dict[str, Any]) -> Agents:
    """Return the `swarm.toml` settings for the agent program `agent`, with `overrides` applied.

    If `agent` is None, use the first `[[agents]]` table. A program that is not configured gets default
    settings, with the first table's cost and token limits.
    """
    from msgspec.structs import replace

    from tessera.repository.config import Agents

    first = team_config.agents[0]
    matching = (block for block in team_config.agents if agent in (None, block.runs))
    block = next(matching, None) or Agents(agent, task_usd=first.task_usd, task_tokens=first.task_tokens)
    return replace(block, **{name: value for name, value in overrides.items() if value is not None})


def _workspaces(root: Path, team_config: TeamConfig, store: str, runtime: Runtime) -> Workspaces:
    """Return the worktree manager that gives the planning agent its temporary worktree.

    It uses the sandbox and environment variables from `swarm.toml`. The setup command is skipped, because the
    planning agent only reads files.
    """
    from tessera.repository.config import Workspace
    from tessera.repository.git.repository import Repository
    from tessera.repository.workspace.workspaces import Workspaces
    from tessera.team.supervisor.progress import say

    settings = Workspace(
        env=team_config.workspace.env, caches=team_config.workspace.caches, ports=team_config.workspace.ports
    )
    workspaces = Workspaces.open(
        Repository(root, runtime, team_config.landing, say), settings, team_config.sandbox, say
    )
    if workspaces.sandbox is not None and os.path.isfile(store):
        workspaces.sandbox.hide(Path(os.path.realpath(store) + suffix) for suffix in ("", "-wal", "-shm"))
    return workspaces
