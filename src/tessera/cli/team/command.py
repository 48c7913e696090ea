"""`tessera team`: let the user's agent start others in this repository.

This file has only the command's options. `set_up.py` does the work.
"""

from __future__ import annotations

import click

from tessera.cli.common import options


@click.command()
@click.argument("programs", metavar="[PROGRAM]...", nargs=-1)
@click.option("--yes", is_flag=True, help="Accept what is shown, without a question.")
@click.option(
    "--no-sandbox", is_flag=True, help="Run agents with all of your permissions, as in a container."
)
@click.option("--open-network", is_flag=True, help="Let sandboxed agents reach any server.")
@click.option(
    "--branch-per-change/--no-branch-per-change",
    default=None,
    help="Commit each change to a new branch, as for a pull request, or else to your current one.",
)
@options.keep_settings
@click.option("--verify", is_flag=True, help="Run the check again, and exit with 1 if it cannot run.")
@options.accept_failures
@click.option("--remove", is_flag=True, help="Stop the agents, and undo the set-up. Results are kept.")
@options.key_file
@options.takes_url
def team(url: str, key_file: str | None, programs: tuple[str, ...], remove: bool, **answers: bool) -> None:
    """Set up this repository, so that your agent can lead others.

    You then ask your agent, the lead, for a change or a review. It starts other agents, and their changes
    come back as tested commits.

    Gives Tessera's tools to each PROGRAM, by default to those of claude, codex and opencode that are
    installed. Creates `swarm.toml` unless it exists. Then shows what a lead may start, and asks for your
    consent. An agent cannot give it for you. If no sandbox works on this machine, --yes is not enough:
    answer the question, or add --no-sandbox.

    It then runs your setup, check and commit hooks once in a worktree, and explains what fails. No change
    starts while the check cannot run. Without a terminal, this continues in the background after 20 seconds.

    Run the command again to see the state, to agree to a changed `swarm.toml` or to your lead's proposal, or
    to allow agents after `tessera down`. To watch the team in a browser, run `tessera serve` here, and open
    the link that it prints.

    \b
    Example:
      tessera team
      claude "Add CSV export, and have Codex review it."
    """
    from tessera.cli.team import set_up

    if remove and programs:
        raise click.UsageError("--remove undoes the whole set-up: omit the programs")
    if remove:
        set_up.remove(url, key_file, yes=answers["yes"])
    else:
        set_up.run(list(dict.fromkeys(programs)), url, key_file, set_up.Answers(**answers))
