"""The merge queue: check waiting branches together, and bisect when the check fails.

Each waiting branch, a `Candidate`, has its own thread. One thread at a time merges a batch of branches and
runs the *check* (the project's test command), while the other threads wait for their results. `schedule`
chooses each batch. A batch that also passes the *gates*, which look for weakened tests, *lands*: the target
branch moves to it. The queue is kept only in memory: after a crash, the target's history shows what landed.

A change is sent back if another has taken the number of a migration that it adds. Such files merge without a
conflict, but the migration tool then refuses them, or applies them in any order.

Why: docs/decisions/coding-agents.md#the-merge-queue
"""

from __future__ import annotations

import posixpath
import re
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from functools import cache
from typing import Final

import msgspec

from tessera.changes.change import Cause
from tessera.changes.problems import Kind
from tessera.changes.stored import Advance, Checked, Landed
from tessera.core.errors import RateLimited, TesseraError, Unavailable
from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.landing.lifecycle import team_tasks
from tessera.landing.lifecycle.outcomes import NeedsChanges, Outcome, Postponed, Redundant
from tessera.landing.merging import (
    branch_check,
    check_gaps,
    destinations,
    gating,
    merged_bases,
    rival_attempts,
)
from tessera.landing.merging.approvals import hold_for_approval, hold_git_programs
from tessera.landing.merging.branch_check import BranchCheck
from tessera.landing.merging.candidate import Candidate
from tessera.landing.merging.destinations import Base, Destination, TargetWatch
from tessera.landing.merging.merge_commits import History, message_of
from tessera.landing.merging.pipeline import Hold, Stage
from tessera.landing.merging.schedule import Action, Schedule
from tessera.landing.merging.ticks import Ticks
from tessera.landing.merging.turns import Turns
from tessera.repository import blockers
from tessera.repository.blockers import Blocked
from tessera.repository.checks.checker import Checker
from tessera.repository.checks.results import CheckFailure, CheckResult
from tessera.repository.git import provenance, trees
from tessera.repository.git.command import Git, GitError, GitKilled
from tessera.repository.git.repository import Repository
from tessera.repository.message_levels import Detail
from tessera.repository.processes.launcher import never
from tessera.repository.sandbox.blocked_hosts import HostsNeeded
from tessera.worker import Failed, Stopped

WAKE_SECONDS: Final = 0.2  # how soon a waiting thread notices its result
STORE_RETRY_SECONDS: Final = 1.0
MERGES_KEPT_MAX: Final = 1_000
# Such as `0002_a.py`, `V1.2__a.sql`, or the directory in `20240101_a/migration.sql`.
_NUMBERED: Final = re.compile(r"([a-z]|version)?(\d+(?:[._-]\d+)*)[_.-]\D", re.IGNORECASE)
_MIGRATION: Final = re.compile(r"migrat|alembic|drizzle|flyway|liquibase|evolutions|\.sql$", re.IGNORECASE)
_PARENT: Final = re.compile(r"""^down_revision\b[^=\n]*= *["'](\w+)""", re.MULTILINE)
_Position = tuple[str, object]  # a directory, and a place in its sequence


@dataclass
class _Batch:
    """Branches that are merged one after another onto the target branch, to be checked together."""

    base: Base
    tips: dict[Candidate, str]  # the commit after each branch was added
    started: float
    removed: frozenset[str] = frozenset()  # see `Candidate.removed_files`
    agreed: frozenset[str] = frozenset()  # see `team_tasks.replaceable_files`
    result: CheckResult | None = None  # of its check, once that has passed

    @property
    def tip(self) -> str:
        return next(reversed(self.tips.values()))


