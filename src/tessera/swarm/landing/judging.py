"""Run the gates' experiments on a branch once, and save the verdict for later batches, retries and rounds."""

from __future__ import annotations

import hashlib
import itertools
from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import cached_property
from typing import Final

from tessera.core.errors import NotFound
from tessera.core.text.safe_text import shortened
from tessera.features.queue.models import TaskView
from tessera.swarm.checks.checker import Checker, label_for
from tessera.swarm.gates import verdicts
from tessera.swarm.gates.edits import Edit
from tessera.swarm.gates.experiments import Experiments
from tessera.swarm.gates.findings import Rule, fingerprint, places
from tessera.swarm.gates.inspection import Inspection
from tessera.swarm.git.repository import Repository
from tessera.swarm.landing.candidate import Candidate
from tessera.swarm.lifecycle import checkpoint, tasks
from tessera.swarm.lifecycle.work import split_brief
from tessera.swarm.transcript import recording

FINDINGS_SAVED_MAX: Final = 100
BEHAVIOR_CHARS_MAX: Final = 300


class Trial:
    """The experiments on the tests that one branch changes in `tip..merged`."""

    def __init__(
        self, repository: Repository, checker: Checker, candidate: Candidate, tip: str, merged: str
    ) -> None:
        self._git = repository.clone.git
        self._checker = checker
        self._candidate = candidate
        self._check = repository.landing.tests
        self._tip = tip
        self._merged = merged
        self._gates = inspection_of(repository, candidate)
        self._experiments = Experiments(self._gates, tip, merged, self._passes)
        self._runs = itertools.count(1)
        self.without_additions = self._experiments.without_additions
        self.only_adds = not self._experiments.doubtful
        self.will_land = merged  # checked in place of `merged`; it may also tick a plan

    @property
    def is_needed(self) -> bool:
        """True if the branch has edits that need a verdict, and the saved one is about others."""
        has_edits = bool(self._experiments.doubtful or self.without_additions)
        return has_edits and verdicts.read(self._candidate.context).inputs != self._inputs

    def acquit(self) -> None:
        """Save that the branch's additions hide nothing, which a run for its whole batch has shown."""
        checkpoint.save(self._candidate.context, verdicts.KEY, verdicts.Verdict(self._inputs))

    def run(self) -> bool:
        """Save a verdict. Return True if the branch's commit needs a new message."""
        context = self._candidate.context
        saved = verdicts.read(context)
        verdict = next(
            (
                each
                for each in _verdicts(self._candidate)
                if each.inputs == self._inputs and not each.is_failing
            ),
            None,
        )
        verdict = verdict or self._verdict(has_passed=saved.has_passed)
        checkpoint.save(context, verdicts.KEY, verdict)
        return verdict.behavior != saved.behavior

    @cached_property
    def _repairs(self) -> list[Edit]:
        return self._gates.repairs(self._tip, self._merged)

    @cached_property
    def _inputs(self) -> str:
        edits = [(edit.path, edit.old, edit.core, edit in self._repairs) for edit in self._experiments.edits]
        facts = (self._git.tree(self._candidate.work.commit), self._check, edits)
        return hashlib.sha256(ascii(facts).encode()).hexdigest()

    def _verdict(self, *, has_passed: bool) -> verdicts.Verdict:
        judgement = self._experiments.judge(self._repairs, has_passed=has_passed)
        if judgement is None:
            return verdicts.Verdict(self._inputs, is_failing=True)
        held = [fingerprint([edit.finding(rule)]) for edit, rule in judgement.held.items()]
        changed = [edit.finding(Rule.EXPECTATION) for edit in judgement.demanding if not edit.is_setting]
        behavior = recording.of(self._candidate.context).redact(", ".join(places(changed)))
        return verdicts.Verdict(
            self._inputs,
            tuple(held[:FINDINGS_SAVED_MAX]),
            shortened(behavior, BEHAVIOR_CHARS_MAX),
            judgement.fails_old_tests,
            judgement.needs_additions,
        )

    def _passes(self, tree: str) -> bool:
        candidate = self._candidate
        context = self._candidate.context
        commit = self.will_land
        context.progress("comparing the old and new tests")
        if tree != self._git.tree(self._merged):
            commit = self._git.text("commit-tree", "--no-gpg-sign", "-p", commit, "-m", "Compare tests", tree)
        with recording.shared_by([context]):
            recording.current().add("notice", "The gates are comparing the old and new tests, which may fail")
            label = label_for([f"test comparison {next(self._runs)} for {candidate.title}"])
            failure = self._checker.run(commit, lambda: context.lost or context.stopping, label=label).failure
        if failure is None and commit == self.will_land:
            candidate.passed.add(self._git.tree(commit))
        return failure is None


def pending(
    repository: Repository, checker: Checker, candidate: Candidate, tip: str, merged: str
) -> Trial | None:
    """Return the trial that `tip..merged` needs before the gates can decide, if any."""
    if not (repository.landing.gates and repository.landing.tests):
        return None
    trial = Trial(repository, checker, candidate, tip, merged)
    return trial if trial.is_needed else None


def judge(repository: Repository, checker: Checker, candidate: Candidate, tip: str, merged: str) -> bool:
    """Save a verdict on the tests that `tip..merged` changes. Return True if it needs a new message."""
    trial = pending(repository, checker, candidate, tip, merged)
    return trial is not None and trial.run()


def without_additions(
    repository: Repository, base: str, tips: Mapping[Candidate, str], trials: Mapping[Candidate, Trial]
) -> str:
    """Return a commit with the files of a batch, but without the additions that `trials` are about.

    `tips` has the commit after each branch was added to `base`. A file that several branches change gets the
    tests of `base`.
    """
    git = repository.clone.git
    gates = inspection_of(repository, next(iter(tips)))
    *_, tip = tips.values()
    texts = gates.texts_with(
        base, tip, {edit: edit.new for edit in gates.edits(base, tip) if edit.is_product}
    )
    before = base
    for candidate, after in tips.items():
        chosen = {edit: edit.new for edit in gates.edits(before, after)}
        if candidate in trials:
            chosen |= trials[candidate].without_additions
        for path, text in gates.texts_with(before, after, chosen).items():
            if all(
                gates.text(one, path) == gates.text(other, path)
                for one, other in ((base, before), (after, tip))
            ):
                texts[path] = text
        before = after
    tree = gates.tree_with(tip, texts, (base, tip))
    return git.text("commit-tree", "--no-gpg-sign", "-p", tip, "-m", "Compare tests", tree)


def last_verdict(repository: Repository, candidate: Candidate) -> verdicts.Verdict | None:
    """Return the verdict of the last round that needed one, or None if the gates cannot run the check."""
    if not (repository.landing.gates and repository.landing.tests):
        return None
    return next((each for each in reversed(_verdicts(candidate)) if each.inputs), verdicts.Verdict())


def _verdicts(candidate: Candidate) -> list[verdicts.Verdict]:
    store = candidate.context.store
    return [verdicts.saved_in(store.handover(landing).checkpoint) for _, landing in rounds(candidate)]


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


def rounds(candidate: Candidate) -> Iterator[tuple[TaskView, str]]:
    """Yield the task of each round of a branch with the id of its landing, oldest first."""
    store = candidate.context.store
    for task in tasks.lineage_of(store, candidate.task):
        with suppress(NotFound):
            yield task, store.task(tasks.landing_id(task.task_id), follow=True).task_id
    yield candidate.task, candidate.context.lease.task_id  # its id can stem from before a requeue
