"""Divide a change to tests, fixtures or the check's settings into edits that can be applied separately.

`experiments` applies only some of these edits, and runs the check (the project's test command) to learn which
ones a change needs in order to pass. *Product* code is everything that is not a test or a setting of the
check.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from difflib import SequenceMatcher
from typing import Final, NamedTuple

from tessera.landing.gates.findings import Change, Finding, Rule
from tessera.landing.gates.patterns import PROGRAM, SYNTAXES, TEST_FILES

_IMPORT: Final = r"(?:import|from|use|const .*require)\b"
_IN_IMPORT: Final = r"(?:from \S+ import \(|import (?:type )?[{(])[^)}]*\Z"
# Code in a test file that also acts on other tests
_GLOBAL: Final = r"(?m)^func (?:TestMain|init)\(|^def pytest_|^collect_ignore|autouse=True|^\w+[.\[]\S* = "
_DECLARATION: Final = (
    r"(?m)\b(?:def|class|function|func|fn|struct|enum|type) (?:\([^()]*\) )?(\w+)"
    r"|^(?:export |pub )?(?:const |let |var )?(\w+)(?:: [^=\n]+)? = "
)
_RUST_TESTS: Final = r"(?m)^\n*#\[cfg\(test\)\]\s*mod \w+ \{"
_IGNORES_FAILURE: Final = r"(?m)(?:\|\||;) *(?:true\b|:|exit 0)|\|\| *echo|^\t@?-(?=[\w$.]{2})"


class Edit(NamedTuple):
    """The replacement of `old`, at the offset `start` of a file, with `new`."""

    path: str
    start: int
    old: str
    new: str
    core: str  # `new` without the tests and imported names that it adds
    test: str = ""  # the name of the existing test that it changes or removes
    is_removal: bool = False  # of that test
    is_product: bool = False  # it changes code or dependencies in a file that also has tests or settings
    is_new_file: bool = False

    @property
    def is_relevant(self) -> bool:
        """True if the edit could make a failing test pass."""
        return not self.is_product and self.old.strip("\n") != self.core.strip("\n")

    @property
    def is_setting(self) -> bool:
        """True if the edit changes a setting, a script, or a hook that applies to other tests."""
        return bool(re.search(_GLOBAL, self.core)) or not re.search(rf"{TEST_FILES}|\.rs$", self.path)

    @property
    def ignores_failure(self) -> bool:
        """True if a command of the check can no longer fail, which no run shows while it succeeds."""
        before, after = (len(re.findall(_IGNORES_FAILURE, text)) for text in (self.old, self.core))
        return bool(self.old) and after > before

    @property
    def only_adds(self) -> bool:
        """True if the edit keeps every word and sign, in the same order."""
        old, new = (iter(re.findall(r"\w+|\S", text)) for text in (self.old, self.core))
        return all(token in new for token in old)  # `in` consumes the iterator up to each match

    @property
    def whole(self) -> Edit:
        """The same edit, with the tests that it adds counted as a change."""
        return self._replace(core=self.new)

    def finding(self, rule: Rule) -> Finding:
        """Return a finding about this edit, which does not depend on its position in the file."""
        return Finding(rule, self.path, self.test, Change(self.path, self.old, self.core).lines)


class _Piece(NamedTuple):
    text: str  # a whole test, or one other line
    test: str = ""


def split(change: Change, checking_part: Callable[[str], object]) -> list[Edit]:
    """Return edits that together make up `change`. Each changed test is one edit.

    `checking_part` extracts what belongs to the check from a version of the file, such as one section.
    """
    path, before, after = change
    old = _pieces(path, before)
    new = _pieces(path, after)
    old_checking_part = checking_part(before)
    is_new_test = not before and (re.search(PROGRAM, path) or any(piece.test for piece in new))
    start = 0
    edits = []
    for removed, added in _aligned(old, new):
        old_text = _text(removed)
        new_text = _text(added)
        if old_text != new_text:
            old_test_names = [piece.test for piece in removed if piece.test]
            new_tests = [piece for piece in added if piece.test]
            extra_tests = new_tests[len(old_test_names) :]  # the others replace old tests
            core = _text([piece for piece in added if piece not in extra_tests])
            if extra_tests and path.endswith(".py") and re.search(r"(?m)^ *class \w", core):
                core = _text([_emptied(piece) if piece in extra_tests else piece for piece in added])
            edit = Edit(
                path,
                start,
                old_text,
                new_text,
                core,
                test=", ".join(old_test_names),
                is_removal=bool(old_test_names) and not new_tests,
            )
            is_product = checking_part(applied(before, {edit: new_text})) == old_checking_part
            core = old_text if is_new_test and not edit.is_setting else core
            edits.append(edit._replace(core=core, is_product=is_product, is_new_file=not before))
        start += len(old_text)
    # An import that serves only new tests is a part of them.
    imports = {edit: _imported(edit, before) for edit in edits}
    used = words(before).union(*(words(edit.core) for edit in edits if not imports[edit]))
    tested = words(" ".join(edit.new for edit in edits if not imports[edit])) - used
    imports_for_new_tests = [edit for edit, names in imports.items() if names & tested and not names & used]
    return [edit._replace(core=edit.old) if edit in imports_for_new_tests else edit for edit in edits]


def applied(text: str, replacements: Mapping[Edit, str]) -> str:
    """Return a file's old `text`, with the given text in the place of each edit."""
    for edit in sorted(replacements, key=_position, reverse=True):
        text = text[: edit.start] + replacements[edit] + text[edit.start + len(edit.old) :]
    return text


