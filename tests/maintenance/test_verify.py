"""`verify` accepts a healthy store, and detects and describes each kind of corruption."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

import tessera
from tessera.core.errors import InvalidRequest, ScopeDenied
from tessera.maintenance.verify import FINDINGS_PER_CHECK_MAX
from tessera.testing import LoopThread, open_on_loop, temporary_store
from tests.claims.workspace_helpers import put, set_up_workspace, won
from tests.maintenance.conftest import SampleStore
from tests.maintenance.damage import DAMAGE, SERIAL
from tests.maintenance.sample_data import sql
from tests.support.raw_sql import open_sqlite

CHECKS = ["pages", "references", "briefs", "receipts", "leases", "waits", "counts", "events", "tasks"]
CHECKS += ["records", "tombstones", "documents", "blobs", "objects", "buckets", "nouns", "feeds", "topics"]
CHECKS += ["steps", "budgets"]


def test_the_sample_store_verifies(sample: SampleStore) -> None:
    """The sample store verifies, and every check covers at least one item."""
    with sample.open() as store:
        set_up_workspace(store)
        put(store)
        won(store)
        verified = store.verify()

    assert (verified.ok, verified.findings) == (True, [])
    assert [check.name for check in verified.checks if check.looked_at > 0] == CHECKS


@pytest.mark.costly
@pytest.mark.parametrize(("damage", "check", "subject", "words"), DAMAGE)
def test_damage_is_found(sample: SampleStore, damage: str, check: str, subject: str, words: str) -> None:
    """Each corruption is found by the expected check, which names the affected item."""
    sql(sample.path, damage)
    with sample.open() as store:
        verified = store.verify()

    assert not verified.ok
    descriptions = [
        f"{finding.thing} {finding.says}" for finding in verified.findings if finding.check == check
    ]
    assert any(description.startswith(subject) or subject in description for description in descriptions), (
        verified.findings
    )
    assert any(words in description for description in descriptions), descriptions
    assert next(entry.wrong for entry in verified.checks if entry.name == check) >= len(descriptions)


def test_an_edit_repairs_a_damaged_brief(sample: SampleStore) -> None:
    """The damaged copy that is kept for undo must not make every later backup fail."""
    with sample.open() as store:
        store.enqueue(queue="q", kind="k", brief={"version": 1}, task_id="edited")
        sql(sample.path, "update briefs set brief = '{}' where serial = " + SERIAL.format("edited"))
        change = store.edit_tasks(["edited"], brief={"version": 2})
        assert store.verify().findings == []
        store.undo_change(change.change_id)
        assert [finding.thing for finding in store.verify().findings] == ["task edited"]


def test_damaged_pages_are_found(sample: SampleStore) -> None:
    """A corrupt index is found by the `pages` check, and the other checks still run."""
    sql(
        sample.path,
        "pragma writable_schema = on; update sqlite_schema set sql = replace(sql, 'claim_key is not null', "
        "'claim_key is null') where name = 'leases_claimed_under'",
    )
    with sample.open() as store:
        verified = store.verify()

    assert {finding.thing for finding in verified.findings if finding.check == "pages"} == {"file"}
    assert {finding.check for finding in verified.findings} == {"pages"}
    assert next(check.looked_at for check in verified.checks if check.name == "tasks") > 5


def test_a_destroyed_table_does_not_hide_the_rest(sample: SampleStore) -> None:
    """Damage that aborts a query produces findings instead of an exception."""
    connection = open_sqlite(sample.path)
    connection.execute("pragma wal_checkpoint(truncate)").fetchall()
    root = connection.execute("select rootpage from sqlite_schema where name = 'briefs'").get
    connection.close()
    with Path(sample.path).open("r+b") as file:
        file.seek((root - 1) * 4096)
        file.write(b"\x5a" * 4096)
    with sample.open() as store:
        verified = store.verify()

    assert not verified.ok
    assert {finding.check for finding in verified.findings} == {"pages"}
    assert any("too damaged to run the remaining checks" in finding.says for finding in verified.findings)


def test_findings_are_truncated(sample: SampleStore) -> None:
    """Only the first findings are listed, but all are counted."""
    with sample.open() as store:
        store.enqueue_batch([{"queue": "q", "kind": "k", "brief": {}} for _ in range(100)])
        sql(sample.path, "update briefs set sha256 = 'x'")
        verified = store.verify()

    briefs = next(check for check in verified.checks if check.name == "briefs")
    assert briefs.wrong == briefs.looked_at >= 100
    assert len(verified.findings) == FINDINGS_PER_CHECK_MAX


def test_every_page_of_rows_is_checked(sample: SampleStore) -> None:
    """Rows after the first page are checked too, and progress is reported."""
    progress = []
    with sample.open() as store:
        store.enqueue_batch([{"queue": "q", "kind": "k", "brief": {}, "task_id": f"n{n}"} for n in range(99)])
        sql(sample.path, "update briefs set sha256 = 'x' where serial = " + SERIAL.format("n98"))
        verified = store.verify(tell=lambda *update: progress.append(update))

    assert [finding.thing for finding in verified.findings] == ["task n98"]
    assert [done for what, done, _ in progress if what == "briefs"] == [0, 32, 64, 96, 109, 109]
    assert progress[0] == ("pages", 0, 1)


@pytest.mark.costly
def test_verify_works_under_concurrent_writes(sample: SampleStore) -> None:
    """A store verifies at any moment while another process claims and submits tasks."""
    code = (
        "import sys, tessera\n"
        f"with tessera.open({sample.path!r}) as store:\n"
        "    print('go', flush=True)\n"
        "    for n in range(150):\n"
        "        store.enqueue(queue='q', kind='fast', brief={})\n"
        "        lease = store.claim('q', 'w', kinds=['fast'])\n"
        "        store.submit(lease.task_id, lease.fencing_token, n, f'n-{n}')\n"
    )
    process = subprocess.Popen([sys.executable, "-c", code], stdout=subprocess.PIPE, text=True)
    assert process.stdout.readline() == "go\n"
    runs = 0
    with tessera.open(sample.path) as store:
        while process.poll() is None or runs == 0:
            assert store.verify().findings == []
            runs += 1
    process.stdout.close()

    assert process.returncode == 0
    assert runs > 1


def test_verify_works_with_the_event_loop_engine(sample: SampleStore) -> None:
    """The event-loop engine accepts a healthy store, and finds damage."""
    with open_on_loop(sample.path, runtime=sample.world.runtime()) as store:
        store.enqueue(queue="q", kind="k", brief={"version": 1}, task_id="damaged")
        assert store.verify().ok
        sql(sample.path, "update briefs set brief = '{}' where serial = " + SERIAL.format("damaged"))
        assert [finding.thing for finding in store.verify().findings] == ["task damaged"]


def test_api_keys_cannot_verify_or_back_up(sample: SampleStore) -> None:
    """No API key can verify or back up a store, not even an admin key."""
    with sample.open() as store:
        holder = store.as_key(sample.issued["key"].key)
        for action in (holder.verify, lambda: holder.backup(str(sample.directory / "b.db"))):
            with pytest.raises(ScopeDenied, match="owner"):
                action()


def test_a_store_without_maintenance_rejects_verify(sample: SampleStore) -> None:
    """A store that was opened without maintenance support rejects `verify`."""
    engine = LoopThread(sample.path, sample.world.runtime())
    with (
        tessera.library.Tessera(tessera.opening.LocalTransport(engine, sample.world.runtime())) as store,
        pytest.raises(InvalidRequest),
    ):
        store.verify()


def test_an_empty_store_verifies() -> None:
    """A new, empty store verifies."""
    with temporary_store() as store:
        assert store.verify().ok


def test_a_search_index_changed_by_another_connection_verifies() -> None:
    """The full-text indexes verify on a reused connection after other connections have changed them."""
    with temporary_store() as store:
        version = 0
        for _ in range(12):
            for _ in range(8):
                reflex = {"trigger": f"what to do {version}", "steps": [f"step {version}"]}
                version = store.put_record("tessera.reflexes", "k", reflex, version or None).version
            assert store.verify().findings == []
