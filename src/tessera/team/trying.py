"""`tessera try`: find the newest version of a task's change, and prepare a directory that has it.

The newest version may be a commit that has *landed* (been merged), finished work, or the files of an agent
that is still working.
"""

from __future__ import annotations

import os
import tempfile
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, Final, NamedTuple

from msgspec import structs

from tessera.changes.change import Phase
from tessera.changes.lookups import find_change
from tessera.changes.models import StoredChange
from tessera.changes.reviews.verdicts import COMMIT_CHARS_SHOWN
from tessera.core.errors import InvalidState
from tessera.core.locations.repository_store import repository_of
from tessera.core.names import TEAM_QUEUE
from tessera.core.runtime import Runtime
from tessera.landing.dependencies import earlier_work
from tessera.landing.lifecycle import agent_checkpoint
from tessera.landing.lifecycle.work import work_in
from tessera.library import Tessera
from tessera.repository import config
from tessera.repository.git.checkout import HEADS
from tessera.repository.git.command import GitError, joined
from tessera.repository.git.repository import Repository
from tessera.repository.git.worktree import Worktree
from tessera.repository.git.worktrees import name_of
from tessera.repository.roots import root_of
from tessera.repository.sandbox.sandbox import Sandbox
from tessera.repository.workspace import try_directories
from tessera.repository.workspace.workspaces import Workspaces
from tessera.team.setup import agreed_settings
from tessera.team.started.records import Records
from tessera.team.take_over import taken_over

_DATE: Final = "2000-01-01T00:00:00Z"  # so that the same files give the same commit


class _Version(NamedTuple):
    commit: str
    description: str


def prepare(
    store: Tessera, found: StoredChange, directory: Path, runtime: Runtime, say: Callable[[str], object]
) -> try_directories.Prepared:
    """Prepare a directory with the change of a task of the repository that contains `directory`.

    Raise `InvalidState` if it has none.
    """
    if found.change.assignment.is_read_only:
        raise InvalidState(f"{found.change.change_id} only reads, so it has no change to try")
    workspaces = _workspaces(found, directory, runtime, say)
    repository = workspaces.repository
    os.chdir(repository.root)  # the current directory may be the one that is replaced
    try:
        changes = [*_with_earlier(store, found)]
        version = _newest_version(changes, repository)
        say(f"Preparing {version.description} ({version.commit[:COMMIT_CHARS_SHOWN]}).")
        repository.clone.refresh()
        first = changes[-1].change  # its follow-ups use the same directory
        prepared = try_directories.prepare(workspaces, first.change_id, version.commit, say)
    except (GitError, OSError) as error:
        raise InvalidState(repository.explain_worktree_error(error)) from error
    try_directories.remove_unused(workspaces)
    if not workspaces.settings.commands:
        say(f"No dependencies were installed, because {config.FILE} has no `setup` under [workspace].")
    if (prepared.path / ".venv/bin/activate").exists():
        say("To use its Python environment: . .venv/bin/activate")
        if (active := os.environ.get("VIRTUAL_ENV")) and Path(active) != prepared.path / ".venv":
            say(f"Until you do, commands come from {active}, which may run your checkout's code instead.")
    say("What you run there is not sandboxed: the agent's code has your permissions.")
    return prepared


def _settings(found: StoredChange, directory: Path) -> tuple[Path, config.TeamConfig | None]:
    """Return a task's checkout and settings. The started agents have those that the user has agreed to."""
    location = repository_of(directory)
    if location and found.task.queue == TEAM_QUEUE and Records(location).consent():
        consent, settings, _ = agreed_settings.approved(Records(location))
        return Path(consent.root), settings
    root = root_of(directory) or (location and root_of(location.main))
    if root is None:
        raise InvalidState(
            f"no agents have worked here: run this in the repository of {found.change.change_id}"
        )
    return root, config.read(root / config.FILE) if (root / config.FILE).exists() else None


