"""`tessera guide`: print the one-page worker guide, or install it as an agent skill."""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final

import click

# Skill directories, relative to the project or the home directory. opencode reads both.
SKILLS: Final = {
    "claude": Path(".claude/skills"),
    "codex": Path(".agents/skills"),
    "opencode": Path(".opencode/skills"),
}


@click.command()
def guide() -> None:
    """Print the one-page guide for workers and agents.

    \b
    Example:
      tessera guide
      tessera mcp install claude --skill
    """
    from tessera.core.guide import text

    click.echo(text(), nl=False)


def change_skill(client: str, name: str, path: Path | None, *, remove: bool, yes: bool, emit: Any) -> None:
    """Install or remove the output of `tessera guide` as a skill file for Claude Code or Codex.

    `path` defaults to a SKILL.md in the project's skill directory. Ask for confirmation unless `yes` is true.
    """
    from tessera.cli.common.agent_files import change, remove_file
    from tessera.core.guide import skill

    if path is None:
        path = (SKILLS[client] / name / "SKILL.md").absolute()
        root = Path.cwd()
    else:
        path = path.absolute()
        root = path.parent.parent
    if remove:
        remove_file(path, root, yes=yes, emit=emit)
    else:
        change(path, skill(name), yes=yes, emit=emit)
