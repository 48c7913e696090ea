"""Run a task's proof: a command that must pass with its change, and fail on the old code.

The *old code* is the target branch with the change's tests, and with its version of the files that the
command runs. An author therefore gains nothing by weakening those. Only the command's exit code counts.

A failure with the change goes back to the author. If the command itself may be at fault, the task's sender
or the user is asked, and `ProofDecided` stores their decision in the change.

Why: docs/decisions/evidence.md
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import cache, partial
from typing import Final

from msgspec import Struct

from tessera.changes import proofs
from tessera.changes.assignments import Proof
from tessera.changes.change import Cause
from tessera.changes.events import ProofDecided
from tessera.changes.evidence import PROOF_KEY, evidence_in
from tessera.changes.named_files import matching, run_paths
from tessera.changes.problems import Kind
from tessera.core.documents import lenient
from tessera.landing.lifecycle import attached_files, checkpoint
from tessera.landing.lifecycle.outcomes import NeedsApproval, NeedsChanges, Outcome
from tessera.landing.merging import gating, proof_texts
from tessera.landing.merging.branch_check import flagged_if_silent
from tessera.landing.merging.candidate import Candidate
from tessera.landing.merging.destinations import Destination
from tessera.landing.merging.merge_commits import History
from tessera.landing.merging.proof_texts import Run
from tessera.repository import transcript, untrusted_files
from tessera.repository.blockers import Blocked
from tessera.repository.checks.checker import Checker, label_for
from tessera.repository.git import trees
from tessera.repository.git.repository import Repository
from tessera.repository.git.worktree import Worktree
from tessera.repository.workspace.workspaces import SetupFailed

SENT_BACK_MAX: Final = 3  # for one command; after that, its sender decides
_LAST_RUN_KEY: Final = "proof_run"  # in the checkpoint


class _LastRun(Struct, frozen=True):
    """A round's last run of a proof with the change."""

    command: str  # a digest
    tree: str
    has_passed: bool


