"""Have the user answer a question: in a dialog of the agent's program, or else with a command.

The model only names the question. The dialog's text comes from the store, and the reply from the client.
"""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import Any, Final

from tessera.agent_programs.claude import CLAUDE
from tessera.changes.names import TEAM_LANDINGS
from tessera.changes.problems import takes_answer
from tessera.changes.reviews import questions, verdicts
from tessera.core.canonical_json import json_text, strict_json
from tessera.core.documents import agent_files
from tessera.core.errors import InvalidRequest, InvalidState, TesseraError
from tessera.core.system.user_name import user_name
from tessera.core.text.safe_text import shortened
from tessera.library import Tessera
from tessera.mcp.answer_authors import described
from tessera.mcp.declarations import Caller, FormReply, Result
from tessera.mcp.short_tools import error_result
from tessera.models import Model, Question, decode
from tessera.team.joined.joined_session import JoinedSession
from tessera.team.joined.tools.question_forms import QuestionForm
from tessera.team.setup import ask_rules

ANSWER_CHARS_MAX: Final = 5_000
_NOT_LANDED: Final = (
    "\nNothing has landed yet, so do not push, test or report this change now. Wait for the task's result."
)
_PROBLEM: Final = (
    "There is nothing to decide: this problem report closes once its cause is fixed. Tell the user."
)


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
    if form and question_id not in caller.replies:
        return Result(None, forms={question_id: form})
    if form:
        try:
            return Result(_record(store, question, caller.replies[question_id]))
        except InvalidRequest as error:
            reason = error.detail
    member = session.member
    command = f"`{question.command()}` in a terminal"
    if terminal and ask_rules.asks_before(member.program, question.command(), Path(member.directory)):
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


def _record(store: Tessera, question: QuestionForm, reply: FormReply) -> str:
    answer = question.answer_in((reply.action == "accept" and reply.content) or {})
    store.answer(question.asked.question_id, answer, worker=f"{user_name()} (tessera dialog)")
    is_landing = question.asked.queue == TEAM_LANDINGS
    return f"The user has answered: {_shown(answer)}" + (_NOT_LANDED if is_landing else "")


def _closed(asked: Question) -> str:
    if asked.withdrawn_at or not asked.answered_at:
        return "The question was withdrawn, and needs no answer any more."
    return f"The question already has the answer {_shown(asked.answer)}, from {described(asked.answered_by)}."


def _shown(answer: Any) -> str:
    return shortened(json_text(answer), ANSWER_CHARS_MAX)
