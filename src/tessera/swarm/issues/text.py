"""Build a task's text from an issue and its comments, using only what trusted accounts wrote."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final

from tessera.swarm.forges.model import Comment, Issue
from tessera.swarm.forges.quotations import without_untrusted
from tessera.swarm.lifecycle.work import fitted

ADOPT: Final = "/tessera"  # starts a comment that takes the place of an untrusted description
TEXT_BYTES_MAX: Final = 400_000
_OWN_COMMENT: Final = re.compile(r"^<!-- tessera\b", re.MULTILINE)
_ADOPTION: Final = re.compile(rf"\s*{ADOPT}\s+(\S.*)", re.DOTALL)
_HIDDEN: Final = re.compile(r"^ {0,3}(```|~~~).*?^ {0,3}\1|<!--.*?-->", re.DOTALL | re.MULTILINE)
_DEPENDENCIES: Final = re.compile(
    r"^[ \t*_+-]*(?:depends on|blocked by)[:*_\s]+((?:(?:[,&*+\s-]|and\b|\[[ xX]\])*#\d{1,9}\b)+)",
    re.IGNORECASE | re.MULTILINE,
)


@dataclass(frozen=True)
class TaskText:
    """The title, instructions and dependencies of a task, as extracted from an issue."""

    title: str
    text: str
    depends_on: tuple[int, ...]  # the issues that the description names


def of(issue: Issue, comments: Sequence[Comment], is_trusted: Callable[[str], bool]) -> TaskText | None:
    """Build a task's text from `issue` and the comments of trusted accounts.

    If the issue's author is untrusted, a trusted account must describe the task in a `/tessera` comment.
    Return None if there is no such comment.
    """
    trusted = [each for each in comments if not _OWN_COMMENT.search(each.body) and is_trusted(each.author)]
    if is_trusted(issue.author):
        description = f"{issue.title}\n\n{issue.body}"
    else:
        adoptions = [(n, match) for n, each in enumerate(trusted) if (match := _ADOPTION.match(each.body))]
        if not adoptions:
            return None
        position, match = adoptions[-1]
        description, trusted = match[1], trusted[position + 1 :]
    parts, quotable = [description.strip()], [Comment(0, issue.author, issue.body, ""), *comments]
    for each in trusted:
        parts.append(f"Comment by {each.author}:\n{without_untrusted(each, quotable, is_trusted).strip()}")
    text = "\n\n".join(parts).replace("\r\n", "\n").replace("\0", "")
    if (shortened := fitted(text, TEXT_BYTES_MAX)) != text:
        text = f"{shortened}\n[The remaining comments are too long to include.]"
    lists = _DEPENDENCIES.findall(_HIDDEN.sub("", description))
    numbers = dict.fromkeys(int(number) for each in lists for number in re.findall(r"\d+", each))
    return TaskText(text.partition("\n")[0], text, tuple(numbers))