def _position(edit: Edit) -> tuple[int, bool, bool]:
    """Order edits. At one place, an insertion precedes a replacement, and new code a new Rust test module."""
    return edit.start, bool(edit.old), bool(re.match(_RUST_TESTS, edit.new))


def words(code: str) -> set[str]:
    """Return the identifiers in `code`, including those in strings."""
    return set(re.findall(r"\b[^\W\d]\w*", code))


def declared_names(code: str) -> set[str]:
    """Return the functions, types and top-level variables that `code` seems to declare."""
    return {"".join(groups) for groups in re.findall(_DECLARATION, code)}


def _aligned(old: list[_Piece], new: list[_Piece]) -> Iterator[tuple[list[_Piece], list[_Piece]]]:
    """Pair the pieces of two versions of a file, matching tests by name."""
    matcher = SequenceMatcher(None, [p.test or p.text for p in old], [p.test or p.text for p in new])
    for tag, old_start, old_end, new_start, new_end in matcher.get_opcodes():
        removed = old[old_start:old_end]
        added = new[new_start:new_end]
        if tag == "equal":
            yield from (([one], [other]) for one, other in zip(removed, added, strict=True))
        elif (module := re.search(_RUST_TESTS, _text(added))) and "#[cfg(test)]" not in _text(removed):
            code_end = module.string.count("\n", 0, module.start())  # a new test module may follow new code
            yield removed, added[:code_end]
            yield [], added[code_end:]
        else:
            yield removed, added


def _pieces(path: str, text: str) -> list[_Piece]:
    """Divide a file into whole tests and single other lines."""
    pieces: list[_Piece] = []
    position = 0
    for syntax in (syntax for syntax in SYNTAXES if re.search(syntax.files, path)):
        for name, start, end in syntax.spans(text):
            pieces += [*map(_Piece, text[position:start].splitlines(True)), _Piece(text[start:end], name)]
            position = end
    return [*pieces, *map(_Piece, text[position:].splitlines(True))]


def _text(pieces: Sequence[_Piece]) -> str:
    return "".join(piece.text for piece in pieces)


def _emptied(test: _Piece) -> _Piece:
    """Return a statement that takes the place of a Python test, because its class must not be empty."""
    return _Piece(re.sub(r"(?s)\S.*", "pass\n", test.text))


def _imported(edit: Edit, before: str) -> set[str]:
    """Return the names that an edit adds to the imports of the file `before`, if it does nothing else."""
    if edit.test or not edit.only_adds:
        return set()
    statements = re.sub(r"\([^()]*\)|\{[^{}]*\}", "", edit.core).strip().splitlines()
    is_import = all(re.match(_IMPORT, line) for line in statements if line)
    if not (is_import or re.search(_IN_IMPORT, before[: edit.start])):
        return set()
    return words(edit.core) - words(before) - {"import", "from", "as", "const", "require", "use", "type"}