def _workspaces(
    found: StoredChange, directory: Path, runtime: Runtime, say: Callable[[str], object]
) -> Workspaces:
    root, settings = _settings(found, directory)
    repository = Repository(root, runtime, settings.landing if settings else None, say)
    # Without a command to run, no sandbox is needed.
    if settings is None or not (settings.workspace.commands or settings.workspace.teardown):
        return Workspaces(repository, settings.workspace if settings else config.Workspace(), say)
    # Code that was written in a sandbox is set up in one, even if `swarm.toml` now turns it off.
    sandbox = structs.replace(
        settings.sandbox, enabled=settings.sandbox.enabled or repository.clone.is_sandboxed
    )
    return Workspaces(repository, settings.workspace, say, Sandbox.open(sandbox, say))


def _with_earlier(store: Tessera, found: StoredChange | None) -> Iterator[StoredChange]:
    """Yield a change, and then those that it follows up."""
    while found:
        yield found
        found = find_change(store, found.change.follows) if found.change.follows else None


def _newest_version(changes: list[StoredChange], repository: Repository) -> _Version:
    """Return the last commit of a change or of those before it, after copying it to the private clone."""
    for found in changes:
        if version := _version_of(found, repository):
            return version
    raise InvalidState(
        f"{changes[0].change.change_id} has no change to try: no agent has changed a file for it, or its"
        f" branch is not in {repository.root}. To see its state: tessera status"
    )


def _version_of(found: StoredChange, repository: Repository) -> _Version | None:
    change = found.change
    taken = taken_over(found)
    if taken and (tip := repository.checkout.git.resolve(HEADS + taken.branch)):
        repository.obtain(tip)
        return _Version(tip, "the branch that you have taken over")
    if change.landed and repository.obtain(change.landed.landed):
        return _Version(change.landed.landed, f"the change as it landed in {change.landed.into}")
    running = found.checkpoint if change.phase is Phase.WORKING and found.task.state != "done" else None
    earlier = [(work_in(each.output), None if each.output else each.agent) for each in reversed(found.rounds)]
    for work, checkpoint in [(change.work, running), *earlier]:
        if work:
            if not repository.obtain(work.commit):
                raise InvalidState(earlier_work.missing(repository, work))
            return _Version(work.commit, "the agent's finished change")
        if commit := _unfinished_work(found, checkpoint, repository):
            state = "so far" if checkpoint is running and not found.has_ended else "as it was left"
            return _Version(commit, f"the agent's unfinished work {state}")
    return None


def _unfinished_work(found: StoredChange, checkpoint: Any, repository: Repository) -> str | None:
    """Return a commit with the files of the last attempt that has changed any."""
    saved = agent_checkpoint.read(checkpoint)
    if saved is None:
        return None
    task_branch = saved.worktree
    worktree = repository.worktrees.find(Path(task_branch.path).name)
    if (
        worktree
        and repository.worktrees.branch_of(worktree) == task_branch.branch
        and not worktree.is_empty()
    ):
        with suppress(GitError):  # its worker has just removed it
            if commit := _commit_files(worktree, task_branch.base):
                return commit
    tips = [tip for each in found.task_ids for tip in repository.branches.of_task(name_of(each)).values()]
    for tip in reversed(tips):
        if repository.obtain(tip) and not repository.clone.git.is_ancestor(tip, task_branch.base):
            return tip
    return None


def _commit_files(worktree: Worktree, base: str) -> str | None:
    """Commit a worktree's files without touching its index or branch. Return None if they equal `base`."""
    with tempfile.TemporaryDirectory() as scratch:
        dates = dict.fromkeys(("GIT_AUTHOR_DATE", "GIT_COMMITTER_DATE"), _DATE)
        env = {**worktree.git.env, **dates, "GIT_INDEX_FILE": os.path.join(scratch, "index")}
        git = replace(worktree.git, env=env, synchronize=lambda: None)
        git.run("read-tree", base)
        names = git.fields("ls-files", "-z", "--cached", "--others", "--exclude-standard")
        large = worktree.size_limit.exceeded_by_files(git, names)
        pathspecs = joined([".", *(f":(exclude,literal){name}" for name in large)])
        git.run("add", "--all", "--pathspec-from-file=-", "--pathspec-file-nul", stdin=pathspecs)
        tree = git.text("write-tree")
        if tree == git.text("rev-parse", f"{base}^{{tree}}"):
            return None
        return git.text("commit-tree", "--no-gpg-sign", "-p", base, "-m", "Unfinished work", tree)
