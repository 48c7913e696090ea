"""Appending to transcripts, reading them, and their limits and retention."""

from __future__ import annotations

from typing import Any

from tessera.core.limits import DAY_SECONDS
from tessera.library import Tessera
from tessera.queue.transcripts.models import TranscriptEntry
from tessera.retention.removal import REMOVED_TRANSCRIPTS_PAGE
from tests.support.harness import LAPSE, StoreHarness
from tests.support.refusals import refused, refused_after_lapse, unchanged

KIB = 1 << 10


def output(*texts: str) -> list[dict[str, Any]]:
    """Return an entry of output for each text."""
    return [{"kind": "output", "text": text} for text in texts]


def whole(store: Tessera, task_id: str) -> list[TranscriptEntry]:
    """Read all pages of a transcript."""
    page = store.transcript(task_id)
    entries = list(page.entries)
    while page.more:
        page = store.transcript(task_id, after=page.cursor)
        entries += page.entries
    return entries


def test_attempts_append_once_and_in_order(harness: StoreHarness) -> None:
    """A repeated append adds only what is new, also across a renewal. Each attempt counts from 1."""
    store = harness.store
    harness.leased(task_id="t")
    store.append_transcript("t", 1, 1, output("a", ""))
    assert unchanged(harness, store.append_transcript, "t", 1, 1, output("a", "")).number == 2
    renewed = store.heartbeat("t", 1, renew=True).fencing_token
    refused(harness, "stale_lease", store.append_transcript, "t", 1, 3, output("stale"))
    store.append_transcript("t", renewed, 2, output("", "c"))
    store.release("t", renewed)
    entry = {"kind": "exit", "text": "ü", "label": "check", "exit_code": 2, "omitted_bytes": 7}
    assert store.append_transcript("t", harness.claim().fencing_token, 1, [entry]).attempt == 2

    first = harness.key(kinds=["other"]).transcript("t", limit=3)
    assert ([item.text for item in first.entries], first.more) == (["a", "", "c"], True)
    rest = store.transcript("t", after=first.cursor)
    (last,) = rest.entries
    assert ({name: getattr(last, name) for name in entry}, last.attempt, rest.more) == (entry, 2, False)
    assert store.transcript("t", after=rest.cursor).cursor == rest.cursor


def test_an_attempt_keeps_its_beginning_and_end(harness: StoreHarness) -> None:
    """The middle is deleted and reported as omitted. Earlier attempts are not affected."""
    store = harness.store
    harness.leased(task_id="t")
    texts = [f"{number:02}".ljust(64 * KIB - 256) for number in range(50)]
    for token in (1, 2):
        for first in range(0, 50, 10):
            store.append_transcript("t", token, first + 1, output(*texts[first : first + 10]))
        store.release("t", token)
        harness.claim()

    entries = whole(store, "t")
    assert [entry.text for entry in entries] == (texts[:16] + texts[-16:]) * 2
    assert [entry.omitted_bytes for entry in entries] == ([0] * 16 + [18 * len(texts[0])] + [0] * 15) * 2
    assert len(store.transcript("t").entries) == 8


def test_rejections(harness: StoreHarness) -> None:
    """Only the lease holder appends, and only those who may read the task read its transcript."""
    store = harness.store
    other = harness.key(queues=["other"])
    harness.leased(task_id="t")
    refused(harness, "forbidden", other.append_transcript, "t", 1, 1, output("x"))
    refused(harness, "forbidden", other.transcript, "t")
    refused(harness, "scope_denied", harness.key().append_transcript, "t", 1, 1, output("x"))
    refused(harness, "not_found", store.append_transcript, "none", 1, 1, output("x"))
    refused(harness, "not_found", store.transcript, "none")
    refused(harness, "invalid_request", store.append_transcript, "t", 1, 2, output("x"))
    refused(harness, "invalid_request", store.append_transcript, "t", 1, 1, output("ü" * 32 * KIB + "x"))
    refused(harness, "invalid_request", store.transcript, "t", after=-1)
    harness.world.pass_seconds(LAPSE)
    refused_after_lapse(harness, "stale_lease", store.append_transcript, "t", 1, 1, output("x"))
    assert store.transcript("t").entries == []


def test_retention(harness: StoreHarness) -> None:
    """Transcripts go 30 days after their task ends, unless a period says otherwise, and with their task."""
    store = harness.store
    old = [f"old-{number}" for number in range(REMOVED_TRANSCRIPTS_PAGE + 1)]
    harness.queue("kept")
    for task_id in (*old, "kept", "parked"):
        queue = "kept" if task_id == "kept" else "q"
        store.enqueue(queue=queue, kind="k", brief={}, task_id=task_id)
        token = store.claim(queue, "w").fencing_token
        store.append_transcript(task_id, token, 1, output("x", "y"))
        store.park(task_id, token, "why?") if task_id == "parked" else store.cancel(task_id, "enough")
    assert store.retention().terms == []
    assert (forever := store.set_retention("transcripts", "kept", None)).days is None
    periods = store.retention()
    assert (periods.terms, periods.transcript_terms) == ([], [forever])  # earlier clients decode `terms`

    harness.world.pass_seconds(29 * DAY_SECONDS)
    assert (store.expired("transcripts", "*", 1).number, store.remove_expired()) == (len(old), 0)
    harness.world.pass_seconds(DAY_SECONDS)
    store.reap()
    assert [task.task_id for task in store.tasks().tasks if whole(store, task.task_id)] == ["kept", "parked"]
    assert store.task(old[0]).state == "cancelled"

    store.set_retention("tasks", "kept", 1)
    assert store.remove_expired() == 1
    assert [line["task_id"] for line in store.export() if line["type"] == "transcript"] == ["parked"] * 2
    assert store.verify().ok
