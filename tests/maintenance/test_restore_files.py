"""Restoring feeds, records, blobs and objects."""

from __future__ import annotations

import os

import pytest

import tessera
from tessera.core.errors import NotFound, VersionConflict
from tests.maintenance.conftest import SampleStore


def test_no_cursor_is_reused(sample: SampleStore) -> None:
    """A cursor from before the restore misses no later items, and no cursor is reused in any feed."""
    file = sample.backup()
    with sample.open() as store:
        lost = [store.publish_feed(feed, {"lost": n}).cursor for feed in ("news", "late") for n in range(5)]
    restored = sample.restore(file, force=True)
    with sample.open() as store:
        assert store.verify().findings == []
        for feed in ("news", "late"):
            assert store.poll_feed(feed, after=max(lost)).items == []
            new = [store.publish_feed(feed, {"new": n}).cursor for n in range(2)]
            assert new == [restored.epoch.epoch + 1, restored.epoch.epoch + 2]
            page = store.poll_feed(feed, after=max(lost))
            assert [(item.cursor, item.payload) for item in page.items] == [
                (new[0], {"new": 0}),
                (new[1], {"new": 1}),
            ]
        assert [item.payload for item in store.poll_feed("news").items[:3]] == [{"n": n} for n in range(3)]
        assert store.verify().findings == []


def test_feed_cursors_increase_across_two_restores(sample: SampleStore) -> None:
    """After two restores a feed still verifies, and its cursors still increase."""
    cursors = []
    for _ in range(2):
        sample.world.pass_seconds(1)
        sample.restore(sample.backup(force=True), force=True)
        with sample.open() as store:
            cursors.append(store.publish_feed("news", {}).cursor)
            assert store.verify().findings == []

    assert cursors == sorted(set(cursors))


def test_records_and_objects_are_restored_exactly(sample: SampleStore) -> None:
    """The backup's versions are present, later ones are not, and new versions continue without a gap."""
    file = sample.backup()
    with sample.open() as store:
        store.put_record("facts", "one", {"n": 3}, 2)
        store.put_object("nouns", "note", b"three", expected_version=2)
        late = store.put_blob(b"late")
    sample.restore(file, force=True)
    with sample.open() as store:
        assert [version.value for version in store.record_history("facts", "one").versions] == [
            {"n": 1},
            {"n": 2},
        ]
        assert store.get_object("nouns", "note") == b"two two"
        with pytest.raises(NotFound):
            store.get_blob(late)
        with pytest.raises(VersionConflict):
            store.put_record("facts", "one", {"n": 4}, 3)
        assert store.put_record("facts", "one", {"n": 4}, 2).version == 3
        assert store.verify().findings == []


def test_a_new_store_is_owner_only(sample: SampleStore) -> None:
    """New and restored stores are owner-only regardless of the umask. A replaced store keeps its mode."""
    before = os.umask(0o022)
    try:
        first, backup, second = (str(sample.directory / name) for name in ("one.db", "b.db", "two.db"))
        with tessera.open(first) as store:
            store.define_queue("q")
            modes = {path.name: path.stat().st_mode & 0o777 for path in sample.directory.glob("one.db*")}
            store.backup(backup)
        assert set(modes.values()) == {0o600}, modes
        tessera.restore(backup, second)
        assert os.stat(second).st_mode & 0o777 == 0o600
        os.chmod(second, 0o640)
        tessera.restore(backup, second, force=True)
        assert os.stat(second).st_mode & 0o777 == 0o640
    finally:
        os.umask(before)
