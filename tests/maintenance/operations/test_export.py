"""Entries that an import rejects or skips. The conformance suite covers the round trip."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import tessera
from tests.support.harness import StoreHarness
from tests.support.refusals import refused

AT = "2026-01-01T00:00:00.000000Z"


def entry(task_id: str, **extra: Any) -> dict[str, Any]:
    """Return a task entry as another store would export it."""
    defaults = dict(queue="q", kind="k", effect_class="read", priority=0, state="ready", brief={})
    return {"type": "task", "task_id": task_id, "created_at": AT, "updated_at": AT, **defaults, **extra}


def test_a_malformed_entry_fails_the_batch(harness: StoreHarness) -> None:
    """Nothing in the batch is imported, and the error gives the entry's index."""
    for wrong in (1, {"type": "lease"}, {**entry("b"), "spare": 1}, {"type": "record", "store": "s"}):
        error = refused(harness, "invalid_request", harness.store.import_entries, [entry("a"), wrong])
        assert error.detail.startswith("entries[1]")
    refused(harness, "invalid_request", harness.store.import_lines, [entry("a")])
    refused(harness, "invalid_request", harness.store.import_lines, [{"type": "tessera", "format": 5}])
    refused(harness, "not_found", harness.store.export_entries, queues=["nowhere"])
    refused(harness, "invalid_request", harness.store.export_entries, "keys")
    key = harness.store.as_key(harness.store.issue_key(queues=["q"], effect_classes=["read"]).key)
    refused(harness, "scope_denied", key.export_entries)
    refused(harness, "scope_denied", key.import_entries, [])


def test_entries_that_cannot_be_imported_are_skipped(harness: StoreHarness) -> None:
    """The other entries are imported, and links to missing tasks are dropped."""
    forged = dict(
        type="result",
        task_id="a",
        idempotency_key="i",
        fencing_token=1,
        worker="w",
        ok=True,
        output=1,
        error=None,
        sha256="0" * 64,
        submitted_at=AT,
        state="done",
    )
    given = [entry("a", depends_on=["gone"], parent_id="gone"), entry("b", queue="nowhere"), forged]
    done = harness.store.import_entries(given)
    assert (done.imported, set(done.passed_over)) == (1, {"a -> gone", "b", "i"})
    assert harness.store.claim("q", "w") is None
    assert not harness.store.import_entries([], finish=True).left
    assert harness.claim().task_id == "a"
    assert harness.store.verify().findings == []


def test_an_admin_key_sees_only_its_queues(harness: StoreHarness) -> None:
    """Export and import are limited to the queues and effect classes of the caller's API key."""
    harness.queue("other")
    mine = harness.enqueue()
    theirs = harness.enqueue("other")
    store = harness.store
    key = store.as_key(store.issue_key(queues=["q"], scopes=["admin"], effect_classes=["read"]).key)
    assert [entry["task_id"] for entry in key.export_entries().entries] == [mine]
    refused(harness, "forbidden", key.export_entries, queues=["other"])
    refused(harness, "forbidden", key.export_entries, "records")
    done = key.import_entries([entry("a", queue="other"), entry("b", effect_class="public")])
    assert (done.imported, set(done.passed_over)) == (0, {"a", "b"})
    assert store.task(theirs).state == "ready"


def test_a_renewal_does_not_adopt_the_job_of_an_exported_lease(harness: StoreHarness, tmp_path: Path) -> None:
    """The job belongs to a lease that the import ended, so it must not become able to fail a later one."""
    harness.leased(task_id="t")
    harness.store.register_job("t", 1, "job", "model")
    with tessera.open(str(tmp_path / "copy.db"), runtime=harness.world.runtime()) as copy:
        copy.import_lines(harness.store.export())
        copy.heartbeat("t", copy.claim("q", "w").fencing_token, renew=True)
        assert [job.fencing_token for job in copy.jobs().jobs] == [1]
