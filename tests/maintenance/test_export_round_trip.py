"""Export and import lose nothing, on every engine and after a crash. What they cannot carry is reported."""

from __future__ import annotations

import itertools
import multiprocessing
import os
import shutil
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, get_args, get_type_hints

import pytest

import tessera
from tessera import Tessera
from tessera.core.canonical_json import LEVELS_MAX
from tessera.core.errors import IdempotencyConflict
from tessera.maintenance import export_file, import_entries
from tessera.maintenance.models import ExportEntries
from tessera.testing import DEATH, World, serving
from tessera.testing.postgres import database
from tests.maintenance.export_scenario import DAY, Scenario, tables_of
from tests.support import raw_sql
from tests.support.long_runs import LONG
from tests.system.cloudflare.databases import Databases

Lines = list[dict[str, Any]]


@dataclass(frozen=True)
class Original:
    """The scenario's store, and its export."""

    scenario: Scenario
    tables: dict[str, list[dict[str, Any]]]
    lines: Lines

    def world(self, run: int = 0) -> World:
        """Return a clock at the time of the export. Its ids differ from the scenario's and other runs'."""
        return World(now_us=self.scenario.world.now_us, _numbers=itertools.count(1_000 * (run + 1)))


@pytest.fixture(scope="module")
def original(tmp_path_factory: pytest.TempPathFactory) -> Original:
    path = tmp_path_factory.mktemp("original") / "store.db"
    world = World()
    with tessera.open(str(path), runtime=world.runtime()) as store:
        scenario = Scenario(store, world).fill()
        assert store.verify().findings == []
        return Original(scenario, tables_of(path), list(store.export()))


@pytest.fixture(scope="module")
def d1_urls() -> Iterator[Iterator[str]]:
    with Databases(3) as databases:
        yield iter(databases.urls)


@pytest.fixture
def new_url(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Callable[[str], str]]:
    """A function that returns the URL of an empty store on an engine."""
    numbers = itertools.count()
    with ExitStack() as stack:

        def new(engine: str) -> str:
            if engine == "postgres":
                return stack.enter_context(database(request.getfixturevalue("postgres")))
            if engine == "d1":
                return next(request.getfixturevalue("d1_urls"))
            return str(tmp_path / f"{next(numbers)}.db")

        yield new


def body(lines: Iterator[dict[str, Any]] | Lines) -> Lines:
    """Return an export without its first and last line, which describe the store."""
    return list(lines)[1:-1]


@pytest.mark.costly
def test_the_scenario_uses_every_column(original: Original) -> None:
    """The scenario fills every column, so that the comparisons below notice if one is lost."""
    assert [table for table, rows in original.tables.items() if not rows] == []
    unused = {
        f"{table}.{column}"
        for table, rows in original.tables.items()
        for column in rows[0]
        if not any(row[column] for row in rows)
    }
    assert unused == {
        *(f"{table}.is_indexed" for table in ("results", "notes", "feed_items")),  # the index is rebuilt
        "tasks.lapse",  # omitted with the leases
        "tasks.app_attempts",  # the next claim sets it
        "queues.workspace_id",
        "tasks.requirement",
        "counts.leased",  # omitted on purpose
        "queues.backoff_base_seconds",
        "group_members.wake_set",  # an import wakes the parent instead
        "task_waits.awaited",  # an import wakes the task instead
    }


@pytest.mark.parametrize("engine", ["sqlite", "postgres", "d1"])
def test_a_copy_has_the_same_rows_and_continues_the_work(
    original: Original, new_url: Callable[[str], str], engine: str
) -> None:
    world = original.world()
    back = new_url("sqlite")
    with tessera.open(new_url(engine), runtime=world.runtime()) as copy:
        first = copy.import_lines(original.lines)
        again = copy.import_lines(original.lines)
        assert (first.passed_over, first.known) == ({}, 0)
        assert (again.passed_over, again.imported, again.known) == ({}, 0, first.imported)
        assert copy.verify().findings == []
        with tessera.open(back, runtime=world.runtime()) as second:
            assert second.import_lines(copy.export()).passed_over == {}
        assert tables_of(Path(back)) == original.tables

        replays(copy, original.scenario)
        continues(Scenario(copy, world, ids=original.scenario.ids))
        assert copy.verify().findings == []


