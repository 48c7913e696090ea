"""Follow the pull requests that the merge worker no longer visits, because their tasks have stopped.

A pull request is closed if its task was cancelled or replaced. If a person reopens or merges one, its task is
retried, and continues where it stopped. A note on the task records the occasion, so that each counts once.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from tessera.changes import events
from tessera.changes.change import DELIVERED, Ending, Phase
from tessera.changes.lookups import all_changes, find_change, latest_output
from tessera.changes.models import StoredChange
from tessera.changes.stored import Record
from tessera.core.errors import Forbidden, InvalidState, NotFound, ScopeDenied
from tessera.core.limits import PAGE_MAX, SECOND_US
from tessera.core.paging import all_pages
from tessera.core.runtime import Runtime
from tessera.core.timestamps import instant_us
from tessera.landing.lifecycle import origin, pull_request_state, team_tasks
from tessera.landing.lifecycle.work import work_in
from tessera.landing.pull_requests import activity, texts
from tessera.landing.pull_requests.reconcile import Do, Situation, TaskState, next_action
from tessera.landing.pull_requests.visit import RESTARTS, WATCHED_SECONDS_MAX
from tessera.library import Tessera
from tessera.queue.models import QueueCounts
from tessera.repository.forges.model import Forge, ForgeNotFound, PullRequest

READS_MAX: Final = 20  # of closed pull requests, per poll
_MERGED: Final = "merged"
_REOPENED: Final = "reopened"


@dataclass
class _Entry:
    """A pull request that the merge worker does not visit."""

    found: StoredChange
    record: Record
    is_current: bool  # False if the task was redone in another pull request
    read_at_us: int = 0  # when to read it again, unless it is open
    has_warned: bool = False


class StoppedTasks:
    """Keeps stopped tasks and their pull requests in agreement."""

    def __init__(
        self,
        forge: Forge,
        store: Tessera,
        target: str,
        poll_seconds: float,
        say: Callable[[str], object],
        runtime: Runtime,
    ) -> None:
        self._forge = forge
        self._store = store
        self._target = target
        self._poll_seconds = poll_seconds
        self._say = say
        self._runtime = runtime
        self._entries: dict[object, list[_Entry]] = {}  # by the task's id and state
        self._totals: object = None

    def poll(self, counts: Mapping[str, QueueCounts], by_branch: Mapping[str, PullRequest]) -> None:
        """Act on each stopped task whose pull request is open, as listed in `by_branch`, or merged.

        `counts` has the current counts of the team's queues.
        """
        self._refresh(counts)
        now_us = self._runtime.now_us()
        reads = 0
        for entry in (entry for entries in reversed(self._entries.values()) for entry in entries):
            listed = by_branch.get(entry.record.branch)
            number = entry.record.number or (listed.number if listed else None)
            with suppress(ForgeNotFound, NotFound):
                if listed and listed.number == number:
                    self._reconcile(entry, listed)
                elif entry.is_current and now_us >= entry.read_at_us and reads < READS_MAX:
                    idle_us = now_us - instant_us(entry.found.task.updated_at)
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

    def _refresh(self, counts: Mapping[str, QueueCounts]) -> None:
        """List the changes again, if any task has been added or has ended."""
        totals = [
            (each.ready + each.leased + each.waiting, each.done, each.dead, each.cancelled)
            for each in counts.values()
        ]
        if totals == self._totals:
            return
        previous = self._entries
        entries: dict[object, list[_Entry]] = {}
        for listed in (each for queue in counts for each in all_changes(self._store, queue)):
            key = listed.task.task_id, listed.has_ended, listed.change.round
            entries[key] = previous[key] if key in previous else self._entries_of(listed)
        self._entries = entries
        self._totals = totals

    def _entries_of(self, listed: StoredChange) -> list[_Entry]:
        """Return the pull requests of a change that the merge worker does not visit."""
        if listed.change.ending in DELIVERED:
            return []
        record = pull_request_state.record_of(listed)
        state = pull_request_state.of_change(listed)
        is_merged = state is not None and state.is_merged
        entries = []
        if record and listed.has_ended and not is_merged:
            entries.append(_Entry(listed, record, is_current=True))
        for earlier in self._replaced_records(listed):
            if record is None or earlier.branch != record.branch:
                entries.append(_Entry(listed, earlier, is_current=False))
        return entries

    def _replaced_records(self, listed: StoredChange) -> list[Record]:
        """Return the unmerged pull requests of a change's rounds, if a person has had it start over."""
        returned = listed.change.returned
        if returned is None or not any(cause in RESTARTS for cause in returned.causes):
            return []
        found = find_change(self._store, listed.task.task_id) or listed
        by_branch = {state.record.branch: state for state in pull_request_state.all_states(found)}
        return [state.record for state in by_branch.values() if state.record.number and not state.is_merged]

    def _reconcile(self, entry: _Entry, pull_request: PullRequest) -> None:
        forge = self._forge
        task_id = entry.found.task.task_id
        number = pull_request.number
        task = _task_state(entry.found)
        cancellation = self._undone_cancellation(entry, pull_request) if task == "cancelled" else None
        replaced_by: str | None = entry.found.change.change_id
        if entry.is_current:
            replaced_by = origin.replacement_of(self._store, task_id)
        action = next_action(
            Situation(
                task=task,
                target=pull_request.into,
                pull_request=pull_request,
                replaced_by=replaced_by,
                was_closed_for_cancellation=cancellation is not None,
            )
        )
        if action.do is Do.NOTHING or not self._is_still_true(entry, pull_request):
            return
        if action.do is Do.RESUME:
            self._resume(entry, pull_request, cancellation)
            return
        key = texts.CANCELLED
        text = "The task was cancelled. To continue it, reopen this pull request."
        if action.text:
            key = "replaced"
            text = f"Closed, because {action.text}."
        texts.comment_once(forge, number, key, task_id, text)
        forge.close_pull_request(number)
        self._say(f"closed {pull_request.url}: {action.text or 'its task was cancelled'}")

    def _undone_cancellation(self, entry: _Entry, pull_request: PullRequest) -> str | None:
        """Return the key of the comment with which Tessera closed a pull request that is open again."""
        if pull_request.state != "open":
            return None
        forge = self._forge
        task = entry.found.task
        posted = texts.own_comments(forge, forge.comments(pull_request.number), texts.CANCELLED)
        # The upgrade from 0.9 gives a task a new id, so its comment can only be recognized by its time.
        later = [each for each in posted if instant_us(each.created_at) > instant_us(task.updated_at)]
        comments = texts.own_comments(forge, posted, texts.CANCELLED, task.task_id) or later
        reopened_at = forge.reopened_at(pull_request.number) if comments else None
        # The comment comes before the closing, which a crash may have prevented.
        if reopened_at is None or instant_us(reopened_at) < instant_us(comments[0].created_at):
            return None
        return f"c{comments[-1].id}"

    def _is_still_true(self, entry: _Entry, pull_request: PullRequest) -> bool:
        """Return True unless the task was just retried, or the forge's list was out of date."""
        task_id = entry.found.task.task_id
        is_same = self._store.code_change(task_id).task.task_id == task_id
        return is_same and self._forge.pull_request(pull_request.number).state == pull_request.state

    def _resume(self, entry: _Entry, pull_request: PullRequest, cancellation: str | None) -> None:
        store = self._store
        found = entry.found
        task_id = found.task.task_id
        event = _MERGED if pull_request.state == "merged" else _REOPENED
        occasion = cancellation or event
        resumed = resumed_from(store, found.task_ids, occasion)
        if event == _MERGED and resumed - {task_id}:
            return  # another retry would end in the same way
        if task_id not in resumed:
            store.note(f"A person has {event} {pull_request.url}.", task_id, subject=_subject(occasion))
        title = found.title.removeprefix(team_tasks.TITLE_PREFIX)
        if problem := self._retry(found, needs_agent=event == _REOPENED):
            if not entry.has_warned:
                self._say(f"warning: {title}: {pull_request.url} was {event}, but {problem}")
            entry.has_warned = True
        else:
            self._say(f"continuing: {title}: {pull_request.url} was {event}")

    def _retry(self, found: StoredChange, *, needs_agent: bool) -> str:
        """Retry a stopped change. Return why that was not possible, or else an empty string."""
        store = self._store
        task_id = found.task.task_id
        try:
            result = store.requeue_tasks([task_id])
        except (Forbidden, ScopeDenied):
            return f"only an admin key can retry its task: tessera retry {found.change.change_id}"
        if not result.requeued:
            return f"its task cannot be retried: {result.passed_over[task_id]}"
        if found.change.phase is Phase.WORKING and not needs_agent:
            work = work_in(latest_output(store.code_change(task_id)))
            with suppress(InvalidState):  # a workflow's call, or the agent was faster
                store.advance_code_change(result.requeued[task_id], events.Overtaken(work))
        return ""


def resumed_from(store: Tessera, task_ids: Iterable[str], occasion: str) -> set[str]:
    """Return those of the tasks that were retried for `occasion`, such as an undone cancellation's key."""
    resumed = set()
    for task_id in task_ids:
        with suppress(NotFound):
            pages = all_pages(store.notes, task_id=task_id, limit=PAGE_MAX)
            if any(note.subject == _subject(occasion) for page in pages for note in page.notes):
                resumed.add(task_id)
    return resumed


def _subject(occasion: str) -> str:
    return f"pull-request:{occasion}"


def _task_state(found: StoredChange) -> TaskState:
    if found.task.state == "dead":
        return "failed"
    return "refused" if found.change.ending is Ending.REJECTED else "cancelled"
