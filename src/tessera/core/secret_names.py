"""Recognise credentials by the name of the field, variable or option that holds them.

`holds_secret` decides what is hidden from displayed text, and may be improved freely. `UNRECORDED` and
`is_secret_variable` decide what is recorded about a pipeline's steps. A pipeline resumes after a crash by
*replaying* that record, its *history*, so changing them would break stored histories.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Mapping
from functools import lru_cache
from typing import Final
from urllib.parse import unquote

NAME_CHARS_MAX: Final = 80
# Every name that `holds_secret` accepts has one of these in it, in lower case.
STEMS: Final = "key|token|secret|pass|pw|auth|cred|cookie|jwt|bearer|webhook|_pat"
_CREDENTIAL: Final = (
    r"SECRET(?!AR)|PASSW|PASSPHRASE|(^|_)PASS_?(CODE|PHRASE)$|CREDENTIAL"
    r"|(API|ACCESS|PRIVATE|SUBSCRIPTION|SIGNING|ENCRYPTION)_?KEY"
    r"|(TOKEN|_PAT|(^|_)(PWD?|O?AUTH|AUTHORIZATION|CREDS|COOKIES?|JWT|BEARER))(_?\d+|_VALUE|_HEADER)?$"
    r"|(ACCESS|API|AUTH|REFRESH)_TOKENS$|(DB|SMTP|MAIL|USER|ADMIN)_PASS$|WEBHOOK(_URL)?$"
)
_POSSIBLE_CREDENTIAL: Final = r"._KEY(_?\d+)?$|(^|_)PASS$"
_ORDINARY: Final = (
    r"_(FILE|PATH|DIR|TYPE|METHOD|MODE|ENV|NAME|PROVIDER|COUNT|LENGTH|POLICY|AT)$|.(ERROR|EXCEPTION)$"
    r"|(^|_)(CACHE|IDEMPOTENCY|UNIQUE|DEDUPE?|PRIMARY|FOREIGN|SORT|PARTITION|SHARD|ROUTING|GROUP|LOOKUP|ROW"
    r"|OBJECT|S3|FILE|BLOB|RECORD|ISSUE|STEP|TASK|WAIT|LOCK|PUBLIC)_KEY$"
    r"|(^|_)(NEXT|PAGE|PAGINATION|CONTINUATION|IDEMPOTENCY|FENCING|MAX|PER|FIRST|STOP|[BE]OS|PAD)_TOKEN$"
)
_OPAQUE: Final = r"(?![a-z]+/|[a-z_]+$)[\w+/=:-]{12,}+(\.[\w.-]{8,})?"  # not a phrase, path or identifier
# Values of environment variables that are too common to be secrets.
_PLACEHOLDER: Final = re.compile(
    r"password|secret|changeme|example|postgres|testing|default|(en|dis)abled|required|optional|\d{1,7}", re.I
)
_URL_PASSWORD: Final = re.compile(r"://[^\s/:@]*:([^\s/]+)@")
# Patterns for passwords that are plain words, and for the text before them.
_CONTEXT_CHARS: Final = 120
_WORD: Final = r"[A-Za-z][a-z]{1,13}|[A-Z]{2,14}"
_RANDOM_LETTERS: Final = r"(?i)[^aeiouy]{5}|q[^ul]|[jv][^aeiouy]|[^aeiouyn]x|[^aeiouyntz]z"
_GAP: Final = r"""(?:b?["']|%[23][0-9A-F]|[\s:=,>`\\({\[\]])++"""
_PHRASE: Final = r"(?: for \S++)? (?:is|was|to|provided)| for [^:\n]++(?=:)"
_NAME: Final = rf"(?<![\w-])(?=([\w-]++)(?:{_PHRASE})?{_GAP}\Z)"
# What comes directly before a password that has no name.
_LEADS: Final = (
    r"\w(?::|%|%3A)",  # a user's name, as in a URL
    r"""\(b?["'][\w.@]+["'], ?b?["']""",  # a user's name in a tuple or a call
    r"\b(?:AUTH|LOGIN) \S+ ",
    r"sqlplus \w+/",
    r"(?<![\w-])-[pP]",
    rf"(?<![\w-])-[pPaw]{_GAP}",
    rf"(?i:: basic|cookie: [\w-]+|identified (?:with \w+ )?by){_GAP}",
    rf"(?is:password.*value){_GAP}",  # a record that has the name in another field
)
_SYNTAX: Final = rf"(?:{'|'.join(_LEADS)})\Z"


def holds_secret(name: str, value: object) -> bool:
    """Return True if the value of an argument, field or header should not be displayed.

    A name such as `acme_key` is ambiguous, so its value must also look like a key.
    """
    if value is None or isinstance(value, bool) or len(name) > NAME_CHARS_MAX:
        return False
    is_secret = classify(name)
    if is_secret is not None:
        return is_secret
    return isinstance(value, str) and re.fullmatch(_OPAQUE, value.strip()) is not None


@lru_cache(maxsize=4096)
def classify(name: str) -> bool | None:
    """Return True for the name of a credential, False for another name, and None if it could be either."""
    if is_ordinary(name):
        return False
    joined = _words(name).replace(" ", "_")  # only now, because "password for the file" is no `password_file`
    if re.search(_CREDENTIAL, joined):
        return True
    return None if re.search(_POSSIBLE_CREDENTIAL, joined) and not is_ordinary(joined) else False


def is_ordinary(name: str) -> bool:
    """Return True for a name that only resembles a credential's, such as `cache_key` or `password_file`."""
    return re.search(_ORDINARY, _words(name)) is not None


def _words(name: str) -> str:
    return re.sub(r"(?<=[a-z])(?=[A-Z])|[-.]", "_", name).upper()


# Recorded histories depend on the next three patterns, so they must not change.

# What a step's record omits from a library's private attributes, and so what a replay cannot read.
UNRECORDED: Final = (
    r"(api|access|secret|private|subscription)[-_]?key([-_]id)?|authorization|cookies?|credentials?|secret"
    r"|password|(access|ad|api|auth|bearer|private|refresh|security|session)[-_]?token"
)
_SECRET_VARIABLE: Final = (
    r"TOKEN(?!S|IZER)|SECRET|PASSW|PASSPHRASE|CREDENTIAL|APIKEY|WEBHOOK|_PWD"  # noqa: S105
    r"|(^|_)(KEY|PASS|PAT|AUTH|AUTHORIZATION|COOKIE|SALT|JWT)(_|$)"
)
_OTHER_VARIABLE: Final = (
    r"GIT_CONFIG_KEY_\d+|.*_(FILE|PATH|DIR|SOCK|TYPE|METHOD|MODE|ENV|NAME)"
    r"|.*_(PROVIDER|BACKEND|DOMAIN|HOST|ISSUER|AUDIENCE|ALGORITHM)"
)


def is_secret_variable(name: str) -> bool:
    """Return True if steps are matched by an environment variable's name instead of its value.

    The team also refuses to merge work that contains such a value.
    """
    words = _words(name)
    return re.search(_SECRET_VARIABLE, words) is not None and not re.fullmatch(_OTHER_VARIABLE, words)


def secrets_in_variables(env: Mapping[str, str]) -> Iterator[str]:
    """Yield the values of the variables whose names suggest a secret, and the passwords in URLs."""
    for name, value in env.items():
        candidates = [value] if is_secret_variable(name) and not is_existing_path(value) else []
        candidates += [
            form for password in _URL_PASSWORD.findall(value) for form in (password, unquote(password))
        ]
        yield from (secret for secret in candidates if not _PLACEHOLDER.fullmatch(secret))


def with_url_password(text: str, password: str) -> str:
    """Replace the password of each URL in a text."""
    return _URL_PASSWORD.sub(lambda url: f"{text[url.start() : url.start(1)]}{password}@", text)


def is_existing_path(value: str) -> bool:
    """Return True if a value is the absolute path of an existing file."""
    return value.startswith("/") and os.path.exists(value)


def is_plain_word(secret: str) -> bool:
    """Return True if a secret could be one word of ordinary text, unlike a phrase or random letters."""
    return re.fullmatch(_WORD, secret) is not None and not re.search(_RANDOM_LETTERS, secret)


def is_used_as_credential(text: str, start: int, end: int) -> bool:
    """Return True if `text[start:end]` is a whole word after a credential's name, a user's name or `-p`.

    A password that is a plain word, such as `billing`, often names a database or a directory too. Hiding it
    there would garble errors, and give it away.
    """
    before = text[max(0, start - _CONTEXT_CHARS) : start]
    after = text[end : end + 2]
    if re.match(r"-?\w", after):
        return False
    if re.search(_SYNTAX, before) or (after.startswith("@") and re.search(r"(?:\w/|:)\Z", before)):
        return True
    names = (name.lstrip("-") for name in re.findall(_NAME, before))
    return any(classify(name) or (is_secret_variable(name) and not is_ordinary(name)) for name in names)
