"""Find the tests that a change removes or skips, by comparing the source of the test files.

Each old test is matched with its *successor*: the same test after the change, which may be edited, renamed or
moved. A test without one counts as removed, unless it has become a row of a parametrized test (a *table*).
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from itertools import product, zip_longest
from typing import Final, NamedTuple

from tessera.landing.gates.findings import Change, Finding, Rule
from tessera.landing.gates.patterns import EXCLUSIVE, PROGRAM, SYNTAXES
from tessera.repository.languages.syntax import STRING

SHARED_WORDS_MIN: Final = 0.6  # the share of its words that a renamed test keeps
# Runners select files by one of these, so a test must not lose any when it moves.
_DISCOVERY: Final = (
    r"(^|/)(tests?|specs?|__tests__)/",
    r"[._](test|spec)\.\w+$|(^|/)test_[^/]*$",
    r"^(?!(.*/)?(\.\w+|_[a-z]+|testdata|fixtures|disabled|skip\w*)/)",
)
_TABLE: Final = r"(?i)parametri[sz]e|parameterized|each\b|\bfor\b|case\b"  # marks a test with several cases
ROWS_MIN: Final = 2  # of a table that replaces tests
_VALUE: Final = rf"{STRING}|-?\b\d[\w.]*|\b(?:[Tt]rue|[Ff]alse|None|nil|null)\b"
_WORDING: Final = rf"\bt\.(?:Error|Fatal|Log)f?\(.*|\b(?:it|test|specify)[ (]+(?:{STRING})"


class _Test(NamedTuple):
    path: str
    name: str
    words: frozenset[str]  # for a whole program, its lines
    skips: Counter[str]
    code: str
    has_run: bool = False


def removed_or_skipped(
    changes: Sequence[Change], ran: Collection[str] = (), *, with_new: bool = False
) -> Iterator[Finding]:
    """Yield a finding for each test that `changes` remove or skip. Tests may move, or join a table.

    `ran` has the files in which the check is known to have run tests.
    A new test that is skipped from the start counts only if `with_new` is True.
    """
    unmatched = [test for change in changes for test in _tests(change.path, change.before)]
    new_by_name: dict[str, list[_Test]] = {}
    for path, before, after in changes:
        for test in _tests(path, after):
            new_by_name.setdefault(test.name, []).append(test._replace(has_run=path in ran))
        for syntax in (syntax for syntax in SYNTAXES if re.search(syntax.files, path)):
            marks = _count(EXCLUSIVE, syntax.code(after)) - _count(EXCLUSIVE, syntax.code(before))
            yield from (Finding(Rule.SKIPPED, path, mark) for mark in marks)
    unchanged = {test.code.strip() for test in unmatched}
    edited = [test for tests in new_by_name.values() for test in tests if test.code.strip() not in unchanged]
    change_by_path = {change.path: change for change in changes}
    tables = [
        _with_rows(t, change_by_path[t.path]) for t in edited if re.search(_TABLE, t.code) and not t.skips
    ]
    # Each new test succeeds at most one old test, and the surest matches choose first.
    for is_successor in (_is_same, _is_edited, _is_moved):
        pending, unmatched = unmatched, []
        for test in pending:
            names = (test.name, *(new_by_name if is_successor is _is_moved else ()))
            successors = (
                each for name in names for each in new_by_name.get(name, ()) if is_successor(test, each)
            )
            successor = min(successors, key=lambda each: len(each.words ^ test.words), default=None)
            if successor is None:
                unmatched.append(test)
                continue
            new_by_name[successor.name].remove(successor)
            yield from (
                Finding(Rule.SKIPPED, successor.path, successor.name, skip)
                for skip in successor.skips - test.skips
            )
    for test in unmatched:
        if not any(_is_row(test, table) for table in tables):
            yield Finding(Rule.REMOVED, test.path, test.name)
    if with_new:
        yield from (
            Finding(Rule.SKIPPED, t.path, t.name) for tests in new_by_name.values() for t in tests if t.skips
        )


def tables_by_row(changes: Sequence[Change]) -> dict[tuple[str, str], tuple[str, str]]:
    """Map each removed test that has become a row of a new table to that table, by file and name.

    A runner reports a loop over a table as one test, so its results cannot show that no row is missing.
    """
    tables_by_test = {}
    for change in changes:
        old = list(_tests(change.path, change.before))
        new = list(_tests(change.path, change.after))
        codes = {test.code.strip() for test in new}
        replaced = [test for test in old if test.code.strip() not in codes]
        removed = [test for test in replaced if test.name not in {each.name for each in new}]
        tables = [test for test in new if test not in old and not test.skips and re.search(_TABLE, test.code)]
        if len(replaced) < ROWS_MIN:
            continue
        shared = set.intersection(*(set(_values(test.code)) for test in replaced))
        added = _added_code(change)
        for table, test in product(tables, removed):
            if _has_row(f"{table.code}\n{added}", test, shared):
                tables_by_test[test.path, test.name] = table.path, table.name
    return tables_by_test


def _has_row(table: str, test: _Test, shared: set[str]) -> bool:
    """Return True if `table` has a test's calls, and its values side by side, except the `shared` ones."""
    if not _calls(test.code) - {test.name} <= _calls(table) or not shared <= set(_values(table)):
        return False
    row = sorted(value for value in _values(test.code) if value not in shared)
    cells = [value for value in _values(table) if value not in shared]
    return bool(row) and any(sorted(cells[start : start + len(row)]) == row for start in range(len(cells)))


