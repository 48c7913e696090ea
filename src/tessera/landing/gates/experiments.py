"""Find out whether a change has weakened the tests, by running the check on mixtures of old and new files.

The check is the project's test command, and the change has already passed it. First the old tests run on the
new code. If some fail, the edited tests run on the old code. A test that now expects new behavior fails
there, while one that was merely loosened passes. Suspicious edits are *held*: they need a person's approval.

The *target* is the branch into which the change would be merged, so it has the old code and the old tests. A
`Part` is one of the check's commands.

Why: docs/decisions/coding-agents.md#tests-are-judged-by-running-them
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property, partial
from pathlib import PurePosixPath
from typing import Final, NamedTuple, Protocol

from tessera.landing.gates import removed_tests, required_inputs
from tessera.landing.gates.declarations import (
    GENERATED,
    Declaration,
    Declarations,
    active_in,
    failed_in,
    is_single,
    names_in,
    new_in,
)
from tessera.landing.gates.edits import Edit, declared_names, words
from tessera.landing.gates.findings import Finding, Rule
from tessera.landing.gates.inspection import Inspection
from tessera.landing.gates.patterns import DATA_FILES
from tessera.repository.checks.results import CheckResult
from tessera.repository.config import Part
from tessera.repository.runners.outcomes import Status, Test

RUNS_MAX: Final = 2  # apart from those of the target and the merged state


class Run(Protocol):
    """Returns the check's result for a tree."""

    def __call__(
        self, tree: str, excused: Collection[str] = (), *, again: bool = False, may_hang: bool = False
    ) -> CheckResult:
        """Continue past failures of the tests in `excused`. With `again`, ignore an earlier result.

        With `may_hang`, a run that is very slow, or that is killed, gives an empty result.
        """


class OldCodeRun(NamedTuple):
    """A run of a change's tests on the old code."""

    result: CheckResult
    has_added_tests: bool = True  # otherwise only the edits of existing tests took part


@dataclass
class Judgement:
    """What the runs have shown about a change."""

    held: dict[Edit, Rule] = field(default_factory=dict)
    lost: set[Finding] = field(default_factory=set)  # about tests that no longer run
    demanding: set[Finding] = field(default_factory=set)  # the old code fails these tests
    fails_old_tests: bool = False  # the new code does
    old_code: OldCodeRun | None = None  # the run with the most of the change's tests, if one was needed


