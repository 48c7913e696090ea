"""Find the values in a text that follow the name of a credential.

The text can be JSON, a Python `repr`, a connection string, a header or a command line, and can be cut off
anywhere. Each character is read a bounded number of times.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

import msgspec

from tessera.core.credentials.secret_names import NAME_CHARS_MAX, classify, holds_secret

Span = tuple[int, int]

_NAME: Final = rf"(?P<name>[\w-]{{2,{NAME_CHARS_MAX}}}+)"
_LABEL: Final = re.compile(
    rf"""(?<![\w-])(?P<option>(?=--|[Xx]-))?{_NAME}(?P<quote>\\?["'])?"""
    r"(?P<sign> ?[:=](?![:=]) *+|(?(option)(?:,\s*+| )|(?!)))"
)
_MEMBER: Final = re.compile(rf'"{_NAME}(?P<quote>")(?P<sign>:)')
_STRING: Final = re.compile(
    r"""b?(?:"((?:[^"\\\n]|\\.)*)"?|'((?:[^'\\\n]|\\.)*)'?|\\"((?:[^"\\\n]|\\\\\\"|\\[^"])*)(?:\\")?)"""
)
_PART: Final = re.compile(rf"{_STRING.pattern}|[][(){{}}]")
_WORD: Final = re.compile(r"""(?:(?i:bearer|basic|token) )?((?:[^\s"'`\\,;&]|[,;&](?=\w++(?!=)))*)""")
_NO_VALUE: Final = re.compile(r"(?:None|null|[Tt]rue|[Ff]alse|\$[A-Z_]+|\W*)$|\$[({]|<|[A-Za-z_.]++[(\[]")
_UNLIKE_PROSE: Final = re.compile(r"(?=.{7})\D*+\d|.{20}")


def spans(text: str) -> Iterator[Span]:
    """Yield the start and end offsets of each value that a text labels as a credential."""
    return _after(_LABEL, text)


def in_json(document: str) -> Iterator[str]:
    """Yield the values of the credentials among the members of compact JSON, at any depth."""
    for start, end in _after(_MEMBER, document):
        with suppress(ValueError):  # the document is cut off inside an escape sequence
            yield msgspec.json.decode(f'"{document[start:end]}"', type=str)


def _after(labels: re.Pattern[str], text: str, *, is_nested: bool = False) -> Iterator[Span]:
    position = 0
    while label := labels.search(text, position):
        name = label["name"].lstrip("-")
        position = label.end()
        if classify(name) is False:
            continue
        if text.startswith(("[", "(", "{"), position):
            if classify(name):
                strings, position = _strings_in_brackets(text, position)
                yield from strings
        elif value := _STRING.match(text, position) or _WORD.match(text, position):
            start, end = value.span(value.lastindex or 0)
            is_quoted = value.re is _STRING
            content = text[start:end] if is_quoted else text[start:end].rstrip(")]}")
            if content and holds_secret(name, content) and _is_value(content, label, is_quoted):
                yield start, start + len(content)
            elif not is_nested:  # only once, to keep the time linear
                yield from (
                    (start + first, start + last) for first, last in _after(labels, content, is_nested=True)
                )
            position = value.end()


def _is_value(content: str, label: re.Match[str], is_quoted: bool) -> bool:
    """Return False for source code, as in `token=read()`, and for prose, as in `invalid token: expired`."""
    if is_quoted:
        return any(map(str.isalnum, content))  # not a placeholder, or what a parser calls a token
    if _NO_VALUE.match(content) or content.rpartition(".")[2] == label["name"]:
        return False
    is_assigned = label["sign"] == "=" or bool(label["quote"])
    return is_assigned or _UNLIKE_PROSE.match(content) is not None


def _strings_in_brackets(text: str, start: int) -> tuple[list[Span], int]:
    """Return the strings in the list or object at `start`, except its keys, and the offset of its end."""
    strings = []
    depth = 0
    for part in _PART.finditer(text, start):
        if part.lastindex is None:
            depth += 1 if part[0] in "[({" else -1
        elif part[part.lastindex] and not text.startswith(":", part.end()):
            strings.append(part.span(part.lastindex))
        if depth == 0:
            return strings, part.end()
    return strings, len(text)
