"""Choose what the demo shows of the output of `tessera up`, and of a review."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

import click

from tessera.features.user_tasks.reviews.verdicts import Review
from tessera.swarm.demo.agent import LABEL
from tessera.swarm.demo.team_scene import labelled

# A line's pattern, its label, and the text to show.
_EVENTS: Final = (
    (
        r"sent back to an agent: (.*): Conflicts in (.*)\.",
        "conflict",
        r'in \2, so "\1" goes back to an agent',
    ),
    (r"landed: (.*) \(\d+ files?\).*", "merged", r"\1"),
    (r"no sandbox is enforced.*", "warning", r"\g<0>"),
)
_COLORS: Final = {"+": "green", "-": "red"}


def of_log(line: str) -> str | None:
    """Return what to show for a line of `tessera up`, or None to leave it in the log."""
    for pattern, label, text in _EVENTS:
        if match := re.fullmatch(pattern, line):
            return labelled(label, match.expand(text))
    return None


def of_review(review: Review) -> Iterator[str]:
    """Yield the reviewer's objection, the author's reply, and the changed lines that are not blank."""
    yield labelled("review", f'Two agents disagree about "{review.title}".')
    if review.verdict is not None:
        yield labelled("reviewer", review.verdict.comment.removeprefix(LABEL).strip())
    yield labelled("author", review.summary.removeprefix(LABEL).strip())
    width = max((len(file.path) for file in review.diff.files), default=0)
    for file in review.diff.files:
        for sign, code in re.findall(r"^([+-])(.+)", file.patch, re.MULTILINE):
            yield click.style(labelled("", f"{file.path:{width}}  {sign} {code}"), fg=_COLORS[sign])
