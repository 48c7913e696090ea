"""Find secrets in text, by their known values and by their formats, and replace them."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Sequence
from functools import cache
from typing import Final
from urllib.parse import quote

MARK: Final = "[redacted]"
SECRET_CHARS_MIN: Final = 6  # shorter values occur in ordinary text too often
FRAGMENT_CHARS_MIN: Final = 12  # of a secret that another program has truncated
Span = tuple[int, int]

_KEY_BEGIN: Final = r"-----BEGIN [A-Z ]{0,30}PRIVATE KEY(?: BLOCK)?-----"
_KEY_END: Final = r"-----END [A-Z ]{0,30}PRIVATE KEY(?: BLOCK)?-----"
_TOKENS: Final = (
    r"tessera_(?=[\w-]{0,42}[A-Z])[\w-]{43}",
    r"gh[pousr]_[A-Za-z0-9]{30,}|github_pat_\w{40,}",
    r"gl(?:pat|oas|dt|rtr?|cbt|ptt|ft|imt|agent|soat|ffct|wt)-[\w-]{20,}",
    r"sk-(?=[\w-]{0,60}[A-Z0-9])[\w-]{20,}|[rs]k_(?:live|test)_\w{16,}|whsec_\w{24,}",
    r"(?:AKIA|ASIA)[A-Z0-9]{16}\b|AIza[\w-]{35}|ya29\.[\w.-]{30,}|1//0[\w-]{40,}",
    r"xox[a-z]-[\w-]{20,}|xapp-[\w-]{20,}|SG\.[\w-]{22}\.[\w-]{43}",
    r"(?:npm|hf|gsk|rt)_[A-Za-z0-9]{30}[\w.-]*|pypi-AgE[\w-]{50,}|dckr_pat_[\w-]{20,}",
    r"eyJ[\w-]{10,2000}\.eyJ[\w-]{10,}\.[\w-]*",  # a JSON Web Token
)
# If a pattern has a group, only that group is the secret.
_FORMATS: Final = (
    rf"{_KEY_BEGIN}(?:(?:(?!-----)[\s\S]){{0,8000}}{_KEY_END}|(?:[\s\S]{{0,16}}?[A-Za-z0-9+/=]{{20,}})+)",
    # A line of a private key whose first line is missing
    r"(?m)^(?=.{0,69}[a-z])(?=.{0,69}[A-Z])(?=.{0,69}\d)[A-Za-z0-9+/]{64}(?:[A-Za-z0-9+/]{6})?(?=\r?$)",
    rf"(?:(?<![A-Za-z0-9])|(?<=\\n))(?:{'|'.join(_TOKENS)})",
    r"://[^\s/:@\"']{0,200}:([^\s/\"']{1,500})@",
    r"://([\w-]{20,200})@",
    r"(?i)authorization[\"']?: *[\"']?(?:bearer|basic|token) +([\w.~+/=-]{12,})",
    r"(?i)[?&](?:access_token|token|api_?key|password|secret|sig)=([\w.~%+/=-]{12,})",
)


class Redactor:
    """Replaces secrets in text. It is safe to use from several threads."""

    def __init__(self, secrets: Iterable[str] = ()) -> None:
        self._secrets: frozenset[str] = frozenset()
        self.add(secrets)

    def add(self, secrets: Iterable[str]) -> None:
        """Add values to redact.

        Each line of a value is matched separately, also in its JSON-escaped and URL-encoded forms. Lines
        shorter than `SECRET_CHARS_MIN` are not redacted.
        """
        lines = {line.strip() for secret in secrets for line in secret.splitlines()}
        self._secrets |= {
            form
            for line in lines
            if len(line) >= SECRET_CHARS_MIN and not line.startswith("-----")
            for form in (line, json.dumps(line)[1:-1], quote(line, safe="", errors="replace"))
        }

    def redact(self, text: str) -> str:
        """Return `text` with each secret replaced by `[redacted]`."""
        return excerpt(text, self.spans(text), 0, len(text))

    def spans(self, text: str) -> list[Span]:
        """Return the positions of the secrets in a text, in order and without overlaps."""
        found = [match.span(match.lastindex or 0) for form in _formats() for match in form.finditer(text)]
        found += [span for secret in self._secrets for span in _occurrences(text, secret)]
        merged: list[Span] = []
        for start, end in sorted(found):
            if merged and start <= merged[-1][1]:
                merged[-1] = merged[-1][0], max(end, merged[-1][1])
            else:
                merged.append((start, end))
        return merged


def excerpt(text: str, spans: Sequence[Span], start: int, end: int) -> str:
    """Return `text[start:end]` with each secret replaced by `[redacted]`.

    `spans` holds the start and end offsets of the secrets in `text`. A secret is replaced even if only part
    of it is in the excerpt.
    """
    parts = []
    for first, last in spans:
        if first < end and last > start:
            parts += [text[start:first], MARK]
            start = last
    return "".join([*parts, text[start:end]])


def unfinished_key(text: str) -> int | None:
    """Return the offset of a PEM private key in `text` that has a BEGIN line but no END line yet.

    Return None if there is no such key.
    """
    start = text.rfind("-----BEGIN ")
    is_open = start >= 0 and re.match(_KEY_BEGIN, text[start:]) and not re.search(_KEY_END, text[start:])
    return start if is_open else None


@cache
def _formats() -> list[re.Pattern[str]]:
    return [re.compile(pattern, re.ASCII) for pattern in _FORMATS]


def _occurrences(text: str, secret: str) -> Iterator[Span]:
    """Yield the start and end offsets of each occurrence of `secret` in `text`.

    A long secret is also found when it has been truncated, so that only its first or last characters appear.
    """
    size = FRAGMENT_CHARS_MIN
    if len(secret) < 2 * size or "://" in secret or " " in secret:
        yield from ((start, start + len(secret)) for start in _positions(text, secret))
        return
    for start in _positions(text, secret[:size]):
        yield start, start + _common_length(secret, text[start : start + len(secret)])
    for end in (start + size for start in _positions(text, secret[-size:])):
        before = text[max(0, end - len(secret)) : end]
        yield end - _common_length(secret[::-1], before[::-1]), end


def _common_length(secret: str, text: str) -> int:
    return next((index for index, char in enumerate(text) if char != secret[index]), len(text))


def _positions(text: str, part: str) -> Iterator[int]:
    start = -len(part)
    while (start := text.find(part, start + len(part))) >= 0:
        yield start
