"""Land one change: get its branch reviewed if required, merge it, and report the outcome.

The branch is a `Candidate`. An attempt ends in one of four ways: the change is delivered or rejected, it is
sent back to an agent for another *round*, its task is released to run later, or that *parks* until a person
answers a question.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Final, Protocol

import msgspec

from tessera.changes import events
from tessera.changes.change import Cause, Ending, Work
from tessera.changes.evidence import Evidence, evidence_in
from tessera.changes.failures import failure_line
from tessera.changes.problems import Kind
from tessera.changes.stored import Accepted, Excerpt, Landed, Refused
from tessera.core.errors import TesseraError
from tessera.core.limits import PAGE_MAX
from tessera.core.text.money import amount_text, total_text
from tessera.core.text.safe_text import visible
from tessera.landing.dependencies.earlier_work import missing, starting_point
from tessera.landing.gates import check_definition, excerpts, findings
from tessera.landing.gates.inspection import Inspection
from tessera.landing.lifecycle import checkpoint, held_change, team_tasks
from tessera.landing.lifecycle.commit_message import HAS_CONFLICTS, RESOLVES_CONFLICTS, summary_of
from tessera.landing.lifecycle.outcomes import (
    Held,
    NeedsApproval,
    NeedsChanges,
    Outcome,
    Postponed,
    Redundant,
)
from tessera.landing.merging import comparison, destinations, merged_bases, repeated_failures
from tessera.landing.merging.candidate import REDUNDANT_KEY, Candidate, acceptance_of, load, with_reply
from tessera.landing.merging.destinations import Destination
from tessera.repository import blockers, transcript
from tessera.repository.blockers import Blocked
from tessera.repository.git import provenance
from tessera.repository.git.command import GitError, GitKilled
from tessera.repository.git.repository import Repository
from tessera.repository.git.worktrees import name_of
from tessera.repository.permissions.rules import ANSWER_SCHEMA
from tessera.repository.sandbox import blocked_hosts
from tessera.repository.sandbox.blocked_hosts import HostsNeeded
from tessera.repository.workspace import manifests
from tessera.worker import Context, Failed, Park, Release
from tessera.worker.outages import wait_out_outages
from tessera.worker.outcomes import HandOn

QUESTION_CHARS_MAX: Final = 1_500
EXCERPTS_LOGGED_MAX: Final = 3
MANIFESTS_MAX: Final = 10


class Stage(Protocol):
    """A step that a branch must pass before it is merged, such as review."""

    def __call__(self, candidate: Candidate, /) -> Outcome | None:
        """Return None to let the branch pass, or an outcome such as `NeedsChanges` to hold it back.

        Raise `Blocked` for a problem that is not the branch's fault, such as an unreachable remote.
        """


class MergeTarget(Protocol):
    """A way to merge a branch. The merge queue and pull requests both implement this protocol."""

    def land(self, candidate: Candidate) -> Outcome:
        """Try to merge a branch, and return the outcome.

        This is called from one thread per branch. Raise `Blocked` if a person must fix something first, such
        as an unreachable remote.
        """

    def fails_early(
        self, candidate: Candidate, is_cancelled: Callable[[], bool], is_too_late: Callable[[], bool]
    ) -> bool:
        """Check a branch while it is reviewed, and return True if the review should stop for its failure.

        No check starts once `is_too_late`, and a running one stops once `is_cancelled`.
        """


class Attester(Protocol):
    """Records the provenance of merges."""

    def record(self, candidate: Candidate, landed: Landed) -> None:
        """Save the statement about a merge, before its task ends."""

    def finish(self) -> None:
        """Sign and publish the statements of the tasks that have ended."""


@dataclass(frozen=True)
class FetchWork:
    """A pre-merge step that fetches the agent's commit from the user's repository or the remote."""

    repository: Repository
    destination: Destination

    def __call__(self, candidate: Candidate) -> Outcome | None:
        """Fetch `candidate`'s commit into Tessera's clone.

        Raise `Blocked` if the commit cannot be found, unless it has already been merged.
        """
        work = candidate.work
        repository = self.repository
        self.destination.recover(candidate.context)
        self.destination.refresh()
        if repository.obtain(work.commit):
            return None
        if provenance.landed_as(
            repository.clone.git, work.commit, self.destination.base().commit, *work.bases
        ):
            return None
        raise Blocked(Kind.REMOTE, missing(repository, work))


Hold = Callable[[Candidate, Sequence[str]], Postponed | None]  # see `Repairs.hold`


class Pipeline:
    """The task handler that merges an agent's finished branch.

    It runs the pre-merge `stages`, such as review, and then calls `target.land` to merge.
    """

    def __init__(
        self,
        repository: Repository,
        stages: Sequence[Stage],
        target: MergeTarget,
        say: Callable[[str], object],
        attester: Attester,
        hold: Hold,
        prove: Stage,
        *,
        quiet: bool = False,
    ) -> None:
        """Create the pipeline. `attester` records the provenance of each merge.

        `prove` runs the proof of a task that has nothing to merge.
        With `quiet`, successful merges are not printed.
        """
        self._repository = repository
        self._stages = stages
        self._target = target
        self._say = say
        self._attester = attester
        self._hold = hold
        self._prove = prove
        self._quiet = quiet
        self._reported_gaps: tuple[str, ...] = ()

    def __call__(self, context: Context) -> HandOn | Release | Park:
        """Try to merge the branch of the change that is held, and return the handler's outcome."""
        wait_out_outages(context)
        candidate = load(context)
        context.shows_life(lambda: True)  # every step has its own time limit
        state = self._repository.clone.state
        blocked_hosts.apply_answers(context, state)
        try:
            candidate = comparison.with_comparison(self._repository, candidate)
            if unexplained := comparison.hold_for_explanation(candidate):
                return self._conclude(candidate, unexplained)
            if candidate.is_unchanged:
                return self._conclude(candidate, self._accept(candidate))
            if postponed := self._hold(candidate, ()):
                return self._conclude(candidate, postponed)
            candidate = with_reply(candidate)
            for stage in self._stages:
                outcome = stage(candidate)
                if outcome is not None:
                    return self._conclude(candidate, outcome)
            return self._conclude(candidate, self._target.land(candidate))
        except Held as held:
            return self._conclude(candidate, held.outcome)
        except HostsNeeded as needed:
            return blocked_hosts.ask(context, needed, state, self._say)
        except Blocked as blocked:
            if self._repository.toward(candidate.change.assignment.merge).target != self._repository.target:
                return Release()  # the branch has just been renamed
            return blockers.report(context, blocked, f"cannot land yet: {candidate.title}", self._say)
        except GitKilled:
            return Release(1)
        except (GitError, Failed) as error:
            blockers.resolve(context)  # whatever blocked the landing before, it has now got further
            message = f"git: {error}" if isinstance(error, GitError) else str(error)
            retry = isinstance(error, GitError) or error.retry
            raise Failed(transcript.current().redact(message), retry=retry) from None  # the cause has secrets

    def _accept(self, candidate: Candidate) -> Outcome:
        """Get a task that changed nothing accepted, and then tick its checkbox in its Markdown plan."""
        if held := self._prove(candidate):
            return held
        decision: Outcome = Accepted(None)
        if not candidate.is_redundant or self._repository.landing.gates:
            decision = acceptance_of(candidate)
        if isinstance(decision, Accepted) and self._repository.landing.tick:
            ticking = replace(candidate, work=Work(branch="", commit=starting_point(self._repository)))
            ticked = self._target.land(ticking)
            if not isinstance(ticked, Landed):
                return ticked
            self._attester.record(ticking, ticked)
        return decision

    def _conclude(self, candidate: Candidate, outcome: Outcome) -> HandOn | Release | Park:
        """Act on `outcome`, and return the handler's result."""
        if isinstance(outcome, Redundant):
            self._say(
                f"nothing to land: {candidate.title}: {self._repository.target} already has its changes"
            )
            checkpoint.save(
                candidate.context, REDUNDANT_KEY, True
            )  # an answer counts even if the target moves
            outcome = self._accept(replace(candidate, is_redundant=True))
        if isinstance(outcome, NeedsChanges) and outcome.conflicts:
            outcome = self._hold(candidate, outcome.conflicts) or outcome
        if isinstance(outcome, Postponed):
            return Release(outcome.seconds)
        if isinstance(outcome, Landed):
            outcome = _with_worth_reading(outcome, self._repository, candidate)
            outcome = msgspec.structs.replace(outcome, evidence=_evidence_of_landed(candidate).line)
            if not outcome.left_out:
                outcome = msgspec.structs.replace(outcome, remarks=comparison.remarks(candidate))
                comparison.notify_earlier_tasks(candidate, outcome)
            self._attester.record(candidate, outcome)
        blockers.resolve(candidate.context)
        match outcome:
            case NeedsApproval(question, purpose, subject, answer_schema, notice):
                self._say(notice or f"{blockers.NEEDS_ANSWER}: {candidate.title}: {question}")
                return Park(
                    question[:QUESTION_CHARS_MAX], None, answer_schema or ANSWER_SCHEMA, purpose, subject
                )
            case NeedsChanges():
                return held_change.report(self._sent_back(candidate, outcome))
            case events.ProofDecided():
                return held_change.report(outcome)
            case Refused():
                self._say(f"will not land: {candidate.title}: {outcome.why}")
                return held_change.report(events.Stopped(Ending.REJECTED, outcome.why))
            case Accepted():
                dropped = "".join(f"\n  {each.text}" for each in candidate.compared.dropped)
                self._say(f"accepted without changes: {candidate.title}{dropped}")
                if candidate.work.branch and not comparison.has_lost_own_work(candidate):
                    self._delete_branches(candidate, candidate.task_ids)
                return held_change.report(events.Accepted(outcome.accepted_by), then=self._attester.finish)
        assert isinstance(outcome, Landed)
        self._clean_up(candidate, outcome)
        return held_change.report(events.Merged(outcome), then=self._attester.finish)

    def _sent_back(self, candidate: Candidate, needs: NeedsChanges) -> events.SentBack:
        """Return the event that gives the work back to an agent. Fail after too many rounds."""
        why = transcript.current().redact(needs.why)
        cause = needs.cause
        repeated_failures.require_repairable(candidate, msgspec.structs.replace(needs, why=why))
        record = needs.pull_request
        if needs.conflicts or (
            cause is Cause.PULL_REQUEST and record and record.purpose == RESOLVES_CONFLICTS
        ):
            checkpoint.save(candidate.context, HAS_CONFLICTS, True)
        self._say(f"sent back to an agent: {candidate.title}: {failure_line(why)}")
        summary = summary_of(candidate.answer)
        return events.SentBack(why, cause, summary, needs.commit, record, needs.has_failed)

    def _clean_up(self, candidate: Candidate, landed: Landed) -> None:
        """Delete the branches of landed work, also of failed and interrupted attempts, and report it."""
        branches = self._repository.branches
        task_ids = [candidate.change_id, *candidate.task_ids]
        with_subtasks = [*task_ids, *candidate.subtask_ids()]
        self._delete_branches(candidate, with_subtasks)
        for task_id in set(task_ids):
            for name, tip in branches.of_task(name_of(task_id)).items():
                branches.delete_attempt(name, tip)
        if candidate.work.includes and not landed.left_out:
            _withdraw_included_reviews(candidate)
        if not self._quiet:
            self._say(_landed_line(candidate, landed, with_subtasks) + self._new_gaps(candidate))

    def _new_gaps(self, candidate: Candidate) -> str:
        """Return lines on what the check does not show. Those that hold for every change appear once."""
        advance = destinations.read_advance(candidate.context)
        if advance is None:
            return ""
        gaps = [gap for gap in advance.tested.all_gaps if gap not in self._reported_gaps]
        self._reported_gaps = advance.tested.standing
        return "".join(f"\n  {gap}" for gap in gaps)

    def _delete_branches(self, candidate: Candidate, task_ids: Iterable[str]) -> None:
        """Delete the agents' branches for `task_ids`, keeping any that have unmerged commits."""
        branches = self._repository.branches
        work = candidate.work
        names = {work.branch} if branches.is_task_branch(work.branch) else set()
        for task_id in set(task_ids):
            names |= branches.of_task(name_of(task_id)).keys()
        for name in names:
            branches.delete(name, if_part_of=work.commit)