class Prover:
    """The steps of a landing that run its proof. They let a change without one pass."""

    def __init__(
        self,
        repository: Repository,
        checker: Checker,
        destination: Destination,
        say: Callable[[str], object],
    ) -> None:
        self._repository = repository
        self._git = repository.clone.git
        self._checker = checker
        self._destination = destination
        self._history = History(repository, say, may_sign=False)

    def __call__(self, candidate: Candidate) -> Outcome | None:
        """Run the proof with and without the change, once in each round, and save what that has shown."""
        proof = candidate.change.assignment.proof
        if proof is None:
            return None
        if decision := _decision(candidate, proof):
            return decision
        if candidate.evidence().proof or _inherits_run(candidate):
            return None
        if not self._checker.has_sandbox:
            return _question(candidate, proof, proof_texts.without_sandbox(proof))
        before, after = self._span(candidate)
        passing = self._run_with_change(candidate, proof, after)
        if not passing.has_passed:
            return _after_failure(candidate, proof, passing, self._git.tree(after))
        if self._git.tree(before) == self._git.tree(after):  # the merge reports that
            return None
        if not proof.must_fail_without:
            checkpoint.save(candidate.context, PROOF_KEY, proof_texts.record(proof, passing))
            return None
        old_code, carried = self._old_code(candidate, proof, before, after)
        is_whole_change = self._git.tree(old_code) == self._git.tree(after)
        failing = passing if is_whole_change else self._run(candidate, proof, old_code, "without the change")
        if not failing.shows_failure:
            return _question(candidate, proof, proof_texts.shows_nothing(proof, failing, carried))
        checkpoint.save(candidate.context, PROOF_KEY, proof_texts.record(proof, passing, failing))
        return None

    def hold_on_target(self, candidate: Candidate) -> Outcome | None:
        """Return None if a task that changes nothing may count as done, because its proof already passes."""
        if candidate.change.assignment.proof is None:
            return None
        self._destination.refresh()
        return self.hold(candidate, self._tip())

    def hold(self, candidate: Candidate, commit: str) -> Outcome | None:
        """Return None if the proof passes on `commit`, which has the files that are about to land."""
        proof = candidate.change.assignment.proof
        if proof is None:
            return None
        if decision := _decision(candidate, proof):
            return decision
        if not self._checker.has_sandbox:
            return _question(candidate, proof, proof_texts.without_sandbox(proof))
        run = self._failed_run(candidate, proof, commit)
        return run and _after_failure(candidate, proof, run, self._git.tree(commit))

    def failure(self, candidate: Candidate, commit: str) -> str | None:
        """Describe how the proof fails on a pull request's `commit`, or return None. This asks nobody."""
        proof = candidate.change.assignment.proof
        run = proof and self._failed_run(candidate, proof, commit)
        return proof_texts.for_author(proof, run, has_change=True) if proof and run else None

    def _failed_run(self, candidate: Candidate, proof: Proof, commit: str) -> Run | None:
        """Return None if the proof passes on `commit`. A pass on the same files in this round counts."""
        last_run = lenient.convert(checkpoint.read(candidate.context, _LAST_RUN_KEY), _LastRun)
        if last_run == _LastRun(_digest(proof), self._git.tree(commit), has_passed=True):
            return None
        run = self._run_with_change(candidate, proof, commit)
        return None if run.has_passed else run

    def _tip(self) -> str:
        return self._destination.base().commit

    def _span(self, candidate: Candidate) -> tuple[str, str]:
        """Return the target's commit and its merge with the change, or after a conflict the branch's own."""
        tip = self._tip()
        with ExitStack() as stack:
            worktree = cache(lambda: stack.enter_context(self._checker.worktree(tip)))
            merged = self._history.add(worktree, tip, candidate)
        if isinstance(merged, str):
            return tip, merged
        commit = candidate.work.commit
        return self._git.text("merge-base", tip, commit, exit_codes=(0, 1)) or tip, commit

    def _old_code(self, candidate: Candidate, proof: Proof, before: str, after: str) -> tuple[str, list[str]]:
        """Return a commit of the old code, and the files that it has from the change."""
        git = self._git
        with_tests = gating.inspection_of(self._repository, candidate).tests_on_old_code(before, after)
        changed = trees.differences(git, before, after)
        names = run_paths(proof.command)
        named = matching(names, changed) + _created(names, changed, trees.files(git, before))
        tree = trees.edited(git, with_tests, {path: changed[path][1] for path in named})
        commit = git.text("commit-tree", "--no-gpg-sign", "-p", before, "-m", "Run the proof", tree)
        return commit, git.changed_files(before, commit)

    def _run_with_change(self, candidate: Candidate, proof: Proof, commit: str) -> Run:
        """Run the proof, and save its outcome. Raise `Blocked` if the setup fails on the target too."""
        run = self._run(candidate, proof, commit, "with the change")
        if run.in_setup and self._run(candidate, proof, self._tip(), "without the change").in_setup:
            target = self._repository.target
            raise Blocked(Kind.SETUP, f"its proof cannot run, because setup fails on {target}: {run.output}")
        last_run = _LastRun(_digest(proof), self._git.tree(commit), run.has_passed)
        checkpoint.save(candidate.context, _LAST_RUN_KEY, last_run)
        return run

    def _run(self, candidate: Candidate, proof: Proof, commit: str, where: str) -> Run:
        context = candidate.context
        redact = transcript.of(context).redact
        context.progress(f"running its proof {where}")
        with transcript.shared_by([context]), flagged_if_silent(self._repository, [candidate]):
            transcript.current().add("notice", f"Running the proof {where} ({commit[:12]})")
            try:
                result = self._checker.run_proof(
                    commit,
                    partial(self._command_in, candidate, proof),
                    lambda: candidate.is_withdrawn,
                    label=label_for([candidate.title]),
                )
            except SetupFailed as error:
                return Run(None, redact(error.cause), in_setup=True)
        return Run(None if result.timed_out else result.code, redact(result.output))

    @contextmanager
    def _command_in(self, candidate: Candidate, proof: Proof, worktree: Worktree) -> Iterator[str]:
        """Context manager that gives `worktree` the task's attachments, and yields the command to run."""
        context = candidate.context
        assignment = candidate.change.assignment
        files = attached_files.provide(context.store, context.lease.task_id, assignment, worktree)
        scripts = matching(run_paths(proof.command), (file.path for file in files))
        if scripts and candidate.work.base:
            for path in set(scripts).difference(trees.files(self._git, candidate.work.base)):
                untrusted_files.remove(worktree.path, path)  # the author cannot replace the sender's script
        with attached_files.at_senders_paths(files, worktree, proof.command) as command:
            yield command


