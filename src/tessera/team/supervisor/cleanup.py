"""Clean up after processes and tasks that have ended, or after the whole team for `tessera down --undo`.

Branches and worktrees with unmerged changes are kept and reported. Work has *landed* once it is merged into
the target branch. A `UserTask` is a change, with its status.
"""

from __future__ import annotations

import os
import shlex
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from tessera.changes.assignments import UNLANDED_DAYS
from tessera.changes.git_history.landed import FETCHED_REFS
from tessera.changes.state import Status
from tessera.core.errors import Forbidden, InvalidRequest, NotFound, ScopeDenied, TesseraError
from tessera.core.limits import PAGE_MAX
from tessera.core.locations.git_layout import TRY_DIRECTORY
from tessera.core.locations.store_paths import DEFAULT_STORE
from tessera.core.runtime import Runtime
from tessera.core.states import JOB_ENDED
from tessera.core.system.temporary_directories import sweep
from tessera.landing.dependencies.task_status import UserTask
from tessera.landing.lifecycle import call_branches
from tessera.landing.provenance import archive
from tessera.library import Tessera
from tessera.repository import config
from tessera.repository.checks.checker import Checker
from tessera.repository.config import FILE, Workspace
from tessera.repository.git import state_directory
from tessera.repository.git.checkout import CONTROL_DIRECTORY, HEADS, Checkout
from tessera.repository.git.command import GitError
from tessera.repository.git.remote import WORK_REFS
from tessera.repository.git.repository import Repository
from tessera.repository.git.worktree import CHECK_WORKTREE, Worktree
from tessera.repository.git.worktrees import name_of
from tessera.repository.processes import strays
from tessera.repository.workspace import installations, try_directories
from tessera.repository.workspace.build_directories import KeptBuilds
from tessera.repository.workspace.installations import Pool
from tessera.repository.workspace.workspaces import SCRATCH_PREFIX, Workspaces
from tessera.team.agents.live import listing
from tessera.team.supervisor import console
from tessera.team.supervisor.advice import LINES_MAX
from tessera.wake.processes import started

_LIST_BRANCHES: Final = "git branch --list 'tessera/*' 'tessera-agents/*'"
_OBSOLETE: Final = {
    Status.LANDED: "interrupted or failed attempts at tasks that have landed",
    Status.REPLACED: "earlier tasks that were started over",
}


def end_orphans(repository: Repository) -> None:
    """Terminate the processes and delete the temporary directories of workers that were killed."""
    for area in repository.clone.areas:
        strays.end_of_dead_owners(area, repository.runtime)
    strays.end_of_dead_owners(repository.root / CONTROL_DIRECTORY, repository.runtime)  # of earlier releases
    sweep(SCRATCH_PREFIX)


def remove_unused(store: Tessera, repository: Repository, workspaces: Workspaces) -> None:
    """Clean up orphaned processes, stale locks, and the worktrees and branches that nothing needs.

    A worktree's changes are committed to its branch before the worktree is removed.
    """
    end_orphans(repository)
    repository.remove_stale_locks()
    repository.worktrees.remove_incomplete()
    worktrees = repository.worktrees.all()  # before the sessions, so that a new session is never missed
    live = {listing.WORKTREE + entry.name for entry in listing.entries(repository.root)}
    for worktree in worktrees:
        # A worktree that is damaged or belongs to another store stays, and `report_leftovers` lists it.
        with suppress(NotFound, Forbidden, GitError):
            if _is_unused(store, repository, worktree, live):
                workspaces.remove(worktree, f"Unfinished: {worktree.name}")
    try_directories.remove_unused(workspaces)
    # No task waits for this. If the process exits first, a later one deletes the rest.
    arguments = installations.all_areas(), repository.runtime.now_us()
    threading.Thread(target=_trim, args=arguments, daemon=True).start()
    with suppress(Forbidden, GitError, ScopeDenied):
        call_branches.delete_abandoned(store, repository)


def _trim(areas: list[Path], now_us: int) -> None:
    for area in areas:
        Pool(area).trim(now_us)
        KeptBuilds(area).trim(now_us)


