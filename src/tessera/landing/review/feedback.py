"""Format a review verdict as feedback for the agent that wrote the change."""

from __future__ import annotations

from typing import Final

from tessera.changes.reviews.diffs import Diff
from tessera.changes.reviews.display import revealed
from tessera.changes.reviews.verdicts import REQUEST_CHANGES, Comment, Verdict

QUOTED_LINES: Final = 3  # the commented line and those before it
QUOTED_CHARS_MAX: Final = 300  # of one line


def feedback_text(verdict: Verdict, reviewer: str, diff: Diff) -> str:
    """Return a verdict's comments, each with its file, its line and the code that it refers to."""
    headline = f"{reviewer} {verdict.verb}{'' if verdict.decision == REQUEST_CHANGES else ' it'}"
    if not verdict.has_reasons:
        return f"{headline} without a comment."
    paragraphs = [
        verdict.comment.strip(),
        *(_comment_with_code(comment, diff) for comment in verdict.comments),
    ]
    return f"{headline}.\n\n" + "\n\n".join(filter(None, paragraphs))


def _comment_with_code(comment: Comment, diff: Diff) -> str:
    file = diff.file(comment.file)
    quote = list[str]()
    for line in file.lines() if file else ():
        code = f"> {line.sign}{revealed(line.text[:QUOTED_CHARS_MAX])}"
        quote = [] if line.kind == "hunk" else [*quote, code][-QUOTED_LINES:]
        if line.number == comment.line:
            return "\n".join([f"{comment.place}:", *quote, comment.text.strip()])
    return f"{comment.place}:\n{comment.text.strip()}"