def replays(copy: Tessera, scenario: Scenario) -> None:
    """Assert that submits replay their receipts, and that the ids and keys of removed tasks stay taken."""
    for receipt in scenario.receipts:
        again = copy.submit(receipt.task_id, receipt.fencing_token, None, receipt.idempotency_key)
        assert (again.sha256, again.submitted_at, again.replayed) == (
            receipt.sha256,
            receipt.submitted_at,
            True,
        )
    for task_id in ("gone", scenario.ids["generated"]):
        assert copy.enqueue(queue="removed", kind="k", brief={}, task_id=task_id) == task_id
    assert copy.claim("removed", "worker") is None
    assert [receipt.state for receipt in copy.removed_task("gone").receipts] == ["ready", "done"]
    with pytest.raises(IdempotencyConflict):
        copy.submit("newest", 1, None, "first-try")


def continues(copy: Scenario) -> None:
    """Assert that requeued tasks get their inputs, an edit can be undone, and retention works."""
    store = copy.store
    parent = copy.claim("flow", "parent")
    assert [(child.task_id, child.output) for child in parent.children] == [("a", {"of": "a"}), ("b", None)]
    assert store.claim("flow", "worker", kinds=["sum"]) is None
    copy.submit(copy.claim("flow", "right"))
    outputs = [dependency.output["of"] for dependency in copy.claim("flow", "sum").dependencies]
    assert outputs == ["left", "right", "third"]
    assert store.resume("asker", True).wait_reason == "children"
    copy.submit(copy.claim("flow", "c"))
    assert [child.output for child in copy.claim("flow", "asker").children] == [{"of": "c"}]
    assert store.edit_tasks(["edited"], undo=copy.ids["edit"]).edited == ["edited"]
    assert store.task("edited").brief == {"n": 1}
    assert store.put_record("facts", "trimmed", {}, 5).version == 6
    assert store.put_object("kits", "trimmed", b"next", expected_version=5).version == 6
    assert store.publish_feed("trimmed", None).cursor == 6
    assert [hit.ref for hit in store.search_nouns("polish")] == ["docs/guide"]
    store.set_retention("tasks", "emptied", 0)
    assert store.remove_expired() == 3
    assert store.submit("hollow", 1, None, "hollow-key").replayed


@pytest.mark.costly
def test_through_the_http_client(original: Original, tmp_path: Path) -> None:
    """The service runs on the real clock, so what depends on time is not compared."""
    path = tmp_path / "served.db"
    with tessera.open(str(path)) as owner:
        key = owner.issue_key(scopes=["admin", "store"], effect_classes=["read"]).key
    with serving(path) as service, tessera.Client(service.url, key) as client:
        assert client.import_lines(original.lines).passed_over == {}
        replays(client, original.scenario)
        timeless = (
            "result",
            "removed",
            "cost",
            "record",
            "note",
            "edit",
            "queue",
            "item",
            "bucket",
            "blob",
            "object",
        )
        mine, theirs = (
            [line for line in lines if line["type"] in timeless]
            for lines in (client.export(), original.lines)
        )
        assert mine == theirs


