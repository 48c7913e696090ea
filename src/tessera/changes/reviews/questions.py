"""Build and read the question that asks a person to review a commit.

The question comes with a JSON Schema that its answer must match. That schema allows only one commit id, so a
verdict on any other commit is rejected.
"""

from __future__ import annotations

import shlex
from typing import Any, Final

import msgspec

from tessera.changes.reviews.display import one_line
from tessera.changes.reviews.verdicts import (
    APPROVE,
    COMMENT_CHARS_MAX,
    COMMENTS_MAX,
    NO_CHECK,
    REJECT,
    REQUEST_CHANGES,
    Review,
    Verdict,
)
from tessera.core.purposes import Subject
from tessera.core.text.safe_text import shortened

PREFIX: Final = "Needs review: "
FACT_CHARS_MAX: Final = 500


def text_for(review: Review) -> str:
    """Return the text of the question that asks a person to decide `review`."""
    lines = [
        f"{PREFIX}{one_line(review.title)} ({review.diff.size}, commit {review.short_commit})",
        NO_CHECK if review.lacks_check else "",
        *(f"{label}: {shortened(text, FACT_CHARS_MAX)}" for label, text in review.facts.items()),
        summary_line(review, FACT_CHARS_MAX),
    ]
    return "\n".join(filter(None, lines))


def summary_line(review: Review, width: int) -> str:
    """Return the start of the author's summary as one line, or "" if there is none."""
    words = one_line(" ".join(review.summary.split()))
    return words and shortened(f"Summary: {words}", width)


def subject_for(review: Review) -> Subject:
    """Return the subject of the question about `review`. A question with another subject is outdated."""
    return {"tasks": " ".join(review.authors), "commit": review.commit, "diff": review.digest}


def schema_for(review: Review) -> dict[str, Any]:
    """Return the JSON Schema for a person's answer to `review`.

    The schema requires the id of the reviewed commit, so an answer about another commit is rejected.
    """
    text = {"type": "string", "maxLength": COMMENT_CHARS_MAX}
    fields = {"file": text, "line": {"type": "integer", "minimum": -(2**31), "maximum": 2**31}, "text": text}
    comment = {"type": "object", "properties": fields, "required": [*fields], "additionalProperties": False}
    return {
        "type": "object",
        "properties": {
            "commit": {"const": review.commit},
            "decision": {"enum": [APPROVE, REQUEST_CHANGES, REJECT]},
            "comment": text,
            "comments": {"type": "array", "items": comment, "maxItems": COMMENTS_MAX},
        },
        "required": ["commit", "decision"],
        "additionalProperties": False,
    }


def answer_for(review: Review, verdict: Verdict) -> dict[str, Any]:
    """Convert `verdict` to the JSON answer that a review question expects.

    Raise `InvalidRequest` if a comment is on a line outside the diff, or if a request for changes has no
    comment.
    """
    verdict.validate(review.diff, review.revision.diff if review.revision else None)
    return {"commit": review.commit, **msgspec.json.decode(msgspec.json.encode(verdict))}


def verdict_in(answer: Any) -> Verdict:
    """Convert the JSON answer to a review question into a `Verdict`.

    The answer must already have been validated by the store.
    """
    return msgspec.convert(answer, Verdict, strict=False)


def task_of(purpose: str, subject: Subject) -> str | None:
    """Return the id of the task that a question asks to review, or None if it has another purpose."""
    return subject.get("tasks", "").partition(" ")[0] if purpose == "review" else None


def command_for(task_id: str) -> str:
    """Return the command that shows a task's review."""
    return f"tessera answer {shlex.quote(task_id)}"
