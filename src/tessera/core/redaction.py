"""Replace the secrets in text that is displayed or sent: errors, titles, inputs, alerts and logs.

A secret is recognised by its format, by the name before it, or because its value is known. Never redact what
a program reads back: arguments, results and recorded steps. A worker redacts errors before it submits
them. Other clients may not, so whatever displays a stored error must `redact` it too. A *brief* is a task's
input, whose credentials count as known values.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from functools import lru_cache
from itertools import islice
from typing import Final
from urllib.parse import quote

from tessera.core import secret_names

MARK: Final = "[redacted]"
SECRET_CHARS_MIN: Final = 6  # shorter values occur in ordinary text too often
FRAGMENT_CHARS_MIN: Final = 12  # of a secret that another program has truncated
MARGIN_CHARS: Final = 300  # read beyond a cut, so that a secret which it divides is still recognised
INPUT_SECRETS_MAX: Final = 100  # each costs a pass over the text
WORD_CHECKS_MAX: Final = 2_000  # they are slow, so further occurrences of a plain word are all hidden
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
    r"eyJ[\w-]{10,2000}+\.eyJ[\w-]{10,}+\.[\w-]*",  # a JSON Web Token
)
# If a pattern has a group, only that group is the secret. Each pattern comes with hints in lower case, one of
# which is in every match. It runs only if the text has one, which is much faster to find out.
_FORMATS: Final = {
    rf"{_KEY_BEGIN}(?:(?:(?!-----)[\s\S]){{0,8000}}{_KEY_END}"
    r"|(?:[\s\S]{0,16}?[A-Za-z0-9+/=]{20,})+)": ("-----",),
    # A line of a private key whose first line is missing
    r"(?m)^(?=.{0,69}[a-z])(?=.{0,69}[A-Z])(?=.{0,69}\d)"
    r"[A-Za-z0-9+/]{64}(?:[A-Za-z0-9+/]{6})?(?=\r?$)": ("",),
    rf"(?:(?<![A-Za-z0-9])|(?<=\\n))(?:{'|'.join(_TOKENS)})": ("_", "-", ".", "/", "akia", "asia", "aiza"),
    r"://[^\s/:@\"']{0,200}:([^\s/\"']{1,500})@": ("@",),
    r"://([\w-]{20,200})@": ("@",),
    r"(?i)authorization[\"']?: *[\"']?(?:bearer|basic|token) +([\w.~+/=-]{12,})": ("authorization",),
    r"(?i)[?&](?:access_token|token|api_?key|password|secret|sig)=([\w.~%+/=-]{12,})": ("=",),
}
_ARGUMENT: Final = r"""(?:'(?![,\]])([^'\n]+)|"(?![,\]])([^"\n]+)|([^\s"']+))"""
_MYSQL_COMMAND: Final = r"(?:(?<!/)|(?<=bin/))(?:mysql|mariadb)(?:(?!: )[^\n;|&]){0,200}?"
_LOGIN_COMMAND: Final = r"(?:(?:sshpass|docker login[^\n;|&]{0,200}?) -p|redis-cli[^\n;|&]{0,200}? -a)"
_WEBHOOK: Final = r"(?:hooks\.slack\.com/services/|discord\.com/api/webhooks/|api\.telegram\.org/bot)"
_COOKIE: Final = r"""[\w.-]++=(?:"[^\s",]++"|[^\s;"'\\]*+)"""
_CONTEXTS: Final = {
    r"(?:tessera|approval|whsec)_(?=[\w+/=-]{32}|[\w+/=-]{0,31}[A-Z])([\w+/=-]{16,})": ("_",),
    r"Bearer (?![a-z]{1,15}\b(?![-.]\w))([\w.~+/=-]{6,})": ("bearer",),
    r"[?&](?i:key|[\w-]{0,30}signature)=([\w.~%+/=-]{12,})": ("=",),
    rf"{_WEBHOOK}([\w/:-]{{20,}})": ("/",),
    r"""(?:-u|--user)(?: |', '|", ?")[\w.@-]{1,80}:(?!//|\d+\b)([^\s"']+)""": ("-u",),
    rf"""{_MYSQL_COMMAND}[ "']-p(?!\d+:\d){_ARGUMENT}""": ("mysql", "mariadb"),
    rf"{_LOGIN_COMMAND} {_ARGUMENT}": (" -",),
    rf"(?i)(?<!set-)cookies?[:=] *({_COOKIE}(?:; ?{_COOKIE})*+)": ("cookie",),
}
_LABEL_SIGNS: Final = frozenset(":=-")  # `named_secrets` finds nothing without one
_HINTS: Final = _LABEL_SIGNS.union(*_FORMATS.values(), *_CONTEXTS.values())
_ERROR_MEMBER: Final = r'("error": ?")((?:[^"\\\n]++|\\u\w{4}|\\[^u])*+)'  # it may be cut off
# Most text has neither a hint nor a long word, and so needs no other pattern.
_find_hint: Final = re.compile(rf"{secret_names.STEMS}|://|sig|-[upa]".encode()).search
# This table turns each character of a word into the byte 1, so that a substring search finds long words.
_WORD_BYTES: Final = bytes(chr(byte).isalnum() or chr(byte) in "_-+/=." for byte in range(128)).ljust(256)
_LONG_WORD: Final = bytes([True]) * 20


class Redactor:
    """Replaces secrets in text. It is safe to use from several threads.

    Known values and unmistakable formats always count. With `by_context`, so does whatever follows a name
    such as `password`. That does not suit source code, where such names are common. A known value that is a
    plain word counts only where it stands as a credential.
    """

    def __init__(self, secrets: Iterable[str] = (), *, by_context: bool = False) -> None:
        self._by_context = by_context
        self._secrets: frozenset[str] = frozenset()
        self._fragments: frozenset[str] = frozenset()  # the beginnings and ends of the secrets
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
            for form in _spellings(line)
        }
        size = FRAGMENT_CHARS_MIN
        self._fragments |= {part for secret in self._secrets for part in (secret[:size], secret[-size:])}

    def redact(self, text: str) -> str:
        """Return `text` with each secret replaced by `[redacted]`."""
        spans = self.spans(text)
        return excerpt(text, spans, 0, len(text)) if spans else text

    def with_input(self, brief: str) -> Redactor:
        """Return a copy that also knows the credentials in a task's input, which is compact JSON."""
        copy = Redactor(secrets_in(brief), by_context=self._by_context)
        copy._secrets |= self._secrets
        copy._fragments |= self._fragments
        return copy

    def spans(self, text: str) -> list[Span]:
        """Return the positions of the secrets in a text, in order and without overlaps."""
        positions = [*_recognised(text, self._by_context)] if is_suspect(text) else []
        if self.may_quote_secret(text):
            positions += [span for secret in self._secrets for span in _as_credential(text, secret)]
        return _merged(positions)

    def known_spans(self, text: str) -> list[Span]:
        """Return the positions of unmistakable formats and of known values, even plain words in prose."""
        values = [span for secret in self._secrets for span in _occurrences(text, secret)]
        return _merged([*values, *_recognised(text, by_context=False)])

    def may_quote_secret(self, text: str) -> bool:
        """Return False if a text has none of the known values. This is much faster than redacting it."""
        return any(map(text.__contains__, self._fragments))


def redact(text: str, brief: str = "") -> str:
    """Redact stored text. `brief` is the JSON input of its task, whose credentials the text may quote.

    This ignores the environment. Otherwise a service's users could test guesses at the service's secrets.
    """
    if not (brief or is_suspect(text)):
        return text
    redactor = Redactor(secrets_in(brief), by_context=True)
    text = re.sub(_ERROR_MEMBER, lambda member: member[1] + _redact_escaped(member[2], redactor), text)
    return redactor.redact(text)


def _redact_escaped(string: str, redactor: Redactor) -> str:
    """Redact a JSON string, such as a child's error in its parent's step. Escapes would disguise names."""
    import json

    with suppress(ValueError):
        text = json.loads(f'"{string}"')
        if (redacted := redactor.redact(text)) != text:
            return json.dumps(redacted, ensure_ascii=string.isascii())[1:-1]
    return string


def for_process() -> Redactor:
    """Return the redactor for text that this process produces. It knows the secrets in the environment."""
    undecoded = getattr(os.environ, "_data", os.environ)  # decoding it would take longer than redacting
    cached = _Environment.latest
    if cached is None or cached[0] != undecoded:
        snapshot = undecoded.copy()
        variables = {os.fsdecode(name): os.fsdecode(value) for name, value in snapshot.items()}
        candidates = {
            name: value
            for name, value in variables.items()
            if "://" in value or not secret_names.is_ordinary(name)
        }
        redactor = Redactor(secret_names.secrets_in_variables(candidates), by_context=True)
        cached = _Environment.latest = snapshot, redactor
    return cached[1]


class _Environment:
    """The variables that `for_process` last saw, with their redactor."""

    latest: tuple[object, Redactor] | None = None


def secrets_in(brief: str) -> list[str]:
    """Return the values of the credentials in a task's input, which is compact JSON and may be cut off."""
    if not is_suspect(brief):
        return []
    from tessera.core import named_secrets

    return list(islice(named_secrets.in_json(brief), INPUT_SECRETS_MAX))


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


def is_suspect(text: str) -> bool:
    """Return False if a text has no secret that its name or format would reveal. This is fast."""
    data = text.encode("ascii", "replace")
    return _find_hint(data.lower()) is not None or data.translate(_WORD_BYTES).find(_LONG_WORD) >= 0


def _recognised(text: str, by_context: bool) -> Iterator[Span]:
    hints = frozenset(filter(text.lower().__contains__, _HINTS))
    for form in _formats(hints, by_context):
        for match in form.finditer(text):
            yield match.span(match.lastindex or 0)
    if by_context and hints & _LABEL_SIGNS:
        from tessera.core import named_secrets  # imported lazily: its patterns compile slowly

        yield from named_secrets.spans(text)


def _merged(spans: Iterable[Span]) -> list[Span]:
    merged: list[Span] = []
    for start, end in sorted(spans):
        if merged and start <= merged[-1][1]:
            merged[-1] = merged[-1][0], max(end, merged[-1][1])
        else:
            merged.append((start, end))
    return merged


@lru_cache(maxsize=1024)
def _formats(hints: frozenset[str], by_context: bool) -> list[re.Pattern[str]]:
    """Return the patterns that can match a text with these hints."""
    patterns = _FORMATS | _CONTEXTS if by_context else _FORMATS
    return [re.compile(pattern, re.ASCII) for pattern, needed in patterns.items() if hints & set(needed)]


def _spellings(secret: str) -> tuple[str, ...]:
    import json  # imported lazily: a claim does not need it

    return secret, json.dumps(secret)[1:-1], quote(secret, safe="", errors="replace")


def _as_credential(text: str, secret: str) -> Iterator[Span]:
    """Yield the occurrences of `secret` in `text`, except those where it is an ordinary word."""
    spans = _occurrences(text, secret)
    if secret_names.is_plain_word(secret):
        yield from (
            span for span in islice(spans, WORD_CHECKS_MAX) if secret_names.is_used_as_credential(text, *span)
        )
    yield from spans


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
