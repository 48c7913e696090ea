"""Watch pull requests for changes, and wake or resume the tasks that they belong to.

Each pull request has a merge task, which rechecks it on a timer. `Watcher` only wakes that task sooner when
something changes.

No merge task visits the pull request of a task that has stopped, so `StoppedTasks` follows those. It closes
one whose task was cancelled or replaced. If a person reopens or merges one, its task continues with a round
that needs no agent.

A merge task is also called a *landing*, and a *round* is a follow-up task for the same work.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Final

import msgspec

from tessera.api.keys import is_admin
from tessera.changes.chains import UNFINISHED, Status
from tessera.changes.names import Cause
from tessera.changes.rounds import Round
from tessera.changes.stored import BRANCH_PREFIX, Awaited, Record
from tessera.core.errors import NotFound
from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.core.timestamps import instant_us
from tessera.landing.dependencies import task_status
from tessera.landing.dependencies.task_status import UserTask
from tessera.landing.lifecycle import origin, pull_request_state, team_tasks
from tessera.landing.lifecycle.commit_message import summary_of
from tessera.landing.lifecycle.pull_request_state import State
from tessera.landing.lifecycle.team_tasks import tasks_in
from tessera.landing.lifecycle.work import returned_in
from tessera.landing.pull_requests import activity, texts
from tessera.landing.pull_requests.reconcile import Do, Situation, TaskState, next_action
from tessera.landing.pull_requests.visit import RESTARTS, WATCHED_SECONDS_MAX
from tessera.library import Tessera
from tessera.queue.models import TaskView
from tessera.repository import blockers
from tessera.repository.forges.model import Forge, ForgeNotFound, PullRequest
from tessera.repository.git.command import GitError, GitKilled
from tessera.repository.git.repository import Repository
from tessera.repository.worker_spec import WorkerSpec

READS_MAX: Final = 20  # of closed pull requests, per poll
_RUNNING: Final = (*UNFINISHED, Status.RETURNED)  # a workflow starts the next round itself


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
        self._landings = [team_tasks.queue_for(queue) for queue in spec.queues]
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
        return _Watched(
            landing.attempts, pull_request_state.read(self._store.handover(landing.task_id).checkpoint)
        )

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
        except (GitError, GitKilled):  # the landings report an unreachable remote
            return None


@dataclass
class _Entry:
    """A pull request that no merge task follows."""

    task: UserTask
    record: Record
    is_current: bool  # False if the task was redone in another pull request
    read_at_us: int = 0  # when to read it again, unless it is open


class StoppedTasks:
    """Keeps stopped tasks and their pull requests in agreement."""

    def __init__(
        self,
        forge: Forge,
        store: Tessera,
        queues: Sequence[str],
        target: str,
        poll_seconds: float,
        say: Callable[[str], object],
        runtime: Runtime,
    ) -> None:
        self._forge = forge
        self._store = store
        self._queues = queues
        self._target = target
        self._poll_seconds = poll_seconds
        self._say = say
        self._runtime = runtime
        self._entries: dict[tuple[str, Status], list[_Entry]] = {}  # by the newest task's id and status
        self._totals: object = None

    def poll(self, by_branch: Mapping[str, PullRequest]) -> None:
        """Act on each stopped task whose pull request is open, as listed in `by_branch`, or merged."""
        self._refresh()
        now_us = self._runtime.now_us()
        reads = 0
        for entry in (entry for entries in reversed(self._entries.values()) for entry in entries):
            listed = by_branch.get(entry.record.branch)
            number = entry.record.number or (listed.number if listed else None)
            with suppress(ForgeNotFound, NotFound):
                if listed and listed.number == number:
                    self._reconcile(entry, listed)
                elif entry.is_current and now_us >= entry.read_at_us and reads < READS_MAX:
                    idle_us = now_us - instant_us(entry.task.last.updated_at)
                    reads = reads + 1
                    pause = activity.pause_seconds(idle_us, self._poll_seconds, WATCHED_SECONDS_MAX)
                    if pull_request := self._read(entry.record):
                        self._reconcile(entry, pull_request)
                    entry.read_at_us = now_us + int(pause * SECOND_US) if pull_request else sys.maxsize

    def _read(self, record: Record) -> PullRequest | None:
        """Return the pull request. Its number is unknown if the response to its creation was lost."""
        if record.number is None:
            return self._forge.find_pull_request(record.branch, self._target)
        return self._forge.pull_request(record.number)

    def _refresh(self) -> None:
        """List the tasks again, if any has been added or has ended."""
        counts = self._store.counts().queues
        queue_counts = filter(
            None, map(counts.get, (*self._queues, *map(team_tasks.queue_for, self._queues)))
        )
        totals = [
            (each.ready + each.leased + each.waiting, each.done, each.dead, each.cancelled)
            for each in queue_counts
        ]
        if totals != self._totals:
            previous = self._entries
            entries: dict[tuple[str, Status], list[_Entry]] = {}
            for task in (task for queue in self._queues for task in task_status.of_queue(self._store, queue)):
                key = task.last.task_id, Status.TO_DO if task.status in _RUNNING else task.status
                entries[key] = previous[key] if key in previous else list(self._entries_of(task))
            self._entries = entries
            self._totals = totals

    def _entries_of(self, task: UserTask) -> Iterator[_Entry]:
        """Yield the pull requests of `task` that no running merge task follows."""
        is_running = task.status in _RUNNING
        is_first = task.last.task_id == task.task_ids[0] == team_tasks.original_id(task.last.task_id)
        if is_first or task.status in (Status.LANDED, Status.UNCHANGED):
            return
        chain = team_tasks.chain_of(self._store, task.task_ids[0])
        if chain is None:
            return
        restarts = (each.created_at for each in chain.tasks if _cause_of(each) in RESTARTS)
        restarted_at = max(restarts, default="")
        inherited = pull_request_state.inherited(chain.tasks[-1])
        by_branch: dict[str, _Entry | None] = (
            {inherited.branch: _Entry(task, inherited, is_current=True)} if inherited else {}
        )
        # Earlier landings do not know of the feedback that the last round has already dealt with.
        last = chain.tasks[-1]
        is_answered = last.state == "done" or _cause_of(last) == Cause.RESUMED
        for landing in chain.landings:
            is_current = landing.created_at >= restarted_at
            if inherited and is_answered and is_current and landing.created_at < last.created_at:
                continue
            saved = pull_request_state.with_history(self._store, landing)
            if saved and (is_current or saved.record.number):
                by_branch[saved.record.branch] = (
                    None if saved.is_merged else _Entry(task, saved.record, is_current)
                )
        yield from (each for each in by_branch.values() if each and not (each.is_current and is_running))

    def _reconcile(self, entry: _Entry, pull_request: PullRequest) -> None:
        forge = self._forge
        last = entry.task.last
        number = pull_request.number
        task: TaskState = "cancelled" if last.state == "cancelled" else "refused"
        comments = []
        was_closed = False
        if task == "cancelled" and pull_request.state == "open":
            # The comment comes before the closing, so the pull request was reopened after Tessera closed it.
            comments = texts.own_comments(forge, forge.comments(number), texts.CANCELLED, last.task_id)
            reopened_at = forge.reopened_at(number) if comments else None
            was_closed = reopened_at is not None and instant_us(reopened_at) >= instant_us(
                comments[0].created_at
            )
        replaced_by = origin.replacement_of(self._store, last.task_id)
        action = next_action(
            Situation(
                task="failed" if last.state == "dead" else task,
                target=pull_request.into,
                pull_request=pull_request,
                replaced_by=replaced_by if entry.is_current else entry.task.task_ids[-1],
                was_closed_for_cancellation=was_closed,
            )
        )
        if action.do is Do.NOTHING or not self._is_still_true(entry, pull_request):
            return
        if action.do is Do.RESUME:
            self._resume(entry, pull_request, [f"c{comment.id}" for comment in comments])
            return
        key = texts.CANCELLED
        text = "The task was cancelled. To continue it, reopen this pull request."
        if action.text:
            key = "replaced"
            text = f"Closed, because {action.text}."
        texts.comment_once(forge, number, key, last.task_id, text)
        forge.close_pull_request(number)
        self._say(f"closed {pull_request.url}: {action.text or 'its task was cancelled'}")

    def _is_still_true(self, entry: _Entry, pull_request: PullRequest) -> bool:
        """Return True unless the task was just retried, or the forge's list was out of date."""
        chain = team_tasks.chain_of(self._store, entry.task.task_ids[0])
        is_same = chain is not None and chain.last.task_id == entry.task.last.task_id
        return is_same and self._forge.pull_request(pull_request.number).state == pull_request.state

    def _resume(self, entry: _Entry, pull_request: PullRequest, handled: list[str]) -> None:
        current = Round.newest(self._store, entry.task.last.task_id)
        if current.last.state == "dead" and _cause_of(current.task) == Cause.RESUMED:
            return  # another round would fail in the same way
        record = msgspec.structs.replace(
            entry.record,
            number=pull_request.number,
            url=pull_request.url,
            purpose="",
            handled=(*entry.record.handled, *handled),
        )
        event = "merged" if pull_request.state == "merged" else "reopened"
        summary = current.returned.get("summary") or summary_of(
            current.output(current.task).get("answer", "")
        )
        work = current.unlanded_work() | {"pull_request": msgspec.to_builtins(record), "summary": summary}
        current.start_next(Cause.RESUMED, f"A person has {event} {pull_request.url}. Change nothing.", work)
        self._say(
            f"continuing: {entry.task.last.title.removeprefix(team_tasks.TITLE_PREFIX)}:"
            f" {record.url} was {event}"
        )


def _cause_of(task: TaskView) -> str | None:
    returned = returned_in(task.brief)
    return returned.cause if returned else None
