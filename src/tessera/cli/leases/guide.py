"""`tessera guide`: the one page that a worker needs, printed, or put where agent programs look for skills."""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final

import click

# Where an agent program looks for skills, below a project's folder and below the user's. opencode reads both.
SKILLS: Final = {"claude": Path(".claude/skills"), "codex": Path(".agents/skills")}


@click.command()
def guide() -> None:
    """Print what a worker has to know, on one page for agents and people.

    \b
    Example:
      tessera guide
      tessera mcp install claude --skill
    """
    from tessera.core.guide import text

    click.echo(text(), nl=False)


def change_skill(client: str, name: str, path: Path | None, *, remove: bool, yes: bool, say: Any) -> None:
    """Put the guide in as a skill of that name, or take it out again, at the user's word."""
    from tessera.cli.common.agent_files import change, remove_file
    from tessera.core.guide import skill

    if path is None:
        path, below = (SKILLS[client] / name / "SKILL.md").absolute(), Path.cwd()
    else:
        path = path.absolute()
        below = path.parent.parent
    if remove:
        remove_file(path, below, yes=yes, say=say)
    else:
        change(path, skill(name), yes=yes, say=say)
