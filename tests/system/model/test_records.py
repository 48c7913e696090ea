"""A stateful property test of records and feeds, with plain dictionaries as the model.

Random puts, batches, publishes, reads, dead tasks, clock steps and restarts run on both. Every result and
error must match, and so must every version, head, feed item and event after each step.
"""

from __future__ import annotations

import json
import os
import tempfile
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any

import apsw
import msgspec
import pytest
from hypothesis import HealthCheck, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule

import tessera
from tessera.core.errors import TesseraError
from tessera.core.limits import SECOND_US
from tessera.core.names import EVENT_TYPES
from tessera.testing import World
from tests.support.raw_sql import open_sqlite
from tests.system.model.spec.entities import wire_time

pytestmark = pytest.mark.costly


LONG = os.environ.get("TESSERA_LONG") == "1"
MEMORY = Path("/dev/shm")
RESERVED = ("negative.knowledge", "tessera.own")
PRIVATE = "hushed"  # occurs in values and payloads, and must not reach the event log

stores = st.sampled_from(["a", "a.b", "tessera.reflexes", "a", "a.b", *RESERVED])
keys = st.sampled_from(["k", "k_1", "kx1", "K", "k:1"])
prefixes = st.sampled_from(["", "k", "k_", "K", "k:1", "_", "%", "z"])
values = st.recursive(
    st.none() | st.booleans() | st.integers(-9, 9) | st.sampled_from([PRIVATE, "“é”", "", "\U0001f980"]),
    lambda inner: st.lists(inner, max_size=2) | st.dictionaries(st.sampled_from([PRIVATE, "b"]), inner),
    max_leaves=4,
)
off_by = st.sampled_from([0, 0, 0, 0, -1, 1])  # offset from the correct expected version
feeds = st.sampled_from(["news", "news.2"])
limits = st.sampled_from([1, 2, 100])
afters = st.sampled_from([0, 1, 2, 50])
clocks = st.sampled_from([-3_600, -1, 0.000001, 2, 60])

Name = tuple[str, str]
Version = dict[str, Any]


class Refused(Exception):
    """The error that the specification requires: its code and extra fields."""


