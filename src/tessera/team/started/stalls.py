"""Explain why the tasks of started agents make no progress, to the lead, `tessera status` and the web UI.

*Started* agents are those that the supervisor process runs for a *lead*, the agent that delegates tasks.
Each reason is derived from the repository's files and the disk at the time of asking. It therefore needs no
running process and no writable store, and disappears with its cause.

Why: docs/decisions/team.md#a-stall-is-derived-not-stored
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import suppress
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from tessera.changes.lookups import all_changes
from tessera.changes.problems import Kind, kind_of
from tessera.core.errors import TesseraError, Unavailable
from tessera.core.limits import PAGE_MAX
from tessera.core.locations import checkout_update, repository_store, store_paths
from tessera.core.names import TEAM_QUEUE
from tessera.core.paging import all_items
from tessera.core.redaction import redact
from tessera.core.task_addresses import recipient_of, team_of
from tessera.monitoring.attention import Finding
from tessera.team.started.records import ANY, TEAM_COMMAND, Consent, Records, team_id

if TYPE_CHECKING:
    from tessera.library import Tessera
    from tessera.models import SentTask, TaskView

FREE_BYTES_MIN: Final = 1 << 20  # a disk with less counts as full, as failed writes leave a few blocks free
_NOT_RUNNING: Final = "The supervisor that runs the agents has exited. To restart it, run `tessera team`."
_NOT_SERVED: Final = (
    "The running agents do not include a task's recipient. If `tessera up` is running, restart it."
    " Otherwise give the task to another agent, or cancel it."
)


class Stall(NamedTuple):
    """Why work makes no progress, and what the user can do about it."""

    reason: str
    command: str = ""
    question_id: str = ""  # set if the reason is an open question


class Situation:
    """The state of a repository's started agents at one moment. Each part is read when it is first needed."""

    def __init__(self, records: Records) -> None:
        self._records = records
        self._report = records.supervisor()

    @cached_property
    def checkout(self) -> Stall | None:
        """An interrupted update of the user's checkout, which matters even if no task is left."""
        reason = checkout_update.incomplete(self._records.repository.state)
        return Stall(reason) if reason else None

    @cached_property
    def disk(self) -> Stall | None:
        """A full disk among those that hold the repository, its store and the agents' files."""
        repository = self._records.repository
        store = repository_store.recorded(repository) or ""
        places: list[str | Path] = [repository.main, repository.state]
        places += [Path(store).parent] if store and store_paths.is_file(store) else []
        places += self._report.directories if self._report else []
        full = next(filter(_is_full, places), None)
        return Stall(f"The disk that holds {full} is full. Free some space.") if full else None

    @property
    def notice(self) -> str:
        """The edits of `swarm.toml` that the running agents ignore, or ""."""
        return self._report.notice if self._report and self._is_running else ""

    def of(self, task: SentTask | TaskView) -> Stall | None:
        """Return the one reason why an unfinished task is stalled, or None if none is known."""
        if stall := self.disk or self._refusal or (bool(task.route) and self.checkout):
            return stall
        report = self._report
        if task.state not in ("ready", "leased"):
            return None  # it waits for a decision, which restarts the supervisor
        if not (report and self._is_running):
            return Stall((report and report.problem) or _NOT_RUNNING, TEAM_COMMAND)
        if report.trouble:
            return Stall(report.trouble)
        consent = self._records.consent()
        recipient = task.route or (address_of(task.labels, consent) if consent else "")
        reason = task.state == "ready" and report.obstacles and report.obstacles.get(recipient, _NOT_SERVED)
        return Stall(redact(reason), question_id=report.questions.get(recipient, "")) if reason else None

    def explain(self, error: Unavailable) -> Unavailable:
        """Add to a store's error the reasons that its readers would otherwise have been given."""
        has_moved = not self._records.repository.state.parent.exists()
        stalls = (self.disk, self._refusal if has_moved else None, self.checkout)
        reasons = [stall.reason for stall in stalls if stall]
        return Unavailable("\n".join([error.detail, *reasons]), definite=error.definite) if reasons else error

    def findings(self, store: Tessera) -> list[Finding]:
        """Return each stall once, as `status` and the web UI list it. They list the questions themselves."""
        self.withdraw_advice(store)
        stalls = dict.fromkeys([self.checkout, *map(self.of, unfinished(self._records, store))])
        findings = [
            Finding("stalled", stall.reason, stall.command)
            for stall in stalls
            if stall and not stall.question_id
        ]
        return [*findings, Finding("settings", self.notice, TEAM_COMMAND)] if self.notice else findings

    def withdraw_advice(self, store: Tessera) -> bool:
        """While an update is incomplete, withdraw the requests to commit. Return True if there were any."""
        if self.checkout is None:
            return False
        own_task_ids = {task.task_id for task in unfinished(self._records, store)}
        outdated = [
            question
            for question in all_items(store.questions, open=True, limit=PAGE_MAX)
            if kind_of(question) is Kind.CHECKOUT and self.checkout.reason not in question.question
            if question.task_id in own_task_ids
            or (question.asked_by or "").endswith(f":{self._records.repository.root}")
        ]
        for question in outdated:
            with suppress(TesseraError):  # the key may not, or the disk is full
                store.answer(question.question_id, None, withdraw=True)
        return bool(outdated)

    @cached_property
    def _refusal(self) -> Stall | None:
        reason = self._records.refusal()
        return Stall(reason, TEAM_COMMAND) if reason else None

    @cached_property
    def _is_running(self) -> bool:
        return bool(self._report and self._report.process.is_running())


def address_of(labels: object, consent: Consent) -> str:
    """Return the address of the agents that take a task of the team's queue. By default, any of them does."""
    return recipient_of(labels) or consent.address(ANY)


def is_teams(labels: object, team: str) -> bool:
    """Return True if the team with this id takes a task of the team's queue, which others may share."""
    recipient = recipient_of(labels)
    return recipient is None or team_of(recipient) == team


def unfinished(records: Records, store: Tessera) -> Iterator[TaskView]:
    """Yield the repository's unfinished tasks."""
    counts = store.counts().queues.get(TEAM_QUEUE)
    if counts is None or not (counts.ready or counts.leased or counts.waiting):
        return
    consent = records.consent()
    tasks = (found.task for found in all_changes(store, TEAM_QUEUE, unfinished=True))
    if consent:
        yield from (task for task in tasks if is_teams(task.labels, consent.team))
    else:  # the user's own queue may have the same name
        team = team_id(records.repository.main)
        yield from (task for task in tasks if team_of(recipient_of(task.labels) or "") == team)


def _is_full(directory: str | Path) -> bool:
    try:
        disk = os.statvfs(directory)
    except OSError:
        return False
    blocks = disk.f_bfree if os.geteuid() == 0 else disk.f_bavail
    # Some file systems report no size, or no number of inodes.
    has_no_space = disk.f_blocks > 0 and blocks * disk.f_frsize < FREE_BYTES_MIN
    return has_no_space or (disk.f_files > 0 and disk.f_ffree == 0)
