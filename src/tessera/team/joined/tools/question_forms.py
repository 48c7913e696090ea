"""Turn a stored question into a form or a command for the user, and a filled-in form into its answer."""

from __future__ import annotations

import shlex
import textwrap
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Final, get_args

from msgspec.structs import replace

from tessera.changes.reviews import display, questions
from tessera.changes.reviews.verdicts import COMMENT_CHARS_MAX, Decision, Review, Verdict
from tessera.core.canonical_json import json_text
from tessera.core.credentials import redaction
from tessera.core.errors import InvalidRequest
from tessera.core.text.safe_text import shortened
from tessera.models import Question
from tessera.queue.parking.input_schema import template
from tessera.team.joined.sessions.terminal import Terminal

LATER: Final = "decide later"  # comes first, because Codex selects the first choice, and Enter submits it
MESSAGE_LINES_MIN: Final = 4
MESSAGE_WIDTH_MIN: Final = 50
_COMMENT: Final = {
    "type": "string",
    "title": "Comment",
    "description": "Required for request-changes.",
    "maxLength": COMMENT_CHARS_MAX,
}


@dataclass(frozen=True)
class QuestionForm:
    """An open question, with the review that it is about, if any."""

    asked: Question
    review: Review | None

    def form(self, terminal: Terminal) -> dict[str, Any] | None:
        """Return the parameters of an MCP elicitation, or None if a form cannot ask the question here."""
        choices = self._choices()
        is_text = self.asked.answer_schema in (None, {"type": "string"})
        fits = terminal.message_lines >= MESSAGE_LINES_MIN and terminal.message_width >= MESSAGE_WIDTH_MIN
        if not (fits and (choices or is_text)):
            return None
        answer = {"type": "string", "title": "Answer", **({"enum": [LATER, *choices]} if choices else {})}
        # Codex shows the fields in alphabetical order.
        fields = {"answer": answer, **({"comment": _COMMENT} if self.review else {})}
        schema = {"type": "object", "properties": fields, "required": ["answer"]}
        return {"mode": "form", "message": self._message(terminal), "requestedSchema": schema}

    def answer_in(self, content: Mapping[str, Any]) -> Any:
        """Return the answer in a filled-in form. Raise `InvalidRequest` if it has none, or an invalid one."""
        given = content.get("answer")
        choices = self._choices()
        if not isinstance(given, str) or not (given in choices if choices else given.strip()):
            raise InvalidRequest("the user has not decided, or the program did not show the dialog")
        if self.review:
            comment = str(content.get("comment") or "")
            return questions.answer_for(self.review, Verdict(choices[given], comment))
        return choices.get(given, given)

    def command(self) -> str:
        """Return the command that answers the question. The user replaces the word ANSWER."""
        commit = f" --commit {self.review.short_commit}" if self.review else ""
        return f"{self._show()} ANSWER{commit}"

    def explanation(self) -> str:
        """Return sentences on what to fill in for `command`."""
        names = " or ".join(display.one_line(shlex.quote(name)) for name in self._choices())
        shape = shlex.quote(template(json_text(self.asked.answer_schema)))
        text = f"ANSWER is {names}." if names else f"ANSWER has the form {shape}."
        if self.review:
            text += f' request-changes needs -m "COMMENT". `{self._show()}` shows the diff.'
        return text

    def _choices(self) -> dict[str, Any]:
        """Return the possible answers by their labels, or nothing if they are not a fixed list."""
        schema = self.asked.answer_schema if isinstance(self.asked.answer_schema, dict) else {}
        values = schema.get("enum", [True, False] if schema.get("type") == "boolean" else [])
        return {_label(each): each for each in (get_args(Decision) if self.review else values)}

    def _show(self) -> str:
        return f"tessera answer {self.asked.question_id}"

    def _message(self, terminal: Terminal) -> str:
        """Wrap the text to the terminal, and say if it is cut."""
        width = terminal.message_width
        room = terminal.message_lines
        text = "\n".join(_review_lines(self.review, width)) if self.review else self.asked.question
        start = redaction.for_process().redact(text).strip()[: (width + 1) * (room + 1)]
        lines = [
            part
            for line in display.revealed(start).split("\n")
            for part in textwrap.wrap(line, width, drop_whitespace=False, break_on_hyphens=False) or [""]
        ]
        if len(lines) > room:
            lines[room - 1 :] = [f"[Cut. See all: {self._show()}]"]
        return "\n".join(lines)


def _label(value: Any) -> str:
    is_plain = isinstance(value, str) and value.isprintable() and value not in ("", LATER)
    return value if is_plain else display.one_line(json_text(value))


def _results(review: Review) -> str:
    """Return the results and the author in few words, because the smallest dialog has one line for them."""
    check = "Check passed" if review.check else "Not checked" if review.author else ""
    verdict = f"reviewer {review.verdict.verb}" if review.verdict else ""
    return ", ".join(filter(None, (check, verdict, review.author and f"by {review.author}")))


def _review_lines(review: Review, width: int) -> Iterator[str]:
    """Yield a review's text, beginning with what matters most if it is cut."""
    diff = review.diff
    redact = redaction.for_process().redact  # before shortening, which could disguise a secret
    subject = f"Pick attempt {review.attempt}," if review.attempt else "Review"
    yield shortened(f"{subject} {review.short_commit} ({diff.size}): {redact(review.title)}", width)
    if results := _results(review):
        yield shortened(display.one_line(results), width)
    if review.summary:
        yield questions.summary_line(replace(review, summary=redact(review.summary)), width)
    yield from (f"{label}: {fact}" for label, fact in review.facts.items())
    yield "Files: " + ", ".join(display.one_line(file.path) for file in diff.files)
    yield from filter(None, (diff.truncation, display.one_line(review.why_person)))
    if review.includes:
        yield "The diff includes unlanded work of other tasks."
    for file in diff.files:
        yield display.one_line(", ".join([f"=== {file.path}", *file.remarks]))
        yield from file.patch.split("\n")[:-1]
