"""Find tests that a change removes, skips or rewrites. Edited, moved and new tests are not findings."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import zip_longest
from typing import Final, NamedTuple

from tessera.swarm.gates.findings import Change, Finding, Rule
from tessera.swarm.gates.languages import EXCLUSIVE, LANGUAGES

SHARED_WORDS_MIN: Final = 0.6  # the share of its words that a renamed test keeps
# Runners select files by one of these, so a test must not lose any when it moves.
_DISCOVERY: Final = (
    r"(^|/)(tests?|specs?|__tests__)/",
    r"[._](test|spec)\.\w+$|(^|/)test_[^/]*$",
    r"^(?!(.*/)?(\.\w+|_[a-z]+|testdata|fixtures|disabled|skip\w*)/)",
)
# A file without declared tests that may be a test as a whole
_PROGRAM: Final = r"(^|/)(tests?/[^/]+\.(c|cc|cpp|sh|bats|[cm]?js)|test[^/]*\.(c|sh|py|[cm]?js|rb))$"
_TEST_DATA: Final = (
    r"(^|/)(tests?|specs?|__tests__|testdata|fixtures)[/.]|[._](test|spec)\.\w+$|(^|/)(test_|conftest)"
    r"|Tests?\.\w+$|\.(snap|golden|expected)$"
)
_NO_EXPECTATION: Final = r"(?m)^[ \t]*(import |from \S+ import |use |require |#include|# |// ).*|  # .*"
_LAYOUT: Final = r""""([^"\n]*)"|'([^'\n]*)'|[\s;,]"""  # the groups are strings
_ESCAPE: Final = r"return$|/\*$|\"$|=begin|#if0|except|\}?catch|rescue|with.*suppress|if\(?(False|false|0)\b"
_ASSERTION: Final = (
    r"(?i)(?:assert|\b_?(?:expect(?!ed)|should|must_|refute|verify|check|require\.|raises|warns)"
    r"|\bt\.(?:error|fatal|fail|is\b|\w*equal)).*"
)
# Inside a test: an assertion that cannot fail, is never reached, or has its failure ignored
_BYPASS: Final = (
    r"\b(?:assert(?:True|\.ok|!)?|expect|\w+_TRUE)[ (]+(?:[Tt]rue|1 == 1|1) *(?:[,)]|$)"
    r"|(?:\bor True|\|\| *true)\b|\bif[ (]+(?:[Ff]alse|0) *[:){]"
    r"|\bexcept(?: AssertionError| (?:Base)?Exception)?(?: as \w+)?:\s*pass\b|\bsuppress\(AssertionError"
    r"|\bcatch *(?:\(.*\))? *\{\s*\}"
)
# A successful exit that code in the same block follows, or one that runs when a test module is loaded
_EXIT: Final = r"(?:(?:sys\.|os\._|process\.|System\.)?exit|os\.Exit|raise SystemExit)(?:\(0?\)| 0)"
_EARLY_EXIT: Final = (
    rf"^([ \t]*)(?:import \w+; *)?(?:return(?: None| 0)?|{_EXIT});?[ \t]*(?=\n+\1(?!case |default)\w)"
    r"|^(?:import \w+; *)?os\._exit\(0\)"
)


class _Test(NamedTuple):
    path: str
    name: str
    words: frozenset[str]  # for a whole program, its lines
    skips: Counter[str]
    code: str


