"""Watch open pull requests for changes.

Each pull request has a merge task, which rechecks it on a timer. The watcher only wakes that task sooner when
something changes. The pull requests of tasks that have stopped are left to `stopped`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

from tessera.api.admin_check import is_admin
from tessera.changes.stored import BRANCH_PREFIX
from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.landing.lifecycle import pull_request_state as state
from tessera.landing.lifecycle import tasks
from tessera.landing.lifecycle.listing import tasks_in
from tessera.landing.lifecycle.pull_request_state import Awaited, State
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

    attempts: int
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
        self._landings = [tasks.queue_for(queue) for queue in spec.queues]
        self._watched: dict[str, _Watched] = {}  # by the landing's id
        self._stopped = StoppedTasks(
            forge, store, spec.queues, spec.landing.into or "", self._poll_seconds, say, runtime
        )

    def poll(self) -> list[PullRequest]:
        """Poll the open pull requests once, and return those of Tessera.

        If a pull request has changed, wake the task that is waiting to merge it. May raise
        `ForgeError` and the store's errors.
        """
        ready = [task for queue in self._landings for task in tasks_in(self._store, queue, "ready")]
        self._watched = {task.task_id: self._watch(task) for task in ready if task.not_before}
        listed = self._forge.open_pull_requests()
        by_branch = {each.branch: each for each in listed if each.branch.startswith(BRANCH_PREFIX)}
        if self._may_wake:
            self._wake(by_branch)
        self._stopped.poll(by_branch)
        return [*by_branch.values()]

    @cached_property
    def _may_wake(self) -> bool:
        return is_admin(self._store)

    @cached_property
    def _repository(self) -> Repository:
        return Repository(
            Path(self._spec.repository), self._runtime, self._spec.landing, self._say, self._spec.forge
        )

    def _watch(self, landing: TaskView) -> _Watched:
        known = self._watched.get(landing.task_id)
        if known is not None and known.attempts == landing.attempts:
            return known
        return _Watched(landing.attempts, state.read(self._store.handover(landing.task_id).checkpoint))

    def _wake(self, by_branch: Mapping[str, PullRequest]) -> None:
        waiting = [(key, each, each.state) for key, each in self._watched.items() if each.state]
        if not waiting:
            return
        tip = self._fetch_target()
        unanswered = {
            question.question_id
            for queue in self._landings
            for question in blockers.all_open_questions(self._store, queue)
        }
        for task_id, watched, saved in waiting:
            pull_request = by_branch.get(saved.record.branch)
            if saved.waiting_for not in (None, Awaited.FORGE, Awaited.ISSUE) and (
                pull_request is None
                or (saved.question_id is not None and saved.question_id not in unanswered)
                or self._has_activity(watched, saved, pull_request)
                or self._has_new_conflict(watched, saved, tip)
            ):
                self._store.edit_tasks([task_id], delay_seconds=0)
                watched.state = None  # until its next lease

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
            return clone.git.merges_cleanly(tip, saved.record.head) == saved.has_conflict
        except (GitError, GitKilled):
            return True

    def _fetch_target(self) -> str | None:
        remote = self._repository.remote
        try:
            return remote.fetch(self._repository.target) if remote else None
        except (GitError, GitKilled):  # the landings report an unreachable remote
            return None
