"""`tessera try`: find the newest version of a task's change, and prepare a directory that has it.

A `Round` is the task's latest pass by an agent, with its earlier ones. The newest version may be a commit
that has *landed* (been merged), finished work, or the files of an agent that is still working.
"""

from __future__ import annotations

import os
import tempfile
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final, NamedTuple

from msgspec import structs

from tessera.changes.calls import call_in
from tessera.changes.reviews.verdicts import COMMIT_CHARS_SHOWN
from tessera.changes.rounds import UNFINISHED, Round
from tessera.core.errors import InvalidState
from tessera.core.locations.repository_store import repository_of
from tessera.core.runtime import Runtime
from tessera.landing.dependencies import earlier_work
from tessera.landing.lifecycle import agent_checkpoint
from tessera.landing.lifecycle.work import work_in
from tessera.queue.models import TaskView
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

_DATE: Final = "2000-01-01T00:00:00Z"  # so that the same files give the same commit


class _Version(NamedTuple):
    commit: str
    description: str


def prepare(
    current: Round, directory: Path, runtime: Runtime, say: Callable[[str], object]
) -> try_directories.Prepared:
    """Prepare a directory with the change of a task of the repository that contains `directory`.

    Raise `InvalidState` if it has none.
    """
    if call_in(current.task.brief).is_read_only:
        raise InvalidState(f"{current.original_id} only reads, so it has no change to try")
    workspaces = _workspaces(current, directory, runtime, say)
    repository = workspaces.repository
    os.chdir(repository.root)  # the current directory may be the one that is replaced
    try:
        version = _newest_version(current, repository)
        say(f"Preparing {version.description} ({version.commit[:COMMIT_CHARS_SHOWN]}).")
        repository.clone.refresh()
        first = (*current.earlier, current.task)[0]  # a retry has another id
        prepared = try_directories.prepare(workspaces, first.task_id, version.commit, say)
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


def _settings(current: Round, directory: Path) -> tuple[Path, config.TeamConfig | None]:
    """Return a task's checkout and settings. A lead's task has those that the user has agreed to."""
    location = repository_of(directory)
    if location and call_in(current.task.brief).has_lead and Records(location).consent():
        consent, settings, _ = agreed_settings.approved(Records(location))
        return Path(consent.root), settings
    root = root_of(directory) or (location and root_of(location.main))
    if root is None:
        raise InvalidState(f"no agents have worked here: run this in the repository of {current.original_id}")
    return root, config.read(root / config.FILE) if (root / config.FILE).exists() else None


def _workspaces(
    current: Round, directory: Path, runtime: Runtime, say: Callable[[str], object]
) -> Workspaces:
    root, settings = _settings(current, directory)
    repository = Repository(root, runtime, settings.landing if settings else None, say)
    # Without a command to run, no sandbox is needed.
    if settings is None or not (settings.workspace.commands or settings.workspace.teardown):
        return Workspaces(repository, settings.workspace if settings else config.Workspace(), say)
    # Code that was written in a sandbox is set up in one, even if `swarm.toml` now turns it off.
    sandbox = structs.replace(
        settings.sandbox, enabled=settings.sandbox.enabled or repository.clone.is_sandboxed
    )
    return Workspaces(repository, settings.workspace, say, Sandbox.open(sandbox, say))


def _newest_version(current: Round, repository: Repository) -> _Version:
    """Return the last commit of a task's work, after copying it to the private clone."""
    if current.is_taken_over and (tip := repository.checkout.git.resolve(HEADS + current.returned["branch"])):
        repository.obtain(tip)
        return _Version(tip, "the branch that you have taken over")
    for task in (current.last, current.task, *reversed(current.earlier)):
        output = current.output(task)
        if output.get("landed") and repository.obtain(output["landed"]):
            return _Version(output["landed"], f"the change as it landed in {output['into']}")
        if work := work_in(output):
            if not repository.obtain(work.commit):
                raise InvalidState(earlier_work.missing(repository, work))
            return _Version(work.commit, "the agent's finished change")
        if task.state != "done" and (commit := _unfinished_work(current, task, repository)):
            state = "so far" if task.state in UNFINISHED else "as it was left"
            return _Version(commit, f"the agent's unfinished work {state}")
    raise InvalidState(
        f"{current.original_id} has no change to try: no agent has changed a file for it, or its branch is"
        f" not in {repository.root}. To see its state: tessera status"
    )


def _unfinished_work(current: Round, task: TaskView, repository: Repository) -> str | None:
    """Return a commit with the files of the last attempt that has changed any."""
    saved = agent_checkpoint.read(current.checkpoint(task))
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
    for tip in reversed(repository.branches.of_task(name_of(task.task_id)).values()):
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
