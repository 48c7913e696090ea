"""Have the user answer a question: in a dialog of the agent's program, or else with a command.

The model only names the question. The dialog's text comes from the store, and the reply from the client.

MCP calls such a dialog an *elicitation* or *form*. The client shows it, and then repeats the tool call with
the reply.
"""

from __future__ import annotations

import shlex
import textwrap
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, get_args

from msgspec.structs import replace

from tessera.agent_programs.claude import CLAUDE
from tessera.changes.change import Phase
from tessera.changes.git_history import whole_diffs
from tessera.changes.git_history.reader import reader_of
from tessera.changes.lookups import find_change
from tessera.changes.problems import takes_answer
from tessera.changes.reviews import display, questions, verdicts
from tessera.changes.reviews.verdicts import COMMENT_CHARS_MAX, Decision, Review, Verdict
from tessera.core import redaction
from tessera.core.canonical_json import json_text, strict_json
from tessera.core.documents import agent_files
from tessera.core.errors import InvalidRequest, InvalidState, TesseraError
from tessera.core.system.identity import user_name
from tessera.core.text.safe_text import shortened
from tessera.library import Tessera
from tessera.mcp.answer_authors import described
from tessera.mcp.declarations import Caller, FormReply, Result
from tessera.mcp.short_tools import error_result
from tessera.models import Model, Question, decode
from tessera.queue.parking.input_schema import template
from tessera.repository.git.review_refs import repositories_of
from tessera.team.joined.joined_session import JoinedSession
from tessera.team.joined.terminal import Terminal
from tessera.team.setup import mcp_config

ANSWER_CHARS_MAX: Final = 5_000
_NOT_LANDED: Final = (
    "\nNothing has landed yet, so do not push, test or report this change now. Wait for the task's result."
)
_PROBLEM: Final = (
    "There is nothing to decide: this problem report closes once its cause is fixed. Tell the user."
)
LATER: Final = "decide later"  # comes first, because Codex selects the first choice, and Enter submits it
MESSAGE_LINES_MIN: Final = 4
MESSAGE_WIDTH_MIN: Final = 50
_COMMENT: Final = {
    "type": "string",
    "title": "Comment",
    "description": "Required for request-changes, and kept with any verdict.",
    "maxLength": COMMENT_CHARS_MAX,
}


class _Request(Model, frozen=True):
    question_id: str


def ask(session: JoinedSession, arguments: dict[str, Any], caller: Caller) -> Result:
    """Run a call of `answer` that has no answer. The client repeats it with the user's reply."""
    try:
        return _ask(session, decode(strict_json(arguments), _Request).question_id, caller)
    except TesseraError as error:
        return error_result(error)


def _ask(session: JoinedSession, question_id: str, caller: Caller) -> Result:
    store = session.store()
    asked = store.question(question_id)
    if asked.answered_at or asked.awaited is False:
        return Result(_closed(asked))
    if not takes_answer(asked):
        return Result(_PROBLEM)
    question = _with_review(store, asked)
    terminal = session.terminal()
    form = question.form(terminal) if terminal and caller.takes_forms else None
    reason = "no dialog can be shown here"
    member = session.member
    if form and question_id not in caller.replies:
        return Result(None, forms={question_id: form})
    if form:
        try:
            return Result(_record(store, question, caller.replies[question_id], Path(member.directory)))
        except InvalidRequest as error:
            reason = error.detail
    command = f"`{question.command()}` in a terminal"
    if terminal and mcp_config.asks_before(member.program, question.command(), Path(member.directory)):
        command = f"`{_for_prompt(question.command(), member.program)}` in this prompt"
    return Result(
        f"Nothing was answered: {reason}. Tell the user that they can enter {command}. "
        f"{question.explanation()} Do not run it yourself."
    )


def _for_prompt(command: str, program: str) -> str:
    """Adapt a command to the prompt of an agent program, where it would otherwise count as the agent's."""
    # The others run it in a login shell, which may reset the PATH.
    directory = "" if program == CLAUDE.name else agent_files.program().removesuffix("tessera")
    return f"! {directory and shlex.quote(directory)}{command} --worker {shlex.quote(user_name())}"


def _with_review(store: Tessera, asked: Question) -> QuestionForm:
    if asked.purpose != "review":
        return QuestionForm(asked, None)
    review = verdicts.review_in(store.handover(asked.task_id).checkpoint)
    if review is None or questions.subject_for(review) != asked.subject:
        raise InvalidState("this review is out of date, so nothing was answered", next="Call status.")
    return QuestionForm(asked, review)


def _record(store: Tessera, question: QuestionForm, reply: FormReply, directory: Path) -> str:
    """Store the answer in the user's reply, and return the tool's result.

    An approval is refused if a part of the change is neither in the store nor in `directory`'s repository.
    """
    content = (reply.action == "accept" and reply.content) or {}
    answer = question.answer_in(content)
    if question.review and content["answer"] == verdicts.APPROVE:
        whole = whole_diffs.of_review(question.review, repositories_of(reader_of(directory)))
        whole.require_no_gap(question.review.authors[0])
    found = find_change(store, question.asked.task_id)
    is_landing = found is not None and found.change.phase is Phase.LANDING
    store.answer(question.asked.question_id, answer, worker=f"{user_name()} (tessera dialog)")
    return f"The user has answered: {_shown(answer)}" + (_NOT_LANDED if is_landing else "")


def _closed(asked: Question) -> str:
    if asked.withdrawn_at or not asked.answered_at:
        return "The question was withdrawn, and needs no answer any more."
    return f"The question already has the answer {_shown(asked.answer)}, from {described(asked.answered_by)}."


def _shown(answer: Any) -> str:
    return shortened(json_text(answer), ANSWER_CHARS_MAX)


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
        entered = content.get("answer")
        choices = self._choices()
        if not isinstance(entered, str) or not (entered in choices if choices else entered.strip()):
            raise InvalidRequest("the user has not decided, or the program did not show the dialog")
        if self.review:
            comment = str(content.get("comment") or "")
            return questions.answer_for(self.review, Verdict(choices[entered], comment))
        return choices.get(entered, entered)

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
        return {_label(value): value for value in (get_args(Decision) if self.review else values)}

    def _show(self) -> str:
        return f"tessera answer {self.asked.question_id}"

    def _message(self, terminal: Terminal) -> str:
        """Wrap the text to the terminal, and say if it is cut."""
        width = terminal.message_width
        room = terminal.message_lines
        text = "\n".join(_review_lines(self.review, width)) if self.review else self.asked.question
        beginning = redaction.for_process().redact(text).strip()[: (width + 1) * (room + 1)]
        lines = [
            part
            for line in display.revealed(beginning).split("\n")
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
    for heading, output in review.proof_outputs.items():
        yield f"{heading}:"
        yield textwrap.indent(output, "  | ", lambda _: True)
    for file in diff.files:
        yield display.one_line(", ".join([f"=== {file.path}", *file.remarks]))
        yield from file.patch.split("\n")[:-1]
