"""Find where a password that is a plain word, such as `billing`, stands as a credential.

Such a word often names a database or a directory too. Hiding it there would garble errors, and give it away.
"""

from __future__ import annotations

import re
from typing import Final

from tessera.core.credentials.secret_names import classify, is_ordinary, is_secret_variable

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


def is_plain_word(secret: str) -> bool:
    """Return True if a secret could be one word of ordinary text, unlike a phrase or random letters."""
    return re.fullmatch(_WORD, secret) is not None and not re.search(_RANDOM_LETTERS, secret)


def is_used_as_credential(text: str, start: int, end: int) -> bool:
    """Return True if `text[start:end]` is a whole word after a credential's name, a user's name or `-p`."""
    before = text[max(0, start - _CONTEXT_CHARS) : start]
    after = text[end : end + 2]
    if re.match(r"-?\w", after):
        return False
    if re.search(_SYNTAX, before) or (after.startswith("@") and re.search(r"(?:\w/|:)\Z", before)):
        return True
    names = (name.lstrip("-") for name in re.findall(_NAME, before))
    return any(classify(name) or (is_secret_variable(name) and not is_ordinary(name)) for name in names)
