"""A restore brings back the backup's state in a new epoch, which invalidates everything issued since."""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path

import apsw
import pytest

import tessera
from tessera.core.errors import (
    InvalidRequest,
    NotFound,
    StaleLease,
    Unauthorized,
    Unavailable,
    VersionConflict,
)
from tessera.storage.sqlite.migrate import migrations
from tests.maintenance.conftest import SampleStore
from tests.maintenance.sample_data import contents, sql


def test_a_backup_is_restored(sample: SampleStore) -> None:
    """A restored store has the backup's tasks, results and keys, verifies, and logs the restore."""
    file = sample.backup()
    with sample.open() as store:
        before = store.tasks(limit=1_000).tasks
        store.enqueue(queue="q", kind="k", brief={}, task_id="later")
    restored = sample.restore(file, force=True)
    with sample.open() as store:
        after = store.tasks(limit=1_000).tasks
        events = store.events(after=restored.epoch.epoch - 1)
        assert store.verify().findings == []
        store.as_key(sample.issued["key"].key).queues()

    assert [(t.task_id, t.brief, t.attempts, t.failures, t.parks) for t in after] == [
        (t.task_id, t.brief, t.attempts, t.failures, t.parks) for t in before
    ]
    assert [(t.task_id, t.state) for t in after] == [
        (t.task_id, "ready" if t.state == "leased" else t.state) for t in before
    ]
    assert (restored.replaced, restored.epoch.leases_ended) == (True, 1)
    assert [(event.type, event.task_id) for event in events] == [
        ("store_restored", None),
        ("released", "held"),
        ("jobs_cancel_requested", "held"),
    ]
    assert events[0].data == {
        "epoch": events[0].seq,
        "last_seq": events[0].data["last_seq"],
        "leases_ended": 1,
    }
    assert events[1].data == {"restored": True}


def test_no_token_is_reissued(sample: SampleStore) -> None:
    """Tokens from before and after the backup are rejected, even for recreated tasks. New tokens are
    higher.
    """
    file = sample.backup()
    with sample.open() as store:
        since = [store.claim("q", "w"), store.claim("q", "w")]
        store.enqueue(queue="q", kind="k", brief={}, task_id="nightly", priority=9)
        since.append(store.claim("q", "w"))
        assert since[-1].task_id == "nightly"
        store.release("held", sample.issued["held"].fencing_token)
        since += [store.claim("q", "w") for _ in range(2)]
    sample.restore(file, force=True)
    with sample.open() as store:
        store.enqueue(queue="q", kind="k", brief={}, task_id="nightly", priority=9)
        new = {}
        while lease := store.claim("q", "w"):
            new[lease.task_id] = lease.fencing_token
        for old in [sample.issued["held"], *(lease for lease in since if lease)]:
            assert new[old.task_id] > old.fencing_token
            for action in (
                lambda old=old: store.heartbeat(old.task_id, old.fencing_token),
                lambda old=old: store.submit(old.task_id, old.fencing_token, 1, f"late-{old.task_id}"),
                lambda old=old: store.split(old.task_id, old.fencing_token, [{"brief": {}}]),
                lambda old=old: store.park(old.task_id, old.fencing_token, "r"),
                lambda old=old: store.release(old.task_id, old.fencing_token),
                lambda old=old: store.register_job(old.task_id, old.fencing_token, "j2", "m"),
            ):
                with pytest.raises(StaleLease):
                    action()
        assert store.verify().findings == []


@pytest.mark.costly
def test_restoring_twice_reuses_no_tokens(sample: SampleStore) -> None:
    """Restoring a backup again reuses no tokens, even if the store is gone and the clock has barely moved."""
    file = sample.backup()
    tokens = []
    for _ in range(3):
        sample.world.now_us += 1_000
        sample.restore(file, force=Path(sample.path).exists())
        with sample.open() as store:
            for _ in range(20):
                lease = store.claim("q", "w", kinds=["k"])
                tokens.append((lease.task_id, lease.fencing_token))
                store.release(lease.task_id, lease.fencing_token)
        for end in ("", "-wal", "-shm"):
            Path(sample.path + end).unlink(missing_ok=True)

    assert len(tokens) == len(set(tokens))


