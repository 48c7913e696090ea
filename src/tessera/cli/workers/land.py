"""`tessera land`: merge finished branches, each once a command has passed on the merged state."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from tessera.cli.common import options

if TYPE_CHECKING:
    from tessera.library import Tessera


@click.command()
@options.queue
@click.option("--check", metavar="COMMAND", help="Must pass on the merged state, such as 'make test'.")
@click.option("--into", metavar="BRANCH", help="The target.  [default: the branch that is checked out]")
@click.option(
    "--repository",
    metavar="FOLDER",
    default=".",
    show_default=True,
    type=click.Path(exists=True, file_okay=False, path_type=Path),
    help="The git repository.",
)
@click.option("--push", metavar="REMOTE", help="Push the target branch there after each landing.")
@click.option("--force", is_flag=True, help="Push also if the branch was rewritten here.")
@options.worker
@click.option("--once", is_flag=True, help="Wait for a branch, land it, then end.")
@click.option("--drain", is_flag=True, help="End when no branch of the queue is left to land.")
@click.option("--quiet", is_flag=True, help="Say nothing about branches that have landed.")
@options.takes_store
def land(
    store: Tessera,
    queue: str,
    worker: str,
    check: str | None,
    into: str | None,
    repository: Path,
    quiet: bool,
    push: str | None,
    force: bool,
    **how: Any,
) -> None:
    """Merge the branches that agents have finished, one at a time.

    A branch is merged in a worktree of its own. If the command of --check passes there, the target branch
    moves forward to the merge. What conflicts or fails goes back to the queue as a task, with the reason, and
    its agent begins with the branch's work. Nothing is pushed without --push.

    If the target branch is checked out, its files change with it. Changes of your own that are in the way are
    left alone, and the branch waits for them.

    \b
    Example:
      tessera work fixes --worker a1 --agent claude --land &
      tessera land fixes --worker lander --check "make test"
    """
    from tessera.cli.workers.reporter import TerminalReporter
    from tessera.swarm.git.repository import Repository
    from tessera.swarm.landing.handler import LandingHandler, define_queue_for
    from tessera.worker import Worker

    if force and push is None:
        raise click.UsageError("--force is about a push: name the remote with --push")
    place = Repository(repository)
    into = into or place.current_branch()
    place.commit_of(into)
    lander = Worker(define_queue_for(store, queue), store, name=worker, listener=TerminalReporter(quiet))
    lander.handles()(
        LandingHandler(place, into, check, partial(click.echo, err=True), push=push, force=force)
    )
    lander.run(**how)
