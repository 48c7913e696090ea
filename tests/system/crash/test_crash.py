"""Kill a real process at every crash point.

After each crash, acknowledged writes are present, no write is partial, and the scenario resumes and ends in
the same state as an uninterrupted run.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import tempfile
from collections import Counter
from collections.abc import Callable, Iterator
from functools import cache
from pathlib import Path
from typing import Any

import pytest

import tessera
from tessera.core.errors import Unauthorized
from tessera.core.limits import DAY_SECONDS, SECOND_US
from tessera.testing import World
from tests.system.crash import points
from tests.system.crash.fork_server import crashing_stories
from tests.system.crash.script import BEGIN_US
from tests.system.crash.story import Story
from tests.system.crash.wholeness import assert_whole

LONG = os.environ.get("TESSERA_LONG") == "1"
MEMORY = Path("/dev/shm")
DAMAGED = ("f",)  # tasks whose brief the scenario corrupts on purpose


@cache
def rehearsed(engine: str) -> tuple[Counter[str], dict[str, Any]]:
    """Run the scenario without a crash. Return the hit count of each crash point and the final state."""
    passed: Counter[str] = Counter()
    with tempfile.TemporaryDirectory() as folder:
        path = f"{folder}/store.db"
        story = Story(path, f"{folder}/answers", engine, reach=lambda point: passed.update([point]))
        story.tell()
        story.store.close()
        assert_whole(path, damaged=DAMAGED)
        return passed, ending(path)


def ending(path: str) -> dict[str, Any]:
    """Return the parts of the store's final state that do not depend on which steps were retried."""
    with tessera.open(path, runtime=World(now_us=BEGIN_US).runtime()) as store:
        tasks, keys = store.tasks(limit=1_000).tasks, store.keys()
        position = {task.task_id: index for index, task in enumerate(tasks)}  # requeued tasks have random ids
        return {
            "queues": store.queues(),
            "counts": store.counts(recount=True).queues,
            "keys": sorted(key.name for key in keys if not key.revoked_at),
            "tasks": [
                (
                    "again" if t.requeued_from or ":now_" in t.task_id else t.task_id,
                    t.state,
                    t.attempts,
                    t.failures,
                    t.parks,
                    t.fencing_token,
                    t.parent_id,
                    t.depth,
                    t.depends_on,
                    t.last_error,
                    t.cancel_reason,
                    position.get(t.requeued_from, t.requeued_from),
                )
                for t in tasks
            ],
            "jobs": [(job.job_id, job.status, job.usage, job.cost_usd) for job in store.jobs().jobs],
            "records": [
                [
                    (one.store, one.key, one.version, one.value)
                    for record in store.list_records(name).records
                    for one in store.record_history(name, record.key).versions
                ]
                for name in store.stores()
                if name != "negative.knowledge"
            ],
            "nouns": [(one.ref, one.version) for one in store.search_nouns("k", limit=100)],
            "feeds": [(item.cursor, item.payload) for item in store.poll_feed("f").items],
            "buckets": store.buckets(),
            "objects": [
                [
                    (one.bucket, one.key, one.version, one.sha256, one.size)
                    for one in store.object_history("b", meta.key).versions
                ]
                for meta in store.list_objects("b").objects
            ],
            "results": [
                (one.idempotency_key, one.task_id, one.fencing_token, one.ok, one.output, one.error)
                for t in tasks
                for one in store.results(t.task_id)
            ],
        }