class MergeQueue:
    """Merges branches in batches, and moves the target branch only to commits that pass the check."""

    def __init__(
        self,
        repository: Repository,
        checker: Checker,
        destination: Destination,
        turns: Turns,
        hold: Hold,
        say: Callable[[str], object],
        runtime: Runtime,
        last_stage: Stage,
    ) -> None:
        self._repository = repository
        self._checker = checker
        self._destination = destination
        self._history = History(repository, say)
        self._ticks = Ticks(repository, self._history, say)
        self._watch = TargetWatch(repository, say, runtime)
        self._turns = turns
        self._hold = hold
        self._last_stage = last_stage  # between the check and the merge
        self._say = say
        self._runtime = runtime
        self._stepping = threading.Lock()
        self._results: dict[Candidate, Outcome | Exception | None] = {}  # None while waiting
        self._schedule = Schedule[CheckFailure]()
        self._retries: set[str | None] = {None}  # the times at which the user has asked to check again
        self._merged: dict[tuple[str, str, str], str] = {}  # by the previous tip, the commit and its message
        self._unticked: set[Candidate] = set()  # landed, but not yet ticked in their Markdown plan
        self._suspects: set[Candidate] = set()  # the gates must judge each of these alone

    def land(self, candidate: Candidate) -> Outcome:
        """Add a branch to the merge queue, and block until its outcome is decided."""
        self._destination.refresh()
        self._results[candidate] = None
        try:
            result = self._wait(candidate)
        finally:
            del self._results[candidate]
            self._suspects.discard(candidate)
        if isinstance(result, Exception):
            raise result
        return result

    def fails_early(
        self, candidate: Candidate, is_cancelled: Callable[[], bool], is_too_late: Callable[[], bool]
    ) -> bool:
        """Check a branch that is not in the queue yet, once the queue is idle. Return True if it fails.

        This decides nothing. It gives way to any branch that arrives, which is about to outdate its result.
        """

        def should_stop() -> bool:
            return is_cancelled() or candidate.is_withdrawn or bool(self._waiting())

        while self._repository.landing.tests and not is_too_late():
            if should_stop():
                self._runtime.sleep(WAKE_SECONDS)
            elif self._stepping.acquire(timeout=WAKE_SECONDS):
                try:
                    return self._fails_alone(candidate, should_stop)
                except Stopped:
                    continue
                except (Blocked, Failed, GitError, HostsNeeded, TesseraError):
                    break  # the queue meets the same problem, and reports it
                finally:
                    self._stepping.release()
        return False

    def _fails_alone(self, candidate: Candidate, should_stop: Callable[[], bool]) -> bool:
        with self._turns.checking(should_stop):
            base = self._destination.base()
            merged = self._add(_Batch(base, {}, self._now()), base.commit, candidate)
            if not isinstance(merged, str):
                return False
            with self._checking([candidate], base, should_stop) as check:
                return gating.fails_in_advance(check, self._ticks.add(base.commit, merged, candidate))

    def _wait(self, candidate: Candidate) -> Outcome | Exception:
        """Take turns at running the queue until there is a result for `candidate`."""
        candidate.context.progress("waiting in the merge queue")
        while (result := self._results[candidate]) is None:
            candidate.context.check()
            if self._stepping.acquire(timeout=WAKE_SECONDS):
                try:
                    if self._results[candidate] is None:
                        self._step()
                finally:
                    self._stepping.release()
        return result

    def _waiting(self) -> list[Candidate]:
        """Return the waiting branches, in the order in which they were claimed, and then submitted."""
        waiting = [c for c, result in self._results.copy().items() if result is None and not c.is_withdrawn]
        return sorted(waiting, key=lambda each: (each.context.lease.claimed_at, each.change.since))

    def _decide(self, candidates: Sequence[Candidate], result: Outcome | Exception) -> None:
        for candidate in candidates:
            if self._results.get(candidate, result) is None:  # it is in the queue, and has no result yet
                self._results[candidate] = result

    def _step(self) -> None:
        """Take the schedule's next action."""
        group: list[Candidate] = []
        try:
            is_bisecting = bool({*self._schedule.suspects} & {*_ids(self._waiting())})
            if not is_bisecting and not self._schedule.blocked:
                self._turns.wait_for_more(lambda: len(self._waiting()))
            group = self._waiting()
            if not group:
                return
            if self._turns.other_lander():
                self._decide(group, Postponed(self._runtime.uniform(0.2, 2)))
                return
            base = self._destination.base()
            group = self._without_landed(group, base)
            if not group:
                return
            if self._watch.quiet_seconds:
                self._wait_for_quiet(group, base)
                return
            if retries := {branch_check.retried_at(each.context) for each in group} - self._retries:
                self._retries |= retries
                self._schedule = Schedule()
            self._schedule = self._schedule.at(base.commit, self._now())
            action, chosen = self._schedule.next(_ids(group), self._now())
            group = [candidate for candidate in group if candidate.context.lease.task_id in chosen]
            match action:
                case Action.TRY:
                    with self._turns.checking(lambda: _any_withdrawn(group)):
                        self._try(group, base)
                case Action.CHECK_TARGET:
                    started = self._now()
                    with self._checking(group, base) as check:
                        failure = check.target_failure(self._schedule.failures.get(frozenset(chosen)))
                    self._schedule = self._schedule.target_checked(chosen, failure, started, self._now())
                case Action.RECALL:
                    started = self._now()
                    returned_ids = self._turns.recall(chosen, lambda: _ids(self._waiting()))
                    self._schedule = self._schedule.recalled(returned_ids, started, self._now())
                case Action.BLAME:
                    self._blame(group[0])
        except Stopped:
            pass  # a branch was withdrawn or the target has changed, so the next step builds a new batch
        except Failed as error:  # a rejected push or a killed check; only a single branch can be blamed
            if len(group) == 1 or self._schedule.rejected.issuperset(_ids(group)):
                self._decide(group, error)
            self._schedule = self._schedule.aborted(_ids(group))
        except (Blocked, GitError, GitKilled) as error:
            self._decide(group, error)
        except (Unavailable, RateLimited):  # the store; retry for as long as the leases last
            self._runtime.sleep(STORE_RETRY_SECONDS)

    def _wait_for_quiet(self, group: Sequence[Candidate], base: Base) -> None:
        for candidate in group:
            candidate.context.progress(f"waiting until {self._repository.target} stops changing")
        self._watch.wait_for_quiet(base, lambda: _any_withdrawn(group))

    def _without_landed(self, group: list[Candidate], base: Base) -> list[Candidate]:
        """Return the branches in `group` that still need merging, and report the others as merged."""
        git = self._repository.clone.git
        landed = {}
        self._unticked.clear()
        for candidate in group:
            work = candidate.work
            commit = base.tip and provenance.landed_as(git, work.commit, base.tip, *work.bases)
            commit = base.commit if candidate.is_unchanged else commit
            advance = destinations.read_advance(candidate.context)
            if advance and base.tip and git.is_ancestor(advance.commit, base.tip):
                commit = advance.commit
            if commit and self._ticks.is_missing(base.commit, candidate):
                self._unticked.add(candidate)
            elif commit:
                landed[candidate] = commit
        if landed:
            self._destination.sync_checkout()
            self._conclude(landed)
        return [candidate for candidate in group if candidate not in landed]

    def _now(self) -> float:
        return self._runtime.elapsed_us() / SECOND_US

    def _merge(self, group: Sequence[Candidate], base: Base) -> _Batch:
        """Merge each branch in `group` onto `base` in turn, and return the resulting batch.

        A branch is left out if it conflicts, needs approval or would overwrite the user's local changes, for
        example. One that a person has yet to review is checked alone, so that the result is its own.
        So is one of several competing attempts at a task, because only one of them may land.
        """
        if len(self._merged) > MERGES_KEPT_MAX:
            self._merged.clear()
        batch = _Batch(base, {}, self._now())
        tip = base.commit
        for candidate in group:
            candidate.context.progress("merging")
            try:
                added = tip if candidate in self._unticked else self._add(batch, tip, candidate)
                if isinstance(added, str):
                    awaits_person = candidate.awaits_approval()
                    is_alone = (
                        awaits_person
                        or candidate.change.contest
                        or candidate in self._suspects
                        or gating.must_be_alone(self._repository, candidate, tip, added)
                    )
                    if is_alone and batch.tips:
                        continue
                    added = self._ticks.add(tip, added, candidate)
                    removed = batch.removed.union(candidate.removed_files(self._repository, tip, added))
                    git = self._repository.clone.git
                    agreed = batch.agreed.union(
                        team_tasks.replaceable_files(candidate.context, git, tip, added)
                    )
                    if not awaits_person:  # do not ask a reviewer to move files for work they may reject
                        self._destination.require_clear(base.commit, added, removed, agreed)
                    batch.removed = removed
                    batch.agreed = agreed
                    batch.tips[candidate] = tip = added
                    if is_alone:
                        break
                elif not (isinstance(added, NeedsChanges | Redundant) and batch.tips):
                    self._decide([candidate], added)
                # Otherwise the cause may be a branch that will not land, so this one waits.
            except (Blocked, GitError) as error:
                self._decide([candidate], error)
        return batch

    def _add(self, batch: _Batch, tip: str, candidate: Candidate) -> str | Outcome:
        """Merge `candidate` onto `tip`, and return the new commit.

        If the branch conflicts or lacks an approval, return an `Outcome` that says so. The new commit is
        cached for bisection and retries.
        """
        git = self._repository.clone.git
        work = candidate.work
        if dropped := rival_attempts.drop_if_overtaken(git, candidate, batch.base.commit):
            return dropped
        held = self._hold(candidate, ()) or hold_for_approval(self._repository, candidate, batch.base.commit)
        if held:
            return held
        key = (tip, work.commit, message_of(candidate))
        if key not in self._merged:
            # `_without_landed` has already searched the target branch.
            if tip != batch.base.tip and provenance.landed_as(git, work.commit, tip, *work.bases):
                return tip
            with ExitStack() as stack:
                worktree = cache(lambda: stack.enter_context(self._checker.worktree(tip)))
                added = self._history.add(worktree, tip, candidate)
            if not isinstance(added, str):
                # It joins the line for conflict repairs now, before a later branch can overtake it.
                return (self._hold(candidate, added.conflicts) if tip == batch.base.commit else None) or added
            self._merged[key] = added
        merged = self._merged[key]
        changes_nothing = not (candidate.task.children or git.changed_files(tip, merged))
        if changes_nothing and not merged_bases.find(self._repository, candidate, tip):
            return Redundant()
        if clash := _migration_clash(git, candidate, tip, merged):
            return clash
        held = gating.hold_at_gates(self._repository, candidate, tip, merged)
        return held or hold_git_programs(self._repository, candidate, tip, merged) or merged

    def _try(self, chosen: Sequence[Candidate], base: Base) -> None:
        """Merge and check the `chosen` branches, and land them if they pass."""
        batch = self._merge(chosen, base)
        group = list(batch.tips)
        if not group:
            return
        if batch.tip != base.tip and not (
            self._passes(batch, chosen) and self._passes_gates(batch) and self._is_protected(batch)
        ):
            return
        if all(self._passes_last_stage(candidate, batch) for candidate in group):
            self._advance(batch)

    def _passes_gates(self, batch: _Batch) -> bool:
        """Hold each branch that removes, skips or loosens tests. Return True if the batch may land."""
        if batch.result and not self._judge(batch, batch.result):
            return False
        result = batch.result or CheckResult()
        may_land = True
        before = batch.base.commit
        for candidate, after in batch.tips.items():
            if held := gating.hold_for_tests(self._repository, candidate, before, after, result):
                self._decide([candidate], held)
                may_land = False
            before = after
        return may_land

    def _judge(self, batch: _Batch, result: CheckResult) -> bool:
        """Save the verdicts and the evidence. Return False if the batch must be split, or be made again."""
        group = list(batch.tips)
        with self._checking(group, batch.base) as check:
            if len(group) == 1:
                return not gating.judge(check, batch.tip, result)
            try:
                return not gating.judge_batch(check, batch.tips, result)
            except gating.MustSplit:
                self._suspects.update(group)
                return False

    def _passes_last_stage(self, candidate: Candidate, batch: _Batch) -> bool:
        if candidate in self._unticked:
            return True
        checked = Checked("", batch.tip)
        if batch.result and candidate.awaits_approval():
            tested = check_gaps.report(self._repository, batch.base.commit, batch.tip, batch.result)
            checked = Checked(self._repository.landing.tests or "", batch.tip, tested=tested)
        result: Outcome | Exception | None
        try:
            result = self._last_stage(replace(candidate, checked=checked))
        except (Blocked, Failed) as error:
            result = error
        if result is not None:
            self._decide([candidate], result)
        return result is None

    def _passes(self, batch: _Batch, chosen: Sequence[Candidate]) -> bool:
        """Check `batch`. Return True if nothing fails, apart from tests that fail on the target too."""
        if not self._repository.landing.tests:
            return True
        with self._checking(list(batch.tips), batch.base) as check:
            if failure := check.failure(batch.tip):
                self._record_failure(batch, chosen, failure)
                return False
        batch.result = check.result
        if check.result.flaky:
            self._say(branch_check.flaky_warning(batch.tip, check.result))
        return True

    def _is_protected(self, batch: _Batch) -> bool:
        """Ask the user about each branch that some tests do not protect. Return True if there is none."""
        repository = self._repository
        holds: dict[Candidate, Outcome | None] = {}
        before = batch.base.commit
        for candidate, after in batch.tips.items():
            if batch.result:
                holds[candidate] = check_gaps.hold_for_known_failures(
                    repository, candidate, batch.tip, batch.result
                ) or check_gaps.hold_for_unchecked_projects(
                    repository, candidate, before, after, batch.result
                )
            before = after
        for candidate, held in holds.items():
            if held:
                self._decide([candidate], held)
        return not any(holds.values())

    def _record_failure(self, batch: _Batch, chosen: Sequence[Candidate], failure: CheckFailure) -> None:
        group = _ids(list(batch.tips))
        now = self._now()
        if len(group) < len(chosen):  # choosing them again would leave out the same branches
            self._schedule = self._schedule.failed(_ids(chosen), failure, now, now)
        self._schedule = self._schedule.failed(group, failure, batch.started, now)
        if len(group) > 1 and self._schedule.target_failure is None:
            self._say(Detail(f"the check fails on {len(group)} branches together: bisecting"))

    def _advance(self, batch: _Batch) -> None:
        group = list(batch.tips)
        base = batch.base.commit
        check = self._repository.landing.tests if batch.result else None
        for candidate, commit in batch.tips.items():
            only_ticks = candidate in self._unticked
            advance = Advance(base, commit, batch.tip, check, only_ticks)
            if batch.result:
                tested = check_gaps.report(self._repository, base, commit, batch.result)
                advance = msgspec.structs.replace(advance, tested=tested)
            advance = destinations.with_files(self._repository.clone.git, advance)
            destinations.save_advance(candidate.context, advance)
            base = commit
        if lost := [each for each in group if not destinations.announce_move(each.context, batch.tips[each])]:
            destinations.retract_moves(each.context for each in group)
            self._decide(lost, Postponed())
        elif held := rival_attempts.confirm_pick(group[0]):  # an attempt is alone in its batch
            destinations.retract_moves(each.context for each in group)
            self._decide(group, held)
        elif batch.tip == batch.base.tip or self._move_target(batch):
            self._checker.note_target(batch.result or CheckResult())
            self._watch.landed()
            self._conclude(batch.tips, batch.base.commit)
        else:
            self._watch.outdated(self._now() - batch.started)

    def _move_target(self, batch: _Batch) -> bool:
        """Move the target branch to the batch's tip. Return False if it has changed meanwhile."""
        contexts = [candidate.context for candidate in batch.tips]
        try:
            has_moved = self._destination.advance(batch.base, batch.tip, batch.removed, batch.agreed)
        except (Blocked, Failed) as error:
            is_unknown = isinstance(error, Blocked) and error.kind is Kind.REMOTE  # the push may have arrived
            if not is_unknown:
                destinations.retract_moves(contexts)
            raise
        if not has_moved:
            destinations.retract_moves(contexts)
        return has_moved

    @contextmanager
    def _checking(
        self, group: Sequence[Candidate], base: Base, should_stop: Callable[[], bool] = never
    ) -> Iterator[BranchCheck]:
        """Yield checks that raise `Stopped` if a branch is withdrawn, or the target changes from `base`."""
        with self._watch.watching(base) as is_outdated:
            started = self._now()
            try:
                yield BranchCheck(
                    self._repository,
                    self._checker,
                    group,
                    base.commit,
                    lambda: should_stop() or is_outdated() or _any_withdrawn(group),
                    lambda: _unblock(group),
                )
            except Stopped:
                if is_outdated():
                    self._watch.outdated(self._now() - started)
                raise

    def _blame(self, candidate: Candidate) -> None:
        """Send a branch that fails the check back to its agent, or make it wait for a failing target."""
        schedule = self._schedule
        branch = candidate.context.lease.task_id
        result = None
        if candidate in self._unticked:  # its agent could do nothing about that
            self._ticks.give_up(candidate)
        else:
            failure = schedule.failures[frozenset([branch])]
            result = branch_check.blame(candidate, failure, self._repository.target, schedule.target_failure)
            self._decide([candidate], result)
        self._schedule = schedule.left(branch, is_blocked=isinstance(result, Blocked))

    def _conclude(self, landed: Mapping[Candidate, str], before: str | None = None) -> None:
        """Report success for each merged branch, so that its pending call to `land` returns.

        Args:
            landed: Each branch's commit on the target branch.
            before: The target branch's tip before these merges, used to count each branch's changed files.
                Omit it unless the commits in `landed` are consecutive.
        """
        self._destination.forget([candidate.work for candidate in landed])
        target = self._repository.target
        pushed_to = self._destination.pushed_to
        for candidate, commit in landed.items():
            work = candidate.work
            git = self._repository.clone.git
            file_count = len(git.changed_files(before, commit)) if before and work.includes else None
            self._schedule = self._schedule.left(candidate.context.lease.task_id)
            self._ticks.update_file(commit, candidate)
            undo = self._destination.undo_command(commit)
            self._decide([candidate], Landed(commit, target, work.branch, pushed_to, file_count, undo=undo))
            before = before and commit


