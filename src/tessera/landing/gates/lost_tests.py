"""Compare the results of two runs, to find the tests that no longer run.

A test that code generates, as from a table, can have another name in each run. So tests are counted by the
declaration that they come from.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from functools import cache
from typing import Final, NamedTuple

from tessera.landing.gates.findings import Finding, Rule
from tessera.repository.checks.results import CheckResult, Status, Test

GENERATED: Final = "generated tests"  # stands for the titles that their file does not contain
_PARAMETERS: Final = r"(?s)\[.*| ?\(.*| \[.*|/.*"  # follow the name of a function
_HOOK: Final = r'" hook\b|^(setUp|tearDown)(Class|Module)\b'  # these have a result only if they fail


class Declaration(NamedTuple):
    """The source of one or more tests. A file that fails to load has an empty title."""

    file: str
    title: str


class Declarations:
    """Groups the results of tests, given functions that read a file before and after a change."""

    def __init__(self, before: Callable[[str], str], after: Callable[[str], str]) -> None:
        self._before = cache(lambda path: _titles_in(before(path)))
        self._after = cache(lambda path: _titles_in(after(path)))

    def of(self, test: Test) -> Declaration:
        """Return the declaration of `test`."""
        title = "" if test.name == test.file else test.name.rpartition("::")[2]
        declared = self._before(test.file), self._after(test.file)
        if not title or any(title in each for each in declared):
            return Declaration(test.file, title)
        if test.file.endswith(".py") or not any(declared):  # a JUnit report does not name the source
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
        before, unedited, after = (self.count(_active(each)) for each in (target, old_tests, merged))
        skipped = self._newly_skipped(target, merged)
        yield from (Finding(Rule.SKIPPED, *each) for each in skipped)
        # The new code may generate fewer cases from the same declaration.
        expected = Counter({each: min(count, unedited[each] or count) for each, count in before.items()})
        gained = after - before
        moved = Counter[str]()
        for each, count in gained.items():
            moved[each.title] += count
        missing = Counter[Declaration]()
        for each, count in (expected - after).items():
            missing[each] = max(0, count - moved[each.title])
            moved[each.title] -= count - missing[each]
        renamed = 0 if old_tests is merged else moved.total()
        for each in sorted((+missing).keys() - skipped):
            is_hidden = not after[each] and each.title in self._after(each.file)
            if not is_hidden and missing[each] <= renamed:
                renamed -= missing[each]
            elif not self._has_started(each, target, gained):
                yield Finding(Rule.REMOVED, *each)
        for test in _new_in(merged.tests, target.tests):
            each = self.of(test)
            if test.status is Status.FAILED and after[each] < before[each] and "[" in test.name:
                yield Finding(Rule.REMOVED, *each)

    def _newly_skipped(self, target: CheckResult, merged: CheckResult) -> set[Declaration]:
        old, new = ([t for t in each.tests if t.status is Status.SKIPPED] for each in (target, merged))
        stopped = _new_in(_active(merged), _active(target))
        names = {test.name for test in stopped}
        fewer = self.count(_active(target)) - self.count(_active(merged))
        same_name = {self.of(test) for test in _new_in(old, new) if test.name in names}
        return same_name | (fewer.keys() & (self.count(new) - self.count(old)).keys())

    def _has_started(self, each: Declaration, target: CheckResult, gained: Counter[Declaration]) -> bool:
        """Return True if a failure has given way to the results of the tests that it kept from running."""
        has_passed = any(test.status is Status.PASSED and self.of(test) == each for test in target.tests)
        return not has_passed and any(other.file == each.file for other in gained)


def _active(result: CheckResult) -> list[Test]:
    """Return the tests that have run, without the failures of files and hooks."""
    return [test for test in result.tests if test.status is not Status.SKIPPED and _is_single(test)]


def _is_single(test: Test) -> bool:
    """Return True unless a result is about a whole file, or a hook."""
    return test.name != test.file and not re.search(_HOOK, test.name.rpartition("::")[2])


def _new_in(old: Iterable[Test], new: Iterable[Test]) -> list[Test]:
    """Return the tests of `new` for which `old` has none with the same name. Duplicates count."""
    remaining = Counter(test.name for test in old)
    found = []
    for test in new:
        remaining[test.name] -= 1
        if remaining[test.name] < 0:
            found.append(test)
    return found


def _titles_in(text: str) -> set[str]:
    """Return the strings and the names of functions in a file."""
    strings = re.findall(r"""(?=(['"`])((?:\\.|(?!\1)[^\\\n])*+)\1)""", text)
    titles = {re.sub(r"\\(.)", r"\1", string) for _, string in strings if string}
    return titles | set(re.findall(r"\b(?:def|function) (\w+)", text))