class Records(RuleBasedStateMachine):
    """Two connections to one store, used one at a time, and the model."""

    @initialize()
    def begin(self) -> None:
        self.directory = tempfile.TemporaryDirectory(dir=MEMORY if MEMORY.is_dir() else None)
        self.path = f"{self.directory.name}/store.db"
        self.world = World()
        self.records: dict[Name, list[Version]] = {}
        self.feeds: dict[str, list[dict[str, Any]]] = {}
        self.expected_events: list[tuple[str, Any]] = []  # expected events about records and feeds
        self.seq = 0
        self.event_count = 0
        self.handles = [self.opened(), self.opened()]
        self.at = 0
        self.store.define_queue("q", max_attempts=1)

    def teardown(self) -> None:
        if hasattr(self, "handles"):
            for handle in self.handles:
                handle.close()
            self.directory.cleanup()

    def opened(self) -> tessera.Tessera:
        """Open the store as a new process would."""
        return tessera.open(self.path, runtime=self.world.runtime())

    @property
    def store(self) -> tessera.Tessera:
        """The connection in use."""
        return self.handles[self.at]

    def run_on_both(self, call: Callable[[], Any], expect: Callable[[], Any]) -> Any:
        """Run a call on the store and on the model, and assert that both succeed or fail alike.

        Return the actual result as JSON and the expected result. Both are None after an error.
        """
        try:
            result = msgspec.to_builtins(call())
            actual_error = None
        except TesseraError as error:
            result, actual_error = None, (error.code, error.extra)
        try:
            expected = expect()
            expected_error = None
        except Refused as error:
            expected, expected_error = None, error.args
        assert actual_error == expected_error
        return result, expected

    # Records

    @rule(store=stores, key=keys, value=values, off_by=off_by)
    def put(self, store: str, key: str, value: Any, off_by: int) -> None:
        """Put one record, usually with the correct expected version."""
        write = self.write(store, key, value, off_by)
        result, expected = self.run_on_both(
            lambda: self.store.put_record(*write.values()), lambda: self.expect_writes([write], batch=False)
        )
        if result is not None:
            self.record_writes([result], expected)

    @rule(writes=st.lists(st.tuples(stores, keys, values, off_by), min_size=1, max_size=4))
    def put_several(self, writes: list[tuple[str, str, Any, int]]) -> None:
        """Put a batch. Later writes to a key take the earlier ones into account in their expected version."""
        batch: list[dict[str, Any]] = []
        for store, key, value, off in writes:
            ahead = sum((entry["store"], entry["key"]) == (store, key) for entry in batch)
            batch.append(self.write(store, key, value, off, ahead))
        result, expected = self.run_on_both(
            lambda: self.store.put_records(batch), lambda: self.expect_writes(batch, batch=True)
        )
        if result is not None:
            self.record_writes(result, expected)

    def write(self, store: str, key: str, value: Any, off_by: int, ahead: int = 0) -> dict[str, Any]:
        """Build a write whose expected version is `off_by` away from the correct one."""
        expected = max(0, len(self.records.get((store, key), [])) + ahead + off_by)
        return dict(store=store, key=key, value=value, expected_version=expected or None)

    def expect_writes(self, writes: list[dict[str, Any]], *, batch: bool) -> list[tuple[Name, int, Any]]:
        """Return the versions that the writes create in order, or raise `Refused` for the first invalid
        one.
        """
        ahead: dict[Name, int] = {}
        created = []
        for write in writes:
            name = write["store"], write["key"]
            if write["store"] in RESERVED:
                raise Refused("forbidden", {})
            latest = ahead.get(name, len(self.records.get(name, [])))
            if (write["expected_version"] or 0) != latest:
                raise Refused("version_conflict", {"current_version": latest or None})
            ahead[name] = latest + 1
            created.append((name, latest + 1, write["value"]))
        return created

    def record_writes(self, written: list[Version], expected: list[tuple[Name, int, Any]]) -> None:
        """Check the written versions and add them to the model."""
        assert [
            ((entry["store"], entry["key"]), entry["version"], entry["value"]) for entry in written
        ] == expected
        assert {entry["created_at"] for entry in written} == {written[0]["created_at"]}
        for entry in written:
            self.records.setdefault((entry["store"], entry["key"]), []).append(entry)
        named = [{name: entry[name] for name in ("store", "key", "version")} for entry in written]
        self.expected_events.append(("records_written", {"records": named}))

    @rule(store=stores, key=keys, version=st.none() | st.integers(1, 4))
    def get(self, store: str, key: str, version: int | None) -> None:
        def expect() -> Version:
            versions = self.records.get((store, key), [])
            if len(versions) < (version or 1):
                raise Refused("not_found", {})
            return versions[-1 if version is None else version - 1]

        result, expected = self.run_on_both(lambda: self.store.get_record(store, key, version), expect)
        assert result == expected

    @rule(store=stores, key=keys, limit=limits, after=afters)
    def history(self, store: str, key: str, limit: int, after: int) -> None:
        def expect() -> dict[str, Any]:
            if (store, key) not in self.records:
                raise Refused("not_found", {})
            versions = self.records[store, key][after:]
            page = versions[:limit]
            return {"versions": page, "next": page[-1]["version"] if len(versions) > limit else None}

        result, expected = self.run_on_both(
            lambda: self.store.record_history(store, key, limit=limit, after=after), expect
        )
        assert result == expected

    @rule(store=stores, prefix=prefixes, limit=limits, after=st.none() | keys)
    def list_(self, store: str, prefix: str, limit: int, after: str | None) -> None:
        found = [
            versions[-1]
            for (where, key), versions in sorted(self.records.items())
            if where == store and key.startswith(prefix) and (after is None or key > after)
        ]
        page = found[:limit]
        result = msgspec.to_builtins(self.store.list_records(store, prefix, limit, after=after))
        assert result == {"records": page, "next": page[-1]["key"] if len(found) > limit else None}

    @rule(number=st.integers(0, 2))
    def die(self, number: int) -> None:
        """Fail a task until it is dead, and add its tombstone to the model."""
        task_id = self.store.enqueue(queue="q", kind="k", brief={"n": number})
        lease = self.store.claim("q", "w")
        assert lease is not None
        self.store.submit(task_id, lease.fencing_token, None, task_id, ok=False, error=PRIVATE)
        tombstone = msgspec.to_builtins(self.store.get_record("negative.knowledge", task_id))
        assert (tombstone["version"], tombstone["value"]["task_id"]) == (1, task_id)
        self.records["negative.knowledge", task_id] = [tombstone]

    # Feeds

    @rule(feed=feeds, payload=values)
    def publish(self, feed: str, payload: Any) -> None:
        result = msgspec.to_builtins(self.store.publish_feed(feed, payload))
        items = self.feeds.setdefault(feed, [])
        cursor = len(items) + 1
        assert result == {"feed": feed, "cursor": cursor, "published_at": result["published_at"]}
        items.append({"cursor": cursor, "payload": payload, "published_at": result["published_at"]})
        self.expected_events.append(("feed_published", {"feed": feed, "cursor": cursor}))

    @rule(feed=feeds, after=afters, limit=limits, wait=st.sampled_from([0, 0, 0.3, 30]))
    def poll(self, feed: str, after: int, limit: int, wait: float) -> None:
        """An empty poll waits exactly `wait` seconds on the simulated clock, and any other returns
        immediately.
        """
        items = self.feeds.get(feed, [])[after : after + limit]
        before = self.world.elapsed_us
        result = msgspec.to_builtins(self.store.poll_feed(feed, after, limit=limit, wait_seconds=wait))
        assert result == {"feed": feed, "items": items, "next": items[-1]["cursor"] if items else after}
        assert self.world.elapsed_us - before == (0 if items else int(wait * SECOND_US))

    # Clock changes and restarts

    @rule(seconds=clocks)
    def set_clock(self, seconds: float) -> None:
        self.world.pass_seconds(seconds)

    @rule()
    def change_process(self) -> None:
        self.at = 1 - self.at

    @rule()
    def restart(self) -> None:
        self.store.close()
        self.handles[self.at] = self.opened()

    @invariant()
    def store_matches_the_model(self) -> None:
        """Compare every version, head, feed item and new event with the model."""
        if not hasattr(self, "handles"):
            return
        with closing(open_sqlite(self.path, read_only=True)) as file, file:
            found: dict[Name, list[Version]] = {}
            for store, key, version, value, at in file.execute(
                "select store, key, version, value, created_at from records order by store, key, version"
            ):
                seen = dict(store=store, key=key, version=version, value=json.loads(value))
                found.setdefault((store, key), []).append({**seen, "created_at": wire_time(at)})
            assert found == self.records
            heads = {(row[0], row[1]): row[2] for row in file.execute("select * from record_heads")}
            assert heads == {name: len(versions) for name, versions in self.records.items()}
            self.compare_feeds(file)
            self.compare_log(file)
        visible = {store for store, _ in self.records}
        assert self.store.stores() == sorted(visible)

    def compare_feeds(self, file: apsw.Connection) -> None:
        items: dict[str, list[dict[str, Any]]] = {}
        for feed, cursor, payload, at in file.execute(
            "select name, cursor, payload, published_at from feed_items join feeds using (feed) "
            "order by feed, cursor"
        ):
            entry = {"cursor": cursor, "payload": json.loads(payload), "published_at": wire_time(at)}
            items.setdefault(feed, []).append(entry)
        assert items == self.feeds
        shown = [(entry.feed, entry.head, entry.updated_at) for entry in self.store.feeds()]
        assert shown == [
            (feed, len(known), known[-1]["published_at"]) for feed, known in sorted(self.feeds.items())
        ]

    def compare_log(self, file: apsw.Connection) -> None:
        """Check that each successful put, batch and publish has one event, without the stored contents."""
        for seq, number, data in file.execute(
            "select seq, type, data from events where seq > ? order by seq", (self.seq,)
        ):
            assert PRIVATE not in (data or "")
            self.seq = seq
            event = EVENT_TYPES[number]
            if event in ("records_written", "feed_published"):
                assert (event, json.loads(data)) == self.expected_events[self.event_count]
                self.event_count += 1
        assert self.event_count == len(self.expected_events)


Records.TestCase.settings = settings(
    max_examples=1_000 if LONG else 8,
    stateful_step_count=50 if LONG else 30,
    deadline=None,
    database=None,
    print_blob=True,
    suppress_health_check=[HealthCheck.too_slow, HealthCheck.filter_too_much, HealthCheck.data_too_large],
)
TestRecords = Records.TestCase
TestRecords.__doc__ = "Random operations on records and feeds agree with the model."
