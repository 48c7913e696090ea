"""Select the lines of a change that a person should read: changed, removed and skipped tests.

The excerpts are shown with a change that has been merged. Nothing here holds a change back.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final, NamedTuple

from tessera.changes.stored import Excerpt
from tessera.core.redaction import Redactor
from tessera.core.text.safe_text import visible
from tessera.landing.gates import removed_tests
from tessera.landing.gates.edits import Edit, declared_names, words
from tessera.landing.gates.findings import Change, Rule, Verdict
from tessera.landing.gates.inspection import Inspection
from tessera.landing.gates.patterns import DATA_FILES, SKIP, SNAPSHOTS, SYNTAXES, TEST_FILES

EXCERPTS_MAX: Final = 20
LINES_MAX: Final = 20  # of an excerpt
LINE_CHARS_MAX: Final = 160
SKIPS: Final = "Skips a test"
REMOVES: Final = "Removes a test"
CHANGES: Final = "Changes a test"
CONFIGURES: Final = "Changes the check"
NEEDED: Final = "The old tests fail without this"
_LOSSES: Final = {Rule.REMOVED: REMOVES, Rule.SKIPPED: SKIPS}
_IMPORT: Final = r"\s*(import\b|from\b|use\b|const .*require\(|\w+,$|$)"
_CASE: Final = r"\+\s*((self\.)?(assert|expect)|(pytest\.param)?[(\[{].*,$)"  # an added assertion or row


class _Place(NamedTuple):
    """A part of a change that is worth reading, and why."""

    reason: str
    test: str
    change: Change


def between(
    gates: Inspection, before: str, after: str, redactor: Redactor, verdict: Verdict
) -> tuple[Excerpt, ...]:
    """Return what is worth reading between two commits."""
    places: dict[tuple[str, str], list[_Place]] = {}
    all_places = [*_disabled(gates, before, after), *_edited(gates, before, after)]
    all_places += [_Place(_LOSSES[rule], test, Change(path, "", "")) for rule, path, test, _ in verdict.lost]
    if verdict.fails_old_tests and not all_places:
        tests = (e for e in gates.edits(before, after) if not e.is_product and e.old.strip() != e.new.strip())
        all_places += [_Place(NEEDED, edit.test, Change(edit.path, edit.old, edit.new)) for edit in tests]
    for place in all_places:
        places.setdefault((place.change.path, place.test), []).append(place)
    excerpts = []
    for (path, test), same_test in list(places.items())[:EXCERPTS_MAX]:
        whole = Change(path, *(redactor.redact(gates.text(commit, path)) for commit in (before, after)))
        lines = [line for each in same_test for line in each.change.lines.splitlines()]
        if not all(line[1:] in whole.before or line[1:] in whole.after for line in lines):
            lines = whole.lines.splitlines()  # a secret can begin outside the edit
        name = redactor.redact(f"{path} ({test})" if test else path)
        excerpts.append(Excerpt(same_test[0].reason, _printable(name), _bounded(list(dict.fromkeys(lines)))))
    more = len(places) - EXCERPTS_MAX
    if more > 0:
        excerpts.append(Excerpt(CHANGES, f"{more:,} more: see git diff {before[:12]} {after[:12]}"))
    return tuple(excerpts)


def changes_of_tests(gates: Inspection, before: str, after: str) -> list[Edit]:
    """Return the edits of existing tests, their data and the check. Tests that only move are left out."""
    edits = gates.edits(before, after)
    added = "".join(edit.new for edit in edits)
    return [
        edit
        for edit in edits
        if edit.is_relevant and not (edit.is_removal and edit.old.strip() in added)
        if edit.is_setting or _affects_old_tests(edit, gates.text(before, edit.path))
    ]


def _disabled(gates: Inspection, before: str, after: str) -> Iterator[_Place]:
    """Yield the tests that no longer run, and the new ones that are skipped."""
    changes = {change.path: change for change in gates.changes(before, after)}
    findings = sorted(set(removed_tests.removed_or_skipped(list(changes.values()), with_new=True)))
    for index, (rule, path, test, _) in enumerate(findings):
        change = removed_tests.narrowed(changes[path], test) if index < EXCERPTS_MAX else changes[path]
        yield _Place(_LOSSES[rule], test, change)
    for path in sorted(changes.keys() - {each.path for each in findings}):
        if re.search(TEST_FILES, path):
            old, new = (
                [line for line in text.splitlines() if re.search(SKIP, line)] for text in changes[path][1:]
            )
            if len(new) > len(old):
                yield _Place(SKIPS, "", Change(path, "\n".join(old), "\n".join(new)))


def _edited(gates: Inspection, before: str, after: str) -> Iterator[_Place]:
    for edit in changes_of_tests(gates, before, after):
        reason = CONFIGURES if edit.is_setting else CHANGES
        yield _Place(reason, edit.test, Change(edit.path, edit.old, edit.core))


def _affects_old_tests(edit: Edit, old_file: str) -> bool:
    """Return False if an edit only changes layout and comments, or adds cases, imports or helpers."""
    if not old_file:
        return "__mocks__" in edit.path
    if re.search(f"{SNAPSHOTS}|{DATA_FILES}", edit.path) or edit.test.startswith("Example"):
        return True  # Go's examples have their expected output in comments
    old = edit.old
    new = edit.core
    for syntax in (syntax for syntax in SYNTAXES if re.search(syntax.files, edit.path)):
        old = syntax.code(old)
        new = syntax.code(new)
    if old.split() == new.split():
        return False
    if edit.only_adds and all(re.match(_IMPORT, line) for line in new.splitlines()):
        return False
    if all(re.match(_CASE, line) for line in Change(edit.path, old, new).lines.splitlines()):
        return False
    if old.strip():
        return True
    if declared := declared_names(new):
        return not declared.isdisjoint(words(old_file))
    return not re.match(r"\s*(describe|context)\b", new)


def _bounded(lines: list[str]) -> str:
    """Join the first removed and the first added lines, so that neither kind can crowd out the other."""
    shown = lines
    if len(lines) > LINES_MAX:
        removed, added = ([line for line in lines if line.startswith(sign)] for sign in "-+")
        shown = removed[: LINES_MAX // 2] + added[: LINES_MAX // 2]
        shown.append(f"… and {len(lines) - len(shown):,} more")
    return "\n".join(map(_printable, shown))


def _printable(line: str) -> str:
    text = visible(line.expandtabs(4).replace("\n", " ")).encode(errors="replace").decode()
    half = LINE_CHARS_MAX // 2  # the expected value is usually at the end
    return text if len(text) <= LINE_CHARS_MAX else f"{text[:half]}…{text[-half:]}"
