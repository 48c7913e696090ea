"""`tessera init`, `up`, `down` and `open`: agents on a repository, from one file."""

from __future__ import annotations

import os
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import click

from tessera.cli.common import options

if TYPE_CHECKING:
    from tessera.library import Tessera


@click.command()
@click.option(
    "--agent",
    "agents",
    multiple=True,
    metavar="PROGRAM",
    help="Repeatable.  [default: claude, codex and opencode, as far as installed]",
)
@click.option(
    "--count",
    type=click.IntRange(1, 100),
    default=2,
    show_default=True,
    metavar="N",
    help="How many agents of each program.",
)
@click.option(
    "--check",
    metavar="COMMAND",
    help="Must pass before a branch lands.  [default: how the repository's tests run]",
)
@click.option("--live", is_flag=True, help="Sessions in terminals that you can sit down at.")
def init(agents: tuple[str, ...], count: int, check: str | None, live: bool) -> None:
    """Write `swarm.toml`, which says which agents work on this repository.

    A repository without a commit gets an empty one, for agents to begin from. A file that is there is kept.

    \b
    Example:
      tessera init
      tessera init --agent claude --count 4 --check "make test"
    """
    import shutil

    from tessera.core.errors import InvalidRequest
    from tessera.swarm import config as swarm_file
    from tessera.swarm.git.repository import Repository

    repository = Repository(Path.cwd(), begin=True)
    path = repository.root / swarm_file.FILE
    if path.exists():
        raise InvalidRequest(f"{path} is there already: edit it, or remove it first")
    found = agents or [name for name in ("claude", "codex", "opencode") if shutil.which(name)]
    if not found:
        raise InvalidRequest("no agent program is installed here that Tessera knows: name one with --agent")
    for agent in found:
        if not any(map(shutil.which, agent.split()[:1])):
            click.echo(f"warning: {agent} is not installed, or not in the PATH", err=True)
    check = check or swarm_file.command_for_tests(repository.root)
    path.write_text(swarm_file.written(found, count, check, live=live))
    click.echo(f"{path}: {', '.join(found)}, {count} of each. Branches land after: {check or 'no check'}")
    click.echo("Next: tessera up TASKS.txt   (one task to a line)")


@click.command()
@click.argument("tasks", required=False, type=click.Path(exists=True, dir_okay=False, path_type=Path))
@click.option("--drain", is_flag=True, help="End when all has landed. Exit code 1 if a task has died.")
@click.option("--unit", is_flag=True, help="Start nothing: print a unit by which systemd runs this.")
@click.option("--launchd", is_flag=True, help="The same for launchd: put it into ~/Library/LaunchAgents.")
@options.takes_url
def up(url: str, tasks: Path | None, drain: bool, unit: bool, launchd: bool) -> None:
    """Start the agents that `swarm.toml` names, and keep them running.

    They run until Ctrl-C or `tessera down`.

    TASKS is a list of tasks: one to a line, or the items of lists in Markdown, each with what is indented
    below it. They begin in that order. The same words are never done twice. A line may end with what no other
    task may use meanwhile, and with an effect class: alone=path:src effect=write-repo. More tasks come by
    `tessera enqueue`.

    Makes the store and the queues if they are missing. A process that ends is started again, with growing
    pauses. When the agents end, their tasks are given back; their conversations go on after the next `up`.

    \b
    Example:
      tessera up TASKS.txt --drain
      tessera up
    """
    import tessera
    from tessera.core.errors import InvalidRequest
    from tessera.core.runtime import real_runtime
    from tessera.core.store_urls import is_service
    from tessera.swarm import config as swarm_file
    from tessera.swarm import task_lists
    from tessera.swarm.git.repository import Repository
    from tessera.swarm.supervisor import processes as supervisor
    from tessera.swarm.supervisor import units
    from tessera.swarm.supervisor import up as swarm_up

    if is_service(url):
        raise InvalidRequest("name the store's file or database: `tessera up` starts the service itself")
    repository, say = Repository(Path.cwd()), partial(click.echo, err=True)
    swarm = swarm_file.read(repository.root / swarm_file.FILE)
    listed = [] if tasks is None else task_lists.read(tasks, swarm.queues[0])
    swarm_up.refuse_tasks_for_nobody(listed, swarm)
    place = _place(url)
    if unit:
        programs = [one.runs.split()[0] for one in swarm.agents for _ in range(one.count)]
        click.echo(units.systemd(repository, place, programs, os.environ), nl=False)
        return
    if launchd:
        click.echo(units.launchd(repository, place, os.environ), nl=False)
        return
    swarm_up.refuse_missing_programs(swarm, say)
    repository.ignore(place)
    with (
        supervisor.Signals() as signals,
        supervisor.only_one(repository.folder(supervisor.LOCK)),
        tessera.open(url) as store,
    ):
        env = {**os.environ, "TESSERA_STORE": place}
        running = swarm_up.RunningSwarm(swarm, repository, store, env, say, real_runtime())
        if tasks is not None:
            for task in listed:  # the tasks of a batch would be equally old, and begin in any order
                store.enqueue(task)
            say(f"tasks from {tasks}: {len(listed)}, on the queue {swarm.queues[0]}")
            for left in task_lists.not_listed(store, swarm.queues[0], listed):
                say(f"still to do, but not in this list: {left.title} (tessera cancel {left.task_id} WHY)")
        say("tessera top   shows who does what, and what agents ask you")
        if not running.run(signals, drain=drain) and drain:
            raise click.exceptions.Exit(1)


