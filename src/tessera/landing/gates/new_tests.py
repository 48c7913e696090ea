"""Say what the tests that a change adds or edits have done on the old code.

The *target* has the old code and the old tests. Only tests that pass with the change count. An old test whose
source and data are unchanged counts only if it fails on the target, so a flaky one shows nothing.

Why: docs/decisions/evidence.md
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import partial
from typing import Final

from tessera.changes.evidence import Origin, Tests, Without
from tessera.core.text.safe_text import visible
from tessera.landing.gates.declarations import GENERATED, Declaration, Declarations, active_in, is_single
from tessera.landing.gates.edits import Edit, words
from tessera.landing.gates.experiments import OldCodeRun
from tessera.landing.gates.inspection import Inspection
from tessera.landing.gates.patterns import SYNTAXES
from tessera.repository.checks.results import CheckResult
from tessera.repository.runners.outcomes import Status, Test

NAMES_MAX: Final = 3  # of each group
NAME_CHARS_MAX: Final = 80


def edits_of_tests(gates: Inspection, before: str, after: str) -> list[Edit]:
    """Return the edits that add to the tests or their data, or that change them."""
    edits = (edit for edit in gates.edits(before, after) if not edit.is_product)
    return [edit for edit in edits if edit.new.strip() and not (edit.is_setting or _only_comments(edit))]


def _only_comments(edit: Edit) -> bool:
    if edit.test.startswith("Example"):  # Go's examples have their expected output in comments
        return False
    syntaxes = (syntax for syntax in SYNTAXES if re.search(syntax.files, edit.path))
    return any(syntax.code(edit.old).split() == syntax.code(edit.new).split() for syntax in syntaxes)


def adds_tests(edit: Edit) -> bool:
    """Return True if an edit adds tests, cases or assertions."""
    return edit.new != edit.core or edit.only_adds


class Comparison:
    """The results of a change's tests with it, without it, and on the target."""

    def __init__(
        self, gates: Inspection, before: str, after: str, target: CheckResult, result: CheckResult
    ) -> None:
        """Compare the commits `before` and `after`. A tree with the latter's files has given `result`."""
        self._text = partial(gates.text, after)
        self._declarations = Declarations(partial(gates.text, before), self._text)
        self._edits = edits_of_tests(gates, before, after)
        self._result = result
        self._test_files = {test.file for test in result.tests}
        self._on_target = _statuses(target)
        statuses = _statuses(result)
        passed = {test.name: test for test in active_in(result) if statuses[test.name] is Status.PASSED}
        parents = {name.rpartition("/")[0] for name in passed}  # Go also reports a test that has subtests
        unsure = {*result.flaky, *target.flaky, *parents}
        self._passed = [test for name, test in passed.items() if name not in unsure]
        self._moved = {_title(name) for name in self._on_target if name not in statuses}

    @property
    def fixed(self) -> list[Test]:
        """The tests that fail on the target, and pass with the change."""
        return [test for test in self._passed if self._on_target.get(test.name) is Status.FAILED]

    def groups(self, run: OldCodeRun | None) -> tuple[Tests, ...]:
        """Return the evidence, given the `run` on the old code. It is None if the change edits no test."""
        names: dict[tuple[Without, Origin], list[str]] = {}
        if run:
            for test, without, origin in self._outcomes(run):
                names.setdefault((without, origin), []).append(test.name)
        elif fixed := self.fixed:
            names[Without.FAILS, Origin.EXISTING] = [test.name for test in fixed]
        if run and not names:
            return tuple(self._by_exit_code(run))
        keys = [(without, origin) for without in Without for origin in Origin if (without, origin) in names]
        return tuple(Tests(*key, len(names[key]), _first(names[key])) for key in keys)

    def _outcomes(self, run: OldCodeRun) -> Iterator[tuple[Test, Without, Origin]]:
        statuses = _statuses(run.result)
        loaded = {test.file for test in run.result.tests if is_single(test)}
        has_load_errors = _has_load_errors(run.result)
        paths = {edit.path for edit in self._edits}
        candidates = [test for test in self._passed if test.file in paths or self._is_news(test, statuses)]
        extended = {self._declarations.of(test) for test in candidates if test.name not in self._on_target}
        for test in candidates:
            without = _WITHOUT.get(statuses.get(test.name), Without.NOT_RUN)
            is_included = run.has_added_tests or test.name in self._on_target
            if has_load_errors and is_included and test.file not in loaded:
                without = Without.CANNOT_LOAD
            if origin := self._origin(test, without, extended):
                yield test, without, origin

    def _is_news(self, test: Test, statuses: dict[str, Status]) -> bool:
        """Return True if a test in a file that is not edited may still be one of the change's."""
        return statuses.get(test.name) is Status.FAILED or test.name not in self._on_target

    def _origin(self, test: Test, without: Without, extended: set[Declaration]) -> Origin | None:
        """Return what the change has done to `test`, or None if the test says nothing about the change.

        `extended` has the declarations with new cases. Their old cases were not touched.
        """
        declaration = self._declarations.of(test)
        fails = without is Without.FAILS
        if self._on_target.get(test.name) is Status.FAILED:
            return Origin.EXISTING if fails else None
        if test.name not in self._on_target and _title(test.name) not in self._moved:
            return Origin.NEW if fails or self._may_declare(declaration, without) else None
        in_file = [edit for edit in self._edits if edit.path == test.file]
        if any(declaration.title in edit.test.split(", ") for edit in in_file if edit.test):
            return Origin.CHANGED if fails or declaration not in extended else None
        return Origin.CHANGED if fails and self._may_affect(test) else None

    def _may_declare(self, declaration: Declaration, without: Without) -> bool:
        """Return False for a new test of another change in the batch, or one that the new code generates."""
        title = words(declaration.title)
        if not self._text(declaration.file):  # its runner does not name the source
            return any(title & (words(edit.new) | words(edit.path)) for edit in self._edits)
        in_file = [edit for edit in self._edits if edit.path == declaration.file]
        if any(title <= words(edit.new) or declaration.title == GENERATED for edit in in_file):
            return True
        has_new_rows = any(edit.is_relevant and not edit.test for edit in in_file)
        return has_new_rows or (without is Without.PASSES and any(map(self._is_shared, self._edits)))

    def _may_affect(self, test: Test) -> bool:
        """Return True if the change edits a test's file, or something that tests share."""
        if not self._text(test.file):  # its runner does not name the source
            return True
        relevant = [edit for edit in self._edits if edit.is_relevant or edit.is_new_file]
        is_moved = test.name not in self._on_target
        is_generated = self._declarations.of(test).title == GENERATED
        in_file = [edit for edit in self._edits if edit.path == test.file]
        if in_file and (is_moved or is_generated):
            return True
        return any(not edit.test and (edit in in_file or self._is_shared(edit)) for edit in relevant)

    def _is_shared(self, edit: Edit) -> bool:
        """Return True if an edit is in data or a helper, unlike in a file whose own tests have run."""
        return edit.path not in self._test_files

    def _by_exit_code(self, run: OldCodeRun) -> Iterator[Tests]:
        """Yield what the commands without results for single tests show."""
        silent = {each.part for each in self._result.parts if each.tests is None}
        codes = [each.code for each in run.result.parts if each.part in silent]
        is_new = run.has_added_tests and any(map(adds_tests, self._edits))
        origin = Origin.NEW if is_new else Origin.CHANGED
        if any(codes):
            yield Tests(Without.FAILS, origin, 0)
        elif codes and None not in codes and not self._result.tests:
            yield Tests(Without.PASSES, origin, 0)