def _is_unused(store: Tessera, repository: Repository, worktree: Worktree, live: set[str]) -> bool:
    if task_id := repository.worktrees.task_of(worktree):
        return store.task(task_id).state in ("done", "dead", "cancelled")
    kind, pid, *_ = *worktree.name.split("."), ""  # a temporary worktree is named KIND.PID
    if (
        kind in ("models", "opened", "plan", "probe", "review") and pid.isdigit()
    ):  # it lasts as long as that process
        return started(int(pid)) is None
    return worktree.name.startswith(listing.WORKTREE) and worktree.name not in live


def release_leases(store: Tessera, has_exited: Callable[[str], bool]) -> None:
    """Release the tasks of killed workers, so that they restart immediately and no failure is counted.

    `has_exited(name)` must return True if the worker with that name is no longer running.
    """
    for worker in store.workers():
        for held in worker.tasks if has_exited(worker.worker) else ():
            with suppress(TesseraError):  # the lease has just expired or been cancelled
                task = store.task(held.task_id)
                if task.worker != worker.worker:
                    continue
                for job in store.jobs(task.task_id, limit=PAGE_MAX).jobs:
                    if job.status not in JOB_ENDED:
                        store.update_job(job.job_id, "incomplete")
                store.release(task.task_id, task.fencing_token)


def delete_merged(repository: Repository, target: str) -> None:
    """Delete the task branches that are merged into `target`. Call this only while no agent is running."""
    for branch in repository.checkout.task_branches(f"--merged={target}"):
        repository.branches.delete(branch, if_part_of=target)


def delete_landed(repository: Repository, tasks: Iterable[UserTask]) -> None:
    """Delete the local branches of those `tasks` that the store reports as merged.

    Unlike `delete_merged`, this also finds squashed or rebased branches, which git does not see as merged.
    """
    landed = _by_branch_name(task for task in tasks if task.status is Status.LANDED)
    for branch in repository.checkout.task_branches():
        task = landed.get(_task_part(branch))
        if task and task.change.work:
            repository.branches.delete(branch, if_part_of=task.change.work.commit)


def report_leftovers(
    checkout: Checkout, target: str, tasks: Iterable[UserTask] = (), *, with_pull_requests: bool = True
) -> Iterator[str]:
    """Yield report lines about task branches not merged into `target`, and about leftover worktrees.

    If a task has an open pull request, that pull request is listed instead of the task's branches.
    """
    by_name = _by_branch_name(tasks)
    unmerged = checkout.task_branches(f"--no-merged={target}")
    owners = {branch: task for branch in sorted(unmerged) if (task := by_name.get(_task_part(branch)))}
    for status, what in _OBSOLETE.items():
        if obsolete := [branch for branch, task in owners.items() if task.status is status]:
            advice = f"To delete them: {shlex.join(['git', 'branch', '-D', *obsolete])}"
            if len(obsolete) > LINES_MAX:
                advice = f"To list all of the agents' branches: {_LIST_BRANCHES}"
            yield f"branches of {what}: {len(obsolete):,}. {advice}"
    returned = [branch for branch, task in owners.items() if _is_kept_for_workflow(task)]
    if returned:
        yield f"branches kept until {UNLANDED_DAYS} days after their workflows end: {len(returned):,}"
    if with_pull_requests:
        urls = list(dict.fromkeys(task.pull_request.url for task in owners.values() if task.pull_request))
        yield from (f"not merged: the pull request {url}" for url in urls[:LINES_MAX])
        if len(urls) > LINES_MAX:
            yield f"other pull requests that are not merged: {len(urls) - LINES_MAX:,}"
    for branch, task in owners.items():
        if task.status in _OBSOLETE or branch in returned or task.pull_request:
            del unmerged[branch]
    failed = {name for name, task in by_name.items() if task.status in (Status.FAILED, Status.REJECTED)}
    yield from _unmerged_branches(checkout, target, unmerged, failed)
    yield from _kept_worktrees(checkout)


def _is_kept_for_workflow(task: UserTask) -> bool:
    return task.status is Status.KEPT and task.origin.change.assignment.keeps_branch


