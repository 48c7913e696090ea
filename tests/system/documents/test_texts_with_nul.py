"""Every engine treats U+0000 in text the same way, although only some databases can store it."""

from __future__ import annotations

from pathlib import Path

import pytest

import tessera
from tessera.core.canonical_json import receipt_hash
from tessera.testing.postgres import database
from tests.support.raw_sql import open_sqlite


@pytest.fixture(params=["file", "database"])
def store_url(request: pytest.FixtureRequest, tmp_path: Path) -> str:
    """The location of a new store, once for each engine."""
    return str(tmp_path / "a.db") if request.param == "file" else request.getfixturevalue("dsn")


@pytest.mark.external
def test_nul_in_an_error_message_does_not_fail_the_submit(store_url: str) -> None:
    """U+0000 is removed from error messages, in single and batch submits, but kept in JSON documents."""
    with tessera.open(store_url) as store:
        store.define_queue("q", max_attempts=1)
        store.enqueue_batch([{"queue": "q", "kind": "k", "brief": {"a": "\0"}}] * 3)
        leases = store.claim_batch("q", "w\0", 3)
        first, *others = [(lease.task_id, lease.fencing_token) for lease in leases]
        assert leases[0].worker == "w"
        assert leases[0].brief == {"a": "\0"}
        store.submit(*first, None, "key", ok=False, error="e\0r\0r")
        good, bad = [
            {"task_id": task, "fencing_token": token, "idempotency_key": task} for task, token in others
        ]
        receipts = store.submit_batch([good | {"output": "\0"}, bad | {"ok": False, "error": "\0"}])

        assert [receipt.state for receipt in receipts] == ["done", "dead"]
        (result,) = store.results(first[0])
        assert result.error == "err"
        assert result.sha256 == receipt_hash(*first, False, "null", "err")
        assert store.results(good["task_id"])[0].output == "\0"
        assert store.results(bad["task_id"])[0].error == "?"
        assert store.verify().ok


def test_stored_nul_survives_migration_between_engines(tmp_path: Path, postgres: str) -> None:
    """An error already stored with U+0000 is unchanged on each engine, and its receipt still verifies."""
    first = str(tmp_path / "a.db")
    last = str(tmp_path / "b.db")
    error = "no\0t \\ü kept"
    with tessera.open(first) as store:
        store.define_queue("q", max_attempts=1)
        task = store.enqueue(queue="q", kind="k", brief={})
        store.submit(task, store.claim("q", "w").fencing_token, None, "key", ok=False, error="?")
    file = open_sqlite(first)
    file.execute(
        "update results set error = ?, sha256 = ?", (error, receipt_hash(task, 1, False, "null", error))
    )
    file.execute("update tasks set last_error = ?", (error,))
    file.close()

    with database(postgres) as second, database(postgres) as third:
        for source, target in ((first, second), (second, third), (third, last)):
            assert tessera.migrate_store(source, target).verified.ok
            with tessera.open(target) as store:
                assert [result.error for result in store.results(task)] == [error]
                assert store.verify().ok
                assert store.submit(task, 1, None, "key", ok=False, error="?").replayed
