"""`tessera land`: a merge queue for the branches that agents have finished.

To land a branch is to merge it into the target branch once its check passes. `options.takes_store` passes the
command the open `store`.
"""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import click

from tessera.cli.common import options

if TYPE_CHECKING:
    from tessera.library import Tessera


@click.command()
@options.queue
@click.option("--check", metavar="COMMAND", help="Must pass on the merged result, such as 'make test'.")
@click.option("--into", metavar="BRANCH", help="The target branch.  [default: current]")
@click.option(
    "--repository",
    metavar="DIR",
    default=".",
    show_default=True,
    type=click.Path(exists=True, file_okay=False, path_type=Path),
    help="The git repository.",
)
@options.team_config
@options.sandbox
@options.keep_settings
@click.option("--push", metavar="REMOTE", help="Land on this remote's branch, then update the local branch.")
@click.option("--force", is_flag=True, help="Push even if you have rewritten the local branch.")
@options.worker
@click.option("--once", is_flag=True, help="Wait for one branch, land it and exit.")
@click.option("--drain", is_flag=True, help="Exit when no branch is left to land.")
@click.option("--quiet", is_flag=True, help="Do not report branches that land.")
@options.takes_store
def land(
    store: Tessera,
    queue: str,
    worker: str,
    check: str | None,
    into: str | None,
    repository: Path,
    config: str | None,
    sandbox: bool | None,
    keep_settings: bool,
    push: str | None,
    force: bool,
    once: bool,
    drain: bool,
    quiet: bool,
) -> None:
    """Check and merge the branches that agents have finished.

    This is a lower-level form of `tessera up`, which runs it for you.

    Ready branches are merged in a separate worktree. If the --check command passes there, the target branch
    is fast-forwarded to the result. A branch that conflicts or fails the check returns to an agent, with an
    explanation of the problem. The agent continues from the branch. Nothing is
    pushed without --push. Without a check, each branch waits for your approval; if there are no tests, pass
    --check true.

    If the target branch is checked out, its files are updated too. Your uncommitted changes are never
    overwritten: the merge waits until you commit or stash them. Flags override the settings from --config.

    \b
    Example:
      tessera work fixes --agent claude --land &
      tessera land fixes --worker lander --check "make test"
    """
    from tessera.cli.workers import worker_spec
    from tessera.cli.workers.reporter import TerminalReporter, warn
    from tessera.repository.worker_spec import WorkerSpec
    from tessera.team.supervisor import lander

    spec = WorkerSpec(worker, str(repository.absolute()), (queue,), poll_seconds=1, drains=drain)
    try:
        spec = worker_spec.with_settings(
            spec, config, sandbox, keep=keep_settings, check=check, into=into, push=push, force=force
        )
    except ValueError:
        raise click.UsageError("--force needs a remote: name the remote with --push") from None
    runtime = options.awake_runtime()
    with lander.polling(spec, store, warn, runtime) as forge:
        runner = lander.create_worker(
            spec, store, warn, runtime, TerminalReporter(quiet), once=once, quiet=quiet, forge=forge
        )
        runner.run(once=once, drain=drain)
