"""Standing approvals: answering "always" to a permission request also allows it in later tasks.

A standing approval covers one queue. It lasts until the user revokes it or the task that asked is deleted.

To revoke an approval, Tessera adds a note to that task which marks the answer as revoked. The answer itself
cannot be changed.
"""

from __future__ import annotations

from tessera.core.errors import InvalidRequest
from tessera.core.limits import PAGE_MAX
from tessera.core.paging import all_pages
from tessera.library import Tessera
from tessera.queue.models import Question
from tessera.swarm.permissions.rules import ALWAYS
from tessera.swarm.runners.approvals import decision_of


def granted(store: Tessera, queue: str | None = None, text: str | None = None) -> list[Question]:
    """Return the permission questions that were answered with "always" and have not been revoked.

    If `text` is given, return only the questions with exactly that text.
    """
    return [
        question
        for page in all_pages(store.questions, queue=queue, limit=PAGE_MAX)
        for question in page.questions
        if decision_of(question) == ALWAYS
        and text in (None, question.question)
        and not _is_revoked(store, question)
    ]


def revoke(store: Tessera, question_id: str) -> list[Question]:
    """Revoke a standing approval, which a person gave by answering "always" to a permission request.

    Identical approvals in the same queue are revoked too. Return the questions whose answers were revoked.
    """
    given = store.question(question_id)
    if decision_of(given) != ALWAYS:
        raise InvalidRequest(
            f'nothing to revoke: question {question_id} was not answered with "{ALWAYS}".'
            " To list the approvals that you can revoke, run `tessera questions always`"
        )
    revoked = granted(store, given.queue, given.question)
    for question in revoked:
        store.note(_revocation(question), question.task_id)
    return revoked


def _revocation(question: Question) -> str:
    return f'The answer "{ALWAYS}" to question {question.question_id} is revoked.'


def _is_revoked(store: Tessera, question: Question) -> bool:
    pages = all_pages(store.notes, question.task_id, limit=PAGE_MAX)
    return any(note.text == _revocation(question) for page in pages for note in page.notes)
