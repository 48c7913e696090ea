"""Post tasks' questions and failures on the forge, and take trusted people's replies as the answers.

A task's thread is its open pull request, or else its issue. A thread shows one topic at a time, so that it is
clear what a reply refers to. The comments themselves record what was posted and answered.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from tessera.core.errors import NotFound, RateLimited, TesseraError, Unavailable
from tessera.core.limits import SECOND_US
from tessera.core.times.timestamps import instant_us
from tessera.landing.issues import topics
from tessera.landing.lifecycle import tasks as landing_tasks
from tessera.landing.lifecycle.listing import find_all
from tessera.landing.lifecycle.origin import issue_of
from tessera.landing.lifecycle.pull_request_state import link_of
from tessera.landing.pull_requests import addressing, texts
from tessera.library import Tessera
from tessera.repository import blockers
from tessera.repository.forges.model import Comment, Forge, ForgeError, ForgeUnavailable
from tessera.repository.forges.quotations import without_untrusted
from tessera.repository.worker_spec import WorkerSpec

_KEPT: Final = "The agent receives other comments if the task continues."
READS: Final = 2  # after each change, because a thread's time of change has a resolution of one second


@dataclass
class _Place:
    """Where a topic belongs, and when its thread was read."""

    pull_request: int | None
    issue: int | None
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
        self._queues = [*spec.queues, *map(landing_tasks.queue_for, spec.queues)]
        self._places: dict[str, _Place] = {}  # by the topic's key

    def poll(self, threads: Mapping[int, str]) -> None:
        """Post new topics and read the replies. `threads` says when each open thread last changed."""
        known = self._places
        self._places = {}
        busy = set[int]()
        for topic in sorted(self._topics(), key=lambda topic: not topic.respond):
            place = self._places[topic.key] = known.get(topic.key) or self._place_of(topic.task_id)
            # An issue's status comment shows problems, without notifying anybody.
            numbers = (place.pull_request, None if topic.is_problem else place.issue)
            number = next((each for each in numbers if each in threads), None)
            if number is None or number in busy:
                continue
            busy.add(number)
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

    def _topics(self) -> Iterator[topics.Topic]:
        store = self._store
        settled_us = int(self._settings.poll_seconds * SECOND_US)
        counts = store.counts()
        now_us = instant_us(counts.as_of)
        for queue in filter(counts.queues.__contains__, self._queues):
            for asked in blockers.all_open_questions(store, queue):
                topic = topics._question_topic(store, asked)
                # Many problems, such as a failed fetch, pass by themselves.
                if topic and not (topic.is_problem and now_us < instant_us(asked.asked_at) + settled_us):
                    yield topic
            yield from (
                topics._failure_topic(store, task)
                for task in find_all(store, queue, state="dead", unresolved=True)
            )

    def _place_of(self, task_id: str) -> _Place:
        place = _Place(None, None)
        with suppress(NotFound):
            task = self._store.task(task_id)
            link = link_of(self._store, task)
            place.pull_request = link.number if link else None
            task = self._store.task(task.brief["task"]) if task.kind == landing_tasks.KIND else task
            if found := issue_of(self._store, task, self._forge.repository):
                place.issue = found[0]
        return place

    def _converse(self, number: int, topic: topics.Topic) -> None:
        forge = self._forge
        comments = forge.comments(number)
        posted = texts.own_comments(forge, comments, topics.TOPIC_KEY, topic.key)
        if not posted:
            texts.comment_once(forge, number, topics.TOPIC_KEY, topic.key, topic.text)
            return
        used = texts.answer_ids(forge, comments)
        for reply in comments[comments.index(posted[0]) + 1 :]:
            is_new = reply.id not in used and addressing.is_heard(forge, reply, self._settings.trusted)
            if is_new and self._use(number, topic, reply, comments):
                return

    def _use(self, number: int, topic: topics.Topic, reply: Comment, comments: list[Comment]) -> bool:
        """Give a reply to the topic, and acknowledge it. Return True if that has settled the topic."""
        text = without_untrusted(reply, comments, self._forge.is_trusted)
        is_command = addressing.word_in(text).isalpha()  # anything longer is kept for the agent
        try:
            outcome = topic.respond(text, topics.on_the_forge(reply.author)) if topic.respond else None
            response = outcome or f"{topic.hint} {_KEPT}"
        except (Unavailable, RateLimited):
            raise
        except TesseraError as error:
            outcome = None
            is_command = True
            response = f"That reply could not be used:\n\n{texts.quotation(error.detail)}"
        if outcome or (is_command and addressing.has_prefix(reply.body)):
            texts.comment_once(
                self._forge, number, texts.ANSWERED, texts.version_of(reply), response, reply.id
            )
        elif not topic.is_problem:  # once, because the replies may be a discussion
            texts.comment_once(self._forge, number, "hint", topic.key, response)
        if outcome:
            self._say(f"{reply.author} has answered on #{number}")
        return bool(outcome)
