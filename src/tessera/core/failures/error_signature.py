"""Reduce a line of an error to the parts that stay the same when the same failure happens again.

The running time is linear in the line's length, because every regular expression starts matching only at the
start of a token and never rescans a token. Keep the time linear: any worker that holds a lease can submit
arbitrary error text.
"""

from __future__ import annotations

import re
from http import HTTPStatus
from typing import Final

from tessera.core.error_causes import PYTEST_RESULT, UNITTEST_RESULT

_NUMBER: Final = "<n>"
_FILE_TYPES: Final = (
    "csv|tsv|txt|jsonl?|ya?ml|toml|xml|html?|md|pdf|png|jpe?g|log|zip|gz|db|py|[jt]sx?|parquet"
)
# Repeated groups are atomic, not possessive, because Python before 3.11.5 matches those wrongly.
_TIME_OF_DAY: Final = r"\d\d?:\d\d(?::\d\d(?:[.,]\d++)?)?"
_LOCATIONS: Final = (
    (re.compile(r"(?<![\w+.-])[a-z][a-z0-9+.-]*+://[^\s'\"<>)]++", re.IGNORECASE), "<address>"),
    (re.compile(r"(?<![\d.])\d{1,3}(?:\.\d{1,3}){3}:\d++"), f"{_NUMBER}:{_NUMBER}"),
    (re.compile(r"(?<=localhost:)\d++"), _NUMBER),
    (re.compile(rf"\b\d{{4}}-\d\d-\d\d(?:[T ]{_TIME_OF_DAY}(?:Z|[+-]\d\d:?\d\d)?)?"), "<time>"),
    (re.compile(rf"\b{_TIME_OF_DAY}\b"), "<time>"),
    (re.compile(r"(?<=['\"])(?:[~.]{0,2}/|[A-Za-z]:\\)[^'\"]*+(?=['\"])"), "<path>"),  # may contain spaces
    (re.compile(r"(?:\b[A-Za-z]:)?(?<![\w.@~<-])[\w.@~-]*+[\\/][\w.@~\\/-]++(?>(?::\d++)*)"), "<path>"),
    (re.compile(rf"(?<=['\"])[\w-]++\.(?:{_FILE_TYPES})(?=['\"])"), "<path>"),
)  # fmt: skip
_IDS: Final = re.compile(
    r"""(?<![A-Za-z0-9])(?:
        [0-9a-fA-F]{8}(?:-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}
        | sk-[\w*-]{8,}+                                       # an API key, usually masked
        | tmp[a-z0-9_]{8}\b                                    # from Python's tempfile
        | \d++e[-+]\d++                                        # the end of a float, not a hash
        | (?:0x)?[0-9a-fA-F]{7,}+(?![A-Za-z0-9])
        | (?P<word>[A-Za-z0-9]{8,}+)
    )""",
    re.VERBOSE,
)
_LABELED_ID: Final = re.compile(
    r"((?:request|trace|correlation|session)[ _-]?id['\":= ]{1,5}+)[\w<>=+-]++", re.I
)
_DIGITS: Final = re.compile(r"\d++")
_WORDS: Final = re.compile(r"[a-z]*+(?>(?:[A-Z]++[a-z]{2,}+|[A-Z][a-z])+)[A-Z]*+")  # CamelCase
_NUMBERS: Final = re.compile(r"[-+]?\d++(?>(?:[.,_]\d++)*)")
_DURATIONS: Final = re.compile(r"(?:<n>[hm]){0,2}<n> ?(?:[mµun]?s|sec|seconds?|m|min|minutes?|h|hours?)\b")

_STATUSES: Final = {
    *(str(status.value) for status in HTTPStatus if status >= 300),
    *map(str, range(520, 531)),
}
_REASONS: Final = "|".join(re.escape(status.phrase) for status in HTTPStatus if status >= 400)
_END_OF_CODE: Final = r"(?![\w%]|[.,]\d| ?(?:m?s|sec|seconds)\b)"
_STATUS: Final = re.compile(
    rf"(?:^|\(|(?:error|http(?:/[\d.]{{1,3}})?|response|returned|got|received)\W{{1,4}}+)(\d{{3}}){_END_OF_CODE}"
    rf"|(?<![\w.])(\d{{3}})[: ]{{1,2}}(?:\{{|client error|server error|overloaded|{_REASONS})",
    re.IGNORECASE,
)
_CODE: Final = re.compile(
    rf"(?:code|status|errno|winerror|signal|\bexit(?:ed)?(?: with)?)['\":= ]{{1,4}}+"
    rf"(-?\d{{1,5}}+){_END_OF_CODE}",
    re.IGNORECASE,
)
_DIAGNOSTIC: Final = re.compile(r"(?i:error)[ :\[]{1,2}([A-Z]{1,5}-?\d{3,5})\b")  # TS2345, E0308
_NAME: Final = re.compile(r"(?:KeyError:|No module named|has no attribute|\bname) '([^']*+)'")


def signature(line: str) -> str:
    """Replace a line's ids, numbers, URLs, paths, times and durations with placeholders.

    The following are kept even if they contain digits: status codes, exit codes, test names, and the names of
    missing keys or modules.
    """
    kept = codes(line)
    names = _NAME.findall(line)
    if test := PYTEST_RESULT.match(line):
        names.append(test[2])
    elif test := UNITTEST_RESULT.match(line):
        names.append(test[0])
    kept += [name for name in map(_without_ids, names) if _general(name) != name and not name.isdigit()]
    return " ".join([*_general(line).split(), *kept])


def codes(line: str) -> list[str]:
    """Return the HTTP statuses, exit codes and diagnostic codes in a line."""
    statuses = [code for found in _STATUS.findall(line) for code in found if code in _STATUSES]
    return statuses + _CODE.findall(line) + _DIAGNOSTIC.findall(line)


def _general(text: str) -> str:
    for pattern, placeholder in _LOCATIONS:
        text = pattern.sub(placeholder, text)
    text = _LABELED_ID.sub(r"\g<1>0", _without_ids(text))
    return _DURATIONS.sub(f"{_NUMBER} s", _NUMBERS.sub(_NUMBER, text)).casefold()


def _without_ids(text: str) -> str:
    """Replace each id or hash in `text` with 0, so that it is later masked like any other number."""
    # A short hash such as `4829171` can look like a number. Masking both alike keeps errors that differ only
    # in a hash in the same group.
    return _IDS.sub(lambda found: "0" if not found["word"] or _is_random(found[0]) else found[0], text)


def _is_random(word: str) -> bool:
    """Return True if a long alphanumeric word looks random.

    Return False for a name like `Base64DecodeError`.
    """
    if word.endswith(("Error", "Exception")):
        return False
    letters, numbers = _DIGITS.subn("", word)
    if numbers >= 2 or (len(word) >= 20 and (numbers or sum(map(str.isupper, word)) * 4 >= len(word))):
        return True
    return not (letters.islower() or letters.isupper() or not letters or _WORDS.fullmatch(letters))
