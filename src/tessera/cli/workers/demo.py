"""The `tessera demo` command."""

from __future__ import annotations

from pathlib import Path

import click


@click.command()
@click.argument("directory", required=False, type=click.Path(file_okay=False, path_type=Path))
@click.option("--auto", is_flag=True, help="Do not ask for your approval, as without a terminal.")
@click.option("--fast", is_flag=True, help="Do not slow the agents down for watching.")
def demo(directory: Path | None, auto: bool, fast: bool) -> None:
    """Watch a scripted team turn one sentence into reviewed commits.

    The demo runs `tessera team` on a small Python project, and a lead delegates three changes. They land
    within about a minute, although an agent is killed, the reviewer finds a bug, and two changes conflict.
    You approve the last diff, in this terminal or in the web UI. Scripts take the place of the models, so
    the demo needs only git: no model, account or network.

    The demo's files go into DIRECTORY, by default a new temporary directory. DIRECTORY must be empty or hold
    an earlier demo, which is replaced. Your store, keys, agent settings and git settings are not used.

    The exit code is 0 only if every change has landed and the project's tests pass.

    \b
    Example:
      tessera demo
      tessera demo --auto --fast /tmp/demo
    """
    from tessera.cli.workers import demo_console

    if not demo_console.run(directory, auto=auto, fast=fast):
        raise click.exceptions.Exit(1)
