"""Keep a delegated change from starting until the settings are verified, or while the check cannot run.

A *verification* runs the setup, the hooks and the *check* (the tests) on the target branch. If it finds an
*obstacle*, which would stop every change, the task is *parked* with a question to the user. Settings that
have worked once are not verified again, so the user's later commits delay no agent.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from tessera.changes.assignments import Delivery, Merge
from tessera.core.locations.repository_store import repository_of
from tessera.core.names import TEAM_QUEUE
from tessera.core.retries import retried
from tessera.core.runtime import Runtime
from tessera.core.system.file_lock import locked
from tessera.landing.lifecycle.held_change import change_of
from tessera.library import Tessera
from tessera.queue.models import Lease, Question
from tessera.repository import blockers
from tessera.repository.blockers import Blocked
from tessera.repository.checks.checker import Checker
from tessera.repository.git.checkout import HEADS, Checkout
from tessera.repository.git.command import GitError, GitKilled
from tessera.repository.permissions.rules import ALLOW
from tessera.repository.processes import known_secrets
from tessera.repository.sandbox import allowed_hosts, blocked_hosts
from tessera.repository.sandbox.blocked_hosts import HostsNeeded
from tessera.repository.worker_spec import WorkerSpec
from tessera.repository.workspace.workspaces import Workspaces
from tessera.team.started.records import START_ANYWAY, Records, Verification
from tessera.team.verification.baseline import digest_of
from tessera.team.verification.verifier import Verifier, obstacle_in
from tessera.worker import Context, Park, Release, Stopped
from tessera.worker.attempt import Handler

LOCK_POLL_SECONDS: Final = 0.2
QUESTION_BYTES_MAX: Final = 6_000
RETRY: Final = "retry"
_WAITING: Final = "no agent has started yet, because Tessera first verifies the setup and the check"


@contextmanager
def turn(records: Records, runtime: Runtime, should_stop: Callable[[], bool]) -> Iterator[None]:
    """Context manager that waits until no other verification runs. Raise `Stopped` after `should_stop`."""
    with ExitStack() as stack:
        retried(
            lambda: stack.enter_context(locked(records.verification_lock, busy=Stopped())),
            Stopped,
            gives_up=lambda _: should_stop(),
            pause=lambda: runtime.sleep(LOCK_POLL_SECONDS),
        )
        yield


@dataclass
class VerificationGate:
    """Verifies the settings of one agent worker before it starts a change."""

    spec: WorkerSpec
    workspaces: Workspaces
    say: Callable[[str], object]

    def guard(self, handler: Handler) -> Handler:
        """Wrap an async task handler. Reading tasks, repairs and work in progress pass immediately."""

        async def guarded(lease: Lease, context: Context) -> Any:
            change = change_of(context)
            merge = change.assignment.merge
            # Only `tessera up` has verified the team's own target.
            has_own_target = merge.target and change.assignment.delivery in (Delivery.MERGE, Delivery.FILES)
            is_new = context.handover.checkpoint is None and change.returned is None
            if has_own_target and is_new and self.spec.landing.preflight != "skip":
                outcome = await asyncio.to_thread(self._decide, merge, context)
                if outcome is not None:
                    return outcome
            return await handler(lease, context)

        return guarded

    def _decide(self, merge: Merge, context: Context) -> Park | Release | None:
        team_workspaces = self.workspaces
        committed = replace(merge, is_uncommitted=False)  # unfinished work is expected to fail
        workspaces = Workspaces(
            team_workspaces.repository.toward(committed),
            team_workspaces.settings,
            self.say,
            team_workspaces.sandbox,
        )
        state = team_workspaces.repository.clone.state
        try:
            blocked_hosts.apply_answers(context, state)
            verification = self._verification(workspaces, context)
        except (GitKilled, Stopped):
            return Release(1)
        except (Blocked, GitError, OSError):
            return None  # the handler meets a missing branch or a full disk too, and reports it
        if not verification.holds_changes:
            return None
        if verification.hosts:
            needed = HostsNeeded(verification.hosts, f"then {verification.obstacle}")
            return blocked_hosts.ask(context, needed, state, self.say)
        return _question(verification)

    def _verification(self, workspaces: Workspaces, context: Context) -> Verification:
        repository = workspaces.repository
        location = repository_of(Path(self.spec.repository))
        assert location is not None
        records = Records(location)
        secrets = known_secrets.of_worker(self.spec, repository.runtime)
        verifier = Verifier(
            workspaces, digest_of(self.spec), secrets, self.say, lambda: context.lost or context.stopping
        )
        last = records.verification()
        if last is None or last.settings != verifier.settings or last.holds_changes:
            context.progress(_WAITING)
            context.shows_life(lambda: True)  # each command has its own time limit
            with turn(records, repository.runtime, verifier.should_stop):
                last = _renewed(records.verification(), verifier, context)
                records.save(last)
            context.progress("starting")
        elif (updated := _updated(last, verifier)) != last:
            records.save(updated)
        return last


def _renewed(last: Verification | None, verifier: Verifier, context: Context) -> Verification:
    """Apply the user's answer to the `last` verification, and verify again if its outcome may differ now."""
    repository = verifier.workspaces.repository
    commit = repository.local_target()
    if last and last.settings == verifier.settings:
        answered = [question for question in context.handover.questions if _is_about(question, last.settings)]
        if not last.holds_changes:
            return last
        if any(question.answer == ALLOW for question in answered):
            return replace(last, goes_ahead=True)
        retries = any(
            question.answer == RETRY and question.subject["what"] == str(last.finished_at)
            for question in answered
        )
        known = allowed_hosts.read(repository.clone.state)
        has_new_hosts = not {*known.allowed, *known.refused}.isdisjoint(last.hosts)
        if last.commit == commit and not (retries or has_new_hosts):
            return last
    has_broken_hook = last is not None and last.has_failed_hook  # a stored result says nothing about hooks
    return verifier.run(commit, lambda stored: not (has_broken_hook or obstacle_in(stored)))