@pytest.fixture
def crash_points(original: Original, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Counter[str]:
    """The number of times an import reaches each crash point, with batches small enough to split tasks."""
    monkeypatch.setattr(export_file, "IMPORTED_TOGETHER_MAX", 11)
    monkeypatch.setattr(import_entries, "TASKS_PER_CHANGE_MAX", 1)
    world = original.world()
    with tessera.open(str(tmp_path / "counted.db"), runtime=world.runtime()) as store:
        world.reached.clear()
        store.import_lines(original.lines)
    return Counter(world.reached)


def killed(url: str, original: Original, point: str, nth: int) -> bool:
    """Import in a process that dies the nth time it reaches a crash point. Return True if it died."""
    reached: Counter[str] = Counter()

    def reach(name: str) -> None:
        reached[name] += 1
        if (name, reached[name]) == (point, nth):
            os._exit(DEATH)

    def run() -> None:
        with tessera.open(url, runtime=replace(original.world(nth).runtime(), crash_point=reach)) as store:
            reached.clear()
            store.import_lines(original.lines)

    child = multiprocessing.get_context("fork").Process(target=run)
    child.start()
    child.join()
    assert child.exitcode in (0, DEATH)
    return child.exitcode == DEATH


def resumes(url: str, original: Original) -> None:
    with tessera.open(url, runtime=original.world().runtime()) as store:
        assert store.import_lines(original.lines).passed_over == {}
        assert body(store.export()) == body(original.lines)
        assert store.verify().findings == []


@pytest.mark.costly
def test_an_import_resumes_after_a_kill_at_every_crash_point(
    original: Original, crash_points: Counter[str], tmp_path: Path
) -> None:
    """The import is killed after every fifth commit (each if LONG), and at every other crash point."""
    assert {"define_queue.written", "define_limit.written", "import_entries.written"} < crash_points.keys()
    empty = tmp_path / "empty.db"
    tessera.open(str(empty), runtime=original.world().runtime()).close()
    for point, times in crash_points.items():
        for nth in range(times, 0, -1 if LONG else -5) if point == "commit.written" else [times]:
            url = str(shutil.copy(empty, tmp_path / f"{point}-{nth}.db"))
            assert killed(url, original, point, nth)
            resumes(url, original)


def test_an_import_resumes_after_many_kills_on_postgres(
    original: Original, crash_points: Counter[str], dsn: str
) -> None:
    """Each run gets a little further than the one before."""
    tessera.open(dsn, runtime=original.world().runtime()).close()
    nth = 1
    while killed(dsn, original, "commit.written" if nth % 2 else "import_entries.written", nth):
        nth += 1 if LONG else 3
    assert nth > 7
    resumes(dsn, original)


@pytest.mark.costly
@pytest.mark.parametrize("engine", ["sqlite", "postgres", pytest.param("d1", marks=pytest.mark.slow)])
def test_many_rows_of_each_kind(
    store: Tessera, world: World, new_url: Callable[[str], str], engine: str
) -> None:
    """The round trip works with more rows than fit in a batch, an export page or a finishing step."""
    store.define_queue("q", max_attempts=1)
    store.define_queue("old")
    store.enqueue_batch([dict(queue="old", kind="k", brief={}, task_id=f"old-{n}") for n in range(300)])
    for _ in range(3):
        leases = store.claim_batch("old", "w", 100)
        store.submit_batch(
            dict(task_id=lease.task_id, fencing_token=1, output=1, idempotency_key=lease.task_id)
            for lease in leases
        )
    for task_id in ("fails", "blocks"):
        store.enqueue(queue="q", kind=task_id, brief={}, task_id=task_id)
    store.enqueue_batch(
        [
            dict(queue="q", kind="k", brief={}, depends_on=["fails", "blocks"], unique_key=f"{n}")
            for n in range(300)
        ]
    )
    store.claim("q", "w", kinds=["fails"])
    store.submit("fails", 1, None, "failed", ok=False, error="a bug")
    store.requeue("fails")
    for first in range(0, 300, 100):
        store.put_records([dict(store="s", key=f"k{n}", value=n) for n in range(first, first + 100)])
    for number in range(300):
        store.publish_feed(f"feed-{max(number, 240)}", number)
        store.put_object("kits", f"k{min(number, 60)}", b"same", expected_version=max(number - 60, 0) or None)
    store.set_retention("tasks", "old", 0)
    assert store.remove_expired() == 300
    lines = list(store.export())

    with tessera.open(new_url(engine), runtime=world.runtime()) as copy:
        assert copy.import_lines(lines).passed_over == {}
        assert body(copy.export()) == body(lines)
        assert copy.verify().findings == []


@pytest.mark.costly
@pytest.mark.parametrize("engine", ["sqlite", "postgres", pytest.param("d1", marks=pytest.mark.slow)])
def test_cursors_that_jumped_at_a_restore(new_url: Callable[[str], str], engine: str) -> None:
    """A reader that holds any cursor of the old store misses nothing in the new one."""
    path = new_url("sqlite")
    with tessera.open(path) as source:
        for feed in ("idle", "busy"):
            source.publish_feed(feed, 1)
    epoch = tessera.new_epoch(path).epoch
    with tessera.open(path) as source, tessera.open(new_url(engine)) as copy:
        for feed in ("busy", "new"):
            source.publish_feed(feed, 2)
            assert copy.import_lines(source.export()).passed_over == {}
        assert (copy.feeds(), body(copy.export())) == (source.feeds(), body(source.export()))
        assert copy.verify().findings == []
        assert copy.publish_feed("idle", 2).cursor == epoch + 1
        assert copy.verify().findings == []


@pytest.mark.costly
def test_pages_of_one_entry(original: Original, tmp_path: Path) -> None:
    with tessera.open(str(tmp_path / "copy.db"), runtime=original.world().runtime()) as store:
        store.import_lines(original.lines)
        for what in get_args(get_type_hints(ExportEntries)["what"]):
            page = store.export_entries(what, limit=1)
            entries = page.entries
            while page.next is not None:
                page = store.export_entries(what, limit=1, after=page.next)
                entries += page.entries
            assert entries == store.export_entries(what).entries != [], what


@pytest.mark.costly
def test_extreme_documents(store: Tessera, world: World, tmp_path: Path) -> None:
    deep: Any = 1
    for _ in range(LEVELS_MAX - 1):
        deep = [deep]
    store.define_queue("q")
    for number, value in enumerate((deep, [1e21, 2**53 - 1, 0.1, "\0\ufdd0"], "\x01" * 170_000)):
        task_id = store.enqueue(queue="q", kind="k", brief={"value": value})
        store.claim("q", "w")
        store.submit(task_id, 1, value, f"key-{number}")
        store.put_record("s", f"k{number}", value)
        store.publish_feed("f", value)
    with tessera.open(str(tmp_path / "copy.db"), runtime=world.runtime()) as copy:
        assert copy.import_lines(store.export()).passed_over == {}
        assert body(copy.export()) == body(store.export())


@pytest.mark.costly
def test_retention_during_an_export(store: Tessera, world: World, tmp_path: Path) -> None:
    """Tasks that are removed between two pages, including the one at the cursor, still arrive once."""
    store.define_queue("q")
    ids = [store.enqueue(queue="q", kind="k", brief={"pad": "x" * 1_000_000}) for _ in range(7)]
    store.cancel_tasks(ids, "not needed")
    export = store.export()
    lines = list(itertools.islice(export, 3))
    store.set_retention("tasks", "q", 0)
    store.remove_expired()
    lines += export
    assert Counter(line["type"] for line in body(lines)) == {"queue": 1, "task": 5, "removed": 7}
    with tessera.open(str(tmp_path / "copy.db"), runtime=world.runtime()) as copy:
        assert copy.import_lines(lines).passed_over == {}
        assert copy.removed_task(ids[5]).receipts[0].state == "cancelled"
        assert copy.verify().findings == []


@pytest.mark.costly
@pytest.mark.parametrize("paused", [False, True])
def test_retention_waits_for_an_import(original: Original, tmp_path: Path, paused: bool) -> None:
    """Retention must not remove a finished task before the task that needs its output is imported."""
    world = original.world()
    with tessera.open(str(tmp_path / "copy.db"), runtime=world.runtime()) as copy:
        copy.define_queue("flow", max_attempts=1, backoff_base_seconds=0, paused=paused)
        copy.set_retention("tasks", "flow", 0)
        cut = next(index for index, line in enumerate(original.lines) if line.get("task_id") == "sum")
        with pytest.raises(tessera.errors.InvalidRequest, match="before the export's end"):
            copy.import_lines(original.lines[:cut])
        world.pass_seconds(DAY / 2)
        copy.remove_expired()
        assert copy.import_lines(original.lines).passed_over == {}
        assert len(copy.task("sum").depends_on) == 3
        assert next(queue for queue in copy.queues() if queue.name == "flow").paused == paused


@pytest.mark.costly
def test_damage_is_reported_by_the_export_and_by_the_import(store: Tessera, tmp_path: Path) -> None:
    path = str(tmp_path / "damaged.db")
    with tessera.open(path) as damaged:
        damaged.define_queue("q")
        for task_id in ("result", "brief", "fine"):
            damaged.enqueue(queue="q", kind="k", brief={}, task_id=task_id)
            damaged.submit(task_id, damaged.claim("q", "w").fencing_token, 1, f"{task_id}-key")
        with closing(raw_sql.connect(path)) as connection:
            connection.execute("update results set output = cast(x'ff' as text) where result = 1")
            connection.execute("update briefs set brief = '{' where serial = 2")
        lines = list(damaged.export())
    assert lines[-1]["left_out"].keys() == {"result-key", "brief"}
    assert store.import_lines(lines).passed_over.keys() == {"result-key", "brief", "brief-key"}
    assert store.results("fine")[0].output == 1
