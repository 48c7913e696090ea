"""Run the gates' experiments on branches that have passed the check, and save each one's verdict."""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterator
from contextlib import suppress
from functools import partial
from typing import Final

from tessera.core.errors import NotFound
from tessera.core.text.safe_text import shortened
from tessera.landing.gates import verdicts
from tessera.landing.gates.experiments import Experiments, Judgement
from tessera.landing.gates.findings import fingerprint, places
from tessera.landing.gates.inspection import Inspection
from tessera.landing.lifecycle import checkpoint, tasks
from tessera.landing.lifecycle.work import split_brief
from tessera.landing.merging.branch_check import BranchCheck
from tessera.landing.merging.candidate import Candidate
from tessera.landing.merging.silence import flagged_if_silent
from tessera.queue.models import TaskView
from tessera.repository.checks.checker import label_for
from tessera.repository.checks.results import NAME_CHARS_MAX, CheckResult
from tessera.repository.git.repository import Repository
from tessera.repository.transcript import recording

FINDINGS_SAVED_MAX: Final = 50  # of each kind
BEHAVIOR_CHARS_MAX: Final = 300


def must_be_alone(repository: Repository, candidate: Candidate, tip: str, merged: str) -> bool:
    """Return True if a branch does more than add to the tests, so that it needs further runs."""
    if not (repository.landing.gates and repository.landing.tests):
        return False
    gates = inspection_of(repository, candidate)
    edits = (edit for edit in gates.edits(tip, merged) if edit.is_relevant)
    return any(edit.is_setting or not edit.only_adds for edit in edits)


def is_harmless(check: BranchCheck, merged: str, result: CheckResult) -> bool:
    """Return True if a batch passes the target's tests, and all of them still run."""
    repository = check.repository
    gates = Inspection(repository.clone.git, recording.current().redactor, repository.landing.tests)
    return Experiments(gates, check.base, merged, result, partial(_check_tree, check)).is_harmless()


def judge(check: BranchCheck, merged: str, result: CheckResult) -> verdicts.Verdict:
    """Return the verdict on a single branch, whose merge has passed the check with `result`.

    It does not depend on the target's commit, so later attempts and rounds with the same files reuse it.
    """
    (candidate,) = check.group
    repository = check.repository
    gates = inspection_of(repository, candidate)
    repairs = gates.repairs(check.base, merged)
    edits = [
        (e.path, e.old, e.new, e in repairs) for e in gates.edits(check.base, merged) if not e.is_product
    ]
    facts = (gates.tree_id(candidate.work.commit), repository.landing.tests, repository.landing.junit, edits)
    inputs = hashlib.sha256(ascii(facts).encode()).hexdigest()
    if earlier := next((each for each in _verdicts(candidate) if each.inputs == inputs), None):
        return earlier
    judgement = Experiments(gates, check.base, merged, result, partial(_check_tree, check)).judge()
    return _verdict(candidate, judgement, inputs) if edits or judgement.lost else verdicts.Verdict()


def save_verdict(candidate: Candidate, verdict: verdicts.Verdict) -> bool:
    """Save a branch's verdict. Return True if its commit needs a new message."""
    saved = verdicts.read_verdict(candidate.context)
    if verdict != saved:
        checkpoint.save(candidate.context, verdicts.VERDICT_KEY, verdict)
    return verdict.behavior != saved.behavior


def _verdict(candidate: Candidate, judgement: Judgement, inputs: str) -> verdicts.Verdict:
    held = [fingerprint([edit.finding(rule)]) for edit, rule in judgement.held.items()]
    lost = [each._replace(detail=shortened(each.detail, NAME_CHARS_MAX)) for each in sorted(judgement.lost)]
    behavior = recording.of(candidate.context).redact(", ".join(places(judgement.demanding)))
    return verdicts.Verdict(
        inputs,
        tuple(held[:FINDINGS_SAVED_MAX]),
        tuple(lost[:FINDINGS_SAVED_MAX]),
        shortened(behavior, BEHAVIOR_CHARS_MAX),
        judgement.fails_old_tests,
    )


def _check_tree(
    check: BranchCheck, tree: str, excused: Collection[str] = (), *, again: bool = False
) -> CheckResult:
    """Return the check's result for a mixture of old and new files, or for the target's tree."""
    git = check.repository.clone.git
    contexts = [each.context for each in check.group]
    commit = check.base
    subject = f"{check.repository.target} on its own"
    if tree != git.tree(commit):
        commit = git.text("commit-tree", "--no-gpg-sign", "-p", commit, "-m", "Compare tests", tree)
        subject = f"test comparison for {check.group[0].title}"

    def announce() -> None:
        recording.current().add("notice", "The gates are comparing the old and new tests, which may fail")
        for context in contexts:
            context.progress("comparing the old and new tests")

    def is_complete(result: CheckResult) -> bool:  # a runner may have stopped at its first failure
        return not (again or (excused and result.failure and not result.excused.issuperset(excused)))

    with recording.shared_by(contexts), flagged_if_silent(check.repository, check.group):
        label = label_for([subject])
        return check.checker.run(
            commit, check.should_stop, label=label, on_start=announce, reuses=is_complete, excused=excused
        )


def _verdicts(candidate: Candidate) -> list[verdicts.Verdict]:
    store = candidate.context.store
    return [verdicts.verdict_in(store.handover(landing).checkpoint) for _, landing in _rounds(candidate)]


def inspection_of(repository: Repository, candidate: Candidate) -> Inspection:
    """Return the gates for a branch, which know the commits of its rounds that failed the check or CI."""
    returned = split_brief(candidate.task.brief)[1]
    lineage = tasks.lineage_of(candidate.context.store, candidate.task) if returned else ()
    earlier = filter(None, (returned, *(split_brief(task.brief)[1] for task in lineage)))
    return Inspection(
        repository.clone.git,
        recording.of(candidate.context).redactor,
        repository.landing.tests,
        ci=repository.uses_pull_requests,
        failed=list(filter(repository.obtain, returned.failed if returned else ())),
        starts=[base for work in earlier for base in work.bases],
    )


def _rounds(candidate: Candidate) -> Iterator[tuple[TaskView, str]]:
    """Yield the task of each round of a branch with the id of its landing, oldest first."""
    store = candidate.context.store
    for task in tasks.lineage_of(store, candidate.task):
        with suppress(NotFound):
            yield task, store.task(tasks.landing_id(task.task_id), follow=True).task_id
    yield candidate.task, candidate.context.lease.task_id  # its id can stem from before a requeue
