"""The commands that erase records, objects, blobs and queues."""

from __future__ import annotations

from tessera.erasure import purging


def test_erasing_needs_confirmation(cli, store) -> None:
    store.put_record("s", "acme:1", 1)

    assert "exactly one" in cli("records", "erase", "s", "--prefix", "", "--yes", code=2).stderr
    assert "Would erase 1 record" in cli("records", "erase", "s", "--all", "--dry-run").stdout
    assert "--yes" in cli("records", "erase", "s", "acme:1", code=2).stderr
    assert "Erased 1 record with 1 version." in cli("records", "erase", "s", "acme:1", "--yes").stdout


def test_what_stays_is_reported(cli, store, monkeypatch) -> None:
    monkeypatch.setattr(purging, "PURGE_BYTES_MAX", 1)
    sha256 = store.put_blob(b"common")
    store.put_object("kits", "a", b"common")

    assert "kits/a" in cli("blobs", "erase", sha256, "--dry-run").stdout
    assert sha256 in cli("objects", "erase", "kits", "a", "--yes").stdout
    assert "tessera purge" in cli("queues", "remove", "q", "--yes").stderr


def test_tasks_are_erased_only_by_a_complete_id_or_after_a_preview(cli, store) -> None:
    store.enqueue(queue="q", kind="k", brief={}, task_id="invoice", labels={"tenant": "acme"})
    store.enqueue(queue="q", kind="k", brief={}, task_id="report", depends_on=["invoice"])
    assert "invoice has not finished" in cli("tasks", "erase", "invoice", "--yes", code=1).stderr
    store.cancel_tasks(["report", "invoice"], reason="no")

    assert "--label" in cli("tasks", "erase", "--yes", code=2).stderr
    assert "does not exist" in cli("tasks", "erase", "inv", "--yes", code=1).stderr
    assert "Would erase 1 task:\n  invoice" in cli("tasks", "erase", "inv", "--dry-run").stdout
    assert "report" in cli("tasks", "erase", "--label", "tenant=acme", "--yes").stdout
    assert "Erased nothing" in cli("tasks", "erase", "invoice", "--yes").stdout
