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

from tessera.core.secret_names import NAME_CHARS_MAX, STEMS, classify, holds_secret, is_plain_word

Span = tuple[int, int]

_NAME: Final = rf"(?P<name>[\w-]{{2,{NAME_CHARS_MAX}}}+)"
_LABEL: Final = re.compile(
    rf"""(?<![\w-])(?P<option>(?=--|[Xx]-))?{_NAME}(?P<quote>\\?["'])?"""
    r"(?P<sign> ?[:=](?![:=]) *+|(?(option)(?:,\s*+| )|(?!)))"
)
# `_LABEL` finds the other names with spaces by their last word. Alone, "key" is mostly a mapping's.
_TWO_WORDS: Final = (
    r"(?:access|account|admin|api|app|application|auth|authentication|authorization|client|consumer|deploy"
    r"|encryption|hmac|licen[cs]e|master|private|recovery|root|secret|security|service|session|shared|signing"
    r"|ssh|storage|subscription|webhook) key(?: id)?|pass (?:code|phrase)"
)
_TWO_WORD_LABEL: Final = re.compile(
    rf"(?i)(?:(?<![a-z])|(?<=\\[nrt]))(?P<name>{_TWO_WORDS})"  # also after an escape, as in displayed JSON
    r"""(?: provided)?(?P<quote>\\?["'])?(?:\*\*)?(?P<sign> ?[:=](?:\*\*)?[ \t]*+)"""
)
_MEMBER: Final = re.compile(rf'"{_NAME}(?P<quote>")(?P<sign>:)')
_STRING: Final = re.compile(
    r"""b?(?:"((?:[^"\\\n]|\\.)*)"?|'((?:[^'\\\n]|\\.)*)'?|\\"((?:[^"\\\n]|\\\\\\"|\\[^"])*)(?:\\")?)"""
)
_PART: Final = re.compile(rf"{_STRING.pattern}|[][(){{}}]")
_WORD: Final = re.compile(r"""(?:(?i:bearer|basic|token) )?((?:[^\s"'`\\,;&]|[,;&](?=\w++(?!=)))*)""")
_NO_VALUE: Final = re.compile(r"(?:None|null|[Tt]rue|[Ff]alse|\$[A-Z_]+|\W*)$|\$[({]|<|[A-Za-z_.]++[(\[]")
_UNLIKE_PROSE: Final = re.compile(r"(?=.{7})\D*+\d|.{20}")
_STATUS: Final = re.compile(
    r"(?i)(?:ok|success|fail(?:ed|ure)|denied|expired|invalid|missing|required|(?:en|dis)abled|none|\d\d?)\.?"
)
_PARSER_WORDS: Final = ("expected ", "unrecognized ", "illegal ")
_PORT: Final = re.compile(r"\d{2,5}(?:/[^@]*|\W*)")
# These objects describe one login. In others, such as `passwords`, the member `database` is a secret.
_LOGIN: Final = re.compile(r"(?i)(?:credentials?|creds|auth|secret)$")
_NAME_PART: Final = r"(?:[A-Z]?[a-z]{1,14}|[A-Z]{1,14}|[a-z]{0,2}\d{1,4})"
_SETTING: Final = re.compile(
    r"(?i:host|hostname|server)=(?:[a-z\d-]+(?:\.[a-z\d-]+)+|[a-z-]{1,20}\d{0,2})(?::\d+)?|(?i:port)=\d+"
    r"|(?i:(?:db|database|user)(?:_?name)?|schema|table|warehouse|role|account|project(?:_id)?|bucket|region"
    rf"|email|driver|engine|sslmode|type)={_NAME_PART}(?:[-_.@]{_NAME_PART}){{0,3}}"
)


def spans(text: str) -> Iterator[Span]:
    """Yield the start and end offsets of each value that a text labels as a credential."""
    yield from _after(_LABEL, text)
    lower = text.lower()
    if " key" in lower or "pass " in lower:  # much faster than the pattern
        yield from _after(_TWO_WORD_LABEL, text)


def in_json(document: str) -> Iterator[str]:
    """Yield the values of the credentials among the members of compact JSON, at any depth."""
    for start, end in _after(_MEMBER, document):
        with suppress(ValueError):  # the document is cut off inside an escape sequence
            yield msgspec.json.decode(f'"{document[start:end]}"', type=str)


def _after(labels: re.Pattern[str], text: str, *, is_nested: bool = False) -> Iterator[Span]:
    """Yield the span of each secret that follows a match of `labels`, which must capture its `name`."""
    position = 0
    while label := labels.search(text, position):
        name = label["name"].lstrip("-")
        position = label.end()
        # `classify` returns None for a name that may or may not be a credential's.
        if classify(name) is False:
            continue
        if text.startswith(("[", "(", "{"), position):
            if classify(name):
                strings, position = _strings_in_brackets(text, position, name)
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
    if _is_other_meaning(content, label):
        return False
    if is_quoted:
        return any(map(str.isalnum, content))  # not a placeholder, or what a parser calls a token
    if _NO_VALUE.match(content) or content.rpartition(".")[2] == label["name"]:
        return False
    is_assigned = label["sign"] == "=" or bool(label["quote"])
    return is_assigned or _UNLIKE_PROSE.match(content) is not None


def _is_other_meaning(content: str, label: re.Match[str]) -> bool:
    """Return True for `http://auth:8080`, `unexpected token: 'SELECT'` and `auth=failed`."""
    name = label["name"].lower()
    before = label.string[max(0, label.start() - NAME_CHARS_MAX) : label.start()].lower()
    if label["sign"] == ":" and _PORT.fullmatch(content) and re.search(r"(?://|@)[\w.-]*\Z", before):
        return True
    if name == "token" and before.endswith(_PARSER_WORDS) and is_plain_word(content):
        return True
    return name.endswith(("auth", "authorization", "token")) and _STATUS.fullmatch(content) is not None


def _strings_in_brackets(text: str, start: int, name: str) -> tuple[list[Span], int]:
    """Return the strings in the list or object `name` at `start`, and the offset of its end.

    Keys are omitted, and so are a login's settings, such as its host.
    """
    is_login = _LOGIN.search(name) is not None
    key = ""
    strings = []
    depth = 0
    for part in _PART.finditer(text, start):
        content = part[part.lastindex or 0]
        # `lastindex` is set if the part is a string, and None if it is a bracket.
        if part.lastindex and text.startswith(":", part.end()):
            key = content
            continue
        if part.lastindex is None:
            depth += 1 if part[0] in "[({" else -1
            if part[0] == "{" and re.search(STEMS, key.lower()):
                is_login = False
        elif content and not (is_login and _SETTING.fullmatch(f"{key}={content}")):
            strings.append(part.span(part.lastindex))
        key = ""
        if depth == 0:
            return strings, part.end()
    return strings, len(text)