def _place(url: str) -> str:
    """The store's URL for processes that work in other folders."""
    return url if "://" in url else str(Path(url).absolute())


@click.command()
@click.option("--finish", is_flag=True, help="Let them finish the tasks at hand first, and land these.")
@click.option(
    "--undo", is_flag=True, help="Remove `swarm.toml` and whatever else `init` and `up` have set here."
)
@options.takes_url
def down(url: str, finish: bool, undo: bool) -> None:
    """End the agents of this repository.

    Waits until their tasks are given back. What an agent has written and said is kept for the next `up`.
    Then it lists what has not landed, also if no agents were up.

    With --undo the repository is as before, but for the commits. Branches that are not merged stay, and so
    does the store with its tasks.

    \b
    Example:
      tessera down
      tessera down --undo
    """
    import signal
    from contextlib import suppress

    from tessera.core.errors import InvalidRequest
    from tessera.swarm import config as swarm_file
    from tessera.swarm.git.repository import Repository
    from tessera.swarm.supervisor import leftovers, pages_key
    from tessera.swarm.supervisor import processes as supervisor
    from tessera.swarm.supervisor.undo import clear

    repository = Repository(Path.cwd())
    if finish:
        click.echo("waiting for the tasks at hand: `tessera top` shows them, `tessera down` ends them now")
    was_up = supervisor.end(
        repository.folder(supervisor.LOCK), supervisor.FINISH if finish else signal.SIGTERM
    )
    click.echo("the agents have ended" if was_up else "no agents were up")
    if undo:
        if repository.folder(pages_key.FILE).exists():
            with options.opened(url, None, makes=False) as store:
                pages_key.revoke_all(store, repository)
        clear(repository, _place(url), click.echo)
        return
    into = "HEAD"
    with suppress(InvalidRequest):  # agents can be ended whatever has become of the file
        into = repository.commit_of(swarm_file.read(repository.root / swarm_file.FILE).landing.into or into)
    for line in leftovers.report(repository, into):
        click.echo(line)


@click.command()
@click.argument("name", metavar="SESSION_OR_TASK")
@options.takes_swarm_store
def open(store: Tessera, name: str) -> None:
    """Sit down at a live session, or open the conversation of a task's agent.

    F12 leaves a live session, which goes on. Of any other agent you get a copy of the conversation, in the
    agent's own program: what you say there does not reach the task, but what you change in the worktree of an
    unfinished task does.

    \b
    Example:
      tessera open claude-1
      tessera open do-3f9c2a61b07e
    """
    from tessera.swarm.open_session import root_of, sit_down

    sit_down(store, root_of(Path.cwd()), name)
