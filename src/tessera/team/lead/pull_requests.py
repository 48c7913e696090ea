"""Draft the pull request of a branch that Tessera has created. The lead opens it with its own tools."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from tessera.api.briefing.untrusted import quote
from tessera.changes.git_history import own_branches
from tessera.changes.git_history.reader import HEADS, Reader, Unreadable
from tessera.core.text.safe_text import shortened

DESCRIPTION_CHARS_MAX: Final = 2_500
_LOG_FORMAT: Final = "--format=%s%x00%b%x00%(trailers)"


def pull_request_draft(git: Reader | None, branch: str) -> Iterator[str]:
    """Yield a title and a description that cover all commits of `branch`, if Tessera has created it."""
    with suppress(Unreadable):
        if git and (origin := own_branches.origin_of(git, branch)):
            log = ("log", "-z", "--first-parent", "--reverse", "--ignore-missing", _LOG_FORMAT)
            fields = git.fields(*log, HEADS + branch, f"^{origin.commit}", f"^{HEADS}{origin.base}", "--")
            commits = [_commit_message(*fields[start : start + 3]) for start in range(0, len(fields), 3)]
            if commits:
                yield from _draft_lines(branch, origin.base, commits)


def _commit_message(subject: str, body: str, trailers: str) -> tuple[str, str]:
    body = body.rstrip().removesuffix(trailers.rstrip()).strip()
    if re.match(r"Merge tessera\S+$", subject):  # the task's own message follows
        subject, _, body = body.partition("\n")
    return subject, body.strip()


def _draft_lines(branch: str, base: str, commits: list[tuple[str, str]]) -> Iterator[str]:
    (title, first), *others = commits
    description = "\n\n".join([first, *(f"**{subject}**\n\n{body}".strip() for subject, body in others)])
    text = f"Title: {title}\n\n{shortened(description.strip(), DESCRIPTION_CHARS_MAX)}"
    yield (
        f"Tessera does not push. If the user wants a pull request into {base}, push the branch"
        f" {shlex.quote(branch)}, and open or update it with your own tools. Add the test results to this:"
    )
    yield quote(text.strip())