class Experiments:
    """The runs of the check that show what a change does to the tests."""

    def __init__(self, gates: Inspection, tip: str, merged: str, result: CheckResult, run: Run) -> None:
        """Compare the commits `tip` and `merged`. The latter has passed the check with `result`."""
        self._gates = gates
        self._tip = tip
        self._merged = merged
        self._result = result
        self._run_tree = run
        self._runs_left = RUNS_MAX
        self._edits = [edit for edit in gates.edits(tip, merged) if not edit.is_product]
        self._relevant = [edit for edit in self._edits if edit.is_relevant]
        self._repairs = gates.repairs(tip, merged)
        self._declarations = Declarations(partial(gates.text, tip), partial(gates.text, merged))
        self._judgement = Judgement()
        self._required: list[Edit] = []  # see `required_inputs`

    def is_harmless(self) -> bool:
        """Return True if the new code passes the old tests, and all of them still run. Needs one run."""
        return not (self._lost() or self._broken(self._old_tests) or self._failed_parts(self._old_tests))

    def judge(self, *, is_reviewed: bool = False) -> Judgement:
        """Return what the change does to the tests. Call this only once.

        Only a change that `is_reviewed` may adapt old tests to a stricter rule without being held.
        """
        self._required = self._required_inputs() if is_reviewed else []
        self._runs_left = RUNS_MAX  # the evidence needs that run anyway
        self._judgement.lost = self._lost()
        broken = self._broken(self._old_tests)
        parts = self._failed_parts(self._old_tests)
        if broken and not parts and self._are_unedited(broken):
            # The old code passes them, so the second run is better spent on ruling out a flaky failure.
            again = {test.name for test in self._broken(self._run_old_tests(again=True))}
            broken = [test for test in broken if test.name in again]
            self._judge_tests(broken, self._target)
        elif broken or parts:
            new_tests = self._run_new_tests(broken, parts)
            self._judge_tests(broken, new_tests)
            self._judge_parts(parts, new_tests)
        self._judgement.fails_old_tests = bool(broken or parts)
        if not (self._judgement.held or self._judgement.lost):
            self._hold(self._weakened_settings(), Rule.CHECK)
        return self._judgement

    def _lost(self) -> set[Finding]:
        """Return findings about the tests that run on the target, but no longer run with the change."""
        if not self._result.tests:
            return set()
        lost = set(self._declarations.lost(self._target, self._old_tests, self._result))
        if not lost:
            return lost
        tables = removed_tests.tables_by_row(self._gates.changes(self._tip, self._merged))
        passed = self._declarations.count(test for test in self._result.tests if test.status is Status.PASSED)
        broken = self._declarations.count(self._broken(self._old_tests))
        rows = (row for row, table in tables.items() if table in passed and row not in broken)
        return lost - {Finding(Rule.REMOVED, *row) for row in rows}

    def _required_inputs(self) -> list[Edit]:
        """Return the edits that only adapt an old test's input to a stricter rule, which a new test shows."""
        code = self._product_lines("-") + self._product_lines("+")
        edits = required_inputs.among(self._relevant, self._edits, code)
        if not edits:
            return []
        without = self._run_all_new_tests()
        names = {test.name for test in self._target.tests}
        added = {test.name for test in active_in(self._result)} - names
        passed = set(without.named(Status.PASSED))
        fails = bool(added - passed) if self._result.tests else without.failure is not None
        if not (fails and without.parts):  # it has none if it was stopped
            return []
        # An old test that now fails on the old code expects something new, and is judged as such.
        failing = {self._declarations.of(test).title for test in failed_in(without) if test.name in names}
        has_shared_effect = bool(failing - {edit.test for edit in self._relevant})
        edits = [edit for edit in edits if (edit.test not in failing if edit.test else not has_shared_effect)]
        has_loaded = bool(added) and added <= {test.name for test in without.tests}
        return [edit for edit in edits if has_loaded or edit not in self._repairs]

    def _broken(self, old_tests: CheckResult) -> list[Test]:
        """Return the old tests that fail on the new code, and that the change therefore needs to edit."""
        failed = new_in(failed_in(self._result), failed_in(old_tests))
        if not failed:
            return []
        failing_on_target = self._target.named(Status.FAILED)
        # If a file does not load on the target either, the change repairs it.
        failed_files = [test for test in failed if not is_single(test) and test.name not in failing_on_target]
        files = {test.file for test in failed_files}
        unloaded = (t for t in new_in(old_tests.tests, active_in(self._target)) if t.file in files)
        broken = [*filter(is_single, failed), *unloaded] or failed_files
        return [test for test in broken if test.name not in self._result.flaky]

    def _failed_parts(self, old_tests: CheckResult) -> list[Part]:
        """Return the commands that fail with the old tests, although no single test explains that."""
        failed = set(_failing_parts(old_tests, self._result)) - set(
            _failing_parts(self._result, self._result)
        )
        explained = {each.part for each in old_tests.parts if each.named(Status.FAILED)}
        explained -= {each.part for each in old_tests.parts if each.unreadable}
        return [part for part in failed - explained if not self._repairs_build(part)]

    def _repairs_build(self, part: Part) -> bool:
        """Return True if a command runs no test on the target, and the change makes it work."""
        failure = self._target.failure
        if not failure or any(e.part == part and e.named(Status.PASSED) for e in self._target.parts):
            return False
        has_results = any(each.part == part and each.tests for each in self._result.parts)
        return has_results or failure.cannot_run or all(edit.is_new_file for edit in self._edits)

    def _are_unedited(self, tests: Sequence[Test]) -> bool:
        """Return True if the change edits neither the files of `tests`, nor anything that tests share."""
        files = {test.file for test in tests}
        has_sources = all(self._gates.text(self._tip, file) for file in files)
        return has_sources and all(edit.test and edit.path not in files for edit in self._relevant)

    def _judge_tests(self, broken: Sequence[Test], new_tests: CheckResult) -> None:
        """Hold the edits of the `broken` tests, unless the edited tests fail on the old code.

        `broken` are the old tests that fail on the new code. `new_tests` is the result of the edited tests on
        the old code.
        """
        if not broken:
            return
        failing_on_target = set(self._target.named(Status.FAILED))
        names = {test.name for test in self._result.tests}
        statuses = {test.name: test.status for test in (*new_tests.tests, *failed_in(new_tests))}
        added_tests = new_in(self._target.tests, self._result.tests)
        groups: dict[Declaration, list[Test]] = {}
        for test in broken:
            groups.setdefault(self._declarations.of(test), []).append(test)
        for declaration, tests in groups.items():
            edits = self._edits_of(declaration)
            outcomes = [{statuses.get(test.name)} for test in tests if test.name in names]
            if len(outcomes) < len(tests):
                successors = self._successors(declaration, added_tests)
                outcomes.append({statuses.get(test.name) for test in successors} - {None} or {None})
                if not successors and not any(edit.is_removal for edit in edits):
                    self._hold(edits, Rule.WEAKENED)  # it drops a failing case
            if any(test.name in failing_on_target for test in tests):
                self._hold(edits, Rule.REWRITTEN)
            elif {Status.PASSED} in outcomes:
                self._hold(edits, Rule.WEAKENED)
            else:
                self._hold((edit for edit in edits if edit in self._repairs), Rule.EXPECTATION)
                if any(Status.FAILED in each for each in outcomes):
                    self._judgement.demanding.add(Finding(Rule.EXPECTATION, *declaration))

    def _successors(self, old: Declaration, gained: Sequence[Test]) -> list[Test]:
        """Return the new tests that replace missing ones: other cases, or else moved or renamed tests."""
        declared = [(self._declarations.of(test), test) for test in gained]
        if old in self._running:
            return [test for new, test in declared if new == old]
        moved = [test for new, test in declared if new.title == old.title]
        return moved or [test for new, test in declared if new.file == old.file] or list(gained)

    def _edits_of(self, declaration: Declaration) -> list[Edit]:
        """Return the edits that most probably affect a test: its own, those of shared code, or additions."""
        file, title = declaration
        in_file = [edit for edit in self._relevant if edit.path == file]
        in_test = [edit for edit in in_file if title in edit.test and title not in ("", GENERATED)]
        shared = [edit for edit in self._relevant if not edit.test]
        if title == GENERATED:
            shared += in_file
        return in_test or shared or [edit.whole for edit in self._edits]

    def _judge_parts(self, parts: Sequence[Part], new_tests: CheckResult) -> None:
        """Judge by exit codes, for runners without results for single tests, and for steps such as lint."""
        edits = self._relevant or [edit.whole for edit in self._edits]
        failing = {*_failing_parts(new_tests, self._result)}
        if not any(edit.is_setting for edit in edits):  # the failure may be a lack of coverage
            failing |= {each.part for each in new_tests.parts if each.named(Status.FAILED)}
        if not failing.issuperset(parts):
            self._hold((edit for edit in edits if edit not in self._new_cases), Rule.WEAKENED)
        elif parts:
            self._hold((edit for edit in edits if edit in self._repairs), Rule.EXPECTATION)
            tests = (edit for edit in self._relevant if not edit.is_setting)
            self._judgement.demanding.update(edit.finding(Rule.EXPECTATION) for edit in tests)

    def _weakened_settings(self) -> list[Edit]:
        """Return the edits of settings that made a failed check pass, or that make it ignore the tests."""
        settings = [edit for edit in self._relevant if edit.is_setting]
        if repairs := [edit for edit in settings if edit in self._repairs]:
            others = {edit: edit.new for edit in self._edits if edit not in repairs}
            if self._runs_left <= 0:
                return repairs
            return repairs if self._fails(self._run(self._tree(self._merged, others))) else []
        if not (settings and self._runs_left > 0) or self._fails_with_new_tests():
            return []
        if not self._succeeds_without_tests(self._merged):
            return []
        never_ran_tests = (
            not self._result.tests and self._runs_left > 0 and self._succeeds_without_tests(self._tip)
        )
        return [] if never_ran_tests else settings

    def _fails_with_new_tests(self) -> bool:
        """Return True if the change's tests make the check fail on the old code, so it does not ignore them.

        The evidence needs this run anyway. No test is excused in it, so that the exit code counts.
        """
        tree = self._gates.tests_on_old_code(self._tip, self._merged)
        is_whole_change = tree == self._gates.tree_id(self._merged)
        if is_whole_change or self._judgement.old_code or not any(map(_adds_test, self._edits)):
            return False
        result = self._run_tree(tree, may_hang=True)
        self._judgement.old_code = OldCodeRun(result)
        return bool(failed_in(result) and _failing_parts(result, self._result))

    def _succeeds_without_tests(self, commit: str) -> bool:
        """Return True if the check's commands succeed although every test file is invalid."""
        tree = self._gates.with_invalid_tests(commit)
        return tree is not None and not any(_failing_parts(self._run(tree), self._result))

    def _fails(self, result: CheckResult) -> bool:
        return result.failure_beyond(self._result) is not None

    def _hold(self, edits: Iterable[Edit], rule: Rule) -> None:
        for edit in edits:
            self._judgement.held.setdefault(edit, rule)

    @cached_property
    def _target(self) -> CheckResult:
        """The check's result on the target: the old tests on the old code."""
        return self._run(self._gates.tree_id(self._tip))

    @cached_property
    def _running(self) -> Collection[Declaration]:
        """The declarations of the tests that have a result with the change."""
        return self._declarations.count(self._result.tests)

    @cached_property
    def _old_tests(self) -> CheckResult:
        """The check's result for the old tests on the new code."""
        return self._run_old_tests() if self._edits else self._result

    def _run_old_tests(self, *, again: bool = False) -> CheckResult:
        """Run the old tests on the new code. New files stay if a build lists them."""
        listed = "\n".join(self._product_lines("+"))
        kept = [edit for edit in self._edits if edit.is_new_file and not edit.is_setting]
        kept = [edit for edit in kept if re.search(_mention(edit.path), listed)]
        chosen = {edit: edit.new for edit in (*kept, *self._new_cases)}
        chosen |= {edit: edit.core for edit in self._required}
        return self._run(self._tree(self._merged, chosen), self._all_names(), again=again)

    def _run_new_tests(self, broken: Sequence[Test], parts: Sequence[Part]) -> CheckResult:
        """Run the edited tests on the old code. Added ones take part unless they would hide the results."""
        if not parts and (self._judgement.old_code or not self._adds_tests_of_new_names()):
            result = self._run_all_new_tests()
            if not self._lacks_results(result, broken):
                return result
        return self._run_edited_tests(broken)

    def _lacks_results(self, run: CheckResult, broken: Sequence[Test]) -> bool:
        """Return True if `run` has no result for a `broken` test, or for one that may replace it."""
        names = {test.name for test in broken}
        needed = [test for test in active_in(self._result) if test.name in names]
        if len(needed) < len(broken):
            needed += new_in(self._target.tests, active_in(self._result))
        return bool(new_in(run.tests, needed))

    def _adds_tests_of_new_names(self) -> bool:
        """Return True if added tests name code that the change declares, so that their files may not load."""
        names = declared_names("\n".join(line[1:] for line in self._product_lines("+")))
        names -= declared_names("\n".join(line[1:] for line in self._product_lines("-")))
        new_files = (each.path for each in self._gates.changes(self._tip, self._merged) if not each.before)
        names.update(PurePosixPath(path).stem for path in new_files)
        return any(
            names & (words(edit.new) - words(edit.core)) for edit in self._edits if not edit.is_new_file
        )

    def _run_all_new_tests(self) -> CheckResult:
        if self._judgement.old_code is None:
            tree = self._gates.tests_on_old_code(self._tip, self._merged)
            self._judgement.old_code = OldCodeRun(self._run(tree, self._all_names(), may_hang=True))
        return self._judgement.old_code.result

    def _run_edited_tests(self, broken: Sequence[Test]) -> CheckResult:
        chosen = {edit: edit.core for edit in self._relevant if edit not in self._new_cases}
        needs_coverage = self._result.tests and not broken and not any(edit.is_setting for edit in chosen)
        if needs_coverage or not self._relevant:
            chosen = {edit: edit.new for edit in self._edits}
        for declaration in {self._declarations.of(test) for test in broken}:
            if any(edit.is_removal for edit in self._edits_of(declaration)):  # it may have moved
                gained = new_in(self._target.tests, self._result.tests)
                files = {test.file for test in self._successors(declaration, gained)}
                chosen |= {edit: edit.new for edit in self._edits if edit.path in files}
        tree = self._tree(self._tip, chosen)
        result = self._run(tree, self._all_names())
        has_added_tests = tree == self._gates.tests_on_old_code(self._tip, self._merged)
        self._judgement.old_code = self._judgement.old_code or OldCodeRun(result, has_added_tests)
        return result

    @cached_property
    def _new_cases(self) -> list[Edit]:
        """The edits that add test data about new code.

        They matter only if some command reports no results for single tests. Their failure on the old code
        would then hide what the other edits do.
        """
        if self._result.has_all_results:
            return []
        new = words("\n".join(self._product_lines("+"))) - words("\n".join(self._product_lines("-")))
        data = (edit for edit in self._relevant if re.search(DATA_FILES, edit.path) and edit.only_adds)
        cases = (edit for edit in data if not edit.is_setting and edit not in self._repairs)
        return [edit for edit in cases if new & (words(edit.new) - words(edit.old))]

    def _product_lines(self, sign: str) -> list[str]:
        """Return the lines that are added (`+`) or removed (`-`) outside of test files."""
        tests = {edit.path for edit in self._edits if not edit.is_setting}
        changes = (each for each in self._gates.changes(self._tip, self._merged) if each.path not in tests)
        return [line for each in changes for line in each.lines.splitlines() if line.startswith(sign)]

    def _all_names(self) -> set[str]:
        """Return the names of all tests and their files, so that no failure keeps others from running."""
        return names_in(self._target, self._result) if self._result.tests else set()

    def _tree(self, code: str, chosen: Mapping[Edit, str]) -> str:
        """Return a tree with the product code of `code`, the target's tests, and the `chosen` edits."""
        edits = self._gates.edits(self._tip, self._merged)
        product = {edit: edit.new for edit in edits if edit.is_product and code == self._merged}
        texts = self._gates.texts_with(self._tip, self._merged, {**product, **chosen})
        return self._gates.tree_with(code, texts, (self._tip, self._merged))

    def _run(
        self, tree: str, excused: Collection[str] = (), *, again: bool = False, may_hang: bool = False
    ) -> CheckResult:
        if tree == self._gates.tree_id(self._merged):
            return self._result
        if tree == self._gates.tree_id(self._tip):
            return self._run_tree(tree)
        self._runs_left -= 1
        return self._run_tree(tree, excused, again=again, may_hang=may_hang)


def _adds_test(edit: Edit) -> bool:
    return not edit.is_setting and (edit.new != edit.core or bool(edit.test))


def _failing_parts(result: CheckResult, merged: CheckResult) -> list[Part]:
    """Return the commands that fail or leave an unreadable report. All of them do if setup has failed."""
    passed = {each.part for each in result.parts if each.code == 0 and not each.unreadable}
    return [each.part for each in merged.parts if each.part not in passed]


def _mention(path: str) -> str:
    """Return a pattern for a line with which a manifest or a Rust module refers to a file."""
    name = path.rpartition("/")[2]
    return rf"\b{re.escape(name)}\b|\bmod {re.escape(name.partition('.')[0])};"