def test_a_restore_handles_a_clock_that_went_back(sample: SampleStore) -> None:
    """A restore over a readable store continues above its numbers and time, even if the clock went back."""
    file = sample.backup()
    sample.world.pass_seconds(1_000)
    sample.restore(file, force=True)
    with sample.open() as store:
        first = store.claim("q", "w")
        at = store.events(limit=10_000)[-1].at
    sample.world.pass_seconds(-5_000)
    second = sample.restore(file, force=True)
    with sample.open() as store:
        new = store.claim("q", "w")
        assert store.verify().findings == []

    assert new.task_id == first.task_id
    assert new.fencing_token > first.fencing_token
    assert new.claimed_at >= second.epoch.restored_at >= at


def test_event_and_result_numbers_are_not_reused(sample: SampleStore) -> None:
    """Event and result numbers are never reused, and a reader that follows the event log sees the restore."""
    file = sample.backup()
    seen: dict[int, str] = {}
    with sample.open() as store:
        lease = store.claim("q", "w")
        store.submit(lease.task_id, lease.fencing_token, 1, "since")
        (lost,) = (
            result.result_id for result in store.results(lease.task_id) if result.idempotency_key == "since"
        )
        seen = {event.seq: event.type for event in store.events(limit=10_000)}
    sample.restore(file, force=True)
    with sample.open() as store:
        after = store.events(after=max(seen), limit=10_000)
        lease = store.claim("q", "w")
        store.submit(lease.task_id, lease.fencing_token, 2, "anew")
        (new,) = (
            result.result_id for result in store.results(lease.task_id) if result.idempotency_key == "anew"
        )
        assert store.verify().findings == []
        again = {event.seq: event.type for event in store.events(limit=10_000)}

    assert after[0].type == "store_restored"
    assert new != lost
    assert int(new.removeprefix("r_"), 16) > after[0].seq
    assert {seq: again[seq] for seq in seen.keys() & again.keys()}.items() <= seen.items()


def test_revoked_keys_stay_revoked(sample: SampleStore) -> None:
    """API keys that the replaced store revoked stay revoked, and unused approvals expire."""
    file = sample.backup()
    with sample.open() as store:
        store.revoke_key(sample.issued["key"].grant.key_id)
        approval = sample.issued["approval"].approval
        store.issue_key(effect_classes=["public"], approval=approval)
    restored = sample.restore(file, force=True)
    with sample.open() as store:
        with pytest.raises(Unauthorized):
            store.as_key(sample.issued["key"].key).queues()
        with pytest.raises(tessera.TesseraError, match="approval"):
            store.issue_key(effect_classes=["public"], approval=approval)

    assert (restored.epoch.keys_revoked, restored.epoch.approvals_ended) == (1, 1)


def test_restore_to_a_new_path(sample: SampleStore) -> None:
    """A backup can be restored to a new path beside a running store. Stale sidecar files are ignored."""
    file = sample.backup()
    destination = sample.directory / "new.db"
    with sample.open() as store:
        store.define_queue("only-here")
        shutil.copy(sample.path + "-wal", f"{destination}-wal")
        shutil.copy(sample.path + "-shm", f"{destination}-shm")
        restored = sample.restore(file, str(destination))
        assert store.heartbeat("held", sample.issued["held"].fencing_token)

    assert (restored.replaced, restored.moved_aside) == (False, None)
    with sample.open(str(destination)) as store:
        assert store.verify().findings == []
        assert [queue.name for queue in store.queues()] == ["other", "q"]


def test_an_existing_store_is_kept(sample: SampleStore) -> None:
    """An existing store is replaced only with `force`."""
    file = sample.backup()
    before = contents(sample.path)
    with pytest.raises(InvalidRequest, match="exists"):
        sample.restore(file)
    assert contents(sample.path) == before


def test_a_store_in_use_is_kept(sample: SampleStore) -> None:
    """A store that any process has open is not replaced, even with `force`, until it is closed."""
    file = sample.backup()
    with sample.open() as store:
        with pytest.raises(Unavailable, match="in use"):
            sample.restore(file, force=True)
        assert store.heartbeat("held", sample.issued["held"].fencing_token)
    code = (
        f"import tessera; s = tessera.open({sample.path!r}); s.counts(); print('open', flush=True); input()"
    )
    other = subprocess.Popen(
        [sys.executable, "-c", code], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    )
    assert other.stdout.readline() == "open\n"
    with pytest.raises(Unavailable, match=rf"in use.*{other.pid}") as raised:
        sample.restore(file, force=True)
    other.communicate("\n")

    assert raised.value.definite
    assert sample.restore(file, force=True).replaced


