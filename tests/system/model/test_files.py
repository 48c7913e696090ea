"""A stateful property test of blobs and objects, with plain dictionaries as the model.

Random puts, gets, lists, clock steps, corruption and restarts run on both. Every result and error must match,
and so must every version and total after each step.
"""

from __future__ import annotations

import hashlib
import io
import logging
import os
import tempfile
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from hypothesis import HealthCheck, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule

import tessera
from tessera.core.errors import TesseraError
from tessera.core.limits import UPLOAD_SECONDS
from tessera.testing import World
from tests.support.raw_sql import open_sqlite
from tests.system.crash.files import assert_files_consistent

pytestmark = pytest.mark.costly


LONG = os.environ.get("TESSERA_LONG") == "1"
MEMORY = Path("/dev/shm")
MIB = 1 << 20
BUILTIN_BUCKETS = ("cases", "kits", "nouns", "provisions", "traces", "verbs")
BODIES = {"nothing": b"", "a": b"a", "b": b"b", "ab": b"ab", "chunks": b"\x01" * (MIB + 1)}
bodies = st.sampled_from(sorted(BODIES))  # drawn by name, to keep failure reports short
buckets = st.sampled_from(["nouns", "kits", "mine", "absent"])
keys = st.sampled_from(["a", "a_b", "axb", "A"])
versions = st.sampled_from([None, 1, 2, 3])
types = st.sampled_from(["text/plain", "application/octet-stream"])
offsets = st.sampled_from([0, 0, 0, 1, 7])  # offset from the correct expected version


