"""The steps of the crash scenario that cover records, feeds, blobs and objects."""

from __future__ import annotations

import io
from typing import Any

import tessera
from tests.search.scene import index
from tests.support import raw_sql
from tests.system.crash.resumable_script import ResumableScript

BYTES = bytes(range(256)) * 5_000  # one full chunk and part of another


class ConflictingUpload(io.BytesIO):
    """An upload during which another writer stores the same object first."""

    def __init__(self, store: tessera.Tessera) -> None:
        super().__init__(b"too late" * 200_000)
        self._store = store

    def read(self, size: int | None = -1) -> bytes:
        if self.tell() > 0 and not self._store.list_objects("b", "two").objects:
            self._store.put_object("b", "two", b"quicker")
        return super().read(size)


class DataSteps(ResumableScript):
    """Scenario steps that write versioned data, so a retry can detect whether its write was applied."""

    def documents(self) -> None:
        """Write record versions, a batch across stores, a conflicting batch, and feed items."""
        store = self.store
        put = self.store.put_record
        again = [dict(store="facts", key="k", value=3, expected_version=2)]
        new = dict(store="more", key="n", value="new")
        self.step("write first", lambda: put("facts", "k", {"n": 1}), self.record_version_is(1))
        self.step("write second", lambda: put("facts", "k", None, 1), self.record_version_is(2))
        self.step("write batch", lambda: store.put_records([*again, new]), self.record_version_is(3))
        lost = [dict(new, key="m"), *again]
        self.expect_error("conflicting batch", "version_conflict", lambda: store.put_records(lost))
        for cursor in (1, 2, 3):
            self.step(f"publish {cursor}", lambda cursor=cursor: self.publish_once(cursor))

    def files(self) -> None:
        """Store a multi-chunk blob, object versions and a conflicting upload, then clean up."""
        store = self.store
        put = self.store.put_object
        self.step("store blob", lambda: store.put_blob(io.BytesIO(BYTES)))
        self.step("define bucket", lambda: store.define_bucket("b", "first"))
        self.step("describe bucket", lambda: store.define_bucket("b", "second"))
        self.step("first version", lambda: put("b", "k", b"first"), self.object_version_is(1))
        self.step("second version", lambda: put("b", "k", BYTES[:-1], 1), self.object_version_is(2))
        self.step("third version", lambda: put("b", "k", io.BytesIO(BYTES), 2), self.object_version_is(3))
        self.expect_error("overtaken", "version_conflict", lambda: put("b", "two", ConflictingUpload(store)))
        self.step("upgrade", self.clear_search_index)
        self.step("sweep", store.reap)
        self.step("index items", lambda: index(store))

    def clear_search_index(self) -> None:
        """Clear the search index, as after an upgrade from an older version, so the reaper rebuilds it."""
        connection = raw_sql.connect(self.path)
        for table in ("reflexes_parts", "reflexes_words", "reflexes", "nouns_words", "nouns"):
            connection.execute(f"delete from {table}")
        column = "words" if self.path.startswith("postgresql://") else "value"
        connection.execute("delete from meta where name = 'catch_up'")
        connection.execute(f"insert into meta (name, {column}) values ('catch_up', '[0,\"\",\"\"]')")
        connection.close()

    def record_version_is(self, version: int) -> Any:
        return lambda: self.store.get_record("facts", "k").version == version

    def publish_once(self, cursor: int) -> Any:
        """Publish a feed item unless it already exists. Feeds have no idempotency keys to detect a retry."""
        items = self.store.poll_feed("f", cursor - 1).items
        return items[0].cursor if items else self.store.publish_feed("f", {"item": cursor}).cursor

    def object_version_is(self, version: int) -> Any:
        return lambda: self.store.object_meta("b", "k").version == version