def _landed_line(candidate: Candidate, landed: Landed, task_ids: Iterable[str]) -> str:
    """Return a progress line such as "landed: Fix parser (3 files, $0.42)". Omit an unknown cost."""
    output = candidate.output
    files = landed.file_count or output.get("file_count") or len(output.get("files") or ())
    costs: list[float | None] = []
    for task_id in set(task_ids):
        with suppress(TesseraError):
            costs += [job.cost_usd for job in candidate.context.store.jobs(task_id, limit=PAGE_MAX).jobs]
    amount = amount_text(sum(filter(None, costs)))
    cost = total_text(f", ${amount}", costs.count(None)) if any(costs) else ""
    title = team_tasks.with_id(candidate.title, candidate.task)
    line = f"landed: {title} ({files:,} file{'' if files == 1 else 's'}{cost})"
    return "\n  ".join([line + _worth_reading_text(landed), f"{landed.evidence}.", *landed.remarks])


def _evidence_of_landed(candidate: Candidate) -> Evidence:
    """Return the evidence for what has landed. A person may have merged an earlier round's pull request."""
    current = candidate.evidence()
    if current.tests is not None or candidate.pull_request is None:
        return current
    earlier = (evidence_in(each.landing) for each in reversed(candidate.rounds[:-1]))
    return next((each for each in earlier if each.tests is not None), current)


