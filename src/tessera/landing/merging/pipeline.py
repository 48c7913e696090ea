"""Run one merge task: get the branch reviewed if required, merge it, and act on the outcome.

A merge task is also called a *landing*, and its branch is a `Candidate`. Its `brief` (input) names the
agent's task. An attempt ends in one of four ways: the branch is merged or refused, it is sent back to an
agent for another *round*, the task is released to run later, or it *parks* until a person answers a question.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any, Final, Protocol

import msgspec

from tessera.changes.calls import call_in
from tessera.changes.competing_attempts import Attempts
from tessera.changes.failures import LINE_CHARS_MAX, failure_line
from tessera.changes.names import RETURNED, Cause, derived_id
from tessera.changes.problems import Kind
from tessera.changes.stored import Accepted, Excerpt, Landed, Refused, SentBack
from tessera.core.errors import TesseraError
from tessera.core.limits import PAGE_MAX
from tessera.core.names import CALL_KIND
from tessera.core.states import state_word
from tessera.core.text.money import amount_text, total_text
from tessera.core.text.safe_text import visible
from tessera.landing.dependencies.earlier_work import missing, starting_point
from tessera.landing.gates import check_definition, excerpts, findings
from tessera.landing.gates.inspection import Inspection
from tessera.landing.lifecycle import checkpoint, delivery, resolution, team_tasks
from tessera.landing.lifecycle.commit_message import summary_of
from tessera.landing.lifecycle.outcomes import (
    Held,
    NeedsApproval,
    NeedsChanges,
    Outcome,
    Postponed,
    Redundant,
)
from tessera.landing.lifecycle.work import (
    Returned,
    Work,
    returned_in,
    stored_output,
    title_of,
    work_in,
)
from tessera.landing.merging import destinations, merged_bases, rival_attempts
from tessera.landing.merging.candidate import Candidate, with_reply
from tessera.landing.merging.destinations import Destination
from tessera.queue.models import Lease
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

SENT_BACK_MAX: Final = 5  # after this many times the landing fails; requeueing it allows one more
QUESTION_CHARS_MAX: Final = 1_500
_REDUNDANT: Final = "redundant"  # a key in the landing's checkpoint
# Earlier releases merged locally first, and failed with this text if the push was then rejected.
_RELEASED_PUSH_ERROR: Final = "has not taken it"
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
        attest: Callable[[Candidate, Landed], None],
        hold: Hold,
        *,
        quiet: bool = False,
    ) -> None:
        """Create the pipeline. `attest` is called after each merge to record its provenance.

        With `quiet`, successful merges are not printed.
        """
        self._repository = repository
        self._stages = stages
        self._target = target
        self._say = say
        self._attest = attest
        self._hold = hold
        self._quiet = quiet

    def __call__(self, lease: Lease, context: Context) -> Any:
        """Try to merge the leased task's branch, and return the merge outcome as a dict.

        If the merge has to wait, return a `Release` object (retry later) or a `Park` object (ask a person).
        """
        wait_out_outages(context)
        candidate = _candidate(lease, context)
        chain = team_tasks.chain_of(context.store, candidate.task.task_id)
        newest_round = chain.tasks[-1] if chain else candidate.task
        # The next round may exist already: a person started it, or an attempt that then crashed.
        if newest_round.task_id != candidate.task.task_id and (returned := returned_in(newest_round.brief)):
            blockers.resolve(context)
            next_id = derived_id(f"again{len(candidate.causes) + 1}", returned.task)
            return msgspec.to_builtins(SentBack(next_id, returned.branch, returned.why))
        context.shows_life(lambda: True)  # every step has its own time limit
        state = self._repository.clone.state
        blocked_hosts.apply_answers(context, state)
        try:
            if dropped := rival_attempts.drop_if_lost(candidate):
                return self._conclude(candidate, dropped)
            if candidate.is_unchanged:
                return self._conclude(candidate, self._accept(candidate))
            if postponed := self._hold(candidate, ()):
                return self._conclude(candidate, postponed)
            candidate = with_reply(self._repository, candidate)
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
            change = call_in(candidate.task.brief).change
            if self._repository.toward(change).target != self._repository.target:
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
        if team_tasks.UNCHANGED in candidate.context.lease.brief:  # it needs no acceptance
            return self._target.land(candidate)
        decision: Outcome = Accepted(None)
        if not candidate.is_redundant or self._repository.landing.gates:
            decision = delivery.decide(candidate.context, candidate.task, candidate.title, candidate.output)
        if isinstance(decision, Accepted) and self._repository.landing.tick:
            ticking = replace(candidate, work=Work(branch="", commit=starting_point(self._repository)))
            ticked = self._target.land(ticking)
            if not isinstance(ticked, Landed):
                return ticked
            self._attest(ticking, ticked)
        return decision

    def _conclude(self, candidate: Candidate, outcome: Outcome) -> Any:
        """Act on `outcome`, and return the handler's result: the task's output, a `Release` or a `Park`."""
        if isinstance(outcome, Redundant):
            self._say(
                f"nothing to land: {candidate.title}: {self._repository.target} already has its changes"
            )
            checkpoint.save(candidate.context, _REDUNDANT, True)  # an answer counts even if the target moves
            outcome = self._accept(replace(candidate, is_redundant=True))
        if isinstance(outcome, NeedsChanges) and outcome.conflicts:
            outcome = self._hold(candidate, outcome.conflicts) or outcome
        if isinstance(outcome, Postponed):
            return Release(outcome.seconds)
        if isinstance(outcome, Landed):
            if not candidate.is_unchanged:
                outcome = _with_worth_reading(outcome, self._repository, candidate)
            self._attest(candidate, outcome)
        blockers.resolve(candidate.context)
        match outcome:
            case NeedsApproval(question, purpose, subject, answer_schema, notice):
                self._say(notice or f"{blockers.NEEDS_ANSWER}: {candidate.title}: {question}")
                return Park(
                    question[:QUESTION_CHARS_MAX], None, answer_schema or ANSWER_SCHEMA, purpose, subject
                )
            case NeedsChanges():
                return self._send_back(candidate, outcome)
            case Accepted():
                self._say(f"accepted without changes: {candidate.title}")
                if candidate.work.branch:
                    self._clean_up(candidate, None, team_tasks.attempts_of(candidate.task))
            case Refused():
                self._say(f"will not land: {candidate.title}: {outcome.why}")
            case Landed() if not candidate.is_unchanged:
                task_ids = resolution.landed_with(candidate.context.store, candidate.task)
                Attempts(candidate.context.store, candidate.task).drop_rivals()
                self._clean_up(candidate, outcome, task_ids)
                if candidate.work.includes and not outcome.left_out:
                    _withdraw_included_reviews(candidate)
                if not self._quiet:
                    self._say(_landed_line(candidate, outcome, task_ids))
        return msgspec.to_builtins(outcome)

    def _send_back(self, candidate: Candidate, needs: NeedsChanges) -> Any:
        """Return the work to an agent, and return this task's output. Fail after too many rounds."""
        why = transcript.current().redact(needs.why)
        cause = needs.cause
        work = candidate.work
        context = candidate.context
        causes = candidate.causes
        is_at_limit = cause is Cause.MERGE_QUEUE and causes.count(cause) >= SENT_BACK_MAX
        if is_at_limit and context.store.task(context.lease.task_id).requeued_from is None:
            if len(why) > LINE_CHARS_MAX:  # displays keep only the start and the end
                why = "\n".join([failure_line(why), *why.splitlines()[1:]])
            raise Failed(
                f"the work was sent back to an agent {len(causes)} times and still cannot land: {why}",
                retry=False,
            )
        earlier = returned_in(candidate.task.brief)
        failed = (needs.commit or work.commit,) if needs.has_failed else ()
        returned = Returned(
            **msgspec.structs.asdict(work) | {"message": "", "commit": needs.commit or work.commit},
            pull_request=needs.pull_request or (earlier.pull_request if earlier else None),
            why=why,
            times=len(causes) + 1,
            causes=(*causes, cause),
            requests=earlier.requests if earlier else (),
            failed=(earlier.failed if earlier else ()) + failed,
            task=team_tasks.attempts_of(candidate.task)[0],
            summary=earlier.summary if earlier else summary_of(candidate.answer),
        )
        locks = context.lease.brief.get("alone", [])
        output = msgspec.to_builtins(
            SentBack(derived_id(f"again{returned.times}", returned.task), work.branch, why)
        )
        if candidate.task.kind == CALL_KIND:  # its workflow starts the next round
            output[RETURNED] = msgspec.to_builtins(returned)
        else:
            round_id = team_tasks.send_back(context.store, candidate.task, returned, candidate.title, locks)
            team_tasks.pass_on_cancellation(context, round_id)
        self._say(f"sent back to an agent: {candidate.title}: {failure_line(why)}")
        return output

    def _clean_up(self, candidate: Candidate, landed: Landed | None, task_ids: Iterable[str]) -> None:
        """Delete the agents' branches for `task_ids`, keeping any that have unmerged commits.

        Once work has landed, the failed and interrupted attempts at it are deleted too.
        """
        branches = self._repository.branches
        work = candidate.work
        names = {work.branch} if branches.is_task_branch(work.branch) else set()
        for task_id in task_ids:
            names |= branches.of_task(name_of(task_id)).keys()
        for name in names:
            branches.delete(name, if_part_of=work.commit)
        for task in team_tasks.lineage_of(candidate.context.store, candidate.task) if landed else ():
            for name, tip in branches.of_task(name_of(task.task_id)).items():
                branches.delete_attempt(name, tip)
        if landed and landed.pushed_to:  # this push included whatever an earlier release failed to push
            store = candidate.context.store
            queue = candidate.context.lease.queue
            with suppress(TesseraError):  # the key may not dismiss tasks
                dead = store.find_tasks(
                    queue=queue, state="dead", error=_RELEASED_PUSH_ERROR, unresolved=True
                )
                store.dismiss_tasks(task.task_id for task in dead.tasks)