def test_a_store_cannot_be_opened_while_it_is_replaced(sample: SampleStore) -> None:
    """The store is locked during a restore, so no reader sees a partial state."""
    file = sample.backup()
    met = []

    def on_progress(what: str, done: int, of: int) -> None:
        connection = apsw.Connection(sample.path)
        try:
            connection.execute("select count(*) from tasks").fetchall()
            met.append("read")
        except apsw.BusyError:
            met.append("busy")
        connection.close()

    sample.restore(file, force=True, tell=on_progress)
    assert set(met) == {"busy"}


def refused(sample: SampleStore, kind: type[tessera.TesseraError], words: str, file: str) -> None:
    """Assert that a restore fails, leaves the store unchanged, and leaves no files behind."""
    before = contents(sample.path)
    files_before = sorted(file.name for file in sample.directory.iterdir())
    with pytest.raises(kind, match=words):
        sample.restore(file, force=True)
    assert contents(sample.path) == before
    assert sorted(file.name for file in sample.directory.iterdir()) == files_before


@pytest.mark.costly
def test_a_file_that_is_not_a_backup_is_rejected(sample: SampleStore) -> None:
    """Files that are not usable backups are rejected before the store is modified."""
    directory = sample.directory
    (directory / "text").write_text("a shopping list " * 1_000)
    (directory / "empty").write_bytes(b"")
    apsw.Connection(str(directory / "foreign")).execute("create table theirs (a)")
    newer = sample.backup("newer")
    sql(newer, f"insert into migrations values ({len(migrations()) + 1}, 'later', 0)")
    refused(sample, NotFound, "backup file .* does not exist", str(directory / "missing"))
    refused(sample, InvalidRequest, "is a directory", str(directory))
    refused(sample, Unavailable, "not a SQLite database", str(directory / "text"))
    refused(sample, Unavailable, "not a Tessera store", str(directory / "foreign"))
    refused(sample, Unavailable, "not a Tessera store", str(directory / "empty"))
    refused(sample, InvalidRequest, "itself", sample.path)
    refused(sample, Unavailable, "newer Tessera", newer)


@pytest.mark.costly
def test_a_corrupt_backup_is_rejected(sample: SampleStore) -> None:
    """A truncated or corrupt backup is rejected before the store is modified."""
    short = sample.backup("short")
    wrong = sample.backup("wrong")
    Path(short).write_bytes(Path(short).read_bytes()[: 20 * 4096])
    sql(wrong, "update results set output = '2' where idempotency_key = 'done-key'")
    refused(sample, Unavailable, "damaged|failed verification", short)
    refused(sample, Unavailable, "failed verification.*receipt", wrong)

    assert sample.restore(wrong, force=True, unsound=True).replaced


def test_a_damaged_store_is_moved_aside(sample: SampleStore) -> None:
    """An unreadable store is moved aside with its write-ahead log, and the result gives the new path."""
    file = sample.backup()
    Path(sample.path).write_bytes(b"\x5a" * 50_000)
    Path(sample.path + "-wal").write_bytes(b"\x5a" * 500)
    restored = sample.restore(file, force=True)

    assert restored.moved_aside == f"{sample.path}.damaged-1"
    assert Path(restored.moved_aside).read_bytes() == b"\x5a" * 50_000
    assert Path(f"{restored.moved_aside}-wal").read_bytes() == b"\x5a" * 500
    with sample.open() as store:
        assert store.verify().ok


def test_another_programs_database_is_kept(sample: SampleStore) -> None:
    """A database that is not a store is never replaced."""
    file = sample.backup()
    foreign = str(sample.directory / "foreign.db")
    connection = apsw.Connection(foreign)
    connection.execute("create table theirs (a)")
    connection.close()
    with pytest.raises(Unavailable, match="not a Tessera store"):
        sample.restore(file, foreign, force=True)


def test_a_submit_lost_in_a_restore_cannot_be_retried(sample: SampleStore) -> None:
    """A retried submit whose result was lost in the restore is rejected, not stored twice."""
    file = sample.backup()
    with sample.open() as store:
        lease = store.claim("q", "w")
        store.submit(lease.task_id, lease.fencing_token, 1, "retried")
    sample.restore(file, force=True)
    with sample.open() as store, pytest.raises((StaleLease, VersionConflict)):
        store.submit(lease.task_id, lease.fencing_token, 1, "retried")
