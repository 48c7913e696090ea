"""Recognise the names of credentials.

`holds_secret` decides what is hidden from displayed text, and may be improved freely. The two rules at the
end decide what programs do, so changing them would break recorded histories.
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import Final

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


# Fixed rules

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

    The team also keeps such a value from landing.
    """
    words = _words(name)
    return re.search(_SECRET_VARIABLE, words) is not None and not re.fullmatch(_OTHER_VARIABLE, words)