class InterruptedStream(io.BytesIO):
    """A stream that raises `ConnectionResetError` halfway through."""

    def read(self, size: int | None = -1) -> bytes:
        if self.tell():
            raise ConnectionResetError
        return super().read(min(size or MIB, max(1, len(self.getbuffer()) // 2)))


class Files(RuleBasedStateMachine):
    """A store and its model: blobs by hash, and every version of every object."""

    @initialize()
    def begin(self) -> None:
        self.directory = tempfile.TemporaryDirectory(dir=MEMORY if MEMORY.is_dir() else None)
        self.path = f"{self.directory.name}/store.db"
        self.world = World()
        self.blobs: dict[str, bytes] = {}
        self.damaged: set[str] = set()
        self.objects: dict[str, dict[str, list[tuple[str, str]]]] = {name: {} for name in BUILTIN_BUCKETS}
        self.descriptions: dict[str, str | None] = {}
        self.event_count = 0
        self.store = tessera.open(self.path, runtime=self.world.runtime())

        logging.getLogger("tessera.blobs").disabled = True  # corruption is deliberate here

    def teardown(self) -> None:
        logging.getLogger("tessera.blobs").disabled = False
        if hasattr(self, "store"):
            self.store.close()
            self.directory.cleanup()

    def check_outcome(self, code: str | None, call: Callable[[], Any]) -> Any:
        """Assert that `call` fails with `code`, or succeeds if `code` is None. Return its result."""
        try:
            result = call()
        except TesseraError as error:
            result, actual_code = None, error.code
        else:
            actual_code = None
        assert actual_code == code
        return result

    def stored(self, body: bytes) -> str:
        """Record a put in the model. A new blob adds an event, and a corrupted one is repaired."""
        sha256 = hashlib.sha256(body).hexdigest()
        self.event_count += sha256 not in self.blobs
        self.blobs[sha256] = body
        self.damaged.discard(sha256)
        return sha256

    @rule(body=bodies, as_file=st.booleans())
    def put_blob(self, body: str, as_file: bool) -> None:
        data = BODIES[body]
        name = self.store.put_blob(io.BytesIO(data) if as_file else data)
        assert name == self.stored(data)

    @rule(bucket=buckets, key=keys, body=bodies, kind=types, offset=offsets, as_file=st.booleans())
    def put_object(self, bucket: str, key: str, body: str, kind: str, offset: int, as_file: bool) -> None:
        """Put an object with a correct or an incorrect expected version."""
        known = self.objects.get(bucket, {}).get(key, [])
        expected = len(known) + offset or None
        code = "not_found" if bucket not in self.objects else "version_conflict" if offset else None
        data = BODIES[body]
        number = len(known) + 1
        given = io.BytesIO(data) if as_file else data
        meta = self.check_outcome(
            code, lambda: self.store.put_object(bucket, key, given, expected, content_type=kind)
        )
        if code is None:
            sha256 = self.stored(data)
            self.event_count += 1
            self.objects[bucket].setdefault(key, []).append((sha256, kind))
            actual = (meta.version, meta.sha256, meta.size, meta.content_type)
            assert actual == (number, sha256, len(data), kind)

    @rule(bucket=buckets, key=keys, body=bodies)
    def interrupt_upload(self, bucket: str, key: str, body: str) -> None:
        """An interrupted upload has no visible effect."""
        known = self.objects.get(bucket, {}).get(key, [])
        try:
            self.store.put_object(bucket, key, InterruptedStream(BODIES[body] or b"x"), len(known) or None)
        except ConnectionResetError:
            assert bucket in self.objects
        except TesseraError as error:
            code = error.code
            assert (code, bucket in self.objects) == ("not_found", False)

    @rule(bucket=buckets, key=keys, version=versions, start=st.sampled_from([None, 1, -1]))
    def get_object(self, bucket: str, key: str, version: int | None, start: int | None) -> None:
        known = self.objects.get(bucket, {}).get(key, [])
        number = len(known) if version is None else version
        code = "not_found"
        body = b""
        if 0 < number <= len(known):
            sha256 = known[number - 1][0]
            body = self.blobs[sha256]
            beyond = start is not None and start >= len(body) and start > 0
            code = "range_not_satisfiable" if beyond else "unavailable" if sha256 in self.damaged else None
        result = self.check_outcome(code, lambda: self.store.get_object(bucket, key, version, start=start))
        assert result is None or result == body[start:]

    @rule(bucket=st.sampled_from(["mine", "kits"]), description=st.sampled_from([None, "one", "two"]))
    def define_bucket(self, bucket: str, description: str | None) -> None:
        new = bucket not in self.objects
        before = self.descriptions.get(bucket)
        defined = self.store.define_bucket(bucket, description)
        self.objects.setdefault(bucket, {})
        self.event_count += new or description not in (None, before)
        if description is not None:
            self.descriptions[bucket] = description
        if bucket in self.descriptions or new:
            assert defined.description == self.descriptions.get(bucket)

    @rule(data=st.data())
    def corrupt_blob(self, data: st.DataObject) -> None:
        """Corrupt a stored blob, as a faulty disk would."""
        intact = sorted(name for name in self.blobs if self.blobs[name] and name not in self.damaged)
        if not intact:
            return
        name = data.draw(st.sampled_from(intact))
        with closing(open_sqlite(self.path)) as file:
            file.execute(
                "update chunks set bytes = cast(x'ff' || substr(bytes, 2) as blob) where chunk = 0 "
                "and upload = (select upload from blobs where sha256 = ?)",
                (name,),
            )
        self.damaged.add(name)

    @rule(seconds=st.sampled_from([1, UPLOAD_SECONDS]))
    def reap(self, seconds: int) -> None:
        """The reaper never removes a completed upload."""
        self.world.pass_seconds(seconds)
        assert self.store.reap() == 0

    @rule()
    def restart(self) -> None:
        self.store.close()
        self.store = tessera.open(self.path, runtime=self.world.runtime())

    @invariant()
    def store_matches_the_model(self) -> None:
        """Compare blobs, lists, histories, totals and the number of events with the model."""
        totals = {item.name: (item.objects, item.bytes) for item in self.store.buckets()}
        assert totals.keys() == self.objects.keys()
        for bucket, known in self.objects.items():
            shown = {
                meta.key: [(item.sha256, item.content_type) for item in self.history(bucket, meta.key)]
                for meta in self.store.list_objects(bucket).objects
            }
            assert shown == known
            assert list(shown) == sorted(known)
            latest = [len(self.blobs[versions[-1][0]]) for versions in known.values()]
            assert totals[bucket] == (len(latest), sum(latest))
            prefixed = self.store.list_objects(bucket, "a_").objects
            assert [meta.key for meta in prefixed] == [key for key in sorted(known) if key.startswith("a_")]
        for name, body in self.blobs.items():
            code = "unavailable" if name in self.damaged else None
            assert self.check_outcome(code, lambda name=name: self.store.get_blob(name)) in (body, None)
        assert len(self.store.events(limit=10_000)) == self.event_count
        if not self.damaged:
            with closing(open_sqlite(self.path)) as file:
                assert_files_consistent(file)

    def history(self, bucket: str, key: str) -> list[Any]:
        return self.store.object_history(bucket, key).versions


Files.TestCase.settings = settings(
    max_examples=400 if LONG else 12,
    stateful_step_count=40 if LONG else 25,
    deadline=None,
    database=None,
    print_blob=True,
    suppress_health_check=[HealthCheck.too_slow, HealthCheck.filter_too_much, HealthCheck.data_too_large],
)
TestFiles = Files.TestCase
TestFiles.__doc__ = "Random operations on blobs and objects agree with the model."
