"""Remember the target branch of each queue between runs of `tessera up`.

Without `into`, the target is the checked-out branch. A restart on another branch would then land unfinished
work there, and might push that branch. `tessera up` refuses to start instead.
"""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from typing import Final

import msgspec

from tessera.core.errors import InvalidRequest
from tessera.core.system.atomic_write import atomic_write
from tessera.landing.lifecycle import tasks as landing_tasks
from tessera.landing.lifecycle.listing import read_title, tasks_in
from tessera.library import Tessera
from tessera.repository.config import FILE
from tessera.repository.git.checkout import HEADS, TAKE_OVER_PREFIX
from tessera.repository.git.repository import Repository

_TARGETS_FILE: Final = "targets.json"  # in the state directory


class _Run(msgspec.Struct, frozen=True):
    """The last run of `tessera up` on a queue."""

    target: str
    stopped_at: str | None  # by the store's clock; None while it runs, and after a crash


def record_target(repository: Repository, queues: Sequence[str], stopped_at: str | None = None) -> None:
    """Record that the tasks in `queues` are meant for the current target, unless added after `stopped_at`."""
    runs = _read_targets(repository) | dict.fromkeys(queues, _Run(repository.target, stopped_at))
    with atomic_write(repository.clone.state / _TARGETS_FILE) as file:
        file.write(msgspec.json.encode(runs))


def require_same_target(store: Tessera, repository: Repository, queues: Sequence[str]) -> None:
    """Raise `InvalidRequest` if `into` is not set, and unfinished work is meant for another branch."""
    target = repository.target
    git = repository.checkout.git
    if target.startswith(TAKE_OVER_PREFIX):
        raise InvalidRequest(
            f"no agent was started, because work would land in {target}, which you have taken over. Switch"
            f" back to the target branch, or set `into` under [landing] in {FILE}"
        )
    for queue, run in () if repository.landing.into else _read_targets(repository).items():
        if queue not in queues or run.target == target or not (task_id := _unfinished(store, queue, run)):
            continue
        exists = git.resolve(HEADS + run.target) is not None
        reflog = git.text("log", "--walk-reflogs", "--format=%gs", HEADS + target, "--")
        if not exists and f"renamed {HEADS}{run.target} to " in reflog:
            continue
        back = f"run `git switch {shlex.quote(run.target)}`" if exists else "restore that branch"
        raise InvalidRequest(
            f"no agent was started, because {target} is checked out, but unfinished work is meant for"
            f' {run.target}, such as "{read_title(store, task_id)}". To continue it there, {back}.'
            f' To land it in {target} instead, set into = "{target}" under [landing] in {FILE}'
        )


def _unfinished(store: Tessera, queue: str, run: _Run) -> str | None:
    """Return the id of a task or landing that `run` left unfinished, or that was retried since."""
    for name in (queue, landing_tasks.queue_for(queue)):
        for state in ("leased", "ready", "waiting"):
            for task in tasks_in(store, name, state):
                if run.stopped_at is None or task.created_at <= run.stopped_at or task.requeued_from:
                    return task.task_id
    return None


def _read_targets(repository: Repository) -> dict[str, _Run]:
    try:
        return msgspec.json.decode(
            (repository.clone.state / _TARGETS_FILE).read_bytes(), type=dict[str, _Run]
        )
    except (FileNotFoundError, msgspec.DecodeError):
        return {}
