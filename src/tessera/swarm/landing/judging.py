"""Run the gates' experiments on a branch once, and save the verdict for later batches, retries and rounds."""

from __future__ import annotations

import hashlib
import itertools
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from tessera.core.errors import NotFound
from tessera.core.safe_text import shortened
from tessera.features.queue.models import TaskView
from tessera.swarm.gates import verdicts
from tessera.swarm.gates.experiments import Experiments, Judgement
from tessera.swarm.gates.findings import Rule, fingerprint, places
from tessera.swarm.gates.inspection import Inspection
from tessera.swarm.gates.verdicts import Verdict
from tessera.swarm.git.repository import Repository
from tessera.swarm.landing.check import Checker, label_for
from tessera.swarm.landing.pipeline import Candidate
from tessera.swarm.lifecycle import checkpoint, tasks
from tessera.swarm.lifecycle.work import split_brief
from tessera.swarm.transcript import recording

FINDINGS_SAVED_MAX: Final = 100
BEHAVIOR_CHARS_MAX: Final = 300


def judge(repository: Repository, checker: Checker, candidate: Candidate, tip: str, merged: str) -> bool:
    """Save a verdict on the tests that `tip..merged` changes. Return True if it needs a new message."""
    if not (repository.landing.gates and repository.landing.check):
        return False
    context, git, gates = candidate.context, repository.clone.git, inspection_of(repository, candidate)
    runs = itertools.count(1)

    def passes(tree: str) -> bool:
        context.progress("comparing the old and new tests")
        commit = git.text("commit-tree", "--no-gpg-sign", "-p", merged, "-m", "Compare tests", tree)
        with recording.shared_by([context]):
            recording.current().add("notice", "The gates are comparing the old and new tests, which may fail")
            label = label_for([f"test comparison {next(runs)} for {candidate.title}"])
            return checker.run(commit, lambda: context.lost or context.stopping, label=label) is None

    experiments = Experiments(gates, tip, merged, passes)
    if not experiments.doubtful:
        return False
    repairs, saved = gates.repairs(tip, merged), verdicts.read(context)
    edits = [(edit.path, edit.old, edit.core, edit in repairs) for edit in experiments.edits]
    facts = (git.tree(candidate.work.commit), repository.landing.check, edits)
    if (inputs := hashlib.sha256(ascii(facts).encode()).hexdigest()) == saved.inputs:
        return False
    earlier = (verdicts.saved_in(context.store.handover(each).checkpoint) for _, each in rounds(candidate))
    verdict = next((each for each in earlier if each.inputs == inputs and not each.is_failing), None)
    if verdict is None:
        judgement = experiments.judge(repairs, has_passed=saved.has_passed)
        rules, demanding = judgement or Judgement({})
        changed = [edit.finding(Rule.EXPECTATION) for edit in demanding if not edit.is_setting]
        held = [fingerprint([edit.finding(rule)]) for edit, rule in rules.items()]
        behavior = shortened(recording.of(context).redact(", ".join(places(changed))), BEHAVIOR_CHARS_MAX)
        verdict = Verdict(inputs, tuple(held[:FINDINGS_SAVED_MAX]), behavior, is_failing=judgement is None)
    checkpoint.save(context, verdicts.KEY, verdict)
    return verdict.behavior != saved.behavior


def inspection_of(repository: Repository, candidate: Candidate) -> Inspection:
    """Return the gates for a branch, which know the commits of its rounds that failed the check or CI."""
    returned = split_brief(candidate.task.brief)[1]
    return Inspection(
        repository.clone.git,
        recording.of(candidate.context).redactor,
        repository.landing.check,
        ci=repository.uses_pull_requests,
        failed=list(filter(repository.obtain, returned.failed if returned else ())),
    )


def rounds(candidate: Candidate) -> Iterator[tuple[TaskView, str]]:
    """Yield the task of each round of a branch with the id of its landing, oldest first."""
    for task in tasks.lineage_of(store := candidate.context.store, candidate.task):
        with suppress(NotFound):
            yield task, store.task(tasks.landing_id(task.task_id), follow=True).task_id
    yield candidate.task, candidate.context.lease.task_id  # its id can stem from before a requeue