def _updated(last: Verification, verifier: Verifier) -> Verification:
    """Follow the target's later results, which landings have stored, without running anything."""
    workspaces = verifier.workspaces
    commit = workspaces.repository.local_target()
    checker = Checker(workspaces.repository, workspaces)
    stored = checker.stored(commit)
    if stored is None or last.has_failed_hook or obstacle_in(stored):
        return last
    checker.note_target(stored)
    current = verifier.of_result(commit, stored)
    return last if (current.findings, current.obstacle) == (last.findings, last.obstacle) else current


def _question(verification: Verification) -> Park:
    details = verification.describe().encode(errors="replace")[:QUESTION_BYTES_MAX].decode(errors="ignore")
    text = (
        f"The check cannot pass on {verification.target}, so only a change that fixes it can land. Start"
        f" changes anyway? `{ALLOW}` starts them. `{RETRY}` verifies again, as a new commit or new settings"
        f" do.\n{details}"
    )
    subject = {
        "action": START_ANYWAY,
        "what": str(verification.finished_at),
        "settings": verification.settings,
        "target": verification.target,
        "commit": verification.commit,
    }
    return Park(text, None, {"enum": [ALLOW, RETRY]}, "permission", subject)


def _is_about(question: Question, settings: str | None = None) -> bool:
    is_ours = question.purpose == "permission" and question.subject.get("action") == START_ANYWAY
    return is_ours and settings in (None, question.subject.get("settings"))


def outdated(store: Tessera, records: Records, settings: str, root: Path) -> Iterator[Question]:
    """Yield the questions of the changes whose settings, target or verification are no longer the same."""
    for question in filter(_is_about, blockers.all_open_questions(store, TEAM_QUEUE)):
        last = records.verification()
        may_start = last is None or (last.settings == settings and not last.holds_changes)
        tip = Checkout(root).git.resolve(HEADS + question.subject["target"])
        if may_start or (question.subject["settings"], question.subject["commit"]) != (settings, tip):
            yield question
