"""Remove quoted text from a comment if an untrusted account originally wrote that text.

A forge's "Quote reply" copies a whole comment, which would otherwise pass untrusted text on to agents.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from typing import Final

from tessera.repository.forges.model import Comment

LEFT_OUT: Final = "[A quotation of an untrusted account is left out.]\n"
_QUOTATION: Final = re.compile(r"(?:^ {0,3}>.*\n?)+", re.MULTILINE)
_MARKS: Final = re.compile(r"[\W_]+")


def without_untrusted(reply: Comment, others: Sequence[Comment], is_trusted: Callable[[str], bool]) -> str:
    """Return the body of `reply`, without any text it quotes from untrusted comments in `others`."""

    def replaced(quotation: re.Match[str]) -> str:
        longest = max(map(_letters, quotation[0].splitlines()), key=len)
        earlier = (each for each in others if each.created_at <= reply.created_at)
        authors = (each.author for each in earlier if longest and longest in _letters(each.body))
        return quotation[0] if all(map(is_trusted, authors)) else LEFT_OUT

    return _QUOTATION.sub(replaced, reply.body)


def _letters(text: str) -> str:
    """Keep only the letters and digits of `text`, so that comparisons ignore formatting."""
    return _MARKS.sub("", text)
