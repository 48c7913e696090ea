"""Word a task's question or failure for the forge, and interpret the replies.

Anybody who may push can reply there, so approvals are not offered: permissions, budgets, reviews and the
findings of the gates are decided only in Tessera. Their text is not posted either.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

import msgspec

from tessera.changes import steering
from tessera.core.credentials.redaction import redact
from tessera.landing.dependencies import blocked
from tessera.landing.lifecycle import tasks as landing_tasks
from tessera.landing.pull_requests import texts
from tessera.landing.pull_requests.addressing import PREFIX, RETRY, has_prefix, without_prefix, word_in
from tessera.library import Tessera
from tessera.models import FoundTask, Question
from tessera.repository import blockers

TOPIC_KEY: Final = "topic"  # the tag of a topic's comment
QUESTION_CHARS_MAX: Final = 4_000
_APPROVAL: Final = "This task needs an approval that can only be given in Tessera: `tessera status` shows it."
_RETRY: Final = f"`{PREFIX} {RETRY}` to try again, with advice for the agent after it if you have any"
_QUOTATION: Final = re.compile(r"^ {0,3}>.*\n?", re.MULTILINE)
_BOOLEANS: Final = {"yes": True, "no": False}


@dataclass(frozen=True)
class Topic:
    """Something that a person should read, and may reply to.

    Attributes:
        hint: The response to a reply that does not settle the topic.
        respond: Takes a reply and its author. Returns an acknowledgement, or None if the reply is no answer.
    """

    key: str
    task_id: str
    text: str
    hint: str
    respond: Callable[[str, str], str | None] | None = None
    is_problem: bool = False


def _question_topic(store: Tessera, asked: Question) -> Topic | None:
    """Return the topic of an open question, or None if the forge should not show it."""
    schema = asked.answer_schema or {}
    kind = blockers.kind_of(asked)
    topic = partial(Topic, asked.question_id, asked.task_id)
    if kind is blockers.Kind.IDLE or asked.purpose in (
        "pull_request",
        "take_over",
    ):  # a merge task posts its own
        return None
    if kind not in (None, blockers.Kind.DEPENDENCY):
        text = f"This task is blocked:\n\n{texts.quotation(blockers.description(asked)[1])}"
        hint = "Tessera keeps trying, and continues as soon as the problem is fixed."
        return topic(f"{text}\n\n{hint}", hint, is_problem=True)
    is_acceptance = asked.kind == landing_tasks.KIND and asked.purpose == "acceptance"
    if _is_approval(asked):
        return topic(_APPROVAL, _APPROVAL)
    choices = _choices_of(asked)
    if choices:
        hint = f"Reply {' or '.join(f'`{PREFIX} {choice}`' for choice in choices)}"
    else:
        hint = "Reply here to answer" + (f", in JSON that fits `{_json(schema)}`" if schema else "")
    hint += f", or {_RETRY}." if is_acceptance else "."

    def respond(text: str, author: str) -> str | None:
        if is_acceptance and (retried := _retry(store, asked.task_id, text, author)):
            return retried
        answers = answers_to(asked, text)
        if not answers:
            return None
        store.answer(asked.question_id, answers[0], worker=author)
        return "Thank you. The task has your answer."

    question = texts.quotation(
        asked.question, texts.REASON_CHARS_MAX if is_acceptance else QUESTION_CHARS_MAX
    )
    return topic(f"This task needs an answer:\n\n{question}\n\n{hint}", hint, respond)


def _failure_topic(store: Tessera, task: FoundTask) -> Topic:
    """Return the topic of a dead task or merge task."""
    what = "The agent's work could not land" if task.kind == landing_tasks.KIND else "The task has failed"
    hint = f"Reply {_RETRY}."
    text = f"{what}:\n\n{texts.quotation(redact(task.last_error or 'No reason was recorded.'))}\n\n{hint}"
    return Topic(task.task_id, task.task_id, text, hint, partial(_retry, store, task.task_id))


def on_the_forge(login: str) -> str:
    """Return the name under which an account's answers and messages are stored."""
    return f"{login} (on the forge)"


def advice_in(text: str) -> str | None:
    """Return what follows the command to retry, which may be nothing, or None for any other `text`."""
    word, *advice = without_prefix(text).split(maxsplit=1) or [""]
    if word_in(word.rstrip(":,")) != RETRY or (advice and not has_prefix(text)):
        return None
    return "".join(advice).replace("\r\n", "\n")


def _is_approval(asked: Question) -> bool:
    if asked.kind == landing_tasks.KIND:
        return asked.purpose != "acceptance"
    return asked.purpose not in ("general", "acceptance", "dependency", "empty_dependency")


def _choices_of(asked: Question) -> list[Any] | None:
    if blockers.kind_of(asked):
        return [blocked.RUN]
    return asked.answer_schema.get("enum") if isinstance(asked.answer_schema, dict) else None


def _retry(store: Tessera, task_id: str, text: str, author: str) -> str | None:
    """Start a task again if `text` is that command, and return an acknowledgement."""
    advice = advice_in(text)
    if advice is None:
        return None
    if advice or store.task(task_id).state != "dead":
        steering.redo(store, task_id, advice or "Try again.", author)
    else:
        store.requeue_tasks([task_id])
    return "The task runs again."


def answers_to(asked: Question, text: str) -> list[Any]:
    """Return the answer that a reply stands for, or an empty list."""
    if _is_approval(asked):
        return []
    schema = asked.answer_schema
    own_words = without_prefix(_QUOTATION.sub("", text))
    if choices := _choices_of(asked):
        return [each for each in choices if word_in(own_words) == word_in(str(each))]
    kind = schema.get("type") if isinstance(schema, dict) else None
    if kind == "boolean" and word_in(own_words) in _BOOLEANS:
        return [_BOOLEANS[word_in(own_words)]]
    if schema and kind != "string":
        with suppress(msgspec.DecodeError):
            return [msgspec.json.decode(own_words.strip("`").removeprefix("json"))]
    return [own_words] if own_words else []


def _json(document: Any) -> str:
    return msgspec.json.encode(document).decode()
