"""Find the comments that reach a task as answers, and so must not also be delivered as comments.

An acknowledgement on the forge is not enough to tell: it follows the answer, and a crash can prevent it.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from tessera.core.limits import PAGE_MAX
from tessera.landing.issues import topics
from tessera.landing.lifecycle import issue_messages, tasks
from tessera.landing.lifecycle.resolution import Dependency
from tessera.landing.lifecycle.work import split_brief
from tessera.landing.pull_requests import texts
from tessera.library import Tessera
from tessera.queue.models import Question, TaskView
from tessera.repository.forges.model import Comment, Forge
from tessera.repository.forges.quotations import without_untrusted


def answer_ids(
    forge: Forge, store: Tessera, comments: Sequence[Comment], family: Iterable[Dependency]
) -> set[int]:
    """Return the ids of the comments that were, or may yet be, taken as answers by a task in `family`."""
    found = texts.answer_ids(forge, comments)
    if not texts.own_comments(forge, comments, topics.TOPIC_KEY):
        return found
    for chain in filter(None, (tasks.chain_of(store, each.task_id) for each in family)):
        advice = _advice_to(store, chain.tasks)
        for task in (*chain.tasks, *chain.landings):
            is_last = task.task_id == chain.last.task_id
            retriable = list(_replies(forge, comments, task.task_id))  # to its failure
            for asked in store.questions(task.task_id, limit=PAGE_MAX).questions:
                replies = list(_replies(forge, comments, asked.question_id))
                found |= {each.id for each, body in replies if _answers(asked, each.author, body, is_last)}
                retriable += replies if asked.purpose == "acceptance" else []
            for comment, body in retriable:
                given = topics.advice_in(body)
                if given and (given in advice or (is_last and task.state in ("dead", "waiting"))):
                    found.add(comment.id)
    return found


def _replies(forge: Forge, comments: Sequence[Comment], key: str) -> Iterator[tuple[Comment, str]]:
    """Yield each comment after the topic `key`, with the text that the topic receives."""
    for posted in texts.own_comments(forge, comments, topics.TOPIC_KEY, key)[:1]:
        for reply in comments[comments.index(posted) + 1 :]:
            yield reply, without_untrusted(reply, comments, forge.is_trusted)


def _answers(asked: Question, author: str, body: str, is_awaited: bool) -> bool:
    meanings = topics.answers_to(asked, body)
    if asked.answered_at:
        return asked.answered_by == topics.on_the_forge(author) and asked.answer in meanings
    return is_awaited and bool(meanings)


def _advice_to(store: Tessera, rounds: Sequence[TaskView]) -> set[str]:
    """Return the texts with which a task was retried."""
    messages = issue_messages.all_messages(store, (each.task_id for each in rounds))
    returned = split_brief(rounds[-1].brief)[1]
    requests = returned.requests if returned else ()
    return {*(note.text for note in messages), *(each.partition("\n\n")[2] for each in requests)}
