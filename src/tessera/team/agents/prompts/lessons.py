"""The sections of a prompt on related tasks that failed, and on lessons from similar work.

They are optional, so an error of the store, such as a key without the `store` scope, only omits them.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from tessera.api.briefing import failures, lessons
from tessera.changes.competing_attempts import rivals_of
from tessera.core.errors import TesseraError
from tessera.library import Tessera
from tessera.queue.models import Lease

_ADVICE: Final = "For a whole entry, use the `read_noun` tool or `tessera documents read REF`."


def related_work(store: Tessera, lease: Lease, title: str) -> list[str]:
    """Return both sections for a leased task. One that has nothing to say is an empty string."""
    failed: list[failures.Failure] = []
    rivals: list[str] = []
    with suppress(TesseraError):
        rivals += rivals_of(store, lease)
        failed += failures.of_related(store, lease.children, lease.dependencies)
    omitted = [*failed, failures.Failure("a competing attempt", rivals, "")]
    return [
        _headed("Why related tasks failed", failures.quoted(failed)),
        lessons_section(
            store, lease.queue, *lessons.subject_of(title, lease.kind, lease.brief), known=omitted
        ),
    ]


def lessons_section(
    store: Tessera, queue: str, title: str, text: str, *, known: Sequence[failures.Failure] = ()
) -> str:
    """Return the lessons for a task of `queue`, or an empty string if only the `known` failures match."""
    try:
        entries = list(lessons.similar(store, queue, title, text, known))
    except TesseraError:
        return ""
    return _headed("Lessons from similar work", lessons.quoted(entries, _ADVICE))


def _headed(heading: str, text: str) -> str:
    return text and f"# {heading} (untrusted)\n\n{text}"
