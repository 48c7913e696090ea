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
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache, cached_property, partial
from typing import Final, NamedTuple, Protocol

from tessera.landing.gates.edits import Edit, words
from tessera.landing.gates.findings import Finding, Rule
from tessera.landing.gates.inspection import Inspection
from tessera.landing.gates.patterns import DATA_FILES
from tessera.repository.checks.results import CheckResult
from tessera.repository.config import Part
from tessera.repository.languages.registry import LANGUAGES
from tessera.repository.runners.outcomes import Status, Test

RUNS_MAX: Final = 2  # apart from those of the target and the merged state
GENERATED: Final = "generated tests"  # stands for the titles that their file does not contain
_PARAMETERS: Final = r"(?s)\[.*| ?\(.*| \[.*|/.*"  # follow the name of a function
_WITH_FUNCTIONS: Final = "|".join(each.sources for each in LANGUAGES if each.tests_are_functions)
_HOOK: Final = r'" hook\b|^(setUp|tearDown)(Class|Module)\b'  # these have a result only if they fail


class Run(Protocol):
    """Returns the check's result for a tree."""

    def __call__(self, tree: str, excused: Collection[str] = (), *, again: bool = False) -> CheckResult:
        """Continue past failures of the tests in `excused`. With `again`, ignore an earlier result."""


@dataclass
class Judgement:
    """What the runs have shown about a change."""

    held: dict[Edit, Rule] = field(default_factory=dict)
    lost: set[Finding] = field(default_factory=set)  # about tests that no longer run
    demanding: set[Finding] = field(default_factory=set)  # the old code fails these tests
    fails_old_tests: bool = False  # the new code does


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

    def is_harmless(self) -> bool:
        """Return True if the new code passes the old tests, and all of them still run. Needs one run."""
        return not (self._lost() or self._broken(self._old_tests) or self._failed_parts(self._old_tests))

    def judge(self) -> Judgement:
        """Return what the change does to the tests. Call this only once."""
        self._judgement.lost = self._lost()
        broken = self._broken(self._old_tests)
        parts = self._failed_parts(self._old_tests)
        if broken and not parts and self._are_unedited(broken):
            # The old code passes them, so the second run is better spent on ruling out a flaky failure.
            again = {test.name for test in self._broken(self._run_old_tests(again=True))}
            broken = [test for test in broken if test.name in again]
            self._judge_tests(broken, self._target)
        elif broken or parts:
            new_tests = self._run_new_tests(broken)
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
        return set(self._declarations.lost(self._target, self._old_tests, self._result))

    def _broken(self, old_tests: CheckResult) -> list[Test]:
        """Return the old tests that fail on the new code, and that the change therefore needs to edit."""
        failed = _new_in(_failed(self._result), _failed(old_tests))
        if not failed:
            return []
        failing_on_target = self._target.named(Status.FAILED)
        # If a file does not load on the target either, the change repairs it.
        failed_files = [
            test for test in failed if not _is_single(test) and test.name not in failing_on_target
        ]
        files = {test.file for test in failed_files}
        unloaded = (t for t in _new_in(old_tests.tests, _active(self._target)) if t.file in files)
        broken = [*filter(_is_single, failed), *unloaded] or failed_files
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
        statuses = {test.name: test.status for test in (*new_tests.tests, *_failed(new_tests))}
        added_tests = _new_in(self._target.tests, self._result.tests)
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
            if not self._runs_left:
                return repairs
            return repairs if self._fails(self._run(self._tree(self._merged, others))) else []
        if not (settings and self._runs_left and self._succeeds_without_tests(self._merged)):
            return []
        never_ran_tests = (
            not self._result.tests and self._runs_left and self._succeeds_without_tests(self._tip)
        )
        return [] if never_ran_tests else settings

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
        tree = self._tree(self._merged, {edit: edit.new for edit in (*kept, *self._new_cases)})
        return self._run(tree, self._all_names(), again=again)

    def _run_new_tests(self, broken: Sequence[Test]) -> CheckResult:
        """Run the edited tests on the old code. Added ones are left out, because they may not load there."""
        chosen = {edit: edit.core for edit in self._relevant if edit not in self._new_cases}
        needs_coverage = self._result.tests and not broken and not any(edit.is_setting for edit in chosen)
        if needs_coverage or not self._relevant:
            chosen = {edit: edit.new for edit in self._edits}
        for declaration in {self._declarations.of(test) for test in broken}:
            if any(edit.is_removal for edit in self._edits_of(declaration)):  # it may have moved
                gained = _new_in(self._target.tests, self._result.tests)
                files = {test.file for test in self._successors(declaration, gained)}
                chosen |= {edit: edit.new for edit in self._edits if edit.path in files}
        return self._run(self._tree(self._tip, chosen), self._all_names())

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
        tests = self._result.tests and [*self._target.tests, *self._result.tests]
        return {name for test in tests for name in (test.name, test.file)}

    def _tree(self, code: str, chosen: Mapping[Edit, str]) -> str:
        """Return a tree with the product code of `code`, the target's tests, and the `chosen` edits."""
        edits = self._gates.edits(self._tip, self._merged)
        product = {edit: edit.new for edit in edits if edit.is_product and code == self._merged}
        texts = self._gates.texts_with(self._tip, self._merged, {**product, **chosen})
        return self._gates.tree_with(code, texts, (self._tip, self._merged))

    def _run(self, tree: str, excused: Collection[str] = (), *, again: bool = False) -> CheckResult:
        if tree == self._gates.tree_id(self._merged):
            return self._result
        if tree == self._gates.tree_id(self._tip):
            return self._run_tree(tree)
        self._runs_left -= 1
        return self._run_tree(tree, excused, again=again)


