"""Post tasks' questions and failures on the forge (such as GitHub), and take trusted replies as answers.

Each question or failure is a *topic*. It goes to the task's *thread*: its open pull request, or else its
issue. A thread shows one topic at a time, so that it is clear what a reply refers to. The comments themselves
record what was posted and answered.

Anyone who may push can reply there, so approvals are not offered: permissions, budgets, reviews and the
findings of the gates are decided only in Tessera. Their text is not posted either.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

import msgspec

from tessera.changes import steering
from tessera.changes.change import Phase
from tessera.changes.lookups import find_change
from tessera.changes.problems import Kind, kind_of
from tessera.core.documents.exact_json import json_value
from tessera.core.errors import InvalidRequest, RateLimited, TesseraError, Unavailable
from tessera.core.limits import SECOND_US
from tessera.core.needs import RUN
from tessera.core.redaction import redact
from tessera.core.timestamps import instant_us
from tessera.landing.lifecycle import team_tasks
from tessera.landing.lifecycle.origin import issue_of
from tessera.landing.lifecycle.pull_request_state import link_of
from tessera.landing.lifecycle.team_tasks import find_all
from tessera.landing.pull_requests import texts
from tessera.landing.pull_requests.texts import COMMAND_PREFIX, RETRY, has_prefix, without_prefix, word_in
from tessera.library import Tessera
from tessera.models import FoundTask, Question
from tessera.repository import blockers
from tessera.repository.forges.model import Comment, Forge, ForgeError, ForgeUnavailable
from tessera.repository.forges.quotations import without_untrusted
from tessera.repository.worker_spec import WorkerSpec

_KEPT: Final = "The agent receives other comments if the task continues."
READS: Final = 2  # after each change, because a thread's time of change has a resolution of one second
TOPIC_KEY: Final = "topic"  # the tag of a topic's comment
QUESTION_CHARS_MAX: Final = 4_000
_APPROVAL: Final = "This task needs an approval that can only be given in Tessera: `tessera status` shows it."
_RETRY: Final = f"`{COMMAND_PREFIX} {RETRY}` to try again, with advice for the agent after it if you have any"
_QUOTATION: Final = re.compile(r"^ {0,3}>.*\n?", re.MULTILINE)
_BOOLEANS: Final = {"yes": True, "no": False}


@dataclass
class _Place:
    """Where a topic belongs, and when its thread was read."""

    pull_request: int | None = None
    issue: int | None = None
    is_landing: bool = False  # the topic is the merge worker's
    read: tuple[int, str] | None = None  # the thread, and its time of change
    reads: int = 0


class Conversation:
    """Carries questions from the store to the forge, and answers back."""

    def __init__(self, forge: Forge, store: Tessera, spec: WorkerSpec, say: Callable[[str], object]) -> None:
        assert spec.forge is not None
        self._forge = forge
        self._store = store
        self._say = say
        self._settings = spec.forge
        self._queues = [*spec.queues, *map(team_tasks.queue_for, spec.queues)]
        self._places: dict[str, _Place] = {}  # by the topic's key

    def poll(self, threads: Mapping[int, str]) -> None:
        """Post new topics and read the replies. `threads` says when each open thread last changed."""
        places = dict(self._places)
        topics = sorted(self._topics(places), key=lambda topic: not topic.respond)
        self._places = {topic.key: places[topic.key] for topic in topics}
        threads_with_topic = set[int]()
        for topic in topics:
            place = places[topic.key]
            # An issue's status comment shows problems, without notifying anyone.
            numbers = (place.pull_request, None if topic.is_problem else place.issue)
            number = next((each for each in numbers if each in threads), None)
            if number is None or number in threads_with_topic:
                continue
            threads_with_topic.add(number)
            if place.read != (number, threads[number]):
                place.read = (number, threads[number])
                place.reads = 0
            if place.reads < READS:
                try:
                    self._converse(number, topic)
                except ForgeUnavailable:
                    raise
                except ForgeError as error:  # for example, the thread is locked
                    self._say(f"warning: cannot use the comments of #{number}: {error}")
                place.reads += 1

    def _topics(self, places: dict[str, _Place]) -> Iterator[Topic]:
        """Yield the current topics, and add the places of new ones to `places`."""
        store = self._store
        problem_delay_us = int(self._settings.poll_seconds * SECOND_US)
        counts = store.counts()
        now_us = instant_us(counts.as_of)

        def is_landing(key: str, task_id: str) -> bool:
            if key not in places:
                places[key] = self._place_of(task_id)
            return places[key].is_landing

        for queue in filter(counts.queues.__contains__, self._queues):
            for question in filter(_is_shown, blockers.all_open_questions(store, queue)):
                topic = _question_topic(store, question, is_landing(question.question_id, question.task_id))
                # Many problems, such as a failed fetch, pass by themselves.
                if not topic.is_problem or now_us >= instant_us(question.asked_at) + problem_delay_us:
                    yield topic
            for task in find_all(store, queue, state="dead", unresolved=True):
                yield _failure_topic(store, task, is_landing(task.task_id, task.task_id))

    def _place_of(self, task_id: str) -> _Place:
        found = find_change(self._store, task_id)
        if found is None:
            return _Place()
        link = link_of(found)
        issue_and_task = issue_of(self._store, found.task, self._forge.repository)
        return _Place(
            pull_request=link.number if link else None,
            issue=issue_and_task[0] if issue_and_task else None,
            is_landing=found.change.phase is Phase.LANDING,
        )

    def _converse(self, number: int, topic: Topic) -> None:
        """Post `topic` in thread `number`. If it is already there, process the new replies to it."""
        forge = self._forge
        comments = forge.comments(number)
        posted = texts.own_comments(forge, comments, TOPIC_KEY, topic.key)
        if not posted:
            texts.comment_once(forge, number, TOPIC_KEY, topic.key, topic.text)
            return
        used = texts.answer_ids(forge, comments)
        for reply in comments[comments.index(posted[0]) + 1 :]:
            is_new = reply.id not in used and texts.is_heard(forge, reply, self._settings.trusted)
            if is_new and self._use(number, topic, reply, comments):
                return

    def _use(self, number: int, topic: Topic, reply: Comment, comments: list[Comment]) -> bool:
        """Give a reply to the topic, and acknowledge it. Return True if that has resolved the topic."""
        text = without_untrusted(reply, comments, self._forge.is_trusted)
        is_command = texts.word_in(text).isalpha()  # anything longer is kept for the agent
        try:
            outcome = topic.respond(text, on_the_forge(reply.author)) if topic.respond else None
            response = outcome or f"{topic.hint} {_KEPT}"
        except (Unavailable, RateLimited):
            raise
        except TesseraError as error:
            outcome = None
            is_command = True
            response = f"That reply could not be used:\n\n{texts.quotation(error.detail)}"
        if outcome or (is_command and texts.has_prefix(reply.body)):
            texts.comment_once(
                self._forge, number, texts.ANSWERED, texts.version_of(reply), response, reply.id
            )
        elif not topic.is_problem:  # once, because the replies may be a discussion
            texts.comment_once(self._forge, number, "hint", topic.key, response)
        if outcome:
            self._say(f"{reply.author} has answered on #{number}")
        return bool(outcome)


@dataclass(frozen=True)
class Topic:
    """Something that a person should read, and may reply to.

    Attributes:
        hint: The response to a reply that does not resolve the topic.
        respond: Takes a reply and its author. Returns an acknowledgement, or None if it is not an answer.
    """

    key: str
    text: str
    hint: str
    respond: Callable[[str, str], str | None] | None = None
    is_problem: bool = False


def _is_shown(asked: Question) -> bool:
    """Return True if an open question is a topic. The merge worker posts those about a pull request."""
    return kind_of(asked) is not Kind.IDLE and asked.purpose not in ("pull_request", "take_over")


def _question_topic(store: Tessera, asked: Question, is_landing: bool) -> Topic:
    """Return the topic of an open question. `is_landing` is True if the merge worker has asked it."""
    schema = asked.answer_schema or {}
    kind = kind_of(asked)
    topic = partial(Topic, asked.question_id)
    if kind not in (None, Kind.DEPENDENCY):
        text = f"This task is blocked:\n\n{texts.quotation(blockers.description(asked)[1])}"
        hint = "Tessera keeps trying, and continues as soon as the problem is fixed."
        return topic(f"{text}\n\n{hint}", hint, is_problem=True)
    is_acceptance = is_landing and asked.purpose == "acceptance"
    if is_approval(asked, is_landing):
        return topic(_APPROVAL, _APPROVAL)
    choices = _choices_of(asked)
    if choices:
        hint = f"Reply {' or '.join(f'`{COMMAND_PREFIX} {choice}`' for choice in choices)}"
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


def _failure_topic(store: Tessera, task: FoundTask, is_landing: bool) -> Topic:
    """Return the topic of a dead task."""
    what = "The agent's work could not land" if is_landing else "The task has failed"
    hint = f"Reply {_RETRY}."
    text = f"{what}:\n\n{texts.quotation(redact(task.last_error or 'No reason was recorded.'))}\n\n{hint}"
    return Topic(task.task_id, text, hint, partial(_retry, store, task.task_id))


def on_the_forge(login: str) -> str:
    """Return the name under which an account's answers and messages are stored."""
    return f"{login} (on the forge)"