def _unblock(group: Sequence[Candidate]) -> None:
    """Withdraw what blocked these branches before their check. Only its result can clear the target."""
    for candidate in group:
        blockers.resolve(candidate.context, keep=Kind.TARGET_FAILS)


def _ids(group: Sequence[Candidate]) -> list[str]:
    return [candidate.context.lease.task_id for candidate in group]


def _any_withdrawn(group: Sequence[Candidate]) -> bool:
    return any(candidate.is_withdrawn for candidate in group)


def _migration_clash(git: Git, candidate: Candidate, tip: str, merged: str) -> NeedsChanges | None:
    """Return the request to renumber, if merging `candidate` onto `tip` gives two migrations one position.

    Only migrations that the change's author has not seen count, so a deliberate duplicate goes back once.
    """
    added = dict(_added_migrations(git, tip, merged))
    if not added:
        return None
    start = git.text("merge-base", tip, candidate.work.commit, exit_codes=(0, 1))
    known_to_author = trees.files(git, candidate.work.commit)
    others = (
        {
            position: path
            for path, position in _added_migrations(git, start, tip)
            if path not in known_to_author
        }
        if start
        else {}
    )
    pairs = [f"- {path}, like {others[position]}" for path, position in added.items() if position in others]
    if not pairs:
        return None
    why = (
        "Another change has landed meanwhile, and these migrations now have the same number or parent:\n"
        + "\n".join(pairs)
        + "\nRenumber yours to follow it, and update whatever refers to them. Do not change the other."
    )
    return NeedsChanges(why.encode(errors="replace").decode(), Cause.CONFLICT)


def _added_migrations(git: Git, before: str, after: str) -> Iterator[tuple[str, _Position]]:
    """Yield the migrations that are new in `after`, each with its position."""
    added = (path for path, (old, _) in trees.differences(git, before, after).items() if not old)
    for path in filter(_MIGRATION.search, added):
        text = git.text("cat-file", "blob", f"{after}:{path}") if path.endswith(".py") else ""
        if parent := _PARENT.search(text):
            yield path, (posixpath.dirname(path), parent[1])
            continue
        for directory, name in map(posixpath.split, (path, posixpath.dirname(path))):
            if number := _NUMBERED.match(name):
                yield path, (directory, (number[1], *map(int, re.findall(r"\d+", number[2]))))
                break