def _created(names: Sequence[str], changed: Iterable[str], old_files: Collection[str]) -> list[str]:
    """Return the files of the new directories and modules in `names`, as for `go run ./repro`."""
    starts = (name + ending for name in names for ending in "/.")
    new = tuple(start for start in starts if not any(path.startswith(start) for path in old_files))
    return [path for path in changed if path.startswith(new)]


def _decision(candidate: Candidate, proof: Proof) -> ProofDecided | NeedsApproval | None:
    """Return the answer to this phase's question about the proof, or the question while it is open."""
    context = candidate.context
    for asked in context.handover.questions:  # also those from before a retry
        if asked.purpose != "proof" or asked.subject.get("command") != _digest(proof):
            continue
        if isinstance(asked.answer, str):
            return ProofDecided(proofs.decided(proof, asked.answer))
        if asked.answered_at is None and asked.park is None and asked.task_id == context.lease.task_id:
            return _question(candidate, proof, asked.question)  # a pull request is polled meanwhile
    return None


def _inherits_run(candidate: Candidate) -> bool:
    """Keep the last round's result if it was a pass, and the agent has only replied. Return True if so."""
    saved = candidate.rounds[-2].landing if candidate.reply else None
    earlier = evidence_in(saved).proof
    last_run = lenient.convert(saved, _LastRun, key=_LAST_RUN_KEY)
    if not (earlier and last_run and last_run.has_passed):
        return False
    checkpoint.save(candidate.context, _LAST_RUN_KEY, last_run)
    checkpoint.save(candidate.context, PROOF_KEY, earlier)
    return True


def _after_failure(candidate: Candidate, proof: Proof, run: Run, tree: str) -> NeedsChanges | NeedsApproval:
    """Send the change back, unless its author has shown that it will not make the proof pass."""
    earlier = (lenient.convert(each.landing, _LastRun, key=_LAST_RUN_KEY) for each in candidate.rounds[:-1])
    failed = [
        each.tree for each in earlier if each and each.command == _digest(proof) and not each.has_passed
    ]
    is_unchanged = tree in failed or bool(failed and candidate.compared.is_unchanged)
    if is_unchanged or candidate.intended_failure or len(failed) >= SENT_BACK_MAX:
        reply = candidate.intended_failure or candidate.answer
        return _question(candidate, proof, proof_texts.still_fails(proof, run, reply))
    why = proof_texts.for_author(proof, run, has_change=not candidate.is_unchanged)
    return NeedsChanges(why, Cause.PROOF, has_failed=candidate.change.work is not None)


def _question(candidate: Candidate, proof: Proof, text: str) -> NeedsApproval:
    redacted = transcript.of(candidate.context).redact(text)
    return NeedsApproval(redacted, "proof", {"command": _digest(proof)}, proofs.ANSWER_SCHEMA)


def _digest(proof: Proof) -> str:
    return hashlib.sha256(proof.command.encode()).hexdigest()[:32]