def _candidate(lease: Lease, context: Context) -> Candidate:
    """Load the branch that the leased merge task should merge. Raise `Failed` if there is none."""
    store = context.store
    task = store.task(lease.brief["task"])
    if task.state != "done":
        task = store.task(task.task_id, follow=True)
    output = next((done.output for done in lease.dependencies if done.task_id == task.task_id), None)
    if output is None:  # an earlier release requeued landings without their dependency
        output = stored_output(store, task.task_id)
    work = work_in(
        {"commit": lease.brief[team_tasks.UNCHANGED]} if team_tasks.UNCHANGED in lease.brief else output
    )
    if work is None and delivery.is_empty(output):
        work = Work(branch="", commit="")
    if work is None or not isinstance(output, dict):
        raise Failed(
            f"nothing to merge: {task.task_id} is {state_word(task.state)} and has not submitted a commit"
        )
    title = title_of(context.handover.title.removeprefix(team_tasks.TITLE_PREFIX), task.brief) or task.task_id
    return Candidate(
        task, output, work, title, context, is_redundant=bool(checkpoint.read(context, _REDUNDANT))
    )


def _landed_line(candidate: Candidate, landed: Landed, task_ids: Iterable[str]) -> str:
    """Return a progress line such as "landed: Fix parser (3 files, $0.42)". Omit an unknown cost."""
    output = candidate.output
    files = landed.file_count or output.get("file_count") or len(output.get("files") or ())
    costs: list[float | None] = []
    for task_id in {*task_ids, *map(team_tasks.landing_id, task_ids), candidate.context.lease.task_id}:
        with suppress(TesseraError):
            costs += [job.cost_usd for job in candidate.context.store.jobs(task_id, limit=PAGE_MAX).jobs]
    amount = amount_text(sum(filter(None, costs)))
    cost = total_text(f", ${amount}", costs.count(None)) if any(costs) else ""
    title = team_tasks.with_id(candidate.title, candidate.task)
    advance = destinations.read_advance(candidate.context)
    gaps = "".join(f"\n  {gap}" for gap in advance.tested.gaps) if advance else ""
    line = f"landed: {title} ({files:,} file{'' if files == 1 else 's'}{cost})"
    return line + _worth_reading_text(landed) + gaps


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
            target = repository.toward(call_in(candidate.task.brief).change)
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
