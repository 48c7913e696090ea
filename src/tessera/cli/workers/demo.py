"""The `tessera demo` command."""

from __future__ import annotations

from pathlib import Path

import click


@click.command()
@click.argument("directory", required=False, type=click.Path(file_okay=False, path_type=Path))
@click.option("--auto", is_flag=True, help="Let a scripted user answer and approve, as without a terminal.")
@click.option("--fast", is_flag=True, help="Do not slow the agents down for watching.")
def demo(directory: Path | None, auto: bool, fast: bool) -> None:
    """Watch scripted agents work as a team, and then change a scratch repository.

    First, a lead delegates three tasks, and gets every result although one worker is killed. Then
    `tessera up` runs on a small Python project for about a minute. You answer a question and review a
    diff, in this terminal, in the web UI or in `tessera top`. The agents follow a script, so the demo needs
    only git: no model, account or network.

    The demo's files go into DIRECTORY, by default a new temporary directory. DIRECTORY must be empty or hold
    an earlier demo, which is replaced. Your store, keys and git settings are not used.

    The exit code is 0 only if every task's branch was merged and the project's tests pass.

    \b
    Example:
      tessera demo
      tessera demo --auto --fast /tmp/demo
    """
    from tessera.cli.workers import demo_console
    from tessera.core.runtime import real_runtime

    if not demo_console.run(directory, real_runtime(), auto=auto, fast=fast):
        raise click.exceptions.Exit(1)
