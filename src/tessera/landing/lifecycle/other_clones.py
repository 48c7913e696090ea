"""Detect other clones of the repository that work on the same queues.

Without `push` under `[landing]` in `swarm.toml`, each clone merges its tasks into its own local branch. The
work then ends up split between the clones.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final

from tessera.changes.names import STARTED_WORKER
from tessera.core.limits import WORKER_CHARS_MAX
from tessera.core.system.host_name import host_name
from tessera.landing.lifecycle import tasks as landing_tasks
from tessera.library import Tessera
from tessera.repository.config import FILE

_HASH_CHARS: Final = 8  # at the end of a worker name that was too long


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
    names = {*queues, *map(landing_tasks.queue_for, queues)}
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
    return {found[2] for found in map(STARTED_WORKER.fullmatch, others) if found}
