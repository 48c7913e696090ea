"""U+0000 in a text, which one engine could keep and another could not: one rule for all of them."""

from __future__ import annotations

from pathlib import Path

import apsw
import pytest

import tessera
from tessera.core.canonical_json import receipt_hash
from tessera.testing_postgres import database


@pytest.fixture(params=["file", "database"])
def place(request: pytest.FixtureRequest, tmp_path: Path) -> str:
    """Where a new store may be: on each engine."""
    return str(tmp_path / "a.db") if request.param == "file" else request.getfixturevalue("dsn")


def test_what_a_program_printed_never_costs_its_report(place: str) -> None:
    """A failure whose text holds U+0000 is handed in without that character, alone and among others; in
    documents it stays.
    """
    with tessera.open(place) as store:
        store.define_queue("q", max_attempts=1)
        store.enqueue_batch([{"queue": "q", "kind": "k", "brief": {"a": "\0"}}] * 3)
        leases = store.claim_batch("q", "w\0", 3)
        one, *others = [(lease.task_id, lease.fencing_token) for lease in leases]
        assert leases[0].worker == "w"
        assert leases[0].brief == {"a": "\0"}
        store.submit(*one, None, "key", ok=False, error="e\0r\0r")
        good, bad = [
            {"task_id": task, "fencing_token": token, "idempotency_key": task} for task, token in others
        ]
        answers = store.submit_batch([good | {"output": "\0"}, bad | {"ok": False, "error": "\0"}])

        assert [answer.state for answer in answers] == ["done", "dead"]
        (result,) = store.results(one[0])
        assert result.error == "err"
        assert result.sha256 == receipt_hash(*one, False, "null", "err")
        assert store.results(good["task_id"])[0].output == "\0"
        assert store.results(bad["task_id"])[0].error == "?"
        assert store.verify().ok


def test_a_store_that_has_such_texts_moves_there_and_back(tmp_path: Path, postgres: str) -> None:
    """An error that was stored with U+0000 is read as it was, on each engine, and its receipt holds."""
    first, last, error = str(tmp_path / "a.db"), str(tmp_path / "b.db"), "no\0t \\ü kept"
    with tessera.open(first) as store:
        store.define_queue("q", max_attempts=1)
        task = store.enqueue(queue="q", kind="k", brief={})
        store.submit(task, store.claim("q", "w").fencing_token, None, "key", ok=False, error="?")
    file = apsw.Connection(first)
    file.execute(
        "update results set error = ?, sha256 = ?", (error, receipt_hash(task, 1, False, "null", error))
    )
    file.execute("update tasks set last_error = ?", (error,))
    file.close()

    with database(postgres) as between, database(postgres) as beside:
        for source, target in ((first, between), (between, beside), (beside, last)):
            assert tessera.migrate_store(source, target).verified.ok
            with tessera.open(target) as store:
                assert [result.error for result in store.results(task)] == [error]
                assert store.verify().ok
                assert store.submit(task, 1, None, "key", ok=False, error="?").replayed
