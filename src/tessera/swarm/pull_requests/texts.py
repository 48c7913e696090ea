"""Write a pull request's description and comments.

Text from agents is escaped so that it cannot close issues or mention users.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Sequence
from typing import Final

from tessera.swarm.forges.model import Comment, Forge
from tessera.swarm.transcript import recording

CANCELLED: Final = "cancelled"  # starts the key of the comment with which Tessera closes a pull request
_MARKER: Final = "<!-- tessera:"
_JOINER: Final = "\N{WORD JOINER}"  # invisible
_ACTION: Final = re.compile(
    r"\b((?:close[sd]?|fix(?:e[sd])?|resolve[sd]?|reopen(?:s|ed)?)\b[\s:*_]*)"
    r"(?=[\[(<]?(?:(?:[\w.-]+/[\w.-]+)?[#!]\d|GH-\d|https?://\S+/(?:issues|pulls?)/\d))",
    re.IGNORECASE,
)
_MENTION: Final = re.compile(r"(?<![A-Za-z0-9])(@|&#0*64;|&#x0*40;|&commat;)(?=\w)", re.IGNORECASE)
_SECTION: Final = re.compile(rf"{_MARKER}begin (\w+) -->(.*?){_MARKER}end -->", re.DOTALL)


def without_actions(text: str) -> str:
    """Reword phrases such as "Fixes #12" in `text`, so that the forge does not close the issue."""
    return _ACTION.sub(lambda match: f"{match[1].rstrip()} issue ", text)


def inert(text: str) -> str:
    """Sanitize `text` for posting on a forge.

    Known secrets are redacted. The result cannot mention users, hide text in HTML comments or close issues
    with a phrase such as "Fixes #1".
    """
    text = recording.current().redact(text)
    return _MENTION.sub(rf"\1{_JOINER}", without_actions(text)).replace("<!--", f"<{_JOINER}!--")


def description(summary: str, issue: str | None, facts: Sequence[str]) -> str:
    """Return Tessera's section of a pull request description. `issue` is a reference like "#12"."""
    # The issue comes first, because the summary may leave a code block open.
    paragraphs = [f"Closes {issue}" if issue else "", inert(summary), inert(" · ".join(facts))]
    text = "\n\n".join(filter(None, paragraphs))
    return f"{_MARKER}begin {_digest(text)} -->\n\n{text}\n\n{_MARKER}end -->"


def updated(body: str, section: str) -> str:
    """Replace Tessera's section of the pull request description `body` with `section`.

    Return `body` unchanged if a person has edited or removed that section.
    """
    match = _SECTION.search(body)
    if match is None or match[1] != _digest(match[2]) or section.startswith(f"{_MARKER}begin {match[1]} "):
        return body
    return body[: match.start()] + section + body[match.end() :]


def is_own(comment: Comment) -> bool:
    """Return True if Tessera wrote `comment`, judging by the hidden marker at its start.

    Checking the comment's author would not work, because Tessera may post under a person's account.
    """
    return comment.body.startswith(_MARKER)


def own_comments(forge: Forge, comments: Sequence[Comment], key: str) -> list[Comment]:
    """Return the comments that Tessera posted with the tag `key`, such as "cancelled".

    The tag is in an invisible HTML comment. Only comments from Tessera's own account or a trusted account
    count.
    """
    marked = [each for each in comments if each.body.startswith(f"{_MARKER}{key} ")]
    return [each for each in marked if each.author == forge.login() or forge.is_trusted(each.author)]


def comment_once(forge: Forge, number: int, key: str, task_id: str, text: str) -> None:
    """Comment on a pull request, unless a comment tagged with `key` and `task_id` already exists."""
    key = f"{key} {_digest(task_id)}"
    if not own_comments(forge, forge.comments(number), key):
        forge.add_comment(number, f"{_MARKER}{key} -->\n\n{inert(text)}")


def _digest(text: str) -> str:
    return hashlib.sha256(" ".join(text.split()).encode(errors="replace")).hexdigest()[:12]
