"""Find the edits that may only adapt an old test's input to a stricter rule, such as a required field.

The old code passes such a test too, so by its results alone it looks loosened. An edit counts if it is tied
to the rule in one of two ways:

- It adds named values to an input, and the new code has their names.
- It replaces strings, and an added test has the old ones, presumably to see them rejected.

`experiments` then requires an added test that the old code does not pass, and runs the old tests with only
these edits. So they cannot cover for any other edit.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from difflib import SequenceMatcher
from typing import Final, NamedTuple

from tessera.landing.gates.edits import Edit
from tessera.landing.gates.patterns import DATA_FILES
from tessera.repository.languages.syntax import STRING

_TOKEN: Final = rf"{STRING}|=>|[\w.@-]+|\S"
_VALUE: Final = rf"(?:{STRING}|[\w.@-]+)"
_FIELD: Final = rf"""(?:: )?['"]?(\w+)['"]? (?::|=|=>) (?:{_VALUE}|\[ (?:{_VALUE} (?:, )?)*\])"""
_FIELDS: Final = rf"(?:, )?{_FIELD}(?: , {_FIELD})*(?: ,)?"  # tokens, separated by spaces
# These are arguments of an assertion or a test runner, even if the new code has the same word.
_LENIENT: Final = r"abs|rel|delta|places|[ar]tol|tolerance|epsilon|precision|timeout|skip|only|todo|marks"


class _Difference(NamedTuple):
    """Tokens that an edit replaces, and the token before them."""

    previous: str
    old: list[str]
    new: list[str]


def among(relevant: Sequence[Edit], edits: Sequence[Edit], new_code: Sequence[str]) -> list[Edit]:
    """Return those of the `relevant` edits that are tied to a stricter rule.

    `edits` are all of the change's edits of tests, and `new_code` the lines that it adds elsewhere.
    """
    names = set(re.findall(r"\b\w+\b(?!\()", "\n".join(new_code).lower()))
    added = (each.new for edit in edits for each in _differences(edit.core, edit.new))
    strings = {token[1:-1] for tokens in added for token in tokens if re.fullmatch(STRING, token)}

    def is_tied(edit: Edit) -> bool:
        differences = list(_differences(edit.old, edit.core))
        is_data = bool(re.search(DATA_FILES, edit.path))
        return bool(differences) and all(
            _adds_fields(each, names, is_data=is_data) or _moves_string(each, strings) for each in differences
        )

    return [edit for edit in relevant if not (edit.is_setting or edit.is_new_file) and is_tied(edit)]


def _differences(old: str, new: str) -> Iterator[_Difference]:
    before = re.findall(_TOKEN, old)
    after = re.findall(_TOKEN, new)
    matcher = SequenceMatcher(None, before, after)
    for tag, old_start, old_end, new_start, new_end in matcher.get_opcodes():
        if tag != "equal":
            previous = after[new_start - 1] if new_start else ""
            yield _Difference(previous, before[old_start:old_end], after[new_start:new_end])


def _adds_fields(difference: _Difference, names: set[str], *, is_data: bool) -> bool:
    """Return True if `difference` only adds arguments or entries whose keys are among `names`."""
    text = " ".join(difference.new)
    if difference.old or not re.fullmatch(_FIELDS, text):
        return False
    is_in_brackets = "," in difference.new or difference.previous in ("(", "{", "[", ",")
    keys = {match[1].lower() for match in re.finditer(_FIELD, text)}
    is_lenient = any(re.fullmatch(_LENIENT, key) for key in keys)
    return (is_data or is_in_brackets) and keys <= names and not is_lenient


def _moves_string(difference: _Difference, added_strings: set[str]) -> bool:
    """Return True if `difference` replaces one string, which is among `added_strings`, with another."""
    match difference.old, difference.new:
        case [old], [new] if re.fullmatch(STRING, old) and re.fullmatch(STRING, new):
            return old[1:-1] in added_strings and new[1:-1] not in old  # a part of it would match more
    return False
