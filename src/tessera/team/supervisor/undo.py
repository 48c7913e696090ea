"""`tessera down --undo`: remove everything that `tessera init` and `tessera up` have added."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path

from tessera.core.errors import InvalidRequest
from tessera.core.locations.store_paths import DEFAULT_STORE
from tessera.core.locations.worktree_owner import TRY_DIRECTORY
from tessera.core.runtime import Runtime
from tessera.landing.dependencies.task_status import UserTask
from tessera.landing.provenance import archive
from tessera.repository import config
from tessera.repository.config import FILE, Workspace
from tessera.repository.git import state_directory
from tessera.repository.git.checkout import CONTROL_DIRECTORY, HEADS, Checkout
from tessera.repository.git.remote import FETCHED_REFS, WORK_REFS
from tessera.repository.git.repository import Repository
from tessera.repository.git.worktrees import CHECK_WORKTREE
from tessera.repository.workspace import try_directories
from tessera.repository.workspace.installation_pool import Pool
from tessera.repository.workspace.workspaces import Workspaces
from tessera.team.supervisor import cleanup, console


def remove_everything(
    checkout: Checkout,
    workspace: Workspace,
    location: str,
    tasks: Iterable[UserTask],
    say: Callable[[str], object],
    runtime: Runtime,
) -> None:
    """Remove `swarm.toml`, the worktrees, Tessera's private clone and merged task branches.

    Unmerged work stays on its branch, and the store at `location` stays too. `say` receives a line for each
    branch or worktree that is kept. If `location` is empty, git continues to ignore the store and its link.
    """
    control = checkout.root / CONTROL_DIRECTORY
    head = checkout.commit_of("HEAD")
    has_worktrees = False
    if state_directory.find(checkout) or any((control / name).exists() for name in ("worktrees", "landing")):
        repository = Repository(checkout, runtime)  # adopts the worktrees of earlier releases
        # Each teardown runs in the sandbox that its worktree has recorded.
        workspaces = Workspaces(repository, workspace, say)
        _remove_worktrees(repository, workspaces)
        _remove_spare_files(workspaces, say)
        repository.clone.import_commit(head)
        cleanup.delete_merged(repository, head)
        for name in (console.LOG, console.OLDER_LOG):
            (repository.clone.state / name).unlink(missing_ok=True)
        has_worktrees = bool(repository.worktrees.all()) or any(
            (area / TRY_DIRECTORY).exists() for area in repository.clone.areas
        )
    if not has_worktrees:
        state_directory.remove(checkout)
    state_directory.remove_tree(control)
    for line in cleanup.report_leftovers(checkout, head, tasks):
        say(line)
    fetched = checkout.git.refs(FETCHED_REFS)
    for ref in fetched:
        checkout.git.run("update-ref", "-d", ref)
    if fetched and checkout.task_branches():
        say(f"kept: any {WORK_REFS}* on the remote, because other machines may still land that work")
    for ref in checkout.git.refs(archive.REF, HEADS + archive.BRANCH):
        say(f"kept: the signed statements about landings, in {ref}. To remove them: git update-ref -d {ref}")
    if Path(location).is_relative_to(checkout.root) and Path(location).exists():
        say(f"kept: the store {location}, with your tasks. Git no longer ignores it")
    for path in (location, str(checkout.root / DEFAULT_STORE)) if location else ():
        checkout.unignore_store(path)
    settings = checkout.root / FILE
    if checkout.git.succeeds("ls-files", "--error-unmatch", FILE):
        say(f"kept: {FILE}, which you have committed. To remove it: git rm {FILE}")
    elif settings.exists():
        say(f"removed {FILE}, which was:\n{settings.read_text(errors='replace')}")
        settings.unlink()


def remove_spare_files(checkout: Checkout, say: Callable[[str], object], runtime: Runtime) -> None:
    """Remove only the pool of installations, and the directories of `tessera try` that have no edits."""
    if state_directory.find(checkout):
        workspace = Workspace()
        with suppress(InvalidRequest):  # without valid settings, there is no teardown
            workspace = config.read(checkout.root / FILE).workspace
        _remove_spare_files(Workspaces(Repository(checkout, runtime), workspace, say), say)


def _remove_spare_files(workspaces: Workspaces, say: Callable[[str], object]) -> None:
    try_directories.remove_all(workspaces, say)
    for area in workspaces.repository.clone.areas:
        Pool(area).clear()


def _remove_worktrees(repository: Repository, workspaces: Workspaces) -> None:
    cleanup.end_orphans(repository)
    for worktree in repository.worktrees.all():
        workspaces.remove(worktree, f"Unfinished: {worktree.name}")
    if check_worktree := repository.worktrees.find(CHECK_WORKTREE):
        workspaces.release(check_worktree)