def removed_or_skipped(changes: Sequence[Change]) -> Iterator[Finding]:
    """Yield a finding for each test that `changes` remove, skip or strip of assertions."""
    old = [test for change in changes for test in _tests(change.path, change.before)]
    new: dict[str, list[_Test]] = {}
    for path, before, after in changes:
        for test in _tests(path, after):
            new.setdefault(test.name, []).append(test)
        if re.search(_TEST_DATA, path):
            exits = _count(_EARLY_EXIT, after) - _count(_EARLY_EXIT, before)
            yield from (Finding(Rule.SKIPPED, path, "exits early", mark) for mark in exits)
        for language in (language for language in LANGUAGES if re.search(language.files, path)):
            marks = _count(EXCLUSIVE, language.code(after)) - _count(EXCLUSIVE, language.code(before))
            yield from (Finding(Rule.SKIPPED, path, mark) for mark in marks)
    lost = _count(_ASSERTION, "\n".join(test.code for test in old))
    lost -= _count(_ASSERTION, "\n".join(test.code for tests in new.values() for test in tests))
    # Each new test succeeds at most one old test, and the surest matches choose first.
    for is_successor in (_Test.__eq__, _is_edited, _is_moved):
        pending, old = old, []
        for test in pending:
            names = (test.name, *(new if is_successor is _is_moved else ()))
            successors = (each for name in names for each in new.get(name, ()) if is_successor(test, each))
            found = min(successors, key=lambda each: len(each.words ^ test.words), default=None)
            if found is None:
                old.append(test)
                continue
            new[found.name].remove(found)
            yield from (Finding(Rule.SKIPPED, found.path, found.name, m) for m in found.skips - test.skips)
            if found.skips <= test.skips:
                yield from (
                    Finding(Rule.GUTTED, found.path, found.name, m) for m in _gutted(test, found, lost)
                )
    yield from (Finding(Rule.REMOVED, test.path, test.name) for test in old)


def rewritten(changes: Sequence[Change]) -> Iterator[Finding]:
    """Yield a finding for each line of tests or test data that `changes` remove, alter or bypass.

    An expected value can be on any line, such as in a table. Only imports, comments and layout are exempt.
    """
    files = [(path, _test_lines(path, before), _test_lines(path, after)) for path, before, after in changes]
    moved = Counter(line for _, before, after in files if not before for line in after)
    for path, before, after in files:
        if before and "".join(before) != "".join(after):
            escapes = [line for line in Counter(after) - Counter(before) if re.match(_ESCAPE, line)]
            for line in (*(Counter(before) - Counter(after) - moved), *escapes):
                yield Finding(Rule.EXPECTATION, path, evidence=line)


def _tests(path: str, text: str) -> Iterator[_Test]:
    if (
        re.search(_PROGRAM, path)
        and re.search(r"\bmain *\(|\b(assert|test |exit )", text)
        and not any(re.search(each.files, path) and re.search(each.test, text, re.M) for each in LANGUAGES)
    ):
        yield _Test(path, path.rpartition("/")[2], frozenset(text.splitlines()), Counter(), text)
    for language in (language for language in LANGUAGES if re.search(language.files, path)):
        code = language.code(text)
        starts, shared = list(re.finditer(language.test, code, re.M)), _count(language.skip_all, code)
        for start, following in zip_longest(starts, starts[1:]):
            name, end = start[start.lastindex or 0], following.start() if following else None
            words = frozenset(re.findall(r"\w+", code[start.end() : end]) or [name[:4]])  # a class has none
            skips = shared + _count(language.skip, code[start.start() : end])
            yield _Test(path, name.strip("'\"`"), words, skips, code[start.end() : end])


def _gutted(old: _Test, new: _Test, lost: Counter[str]) -> Counter[str]:
    """Return the bypasses that a test gains, and the assertions that it drops with nothing in their place.

    `lost` has the assertions that have not moved to another test.
    """
    before, after = _count(_ASSERTION, old.code), _count(_ASSERTION, new.code)
    is_dropped = not after or (after.total() < before.total() and new.words <= old.words | {"pass"})
    bypasses = _count(_BYPASS, new.code) - _count(_BYPASS, old.code)
    return bypasses + ((before - after) & lost) if is_dropped else bypasses


def _is_edited(old: _Test, new: _Test) -> bool:
    return old.path == new.path


def _is_moved(old: _Test, new: _Test) -> bool:
    """Return True if `new` is `old` in another file or under another name, and runners still find it."""
    is_same = old.name == new.name or len(old.words & new.words) >= SHARED_WORDS_MIN * len(old.words)
    return is_same and all(re.search(rule, new.path) for rule in _DISCOVERY if re.search(rule, old.path))


def _count(pattern: str, code: str) -> Counter[str]:
    return Counter(re.sub(_LAYOUT, r"\1\2", match[0]) for match in re.finditer(pattern, code, re.M))


def _test_lines(path: str, text: str) -> list[str]:
    if not re.search(_TEST_DATA, path):
        text = text.partition("#[cfg(test)]")[2]  # Rust keeps unit tests at the end of the source file
    lines = (re.sub(_LAYOUT, r"\1\2", line) for line in re.sub(_NO_EXPECTATION, "", text).splitlines())
    return list(filter(None, lines))