def _unmerged_branches(
    checkout: Checkout, target: str, branches: Mapping[str, str], failed: set[str]
) -> Iterator[str]:
    """Yield a report line for each unmerged branch, with its size and a `git diff` command.

    The lines never suggest `git merge`, because that would bypass the commit hooks and the merge queue's
    tests.
    """
    by_commit = {commit: branch for branch, commit in branches.items()}
    if 1 < len(by_commit) <= PAGE_MAX:  # omit branches that are part of another one
        tips = checkout.git.text("merge-base", "--independent", *by_commit).split()
        by_commit = {commit: by_commit[commit] for commit in tips}
    for branch, commit in sorted((branch, commit) for commit, branch in by_commit.items())[:LINES_MAX]:
        size = "no common history"
        with suppress(GitError):
            base = checkout.git.text("merge-base", target, commit)
            size = checkout.git.text("diff-tree", "-r", "--shortstat", base, commit).strip() or "no change"
        command = shlex.join(["git", "diff", f"{target[:12]}...{branch}"])
        whose = " of a failed task" if _task_part(branch) in failed else ""
        yield f"not merged: the branch {branch}{whose} ({size}). To see its changes: {command}"
    more = len(branches) - min(len(by_commit), LINES_MAX)
    if more > 0:
        yield f"other branches that are not merged: {more:,}. To list them: {_LIST_BRANCHES}"


def _kept_worktrees(checkout: Checkout) -> Iterator[str]:
    parents = (*state_directory.areas(state_directory.find(checkout)), checkout.root / CONTROL_DIRECTORY)
    paths = sorted(path for parent in parents for path in parent.glob("worktrees/*"))
    paths = [path for path in paths if path.name != CHECK_WORKTREE and not path.is_symlink()]
    for path in paths[:LINES_MAX]:
        command = shlex.join(["git", "-C", str(path), "status"])
        yield f"kept: the worktree {path.name} ({_size(path) / 1e6:.1f} MB). To see its changes: {command}"
    if len(paths) > LINES_MAX:
        yield f"kept: {len(paths) - LINES_MAX:,} more worktrees in {paths[-1].parent}"


def _by_branch_name(tasks: Iterable[UserTask]) -> dict[str, UserTask]:
    return {name_of(task_id): task for task in tasks for task_id in task.task_ids}


def _task_part(branch: str) -> str:
    """Return TASK for a branch named `tessera/TASK/ATTEMPT`."""
    return branch.split("/")[1]


def _size(directory: Path) -> int:
    total = 0
    for parent, _, names in os.walk(directory):
        for name in names:
            with suppress(OSError):
                total += Path(parent, name).lstat().st_size
    return total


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
        delete_merged(repository, head)
        for name in (console.LOG, console.OLDER_LOG):
            (repository.clone.state / name).unlink(missing_ok=True)
        has_worktrees = bool(repository.worktrees.all()) or any(
            (area / TRY_DIRECTORY).exists() for area in repository.clone.areas
        )
    if not has_worktrees:
        state_directory.remove(checkout)
    state_directory.remove_tree(control)
    for line in report_leftovers(checkout, head, tasks):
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
    """Remove the kept installations and builds, and the directories of `tessera try` without edits."""
    if state_directory.find(checkout):
        workspace = Workspace()
        with suppress(InvalidRequest):  # without valid settings, there is no teardown
            workspace = config.read(checkout.root / FILE).workspace
        _remove_spare_files(Workspaces(Repository(checkout, runtime), workspace, say), say)


def _remove_spare_files(workspaces: Workspaces, say: Callable[[str], object]) -> None:
    try_directories.remove_all(workspaces, say)
    for area in workspaces.repository.clone.areas:
        Pool(area).clear()
        KeptBuilds(area).clear()
    Checker(workspaces.repository, workspaces).discard_prepared()


def _remove_worktrees(repository: Repository, workspaces: Workspaces) -> None:
    end_orphans(repository)
    for worktree in repository.worktrees.all():
        workspaces.remove(worktree, f"Unfinished: {worktree.name}")
    if check_worktree := repository.worktrees.find(CHECK_WORKTREE):
        workspaces.release(check_worktree)