def advice_in(text: str) -> str | None:
    """Return what follows the command to retry, which may be nothing, or None for any other `text`."""
    word, *advice = without_prefix(text).split(maxsplit=1) or [""]
    if word_in(word.rstrip(":,")) != RETRY or (advice and not has_prefix(text)):
        return None
    return "".join(advice).replace("\r\n", "\n")


def is_approval(asked: Question, is_landing: bool) -> bool:
    """Return True if a question asks for an approval, which cannot be given on the forge."""
    if is_landing:
        return asked.purpose != "acceptance"
    return asked.purpose not in ("general", "acceptance", "dependency", "empty_dependency")


def _choices_of(asked: Question) -> list[Any] | None:
    if kind_of(asked):  # it reports a problem that blocks the task
        return [RUN]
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
    schema = asked.answer_schema
    own_words = without_prefix(_QUOTATION.sub("", text))
    if choices := _choices_of(asked):
        return [each for each in choices if word_in(own_words) == word_in(str(each))]
    kind = schema.get("type") if isinstance(schema, dict) else None
    if kind == "boolean" and word_in(own_words) in _BOOLEANS:
        return [_BOOLEANS[word_in(own_words)]]
    if schema and kind != "string":
        with suppress(ValueError, InvalidRequest):
            return [json_value(own_words.strip("`").removeprefix("json"))]
    return [own_words] if own_words else []


def _json(document: Any) -> str:
    return msgspec.json.encode(document).decode()
