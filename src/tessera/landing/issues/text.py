"""Build a task's text from an issue and its comments, using only what trusted accounts wrote."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final

from tessera.core.text.safe_text import shortened
from tessera.landing.lifecycle.work import fitted
from tessera.landing.pull_requests import addressing, texts
from tessera.queue.state.titles import TITLE_CHARS
from tessera.repository.forges.model import Comment, Forge, Issue
from tessera.repository.forges.quotations import without_untrusted

ADOPT: Final = addressing.COMMAND_PREFIX  # starts a comment that takes the place of an untrusted description
TEXT_BYTES_MAX: Final = 400_000
TRUNCATED: Final = "\n[The remaining comments are too long to include.]"
COMMENT: Final = "\n\nComment by "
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


def read_text(forge: Forge, issue: Issue, comments: Sequence[Comment]) -> TaskText | None:
    """Build a task's text like `text_of`, without the comments that were answers or commands for Tessera."""
    answers = texts.answer_ids(forge, comments)
    kept = [each for each in comments if each.id not in answers and not is_for_tessera(each)]
    return text_of(issue, kept, forge.is_trusted)


def text_of(issue: Issue, comments: Sequence[Comment], is_trusted: Callable[[str], bool]) -> TaskText | None:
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
        description = match[1]
        trusted = trusted[position + 1 :]
    parts = [description.strip()]
    quotable = [Comment(0, issue.author, issue.body, ""), *comments]
    for each in trusted:
        parts.append(f"{COMMENT}{each.author}:\n{without_untrusted(each, quotable, is_trusted).strip()}")
    text = cleaned("".join(parts))
    start = fitted(text, TEXT_BYTES_MAX)
    if start != text:
        text = start + TRUNCATED
    return TaskText(shortened(text.partition("\n")[0], TITLE_CHARS), text, dependencies_in(description))


def is_for_tessera(comment: Comment) -> bool:
    """Return True if `comment` is a command such as `retry`, or one of Tessera's own comments."""
    is_command = addressing.word_in(comment.body) in (addressing.RETRY, addressing.ACCEPT)
    return is_command or bool(_OWN_COMMENT.search(comment.body))


def cleaned(text: str) -> str:
    """Return `text` with plain line ends, and without the characters that a store rejects."""
    return text.replace("\r\n", "\n").replace("\0", "")


def description_in(text: str) -> str:
    """Return a task's text without the issue's comments."""
    return text.partition(COMMENT)[0]


def dependencies_in(description: str) -> tuple[int, ...]:
    """Return the numbers of the issues in lines such as `Depends on #3`."""
    lists = _DEPENDENCIES.findall(_HIDDEN.sub("", description))
    return tuple(dict.fromkeys(int(number) for each in lists for number in re.findall(r"\d+", each)))