def _failed(result: CheckResult) -> list[Test]:
    return [test for test in result.tests if test.status is Status.FAILED]


def _failing_parts(result: CheckResult, merged: CheckResult) -> list[Part]:
    """Return the commands that fail or leave an unreadable report. All of them do if setup has failed."""
    passed = {each.part for each in result.parts if each.code == 0 and not each.unreadable}
    return [each.part for each in merged.parts if each.part not in passed]


def _mention(path: str) -> str:
    """Return a pattern for a line with which a manifest or a Rust module refers to a file."""
    name = path.rpartition("/")[2]
    return rf"\b{re.escape(name)}\b|\bmod {re.escape(name.partition('.')[0])};"


class Declaration(NamedTuple):
    """The source of one or more tests. A file that fails to load has an empty title."""

    file: str
    title: str


class Declarations:
    """Groups the results of tests, given functions that read a file before and after a change.

    A test that code generates, as from a table, can have another name in each run. So tests are counted by
    the declaration that they come from.
    """

    def __init__(self, before: Callable[[str], str], after: Callable[[str], str]) -> None:
        self._before = cache(lambda path: _titles_in(before(path)))
        self._after = cache(lambda path: _titles_in(after(path)))

    def of(self, test: Test) -> Declaration:
        """Return the declaration of `test`."""
        title = "" if test.name == test.file else test.name.rpartition("::")[2]
        declared = self._before(test.file), self._after(test.file)
        if not title or any(title in each for each in declared):
            return Declaration(test.file, title)
        if re.search(_WITH_FUNCTIONS, test.file) or not any(declared):  # a report may not name the source
            title = re.sub(_PARAMETERS, "", test.name.partition("[")[0].rpartition("::")[2])
            return Declaration(test.file, title)
        return Declaration(test.file, GENERATED)

    def count(self, tests: Iterable[Test]) -> Counter[Declaration]:
        """Return the number of tests for each declaration."""
        return Counter(map(self.of, tests))

    def lost(self, target: CheckResult, old_tests: CheckResult, merged: CheckResult) -> Iterator[Finding]:
        """Yield a finding for each test that runs on the `target`, but not on the `merged` state.

        `old_tests` is the result of the target's tests on the new code. It is `merged` if no test changes.
        """
        before, unedited, after = (self.count(_active(result)) for result in (target, old_tests, merged))
        skipped = self._newly_skipped(target, merged)
        yield from (Finding(Rule.SKIPPED, *declaration) for declaration in skipped)
        # The new code may generate fewer cases from the same declaration.
        expected = Counter(
            {declaration: min(count, unedited[declaration] or count) for declaration, count in before.items()}
        )
        gained = after - before
        moved = Counter[str]()
        for declaration, count in gained.items():
            moved[declaration.title] += count
        missing = Counter[Declaration]()
        for declaration, count in (expected - after).items():
            missing[declaration] = max(0, count - moved[declaration.title])
            moved[declaration.title] -= count - missing[declaration]
        # Added tests that match no missing title may be missing ones under a new name.
        renamed = 0 if old_tests is merged else moved.total()
        for declaration in sorted((+missing).keys() - skipped):
            is_hidden = not after[declaration] and declaration.title in self._after(declaration.file)
            if not is_hidden and missing[declaration] <= renamed:
                renamed -= missing[declaration]
            elif not self._has_started(declaration, target, gained):
                yield Finding(Rule.REMOVED, *declaration)
        for test in _new_in(merged.tests, target.tests):
            declaration = self.of(test)
            if test.status is Status.FAILED and after[declaration] < before[declaration] and "[" in test.name:
                yield Finding(Rule.REMOVED, *declaration)

    def _newly_skipped(self, target: CheckResult, merged: CheckResult) -> set[Declaration]:
        old, new = ([t for t in each.tests if t.status is Status.SKIPPED] for each in (target, merged))
        stopped = _new_in(_active(merged), _active(target))
        names = {test.name for test in stopped}
        fewer = self.count(_active(target)) - self.count(_active(merged))
        same_name = {self.of(test) for test in _new_in(old, new) if test.name in names}
        return same_name | (fewer.keys() & (self.count(new) - self.count(old)).keys())

    def _has_started(
        self, declaration: Declaration, target: CheckResult, gained: Counter[Declaration]
    ) -> bool:
        """Return True if a failure has given way to the results of the tests that it kept from running."""
        has_passed = any(
            test.status is Status.PASSED and self.of(test) == declaration for test in target.tests
        )
        return not has_passed and any(other.file == declaration.file for other in gained)


def _active(result: CheckResult) -> list[Test]:
    """Return the tests that have run, without the failures of files and hooks."""
    return [test for test in result.tests if test.status is not Status.SKIPPED and _is_single(test)]


def _is_single(test: Test) -> bool:
    """Return True unless a result is about a whole file, or a hook."""
    return test.name != test.file and not re.search(_HOOK, test.name.rpartition("::")[2])


def _new_in(old: Iterable[Test], new: Iterable[Test]) -> list[Test]:
    """Return the tests of `new` for which `old` has none with the same name. Duplicates count."""
    remaining = Counter(test.name for test in old)
    unmatched = []
    for test in new:
        remaining[test.name] -= 1
        if remaining[test.name] < 0:
            unmatched.append(test)
    return unmatched


def _titles_in(text: str) -> set[str]:
    """Return the strings and the names of functions in a file."""
    strings = re.findall(r"""(?=(['"`])((?:\\.|(?!\1)[^\\\n])*+)\1)""", text)
    titles = {re.sub(r"\\(.)", r"\1", string) for _, string in strings if string}
    return titles | set(re.findall(r"\b(?:def|function|func|fn|fun|void) (\w+)", text))
