"""Run a branch's tests on the old code, save what that shows, and question tests that show nothing.

`before` and `after` are the commits around one branch. In a *batch*, several branches have passed the check
together, at the commit `checked`. Each is then taken out of that commit in turn, so that no branch gets the
credit for another's work.

Why: docs/decisions/evidence.md
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

import msgspec

from tessera.changes.change import Cause
from tessera.changes.evidence import TESTS_KEY, Evidence, Origin, Tests, Without, evidence_in
from tessera.core.documents import lenient
from tessera.core.errors import StaleLease
from tessera.landing.gates import new_tests
from tessera.landing.gates.declarations import names_in
from tessera.landing.gates.experiments import OldCodeRun
from tessera.landing.gates.inspection import Inspection
from tessera.landing.lifecycle import checkpoint
from tessera.landing.lifecycle.outcomes import NeedsChanges
from tessera.landing.merging.branch_check import BranchCheck
from tessera.landing.merging.candidate import Candidate
from tessera.landing.merging.tree_runs import TreeRuns
from tessera.repository.checks.results import CheckResult
from tessera.repository.git import trees
from tessera.repository.git.changelogs import is_changelog
from tessera.repository.git.source_code import Edit, classify
from tessera.repository.languages.registry import LANGUAGES

_TREES_KEY: Final = "tested_trees"  # in the checkpoint: the two trees that the saved tests have compared
_SOURCES: Final = "|".join([r"\.(sh|bash|sql)$", *(language.sources for language in LANGUAGES)])
_WITHOUT_QUESTION: Final = (Cause.EVIDENCE, Cause.TAKE_OVER, Cause.HAND_BACK)
_REQUEST: Final = (
    "Tessera ran your tests on the code as it was before your change, and they all pass there too{names}."
    " So they do not show that your change does anything.\n\n"
    "If it should change behavior, make sure that it does, and correct a test so that it fails without it."
    " If the tests are meant to pass either way, as for a refactoring, change nothing, and say why."
    " You are asked only once."
)


class Span:
    """One branch's part of a commit that has passed the check with `result`."""

    def __init__(
        self, check: BranchCheck, gates: Inspection, before: str, after: str, result: CheckResult
    ) -> None:
        self._check = check
        self._gates = gates
        self._before = before
        self._after = after
        self._result = result
        self._run = TreeRuns(check, result)
        self._trees = f"{gates.tree_id(before)} {gates.tree_id(after)}"

    def tests(self, candidate: Candidate, shared: OldCodeRun | None) -> tuple[Tests, ...]:
        """Return the evidence for a branch that was checked alone. The gates may have a `shared` run."""
        known = self._known(candidate)
        if known is not None:
            return known
        if not self._has_tests():
            return self._comparison().groups(None) if self._changes_product() else ()
        tree = self._gates.tests_on_old_code(self._before, self._after)
        return self._comparison().groups(shared or self._run_without(tree))

    def tests_in_batch(self, checked: str) -> tuple[Tests, ...] | None:
        """Return the evidence for a branch in a batch, or None if it has to be checked alone for that."""
        if self._comparison().fixed:
            return None
        if not self._has_tests():
            return ()
        tree = self._taken_out_of(checked)
        return None if tree is None else self._comparison().groups(self._run_without(tree))

    def save(self, candidate: Candidate, tests: tuple[Tests, ...]) -> bool:
        """Save a branch's evidence. Return True if its commit needs a new message."""
        saved = candidate.evidence()
        with suppress(StaleLease):  # the merge queue drops it, and lands the rest of its batch
            checkpoint.update(candidate.context, {TESTS_KEY: tests, _TREES_KEY: self._trees})
            return msgspec.structs.replace(saved, tests=tests).line != saved.line
        return False

    def _known(self, candidate: Candidate) -> tuple[Tests, ...] | None:
        """Return the evidence from an attempt or a round that had the same files on both sides."""
        context = candidate.context
        current = context.store.handover(context.lease.task_id).checkpoint
        for saved in (current, *(each.landing for each in candidate.rounds[:-1])):
            if lenient.convert(saved, str, key=_TREES_KEY) == self._trees:
                return evidence_in(saved).tests
        return None

    def _has_tests(self) -> bool:
        edits = new_tests.edits_of_tests(self._gates, self._before, self._after)
        return bool(edits) and self._changes_product()

    def _changes_product(self) -> bool:
        gates = self._gates
        if not gates.edits(self._before, self._after):
            return True
        return gates.tests_on_old_code(self._before, self._after) != gates.tree_id(self._after)

    def _target(self) -> CheckResult:
        check = self._check
        if self._result.tests and (check.repository.landing.gates or self._has_tests()):
            return self._run(self._gates.tree_id(self._before if len(check.group) == 1 else check.base))
        return CheckResult()

    def _comparison(self) -> new_tests.Comparison:
        return new_tests.Comparison(self._gates, self._before, self._after, self._target(), self._result)

    def _run_without(self, tree: str) -> OldCodeRun:
        return OldCodeRun(self._run(tree, names_in(self._target(), self._result), may_hang=True))

    def _taken_out_of(self, checked: str) -> str | None:
        """Return the tree of `checked` without the branch's code, unless a later branch edits those files."""
        git = self._check.repository.clone.git
        without = self._gates.tests_on_old_code(self._before, self._after)
        differences = trees.differences(git, self._after, without)
        entries = {path: old for path, (_, old) in differences.items() if not is_changelog(path)}
        if not entries.keys().isdisjoint(git.changed_files(self._after, checked)):
            return None
        return trees.edited(git, checked, entries)


def question_tests(
    candidate: Candidate, gates: Inspection, before: str, after: str, evidence: Evidence
) -> NeedsChanges | None:
    """Send a branch back once if it edits code, and adds tests that all pass without that."""
    passing = evidence.of(Without.PASSES)
    is_unclear = bool(evidence.of(Without.CANNOT_LOAD) or evidence.of(Without.NOT_RUN))
    if not passing or evidence.is_shown or is_unclear or set(candidate.causes) & set(_WITHOUT_QUESTION):
        return None
    edits = new_tests.edits_of_tests(gates, before, after)
    has_new_name = any(group.origin is Origin.NEW for group in passing)
    has_new_test = has_new_name and any(map(new_tests.adds_tests, edits))  # unlike a renamed one
    has_new_assertion = any(edit.test and edit.only_adds for edit in edits)
    if not (has_new_test or has_new_assertion) or Edit.CODE not in _product_edits(gates, before, after):
        return None
    names = ", ".join(name for group in passing for name in group.names)
    return NeedsChanges(_REQUEST.format(names=names and f" ({names})"), Cause.EVIDENCE)


def _product_edits(gates: Inspection, before: str, after: str) -> Iterator[Edit]:
    for path, old, new in gates.changes(gates.tests_on_old_code(before, after), after):
        if re.search(_SOURCES, path):
            yield classify(path, old.encode(), new.encode())