def _withdraw_included_reviews(landed: Candidate) -> None:
    """Close the pending reviews that a merge has made pointless.

    `landed` is the branch that was just merged. It can include commits from other tasks, which would
    otherwise keep waiting for a verdict on code that is already merged.
    """
    store = landed.context.store
    with suppress(TesseraError):  # this key may not answer, so they end after a person's verdict
        for asked in list(blockers.all_open_questions(store, landed.context.lease.queue)):
            if asked.purpose == "review" and asked.subject.get("commit") in landed.work.includes:
                blockers.withdraw(store, asked)


def _with_worth_reading(landed: Landed, repository: Repository, candidate: Candidate) -> Landed:
    """Return `landed` with its `worth_reading` and `dependency_files` filled in.

    They list the changed, removed or skipped tests and the changed dependencies. These are read from git
    afterwards, so it does not matter how the work landed, or who allowed it.
    """
    git = repository.clone.git
    redactor = transcript.of(candidate.context).redactor
    try:
        before, after = _landed_span(landed, repository, candidate)
        files = manifests.with_changed_dependencies(git, before, after)[:MANIFESTS_MAX]
        names = (visible(os.fsencode(name).decode(errors="replace")) for name in files)
        landed = msgspec.structs.replace(landed, dependency_files=tuple(names))
        if not landed.head:  # a pull request's span already starts at its base
            target = repository.toward(candidate.change.assignment.merge)
            before = merged_bases.own_start(target, candidate, before)
        verdict = findings.read_verdict(candidate.context)
        if not verdict.lost and not any(map(check_definition.may_check, git.changed_files(before, after))):
            return landed
        gates = Inspection(git, redactor, repository.landing.tests)
        worth_reading = excerpts.between(gates, before, after, redactor, verdict)
    except GitError:  # the work has landed nevertheless
        worth_reading = (Excerpt("Could not be inspected", f"see git show {landed.landed[:12]}"),)
    return msgspec.structs.replace(landed, worth_reading=worth_reading)


