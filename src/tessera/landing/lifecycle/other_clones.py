"""Detect other clones of the repository that work on the same queues, and share commits with them.

Without `push` under `[landing]` in `swarm.toml`, each clone merges its tasks into its own local branch. The
work then ends up split between the clones.

With a remote, unchecked commits stay there only while another machine may need them. Each finished commit has
a file in the state directory that names its task. The file's directory says whether the commit is on the
remote. A clone cleans up only after itself, because other teams may use the remote.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Sequence
from contextlib import suppress
from enum import Enum, auto
from pathlib import Path
from typing import Final

from tessera.changes.change import Ending
from tessera.core.errors import Forbidden, NotFound, ScopeDenied
from tessera.core.limits import SECOND_US, WORKER_CHARS_MAX
from tessera.core.names import CALL_KIND
from tessera.core.system.disk_writes import write_atomically
from tessera.core.system.identity import host_name
from tessera.core.task_addresses import STARTED_WORKER
from tessera.core.timestamps import instant_us, rfc3339
from tessera.landing.lifecycle import call_branches, team_tasks, workflow_steps
from tessera.library import Tessera
from tessera.repository import blockers
from tessera.repository.config import FILE
from tessera.repository.git.repository import Repository

_HASH_CHARS: Final = 8  # at the end of a worker name that was too long
ACTIVE_US: Final = 3_600 * SECOND_US  # how long a clone counts as a part of the team after its last task
_PRIVATE: Final = "private-work"
_SHARED: Final = "shared-work"


class _Need(Enum):
    """When another machine may need a task's commit."""

    NOW = auto()  # it has yet to land, or other tasks may build on it
    AFTER_RETRY = auto()
    NEVER = auto()


def worker_name(name: str, root: Path) -> str:
    """Append the host name and checkout path to `name`, so that no two teams share a worker name."""
    return _shortened(f"{name}@{host_name(per_boot=True)}:{root}")


def _shortened(full: str) -> str:
    if len(full) <= WORKER_CHARS_MAX:
        return full
    return full[: WORKER_CHARS_MAX - _HASH_CHARS] + hashlib.sha256(full.encode()).hexdigest()[:_HASH_CHARS]


def is_own(worker: str, root: Path) -> bool:
    """Return True if `worker` is the name of a `tessera up` worker for this machine and checkout."""
    return worker == worker_name(worker.partition("@")[0], root)


def holding_leases(store: Tessera, queues: Sequence[str], root: Path) -> set[str]:
    """Return the git clones other than `root` that are running a task from `queues`, as `HOST:PATH`."""
    names = {*queues, *map(team_tasks.queue_for, queues)}
    now = store.counts().as_of
    busy = (
        worker.worker
        for worker in store.workers()
        if any(task.queue in names and task.expires_at > now for task in worker.tasks)
    )
    return foreign(busy, root)


def active_since(store: Tessera, queues: Sequence[str], root: Path, since: str) -> set[str]:
    """Return the git clones other than `root` that claimed or finished a task after `since`.

    Each clone is given as `HOST:PATH`.
    """
    recent = (
        task.worker
        for queue in queues
        for task in store.find_tasks(queue=queue, since=since, sort="changed").tasks
        if task.worker is not None and task.state in ("leased", "done")
    )
    return foreign(recent, root)


def explanation(locations: Iterable[str]) -> str:
    """Build a warning that other clones of this repository are taking tasks from the same queues.

    Without a shared remote, each clone merges its tasks locally and never sees the others' work. `locations`
    names the other clones.
    """
    return (
        f"another clone ({', '.join(sorted(locations))}) is working on the same queues. Without a remote,"
        f' each clone would get only a part of the work. Set push = "origin" under [landing] in the {FILE} of'
        " both clones, or stop one of them with `tessera down`"
    )


def foreign(workers: Iterable[str], root: Path) -> set[str]:
    """Return the clones other than `root` in which `workers` run, as `HOST:PATH`."""
    others = (worker for worker in workers if not is_own(worker, root))
    return {match[2] for match in map(STARTED_WORKER.fullmatch, others) if match}


def offer_commit(repository: Repository, task_id: str, commit: str, *, push: bool) -> None:
    """Record that `commit` belongs to a task, and `push` it if needed now. Raise `GitError` if that fails."""
    if repository.remote is None:
        return
    # Both files exist during a push, so that after a crash the commit is pushed again or deleted.
    for directory in (_PRIVATE, _SHARED) if push else (_PRIVATE,):
        (repository.clone.state / directory).mkdir(exist_ok=True)
        write_atomically(repository.clone.state / directory / commit, task_id.encode())
    if push:
        repository.remote.push_work(commit)
        (repository.clone.state / _PRIVATE / commit).unlink(missing_ok=True)


def is_private(repository: Repository, commit: str) -> bool:
    """Return True if this clone made `commit`, and has not shared it."""
    return (repository.clone.state / _PRIVATE / commit).exists()


def has_other_machines(store: Tessera, repository: Repository, queues: Sequence[str]) -> bool:
    """Return True if another clone works on `queues`, has done so recently, or is blocked on one of them."""
    root = repository.root
    all_queues = [*queues, *map(team_tasks.queue_for, queues)]
    try:
        since = rfc3339(instant_us(store.counts().as_of) - ACTIVE_US)
        asking = (
            each.asked_by or "" for queue in all_queues for each in blockers.open_questions(store, queue)
        )
        return bool(
            holding_leases(store, queues, root)
            or active_since(store, all_queues, root, since)
            or foreign(asking, root)
        )
    except (Forbidden, NotFound, ScopeDenied):  # a key this narrow is for one machine among several
        return True


def reconcile_commits(store: Tessera, repository: Repository, queues: Sequence[str]) -> None:
    """Delete the refs of ended tasks, and push the commits of unfinished ones if another clone has joined."""
    if repository.remote is None:
        return
    shared = _commit_files(repository, _SHARED)
    ended = [path for path, task_id in shared.items() if _need_for(store, task_id) is not _Need.NOW]
    if repository.remote.delete_work([path.name for path in ended]):
        for path in ended:  # a failed task may be retried
            with suppress(FileNotFoundError):
                path.rename(repository.clone.state / _PRIVATE / path.name)
    private = _commit_files(repository, _PRIVATE)
    is_needed = bool(private) and has_other_machines(store, repository, queues)
    for path, task_id in private.items():
        need = _need_for(store, task_id)
        if need is _Need.NOW and is_needed:
            offer_commit(repository, task_id, path.name, push=True)
        elif need is _Need.NEVER:
            path.unlink(missing_ok=True)


def _need_for(store: Tessera, task_id: str) -> _Need:
    found = workflow_steps.newest(store, task_id)
    if found is None or found.change.ending in (Ending.LANDED, Ending.UNCHANGED):
        return _Need.NEVER
    has_workflow = found.task.kind == CALL_KIND or found.change.source
    if has_workflow and call_branches.is_abandoned(store, task_id):
        return _Need.NEVER
    return _Need.AFTER_RETRY if found.task.state in ("dead", "cancelled") else _Need.NOW


def _commit_files(repository: Repository, directory: str) -> dict[Path, str]:
    """Return the file of each commit in `directory`, with the id of the task that it names."""
    task_ids = {}
    for path in (repository.clone.state / directory).glob("[0-9a-f]*"):
        with suppress(FileNotFoundError):
            task_ids[path] = path.read_text()
    return task_ids