def walk() -> list[tuple[str, str]]:
    """Return the (crash point, engine) pairs to test.

    By default each point is tested once: at its first hit if it precedes a write, otherwise at its last hit.
    Commit points are tested four times. The event loop engine differs only in when it commits and syncs, so
    it gets only the commit points. With TESSERA_LONG=1, every hit of every point is tested.
    """
    stops = []
    for engine in ("direct", "loop"):
        for point, times in sorted(rehearsed(engine)[0].items()):
            if LONG:
                chosen = set(range(times))
            elif point.startswith("commit."):
                chosen = {i * (times - 1) // 3 for i in range(4)}
            elif engine == "direct":
                chosen = {0 if point.endswith(".read") else times - 1}
            else:
                continue
            stops += [(f"{point}:{nth + 1}", engine) for nth in sorted(chosen)]
    return stops


def test_scenario_reaches_every_crash_point() -> None:
    """The scenario reaches every crash point, except those of backup, restore and move (tested elsewhere)."""
    beside = {point for point in points.named_in() if point.startswith(("backup.", "restore.", "move."))}
    assert points.named_in() - beside == set(rehearsed("direct")[0])


@pytest.fixture
def place() -> Iterator[Path]:
    """A temporary directory, in memory if possible, since these tests crash processes and not disks."""
    with tempfile.TemporaryDirectory(dir=MEMORY if MEMORY.is_dir() else None) as folder:
        yield Path(folder)


@pytest.fixture(scope="module")
def die_at() -> Iterator[Callable[..., None]]:
    """A function that runs the scenario in a process that crashes at a given point."""
    with crashing_stories() as die_at:
        yield die_at


@pytest.mark.parametrize(("stop", "engine"), walk())
def test_crash(die_at: Callable[..., None], place: Path, stop: str, engine: str) -> None:
    """A crash at this point loses no acknowledged write and leaves no partial or duplicate write."""
    folder = place / "now"
    folder.mkdir()
    store, answers = str(folder / "store.db"), str(folder / "answers")
    die_at(stop, store, answers, engine)
    later = shutil.copytree(folder, place / "later")

    with tessera.open(store, runtime=World(now_us=BEGIN_US).runtime()):
        assert_whole(store, damaged=DAMAGED)
    story = Story(store, answers)
    assert_nothing_answered_is_lost(story)
    story.tell()
    story.store.close()
    assert_whole(store, damaged=DAMAGED)
    assert ending(store) == rehearsed("direct")[1]

    store, answers = str(later / "store.db"), str(later / "answers")
    others = Story(store, answers, later_us=DAY_SECONDS * SECOND_US)
    finish_as_strangers(others)
    assert_nothing_answered_is_lost(others)
    others.store.close()
    assert_whole(store, damaged=DAMAGED)


def assert_nothing_answered_is_lost(story: Story) -> None:
    """Assert that every event, result, record, object and key acknowledged before the crash is present."""
    log = [_plain(event) for event in story.store.events(limit=10_000)]
    assert log[: len(story.log)] == story.log
    tasks = {task.task_id for task in story.store.tasks(limit=1_000).tasks}
    keys = {key.key_id: key for key in _keys(story)}
    for name, answer in story.answers.items():
        verb, _, rest = name.partition(" ")
        if verb in ("enqueue", "requeue"):
            assert tasks >= (set(answer) if isinstance(answer, list) else {answer})
        elif verb == "split" and answer:
            assert set(answer) <= tasks
        elif isinstance(answer, dict) and "content_type" in answer:
            meta = story.store.object_meta(answer["bucket"], answer["key"], answer["version"])
            assert _plain(meta) == answer
        elif isinstance(answer, dict) and "idempotency_key" in answer:
            kept = {one.idempotency_key: one.sha256 for one in story.store.results(answer["task_id"])}
            assert kept[answer["idempotency_key"]] == answer["sha256"]
        elif verb == "write" and answer:
            for one in answer if isinstance(answer, list) else [answer]:
                kept = story.store.get_record(one["store"], one["key"], one["version"])
                assert _plain(kept) == one
        elif verb == "publish":
            assert story.store.poll_feed("f", answer - 1).items[0].payload == {"item": answer}
        elif verb == "store":
            assert hashlib.sha256(story.store.get_blob(answer)).hexdigest() == answer
        elif verb == "issue":
            assert keys[answer["grant"]["key_id"]].name == rest
            assert_opens(story, answer["key"], not keys[answer["grant"]["key_id"]].revoked_at)
        elif verb == "revoke":
            assert keys[answer["key_id"]].revoked_at


def assert_opens(story: Story, secret: str, good: bool) -> None:
    """Assert that an issued API key is accepted, unless it was revoked."""
    try:
        story.store.as_key(secret).queues()
    except Unauthorized:
        assert not good
    else:
        assert good


def finish_as_strangers(story: Story) -> None:
    """Reap, resume, claim and submit until all tasks have ended, without using the recorded responses."""
    store = story.store
    store.reap()
    assert all(count.leased == 0 for count in store.counts().queues.values())
    for config in store.queues():
        store.resume_queue(config.name)
    for round_number in range(20):
        for task in store.tasks(state="waiting").tasks:
            if task.wait_reason == "input":
                store.resume(task.task_id, {"go": True})
        for config in store.queues():
            while lease := store.claim(config.name, "stranger"):
                store.submit(
                    lease.task_id, lease.fencing_token, {}, f"stranger-{round_number}-{lease.task_id}"
                )
        if all(count.ready == count.leased == count.waiting == 0 for count in store.counts().queues.values()):
            return
        story.now_us += 60 * SECOND_US
    raise AssertionError("some tasks never finished")


def _keys(story: Story) -> list[Any]:
    return story.store.keys()


def _plain(event: Any) -> dict[str, Any]:
    return {name: getattr(event, name) for name in event.__struct_fields__}