_WITHOUT: Final[dict[Status | None, Without]] = {Status.FAILED: Without.FAILS, Status.PASSED: Without.PASSES}


def _statuses(result: CheckResult) -> dict[str, Status]:
    """Return the result for each name. A test fails if it does in any of its environments."""
    statuses: dict[str, Status] = {}
    for status in (Status.SKIPPED, Status.PASSED, Status.FAILED):
        statuses |= dict.fromkeys(result.named(status), status)
    return statuses


def _has_load_errors(result: CheckResult) -> bool:
    """Return True if a build or a whole file has failed, or a command has without a failed test."""
    if result.setup_error is not None:
        return True
    for part in result.parts:
        failed = [test for test in part.tests or () if test.status is Status.FAILED]
        if any(map(_is_load_error, failed)) or (part.code and not failed):
            return True
    return False


def _is_load_error(failure: Test) -> bool:
    return not is_single(failure) or "unittest.loader._FailedTest." in failure.name


def _title(name: str) -> str:
    return name.partition("::")[2] or name


def _first(names: list[str]) -> tuple[str, ...]:
    """Return the first names. A long one keeps its end, which is the test's own title."""
    cut = (
        name if len(name) <= NAME_CHARS_MAX else f"…{name[-NAME_CHARS_MAX:]}" for name in names[:NAMES_MAX]
    )
    return tuple(map(visible, cut))
