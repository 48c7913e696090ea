"""The question that asks a person for a review. Its schema accepts a verdict on only one commit."""

from __future__ import annotations

import shlex
from typing import Any, Final

import msgspec

from tessera.queue import review_authors
from tessera.reviews.display import one_line
from tessera.reviews.verdicts import (
    APPROVE,
    COMMENT_CHARS_MAX,
    COMMENTS_MAX,
    REJECT,
    REQUEST_CHANGES,
    Review,
    Verdict,
)

PREFIX: Final = "Needs review: "


def text_for(review: Review) -> str:
    """Return the question's text."""
    return f"{PREFIX}{one_line(review.title)} ({review.diff.size}, commit {review.short_commit})"


def schema_for(review: Review) -> dict[str, Any]:
    """Return the question's schema. It differs for each commit and each diff."""
    text = {"type": "string", "maxLength": COMMENT_CHARS_MAX}
    fields = {"file": text, "line": {"type": "integer", "minimum": -(2**31), "maximum": 2**31}, "text": text}
    comment = {"type": "object", "properties": fields, "required": [*fields], "additionalProperties": False}
    return {
        "$comment": review_authors.tag(review.authors),
        "description": f"A verdict on the diff {review.digest}",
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
    """Return the answer that gives a verdict. Raise `InvalidRequest` if the verdict does not fit the diff."""
    verdict.validate(review.diff)
    return {"commit": review.commit, **msgspec.json.decode(msgspec.json.encode(verdict))}


def verdict_in(answer: Any) -> Verdict:
    """Return the verdict in a decoded answer that the store has accepted."""
    return msgspec.convert(answer, Verdict, strict=False)


def task_of(schema: Any) -> str | None:
    """Return the id of the user's task if a decoded schema is that of a review, and otherwise None."""
    return next(iter(review_authors.named_in(schema)), None)


def commit_of(schema: Any) -> str:
    """Return the commit on which the decoded schema of a review accepts a verdict."""
    return str(schema.get("properties", {}).get("commit", {}).get("const"))


def command_for(task_id: str) -> str:
    """Return the command that shows a task's review."""
    return f"tessera review show {shlex.quote(task_id)}"
