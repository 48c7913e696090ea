"""Compare the tests of several runs of the check, by their names and by the source that declares them."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from functools import cache
from typing import Final, NamedTuple

from tessera.landing.gates.findings import Finding, Rule
from tessera.repository.checks.results import CheckResult
from tessera.repository.languages.registry import LANGUAGES
from tessera.repository.runners.outcomes import Status, Test

GENERATED: Final = "generated tests"  # stands for the titles that their file does not contain
_PARAMETERS: Final = r"(?s)\[.*| ?\(.*| \[.*|/.*"  # follow the name of a function
_WITH_FUNCTIONS: Final = "|".join(each.sources for each in LANGUAGES if each.tests_are_functions)
_HOOK: Final = r'" hook\b|^(setUp|tearDown)(Class|Module)\b'  # these have a result only if they fail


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
        before, unedited, after = (self.count(active_in(result)) for result in (target, old_tests, merged))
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
        for test in new_in(merged.tests, target.tests):
            declaration = self.of(test)
            if test.status is Status.FAILED and after[declaration] < before[declaration] and "[" in test.name:
                yield Finding(Rule.REMOVED, *declaration)

    def _newly_skipped(self, target: CheckResult, merged: CheckResult) -> set[Declaration]:
        old, new = ([t for t in each.tests if t.status is Status.SKIPPED] for each in (target, merged))
        stopped = new_in(active_in(merged), active_in(target))
        names = {test.name for test in stopped}
        fewer = self.count(active_in(target)) - self.count(active_in(merged))
        same_name = {self.of(test) for test in new_in(old, new) if test.name in names}
        return same_name | (fewer.keys() & (self.count(new) - self.count(old)).keys())

    def _has_started(
        self, declaration: Declaration, target: CheckResult, gained: Counter[Declaration]
    ) -> bool:
        """Return True if a failure has given way to the results of the tests that it kept from running."""
        has_passed = any(
            test.status is Status.PASSED and self.of(test) == declaration for test in target.tests
        )
        return not has_passed and any(other.file == declaration.file for other in gained)


def failed_in(result: CheckResult) -> list[Test]:
    """Return the tests that have failed."""
    return [test for test in result.tests if test.status is Status.FAILED]


def active_in(result: CheckResult) -> list[Test]:
    """Return the tests that have run, without the failures of files and hooks."""
    return [test for test in result.tests if test.status is not Status.SKIPPED and is_single(test)]


def names_in(*results: CheckResult) -> set[str]:
    """Return the names of all tests and their files."""
    return {name for result in results for test in result.tests for name in (test.name, test.file)}


def is_single(test: Test) -> bool:
    """Return True unless a result is about a whole file, or a hook."""
    return test.name != test.file and not re.search(_HOOK, test.name.rpartition("::")[2])


def new_in(old: Iterable[Test], new: Iterable[Test]) -> list[Test]:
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
