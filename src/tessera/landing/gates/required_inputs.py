"""Find the edits that may only adapt an old test's input to a stricter rule, such as a required field.

The old code passes such a test too, so by its results alone it looks loosened. An edit counts if an added
test expects a rejection, and the edit is tied to that rule in one of two ways:

- It adds named values to an input. The new code has their names, and they do not restore an old default.
- It replaces a string in a call, and the added test passes the old string to the same function.

`experiments` then requires a reviewer, and an added test that the old code does not pass. It runs the old
tests with only these edits, so they cannot cover for any other edit.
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
# These two match tokens that are separated by spaces.
_FIELD: Final = rf"""(?:: )?['"]?(\w+)['"]? (?::|=|=>) ({_VALUE}|\[ (?:{_VALUE} (?:, )?)*\])"""
_FIELDS: Final = rf"(?:, )?{_FIELD}(?: , {_FIELD})*(?: ,)?"
_REJECTS: Final = r"(?i)raise|throw|reject|refuse|invalid|err|exception|panic|false|\bnot\b|\b4\d\d\b"
_ASSERTS: Final = r"(?i)assert|expect|approx|match|contain|equal|^\.?to[A-Z_]"  # in the name of a function
# These are arguments of an assertion or a test runner, even if the new code has the same word.
_LENIENT: Final = r"abs|rel|delta|places|[ar]tol|tolerance|epsilon|precision|timeout|skip|only|todo|marks"


class _Difference(NamedTuple):
    """Tokens that an edit replaces, and all tokens before them."""

    before: list[str]
    old: list[str]
    new: list[str]


def among(relevant: Sequence[Edit], edits: Sequence[Edit], code: Sequence[str]) -> list[Edit]:
    """Return those of the `relevant` edits that are tied to a stricter rule.

    `edits` are all of the change's edits of tests. `code` has its other lines, marked with `-` and `+`.
    """
    if not relevant:
        return []
    added = (each.new for edit in edits for each in _differences(edit.core, edit.new))
    rejections = [tokens for tokens in added if re.search(_REJECTS, " ".join(tokens))]

    def is_tied(edit: Edit) -> bool:
        differences = list(_differences(edit.old, edit.core))
        is_data = bool(re.search(DATA_FILES, edit.path))
        return bool(differences) and all(
            _adds_fields(each, code, is_data=is_data) or _moves_string(each, rejections)
            for each in differences
        )

    candidates = (edit for edit in relevant if not (edit.is_setting or edit.is_new_file))
    return list(filter(is_tied, candidates)) if rejections else []


def _differences(old: str, new: str) -> Iterator[_Difference]:
    before = re.findall(_TOKEN, old)
    after = re.findall(_TOKEN, new)
    for tag, old_start, old_end, new_start, new_end in SequenceMatcher(None, before, after).get_opcodes():
        if tag != "equal":
            yield _Difference(after[:new_start], before[old_start:old_end], after[new_start:new_end])


def _adds_fields(difference: _Difference, code: Sequence[str], *, is_data: bool) -> bool:
    """Return True if `difference` only adds arguments or entries that the changed `code` may require."""
    text = " ".join(difference.new)
    if difference.old or not re.fullmatch(_FIELDS, text):
        return False
    is_in_brackets = "," in difference.new or difference.before[-1:] in (["("], ["{"], ["["], [","])
    if not (is_data or is_in_brackets) or re.search(_ASSERTS, _callee(difference.before)):
        return False
    return all(_may_be_required(key, value, code) for key, value in re.findall(_FIELD, text))


def _may_be_required(key: str, value: str, code: Sequence[str]) -> bool:
    is_named = any(re.search(rf"(?i)^\+.*\b{key}\b(?!\()", line) for line in code)
    old_default = rf"(?i)^-.*\b{key}\b.*[:=] *{re.escape(value)}"
    restores_default = any(re.search(old_default, line) for line in code)
    return is_named and not restores_default and not re.fullmatch(_LENIENT, key.lower())


def _moves_string(difference: _Difference, rejections: Sequence[list[str]]) -> bool:
    """Return True if `difference` replaces a string that one of the `rejections` passes to the same call."""
    callee = _callee(difference.before)
    match difference.old, difference.new:
        case [old], [new] if re.fullmatch(STRING, old) and re.fullmatch(STRING, new):
            if not callee or re.search(_ASSERTS, callee):
                return False
            places = (
                tokens[:index] for tokens in rejections for index, each in enumerate(tokens) if each == old
            )
            return callee in map(_callee, places)
    return False


def _callee(tokens: Sequence[str]) -> str:
    """Return the function whose parentheses are still open after `tokens`, or ""."""
    callees = [""]
    for previous, token in zip(["", *tokens], tokens, strict=False):
        if token == "(":  # noqa: S105
            callees.append(previous)
        elif token == ")" and len(callees) > 1:  # noqa: S105
            callees.pop()
    return callees[-1]
