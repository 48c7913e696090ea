"""Standing approvals: answering "always" to a permission request also allows it in later tasks.

A standing approval covers one queue. It lasts until the user revokes it or the task that asked is deleted.

To revoke an approval, Tessera adds a note to that task which marks the answer as revoked. The answer itself
cannot be changed.
"""

from __future__ import annotations

from tessera.core.errors import InvalidRequest
from tessera.core.limits import PAGE_MAX
from tessera.core.operations.paging import all_pages
from tessera.core.purposes import Subject
from tessera.library import Tessera
from tessera.queue.models import Question
from tessera.repository.permissions.rules import ALWAYS


def standing_approvals(
    store: Tessera, queue: str | None = None, subject: Subject | None = None
) -> list[Question]:
    """Return the permission questions that were answered with "always" and have not been revoked.

    If `subject` is given, return only the questions with exactly that subject.
    """
    return [
        question
        for page in all_pages(store.questions, queue=queue, limit=PAGE_MAX)
        for question in page.questions
        if (question.purpose, question.answer) == ("permission", ALWAYS)
        and subject in (None, question.subject)
        and not _is_revoked(store, question)
    ]


def revoke(store: Tessera, question_id: str) -> list[Question]:
    """Revoke a standing approval, which a person gave by answering "always" to a permission request.

    Identical approvals in the same queue are revoked too. Return the questions whose answers were revoked.
    """
    given = store.question(question_id)
    if (given.purpose, given.answer) != ("permission", ALWAYS):
        raise InvalidRequest(
            f'nothing to revoke: question {question_id} was not answered with "{ALWAYS}".'
            " To list the approvals that you can revoke, run `tessera questions always`"
        )
    revoked = standing_approvals(store, given.queue, given.subject)
    for question in revoked:
        text = f'The answer "always" to question {question.question_id} is revoked.'
        store.note(text, question.task_id, kind="revocation", subject=question.question_id)
    return revoked


def _is_revoked(store: Tessera, question: Question) -> bool:
    pages = all_pages(store.notes, question.task_id, limit=PAGE_MAX)
    return any(
        (note.kind, note.subject) == ("revocation", question.question_id)
        for page in pages
        for note in page.notes
    )
