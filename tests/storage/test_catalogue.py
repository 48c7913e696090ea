"""Tests for loading the SQL catalogue, and for its SQLite query plans."""

from __future__ import annotations

import re
from pathlib import Path

import apsw
import apsw.ext
import pytest

import tessera
from tessera.storage import catalogue
from tessera.storage.dialects import Dialect
from tessera.storage.sqlite.writer import Writer
from tessera.testing import World
from tessera.wake.storage.store import Store as WakeStore
from tests.support.raw_sql import open_sqlite

HOT = (
    "next_ready", "earliest_due", "due_in_queue", "lapsed_in_queue", "task_named", "task_numbered",
    "tasks_claimed_under", "result_keyed", "results_of", "key_hashed", "key_standing", "brief_of",
    "queue_named", "events_after", "id_of",
    "record_head", "record_latest", "record_version", "record_versions",
    "record_versions_sizes", "records_page", "records_page_sizes", "feed_named", "feed_items",
    "feed_items_sizes", "head_to_win", "claim_named", "contest_starts_after", "request_keyed", "agent_named",
    "topic_messages", "record_versions_before", "object_versions_before", "feed_items_before", "objects_page",
)  # fmt: skip


@pytest.fixture
def writer(tmp_path: Path, world: World) -> Writer:
    """The write connection of a new store."""
    return Writer(str(tmp_path / "s.db"), world.runtime())


@pytest.mark.parametrize("name", HOT)
def test_hot_queries_use_an_index(writer: Writer, name: str) -> None:
    """The queries of claims and submits use an index, with no table scan or sort."""
    statement = writer.prepared[name]
    plan = [
        row[3]
        for row in writer.execute(f"explain query plan {statement.text}", (None,) * len(statement.params))
    ]

    slow = re.compile(r"SCAN (?!\(subquery|CONSTANT|json_each)|.*TEMP B-TREE")
    assert [line for line in plan if slow.match(line)] == []
    writer.close()


def test_only_the_recount_scans_a_growing_table(writer: Writer) -> None:
    """Only the recount scans a growing table. Maintenance statements are exempt."""
    whole = (catalogue.PACKAGE / "maintenance/statements.sql").read_text()
    upkeep = {"not_exported", *re.findall(r"-- name: (\w+)", whole)}
    walks = re.compile(
        r"SCAN (t|h|r|j|d|e|b|tasks|leases|results|jobs|task_deps|events|briefs)\b(?! VIRTUAL)"
    )
    walkers = {
        name
        for name, statement in catalogue.stores().items()
        for row in writer.execute(f"explain query plan {statement.text}", (None,) * len(statement.params))
        if walks.match(row[3]) and not row[3].endswith("_unindexed")  # a search empties these partial indexes
    }

    assert walkers - upkeep == {"recount", "last_instant"}  # last_instant stops at the last event
    writer.close()


def test_the_recount_reads_the_tasks_once(tmp_path: Path, writer: Writer) -> None:
    """A recount does not read the tasks again for each queue."""

    def steps() -> int:
        counted: list[None] = []
        writer.connection.set_progress_handler(lambda: bool(counted.append(None)), 1)
        writer.prepared["recount"].all({})
        writer.connection.set_progress_handler(None)
        return len(counted)

    with tessera.open(str(tmp_path / "s.db")) as store:
        store.define_queue("full")
        store.enqueue_batch([{"queue": "full", "kind": "k", "brief": {}}] * 200)
        with_one_queue = steps()
        for number in range(20):
            store.define_queue(f"empty-{number}")

        assert steps() < 1.5 * with_one_queue
    writer.close()


def test_a_filtered_claim_seeks_in_each_lane(writer: Writer) -> None:
    """A filtered claim reads the first task of each lane from the lane index."""
    text = writer.prepared["next_ready_in_lanes"].text
    plan = [row[3] for row in writer.execute(f"explain query plan {text}", ("[1,2]", 1))]

    assert any("tasks_ready_in_lane" in line for line in plan)
    assert [line for line in plan if re.match(r"SCAN (?!j )", line)] == []
    writer.close()


def test_a_batch_of_records_seeks_each_head(writer: Writer) -> None:
    """A batch of record writes looks up each current version by primary key."""
    text = writer.prepared["each_record_head"].text
    plan = [row[3] for row in writer.execute(f"explain query plan {text}", ('[["s","k"]]',))]

    assert [line for line in plan if "record_heads" in line or " h " in line] == [
        "SEARCH h USING PRIMARY KEY (store=? AND key=?)"
    ]
    writer.close()


def test_every_statement_fits_the_schema_and_its_row(writer: Writer, tmp_path: Path) -> None:
    """Each statement's columns match its row type. Statements load lazily, so only this test checks all."""
    WakeStore(str(tmp_path / "wake.db"), World().runtime()).close()
    wakes = open_sqlite(tmp_path / "wake.db")
    for connection, statements in (
        (writer.connection, catalogue.stores()),
        (wakes, catalogue.load(("wake/storage",))),
    ):
        assert statements
        for name, statement in statements.items():
            described = apsw.ext.query_info(connection, statement.text).description or ()
            fields = statement.row.__struct_fields__ if statement.row else ()
            assert (name, *(column for column, *_ in described)) == (name, *fields)
    assert [name for name in catalogue.stores() if writer.prepared[name].name != name] == []
    wakes.close()
    writer.close()


def written(package: Path, stem: str, text: str) -> None:
    """Write a statements file into a feature's directory."""
    (package / "core").mkdir(exist_ok=True)
    (package / "core" / f"{stem}.sql").write_text(text)


def test_a_duplicate_statement_name_is_rejected(tmp_path: Path) -> None:
    """A duplicate statement name is rejected."""
    written(tmp_path, "statements", "-- name: x\n-- One.\nselect 1;\n-- name: x\n-- Two.\nselect 2;\n")

    with pytest.raises(ValueError, match="x is defined twice"):
        catalogue.load(["core"], package=tmp_path)


def test_a_dialect_overrides_statements_by_name(tmp_path: Path) -> None:
    """A dialect overrides statements by name, and an override of an unknown name is rejected."""
    other = Dialect("other", "$")
    written(tmp_path, "statements", "-- name: x\n-- One.\nselect :b, :a, :b;\n")
    written(tmp_path, "statements_other", "-- name: x\n-- Two.\nselect :a;\n")
    assert catalogue.load(["core"], package=tmp_path)["x"].text == "select ?1, ?2, ?1"
    assert catalogue.load(["core"], package=tmp_path)["x"].bind({"a": 1, "b": 2}) == (2, 1)
    assert catalogue.load(["core"], other, tmp_path)["x"].params == ("a",)
    written(tmp_path, "statements_other", "-- name: y\n-- Three.\nselect 1;\n")

    with pytest.raises(ValueError, match=r"for other refer to unknown statements: \['y'\]"):
        catalogue.load(["core"], other, tmp_path)


def test_a_page_of_dead_ends_seeks_each_queue(writer: Writer) -> None:
    statement = writer.prepared["dead_ends_page"]
    plan = writer.execute(f"explain query plan {statement.text}", (None,) * len(statement.params))

    assert any("dead_ends_by_queue (<expr>=? AND key>? AND key<?)" in row[3] for row in plan.fetchall())
    writer.close()