def _worth_reading_text(landed: Landed) -> str:
    """Return the text that follows a `landed:` line. It is empty if nothing needs attention."""
    lines = [", worth reading:"] if landed.worth_reading else []
    for index, excerpt in enumerate(landed.worth_reading):
        lines.append(f"  {excerpt.reason}: {excerpt.place}")
        if index < EXCERPTS_LOGGED_MAX:
            lines += [f"    {line}" for line in excerpt.lines.splitlines()]
    if landed.dependency_files:
        files = ", ".join(landed.dependency_files)
        lines = [*(lines or [""]), f"  It changes dependencies, in {files}. Install them in your checkout."]
    return "\n".join(lines)


def _landed_span(landed: Landed, repository: Repository, candidate: Candidate) -> tuple[str, str]:
    """Return two commits whose difference is the change that has landed."""
    advance = destinations.read_advance(candidate.context)
    work = candidate.work
    parent = f"{landed.landed}^"
    if advance and advance.base != advance.commit == landed.landed and not advance.only_ticks:
        return advance.base, advance.commit
    if landed.head and landed.head != landed.landed and repository.obtain(landed.head):
        return repository.clone.git.text("merge-base", parent, landed.head), landed.head
    if work.base and repository.obtain(work.commit):
        return work.base, landed.head or work.commit
    return parent, landed.landed
