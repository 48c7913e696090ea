"""Commands with which a person redoes or takes over a coding agent's task.

`options.takes_team_store` passes each command the open `store`.
"""

from __future__ import annotations

import os
from pathlib import Path

import click

from tessera.changes import steering
from tessera.changes.lookups import newest_change
from tessera.cli.common import options
from tessera.core.errors import Forbidden
from tessera.core.names import TEAM_QUEUE
from tessera.core.system.identity import user_name
from tessera.library import Tessera


def start_advice(store: Tessera, task_id: str) -> str:
    """Return a sentence on starting a task's agents, or "" if they start automatically."""
    return "" if store.task(task_id).queue == TEAM_QUEUE else " If no agents are running: tessera up"


def person() -> str:
    """Return the name of the person who runs the command. Raise `Forbidden` if an agent runs it."""
    if "TESSERA_TASK_ID" in os.environ:
        raise Forbidden(
            "only a person can do this, but TESSERA_TASK_ID is set. An agent can use `tessera notes add`"
        )
    return user_name()


@click.command()
@options.task
@click.argument("comment", type=options.TEXT)
@options.takes_team_store
def redo(store: Tessera, task_id: str, comment: str) -> None:
    """Have an agent do a finished task again, with your comment.

    This is a lower-level form of `tessera retry TASK -m COMMENT`.

    If the work has not landed, the agent continues from its branch. Otherwise it starts from the target
    branch. To undo landed work, run `git revert` first.

    COMMENT may be @FILE, or - for standard input.

    \b
    Example:
      tessera redo do-3f9c2a61b07e "I reverted this: it must not change the public API."
    """
    new_id = steering.redo(store, task_id, comment, person())
    click.echo(f"Queued again as {new_id}.{start_advice(store, new_id)}")


@click.command("take-over")
@options.task
@click.option("--done", is_flag=True, help="Return the branch to the merge queue.")
@options.takes_team_store
def take_over(store: Tessera, task_id: str, done: bool) -> None:
    """Stop a task's agent, and finish its branch yourself.

    You get a new branch with the agent's work, including uncommitted files. Your checkout is not changed, and
    dependent tasks keep waiting. Commit to the branch, and run the command again with --done: the branch then
    passes the same check and review as an agent's. To give it back to an agent instead, run
    `tessera retry TASK -m COMMENT`.

    \b
    Example:
      tessera take-over do-3f9c2a61b07e
      tessera take-over do-3f9c2a61b07e --done
    """
    from tessera.core.runtime import real_runtime
    from tessera.repository import config
    from tessera.repository.git.repository import Repository
    from tessera.repository.roots import root_of
    from tessera.team.take_over import hand_back, start_take_over

    name = person()
    found = newest_change(store, task_id)
    root = root_of(Path.cwd()) or Path.cwd()
    file = root / config.FILE
    repository = Repository(
        root, real_runtime(), config.read(file).landing if file.exists() else None, click.echo
    )
    if done:
        branch = hand_back(store, found, repository, name)
        click.echo(f"Returned {branch} to the merge queue. If no agents are running: tessera up")
    else:
        task_id, branch = start_take_over(store, found, repository)
        click.echo(
            f"The task is yours. To work on it: git switch {branch}\n"
            f"When you have committed and switched back: tessera take-over {task_id} --done"
        )


@click.command("try")
@options.task
@options.takes_team_store
def try_(store: Tessera, task_id: str) -> None:
    """Prepare a directory in which you can run a task's change.

    The command prints only the path. The directory has the newest version of the change, whether that waits,
    has failed or has landed. The `setup` command installs its dependencies in the sandbox, but what you run
    there is not sandboxed. If the setup fails, you still get the path, and the exit code is 1.

    Run the command again to get a later version. A directory is removed after 7 days, but never one with
    your edits, new files or commits. Those do not become part of the change.

    \b
    Example:
      tessera try do-3f9c2a61b07e
    """
    from tessera.core.errors import InvalidState
    from tessera.core.runtime import real_runtime
    from tessera.team import trying

    person()  # raises if an agent runs this command
    try:
        found = newest_change(store, task_id)
    except InvalidState:
        raise InvalidState(f"{task_id} is not a coding agent's task, so it has no change to try") from None
    prepared = trying.prepare(
        store, found, Path.cwd(), real_runtime(), lambda line: click.echo(line, err=True)
    )
    click.echo(prepared.path)
    if prepared.failure:
        raise click.ClickException(f"the dependencies may be missing, because {prepared.failure}")
