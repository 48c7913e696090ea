"""Watch pull requests for changes, and wake or resume the tasks that they belong to.

The merge worker rechecks each pull request on a timer. `Watcher` only wakes the task sooner when something
changes. `StoppedTasks` follows the pull requests of tasks that have stopped.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

from tessera.api.keys import is_admin
from tessera.changes.stored import BRANCH_PREFIX, Awaited
from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.landing.lifecycle import pull_request_state, team_tasks
from tessera.landing.lifecycle.pull_request_state import State
from tessera.landing.pull_requests import activity
from tessera.landing.pull_requests.stopped import StoppedTasks
from tessera.library import Tessera
from tessera.queue.models import TaskView
from tessera.repository import blockers
from tessera.repository.forges.model import Forge, ForgeNotFound, PullRequest
from tessera.repository.git.command import GitError, GitKilled
from tessera.repository.git.repository import Repository
from tessera.repository.worker_spec import WorkerSpec


@dataclass
class _Watched:
    """What the watcher remembers about one pull request between polls."""

    task: TaskView
    state: State | None
    updated_at: str = ""  # of the pull request, when its activity was last read
    read_at_us: int = 0  # when to read it again
    tip: str | None = None  # the target's commit that was last tested for conflicts


class Watcher:
    """Polls open pull requests. When one changes, wakes the task that is waiting to merge it."""

    def __init__(
        self, forge: Forge, store: Tessera, spec: WorkerSpec, say: Callable[[str], object], runtime: Runtime
    ) -> None:
        assert spec.forge is not None
        self._forge = forge
        self._store = store
        self._spec = spec
        self._poll_seconds = spec.forge.poll_seconds
        self._say = say
        self._runtime = runtime
        self._queues = [*spec.queues, *map(team_tasks.queue_for, spec.queues)]
        self._watched: dict[str, _Watched] = {}  # by the task's id
        self._stopped = StoppedTasks(forge, store, spec.landing.into or "", self._poll_seconds, say, runtime)

    def poll(self) -> list[PullRequest]:
        """Poll the open pull requests once, and return those of Tessera.

        If a pull request has changed, wake the task that is waiting to merge it. May raise
        `ForgeError` and the store's errors.
        """
        all_counts = self._store.counts().queues
        counts = {queue: all_counts[queue] for queue in self._queues if queue in all_counts}
        self._watched = {
            task.task_id: self._watch(task, state)
            for queue in counts
            if counts[queue].ready
            for task, state in pull_request_state.waiting(self._store, queue)
        }
        listed = self._forge.open_pull_requests()
        by_branch = {each.branch: each for each in listed if each.branch.startswith(BRANCH_PREFIX)}
        if self._may_wake:
            self._wake(by_branch)
        self._stopped.poll(counts, by_branch)
        return [*by_branch.values()]

    @cached_property
    def _may_wake(self) -> bool:
        return is_admin(self._store)

    @cached_property
    def _repository(self) -> Repository:
        return Repository(
            Path(self._spec.repository), self._runtime, self._spec.landing, self._say, self._spec.forge
        )

    def _watch(self, task: TaskView, state: State) -> _Watched:
        known = self._watched.get(task.task_id)
        return known if known and known.task.attempts == task.attempts else _Watched(task, state)

    def _wake(self, by_branch: Mapping[str, PullRequest]) -> None:
        waiting = [(key, each, each.state) for key, each in self._watched.items() if each.state]
        if not waiting:
            return
        tip = self._fetch_target()
        unanswered = {
            question.question_id
            for queue in {watched.task.queue for _, watched, saved in waiting if saved.question_id}
            for question in blockers.all_open_questions(self._store, queue)
        }
        for task_id, watched, saved in waiting:
            pull_request = by_branch.get(saved.record.branch)
            if saved.waiting_for not in (Awaited.FORGE, Awaited.ISSUE) and (
                pull_request is None
                or (saved.question_id is not None and saved.question_id not in unanswered)
                or self._has_activity(watched, saved, pull_request)
                or self._has_new_conflict(watched, saved, tip)
            ):
                self._store.edit_tasks([task_id], delay_seconds=0)
                watched.state = None  # do not wake it again until it has run

    def _has_activity(self, watched: _Watched, saved: State, pull_request: PullRequest) -> bool:
        """Return True if the pull request's commits, CI, comments or reviews differ from `saved`.

        To save requests, this may return False without asking the forge if `updated_at` is unchanged. That
        shortcut is allowed only for a limited time, because `updated_at` ignores CI and has one-second
        resolution.
        """
        if pull_request.head != saved.record.head:
            return True
        now_us = self._runtime.now_us()
        if pull_request.updated_at == watched.updated_at and now_us < watched.read_at_us:
            return False
        try:
            fingerprint = activity.read(self._forge, pull_request, saved).fingerprint
        except ForgeNotFound:
            return True
        pause = activity.pause_seconds(now_us - saved.changed_at, self._poll_seconds)
        watched.updated_at = pull_request.updated_at
        watched.read_at_us = now_us + int((pause - self._poll_seconds) * SECOND_US)
        return fingerprint != saved.fingerprint

    def _has_new_conflict(self, watched: _Watched, saved: State, tip: str | None) -> bool:
        """Return True if the pull request's conflict status may have changed with the new target `tip`."""
        if tip is None or tip in (watched.tip, saved.tip) or saved.record.head is None:
            return False
        watched.tip = tip
        clone = self._repository.clone
        try:
            if not clone.import_commit(saved.record.head) and self._repository.remote is not None:
                self._repository.remote.fetch(saved.record.branch)
            has_conflict = not clone.git.merges_cleanly(tip, saved.record.head)
            return has_conflict != saved.has_conflict
        except (GitError, GitKilled):
            return True

    def _fetch_target(self) -> str | None:
        remote = self._repository.remote
        try:
            return remote.fetch(self._repository.target) if remote else None
        except (GitError, GitKilled):  # the visits report an unreachable remote
            return None
