"""Build the titles and summaries that a search shows for its matches.

A task's `serial` is its row id, and its `brief` is its input.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

from tessera.access.grants import Caller
from tessera.core.text.safe_text import shortened
from tessera.data.recall import plain_text, summaries
from tessera.data.recall.summaries import fitted
from tessera.data.recall.terms import Term
from tessera.queue.lifecycle import handover
from tessera.queue.state import titles
from tessera.storage.port import Transaction

_BESIDE_NOTE_CHARS: Final = 150  # how much of an output is shown when the match is in a note
# Text can be longer than its JSON, because each item repeats its array's name.
_TEXT_BYTES_MAX: Final = 4 << 20


class TaskContext(NamedTuple):
    """A task's title, if the caller may see it, and the start of its input, which identifies secrets."""

    title: str = ""
    brief: str = ""


def task_contexts(
    tx: Transaction, caller: Caller, serials: Sequence[int]
) -> Mapping[int | None, TaskContext]:
    """Return the contexts of tasks by their serials. Any other key has an empty context."""
    contexts: defaultdict[int | None, TaskContext] = defaultdict(TaskContext)
    for serial, stored_title, brief in handover.titled_inputs(tx, serials) if serials else ():
        shown_title = titles.displayed(stored_title, brief) if caller.workspace_id is None else ""
        contexts[serial] = TaskContext(shown_title, brief)
    return contexts


def plain(value: Any) -> str:
    """Return the text of a JSON value."""
    return plain_text.of_value([value], "", _TEXT_BYTES_MAX).text  # in a list, no part becomes the title


def title(text: str) -> str:
    """Shorten a text to the size of a title."""
    return plain_text.cut(text, plain_text.TITLE_BYTES_MAX)


def summary(terms: Sequence[Term], title: str, text: str, notes: str) -> tuple[str, str]:
    """Summarize a text and its notes: whole if they fit, else by their best match or their beginning.

    Return the summary, and the sentence of `text` from which to read on, if that is not its start.
    """
    whole = f"{text}\n{notes}".strip()
    if fitted(title, whole) == whole:
        return whole, ""
    best = summaries.excerpt(title, whole, terms)
    if best.passage in text:
        return best.summary, best.passage
    return fitted(title, f"{shortened(text, _BESIDE_NOTE_CHARS)}\n{best.passage}"), ""