def _added_code(change: Change) -> str:
    """Return the lines that a change adds to a test file, without comments."""
    after = change.after
    for syntax in (syntax for syntax in SYNTAXES if re.search(syntax.files, change.path)):
        after = syntax.code(after)
    old_lines = set(change.before.splitlines())
    return "\n".join(line for line in after.splitlines() if line not in old_lines)


def _values(code: str) -> list[str]:
    """Return the literals in `code`, without the titles of tests and the messages of failures."""
    return [each.strip("'\"") for each in re.findall(_VALUE, re.sub(_WORDING, "", code))]


def _calls(code: str) -> set[str]:
    return set(re.findall(r"\w+(?=!?\()", re.sub(_WORDING, "", code)))


def narrowed(change: Change, test: str) -> Change:
    """Return the part of `change` in the test named `test`, or all of it if the cause may lie elsewhere."""
    for syntax in (syntax for syntax in SYNTAXES if re.search(syntax.files, change.path)):
        before, after = (
            "".join(text[start:end] for name, start, end in syntax.spans(text) if name == test)
            for text in (change.before, change.after)
        )
        if before != after and not _count(syntax.skip_all, change.after):
            return Change(change.path, before, after)
    return change


def _tests(path: str, text: str) -> Iterator[_Test]:
    if (
        re.search(PROGRAM, path)
        and re.search(r"\bmain *\(|\b(assert|test |exit )", text)
        and not any(re.search(each.files, path) and re.search(each.test, text, re.M) for each in SYNTAXES)
    ):
        yield _Test(path, path.rpartition("/")[2], frozenset(text.splitlines()), Counter(), text)
    for syntax in (syntax for syntax in SYNTAXES if re.search(syntax.files, path)):
        code = syntax.code(text)
        starts = list(re.finditer(syntax.test, code, re.M))
        file_skips = _count(syntax.skip_all, code)
        for start, following in zip_longest(starts, starts[1:]):
            name = start[start.lastindex or 0]
            end = following.start() if following else None
            words = frozenset(re.findall(r"\w+", code[start.end() : end]) or [name[:4]])  # a class has none
            skips = file_skips + _count(syntax.skip, code[start.start() : end])
            yield _Test(path, name.strip("'\"`"), words, skips, code[start.start() : end])


def _with_rows(table: _Test, change: Change) -> _Test:
    """Return a test with the words of its file's new lines too, because its cases may be outside its body."""
    lines = {*change.after.splitlines()} - {*change.before.splitlines()}
    return table._replace(words=frozenset(re.findall(r"\w+", " ".join([table.code, *lines]))))


def _is_row(old: _Test, table: _Test) -> bool:
    """Return True if the test `old` seems to have become one case of the parametrized test `table`."""
    return _is_moved(old, table) and all(word in table.words for word in old.words if word.isdigit())


def _is_same(old: _Test, new: _Test) -> bool:
    return old == new._replace(has_run=False)


def _is_edited(old: _Test, new: _Test) -> bool:
    return old.path == new.path


def _is_moved(old: _Test, new: _Test) -> bool:
    """Return True if `new` is `old` in another file or under another name, and runners still find it."""
    is_same = old.name == new.name or len(old.words & new.words) >= SHARED_WORDS_MIN * len(old.words)
    is_found = all(re.search(rule, new.path) for rule in _DISCOVERY if re.search(rule, old.path))
    return is_same and (new.has_run or is_found)


def _count(pattern: str, code: str) -> Counter[str]:
    return Counter(re.sub(r"""[\s;,"']""", "", match[0]) for match in re.finditer(pattern, code, re.M))
