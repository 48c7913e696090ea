"""Compare an issue with a task's text, and word what trusted accounts have added or changed since."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from typing import Final, NamedTuple

from tessera.landing.issues import text
from tessera.landing.pull_requests import addressing, texts
from tessera.repository.forges.model import Comment, Forge, Issue
from tessera.repository.forges.quotations import LEFT_OUT, without_untrusted

DESCRIPTION: Final = "description"
_QUOTATION: Final = re.compile(rf"^ {{0,3}}>.*|{re.escape(LEFT_OUT.strip())}", re.MULTILINE)


class Item(NamedTuple):
    """The current state of a comment or the description, worded for an agent."""

    name: str  # a comment's id, or `DESCRIPTION`
    version: str  # changes with each edit
    author: str
    text: str


def _changes_since(
    forge: Forge,
    issue: Issue,
    comments: Sequence[Comment],
    known: str,
    sent: Collection[str],
    listed: Collection[str],
) -> Iterator[Item]:
    """Yield what differs from the task's text `known`, and the current state of the items named in `sent`.

    A bot is heard only if it is in `listed`.
    """
    description = Comment(0, issue.author, f"{issue.title}\n\n{issue.body}", "")
    later = comments
    if forge.is_trusted(issue.author):
        is_same = _spaced(known).startswith(f"{_spaced(description.body)} {text.COMMENT.strip()} ")
        if DESCRIPTION in sent or not (is_same or _spaced(known) == _spaced(description.body)):
            edit = f"The task's description was edited. It now reads:\n\n{description.body}"
            yield Item(DESCRIPTION, texts.digest(description.body), issue.author, edit)
    else:
        later = _after_adoption(forge, comments, text.description_in(known))
    quotable = [description, *comments]
    missing = Counter(_parts(known))
    missing -= Counter(_parts(description.body))
    for comment in later:
        name = str(comment.id)
        parts = Counter(_parts(f"{text.COMMENT}{comment.author}:\n{comment.body}"))
        if name not in sent and parts <= missing:
            missing -= parts
        elif _is_wanted(forge, comment, listed) or (name in sent and forge.is_trusted(comment.author)):
            body = addressing.without_prefix(without_untrusted(comment, quotable, forge.is_trusted))
            # Bots keep updating their summaries, so their edits do not count.
            version = texts.digest("" if addressing.is_bot(comment.author) else comment.body)
            yield Item(
                name,
                version,
                comment.author,
                f"Comment {name} on the issue (this replaces any earlier version):\n\n{body}",
            )
    for name in sorted({*filter(str.isdecimal, sent)} - {str(each.id) for each in comments}):
        yield Item(
            name, "deleted", "Tessera", f"Comment {name} on the issue was deleted. It no longer applies."
        )
    for part in () if known.endswith(text.TRUNCATED) else missing:
        if not addressing.is_bot(part.partition(":")[0]):
            notice = (
                f"This comment in the task's text was edited or deleted, and no longer applies:\n\n{part}"
            )
            yield Item(f"text-{texts.digest(part)}", "deleted", "Tessera", notice)


def _is_wanted(forge: Forge, comment: Comment, listed: Collection[str]) -> bool:
    return not text.is_for_tessera(comment) and addressing.reaches_agent(forge, comment, listed)


def _after_adoption(forge: Forge, comments: Sequence[Comment], description: str) -> Sequence[Comment]:
    """Return the comments after the one that gave a task its `description`, or all if that has changed."""
    for position, comment in enumerate(comments):
        is_same = _spaced(comment.body) == _spaced(f"{text.ADOPT} {description}")
        if is_same and forge.is_trusted(comment.author):
            return comments[position + 1 :]
    return comments


def _parts(task_text: str) -> list[str]:
    """Return the comments in a task's text, without their quotations, which may have been left out."""
    parts = text.cleaned(task_text).split(text.COMMENT)[1:]
    return [_spaced(_QUOTATION.sub("", part)) for part in parts]


def _spaced(words: str) -> str:
    return " ".join(text.cleaned(words).split())
