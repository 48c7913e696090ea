"""`tessera init`: create a `swarm.toml` that suits the repository.

That file configures the coding agents: their programs, the setup of their worktrees, the sandbox, and the
check (usually the tests) that a branch must pass to land, that is, to be merged. A forge is a hosting service
such as GitHub.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import click

from tessera.agent_programs import TESTED
from tessera.core.errors import InvalidRequest

if TYPE_CHECKING:
    from tessera.core.runtime import Runtime
    from tessera.repository.config import Forge, TeamConfig
    from tessera.repository.git.checkout import Checkout
    from tessera.team.setup.detection import Detected
    from tessera.team.setup.draft import SandboxPlan


@click.command()
@click.option(
    "--agent",
    "agents",
    multiple=True,
    metavar="PROGRAM",
    help="An agent program. Repeatable.  [default: each of claude, codex and opencode that is installed]",
)
@click.option(
    "--command", metavar="COMMAND", help="A shell command as the agent. It reads the prompt on stdin."
)
@click.option(
    "--model",
    "models",
    multiple=True,
    metavar="[PROGRAM=]MODEL",
    help="The agents' model. With several programs, specify the program too. Repeatable.",
)
@click.option(
    "--count",
    type=click.IntRange(1, 100),
    default=2,
    show_default=True,
    metavar="N",
    help="The number of agents of each program.",
)
@click.option("--live", is_flag=True, help="Run agents in terminals that you can attach to.")
@click.option("--setup", metavar="COMMAND", help="Prepares each worktree; '' for none.  [default: detected]")
@click.option(
    "--check",
    metavar="COMMAND",
    help="Must pass before a branch lands; `true` if there are no tests.  [default: detected]",
)
@click.option("--into", metavar="BRANCH", help="The branch that work lands in.  [default: the current one]")
@click.option("--push", metavar="REMOTE", help="Follow this remote, and push each landing to it.")
@click.option("--pull-requests", is_flag=True, help="Land through pull requests on the remote's forge.")
@click.option("--issues", metavar="LABEL", help="Turn the forge's open issues with this label into tasks.")
@click.option(
    "--sandbox/--no-sandbox",
    "use_sandbox",
    default=None,
    help="Confine agents, so that they need no approvals.  [default: on]",
)
@click.option("--print", "print_only", is_flag=True, help="Print the file instead of writing it.")
def init(
    agents: tuple[str, ...],
    command: str | None,
    models: tuple[str, ...],
    count: int,
    live: bool,
    setup: str | None,
    check: str | None,
    into: str | None,
    push: str | None,
    pull_requests: bool,
    issues: str | None,
    use_sandbox: bool | None,
    print_only: bool,
) -> None:
    """Create `swarm.toml`, which configures the agents that work on this repository.

    Detects how to install dependencies and run tests in Python, JavaScript, Go, Rust, C, Java, Ruby and PHP,
    and whether the remote is on GitHub, Gitea or Forgejo. Uses your CI as evidence, and lists what the check
    does not cover. An existing file is never overwritten. A repository without commits gets an empty first
    commit.

    \b
    Example:
      tessera init
      tessera init --agent claude --count 4 --check "make test"
    """
    from tessera.cli.team import git_crypt_question
    from tessera.core.runtime import real_runtime
    from tessera.repository import config
    from tessera.repository.git.checkout import Checkout
    from tessera.repository.git.remote import is_configured
    from tessera.team.agents.launching import left_out
    from tessera.team.setup import draft, edits

    runtime = real_runtime()
    checkout = Checkout(Path.cwd(), runtime, create_first_commit=not print_only)
    path = checkout.root / config.FILE
    if path.exists() and not print_only:
        raise InvalidRequest(
            f"{path} already exists: edit or remove it. To preview a new file, run `tessera init --print`"
        )
    if push is not None:
        is_configured(checkout, push)  # raises InvalidRequest for an unknown remote
    if command is not None and not agents and (models or live):
        raise click.UsageError("--model and --live do not apply to --command: name a program with --agent")
    programs = _with_models(agents or (draft.default_programs() if command is None else ()), models)
    for program in (name for name in programs if name not in TESTED):
        click.echo(
            f"note: {program} must speak the Agent Client Protocol. For a plain script, use --command.",
            err=True,
        )
    if issues is not None and not issues.strip():
        raise click.BadParameter(
            "the label is empty: name the issue label that the agents should work on", param_hint="--issues"
        )
    choices = draft.Choices(programs, count, live, setup, check, into, push, pull_requests, issues, command)
    text, settings, detected, sandbox_plan = draft.create(
        checkout, choices, use_sandbox, partial(click.echo, err=True)
    )
    if print_only:
        click.echo(text, nl=False)
    else:
        chosen = git_crypt_question.ask(checkout, settings)
        settings = edits.applied(settings, chosen)
        path.write_text(edits.in_text(text, chosen), encoding="utf-8")
        click.echo("\n".join([f"Created {path}", *_summary(settings, detected, sandbox_plan, runtime)]))
        if gaps := detected.not_covered(settings.landing.tests):
            click.echo(
                "\n  ".join(["The check may not cover these. Add those that matter to `check`:", *gaps])
            )
    for warning in _warnings(checkout, settings, detected):
        click.echo(f"warning: {warning}", err=True)
    omissions = left_out.settings_notes(settings, checkout, os.environ)
    omissions += left_out.repository_notes(settings, checkout)
    for omission in omissions:
        click.echo(f"note: {omission}", err=True)
    if note := _sandbox_note(sandbox_plan):
        click.echo(note, err=True)
    if issues is not None and not print_only:
        click.echo(f"Next: add the label {issues} to an issue, and run `tessera up`")
    elif not print_only:
        click.echo("Next: list your tasks in tasks.md, as `- [ ] TASK`, and run `tessera up tasks.md`")


def _token_note(forge: Forge, runtime: Runtime) -> str:
    from tessera.repository.forges import tokens

    try:
        return f"from {tokens.find(forge, os.environ, runtime).source}"
    except InvalidRequest as error:
        return error.detail


def _with_models(programs: Sequence[str], models: Sequence[str]) -> dict[str, str | None]:
    """Map each agent program to the model that `--model` selects for it, or to None."""
    selected: dict[str, str | None] = dict.fromkeys(programs)
    for option in models:
        program, has_program, model = option.rpartition("=")
        if not has_program and len(selected) == 1:
            program = programs[0]
        if program not in selected:
            raise click.BadParameter(
                f"specify which agent program ({', '.join(selected)}) should use this model, "
                f"as in {programs[0]}={model}",
                param_hint="--model",
            )
        selected[program] = model
    return selected


def _summary(settings: TeamConfig, detected: Detected, plan: SandboxPlan, runtime: Runtime) -> Iterator[str]:
    """Yield one line for each important setting."""
    rows = {
        "detected": ", ".join(
            f"{tool.name} ({Path(tool.directory, tool.manifest)})" for tool in detected.toolchains
        ),
        "CI": ", ".join(sorted({tool.workflow for tool in detected.toolchains if tool.workflow})),
        "agents": ", ".join(f"{block.count} x {block.runs}" for block in settings.agents),
        "sandbox": (plan.backend and f"on ({plan.backend}), with a closed network")
        if plan.is_wanted
        else "off",
        "install": settings.workspace.install,
        "setup": settings.workspace.setup,
        "check": ("\n" + " " * 12).join(part.text for part in settings.landing.listed_parts),
        "reads": ", ".join(settings.sandbox.read),
        "forge": f"{settings.forge.url} ({settings.forge.kind})" if settings.forge else None,
        "token": _token_note(settings.forge, runtime) if settings.forge else None,
    }
    return (f"  {name + ':':10}{value}" for name, value in rows.items() if value)


def _sandbox_note(plan: SandboxPlan) -> str | None:
    """Return a note about the sandbox for `tessera init` to print, or None if there is nothing to say.

    There is a note if the sandbox is unavailable, or if it hides the user's registry credentials from
    the agents.
    """
    if plan.problem:
        return f"warning: `tessera up` will start no agent, because {plan.problem}"
    if plan.registry_files:
        return (
            f"note: the sandbox hides private settings in {', '.join(plan.registry_files)}. If installing"
            " packages needs them, list them in `read` under [sandbox]"
        )
    return None


def _warnings(checkout: Checkout, settings: TeamConfig, detected: Detected) -> Iterator[str]:
    """Yield the problems that the user should fix before running `tessera up`."""
    from tessera.landing.review import unchecked
    from tessera.team.agents.launching import missing_access

    yield from missing_access.all_warnings(settings, checkout, os.environ)
    commands = f"{settings.workspace.commands} {settings.landing.tests}".split()
    tools = [tool.program for tool in detected.toolchains if tool.program in commands]
    for program in dict.fromkeys(
        [*(block.program.split()[0] for block in settings.agents if block.program), *tools]
    ):
        if not shutil.which(program):
            yield f"{program} is not installed, or not in the PATH"
    for name in dict.fromkeys(detected.uncommitted):
        yield f"{name} is not committed, so agents will not see it: commit it first"
    if unchecked.is_missing(settings.landing, settings.forge):
        yield (
            "no tests found, so each change will wait for your approval: set `check` in the [landing]"
            ' section, to "true" if there are no tests'
        )
    if settings.landing.into is None:
        try:
            checkout.current_branch()
        except InvalidRequest as error:
            yield str(error)
