"""Every table declares its part, and the declarations match the schema, the statements and retention."""

import re
import shutil
from contextlib import closing
from typing import get_args, get_type_hints

import apsw
import pytest

import tessera
from tessera.maintenance.models import ExportEntries
from tessera.retention.models import What
from tessera.storage import catalogue
from tessera.storage.sqlite.migrate import migrations, schema
from tessera.storage.tables.declarations import TABLES, Exported, Inherited, Omitted
from tessera.storage.transfer_tables import tables
from tessera.testing import World
from tests.maintenance.export_scenario import DAY, Scenario
from tests.support import raw_sql

FILE = "src/tessera/storage/tables/declarations.py"
# Tasks with a workspace's claims are never removed, and the others have rows only while work is under way.
OUTLIVE_NO_TASK = {"tasks", "claims", "leases", "import_links", "places", "permits", "held_locks"}


def problems(connection):
    """Return what the declarations lack for the tables of a database."""
    declared = {table.name: table for table in TABLES}
    listed = "select name from pragma_table_list where type = 'table' and name not like 'sqlite%'"
    found = []
    for (name,) in connection.execute(listed).fetchall():
        columns = {row[1] for row in connection.execute(f"pragma table_info({name})")}
        referenced = {row[2] for row in connection.execute(f"pragma foreign_key_list({name})")}
        is_of_tasks = "serial" in columns or "tasks" in referenced
        table = declared.pop(name, None)
        if table is None:
            parts = f'"{name}", Erasure.X, Exported(...) or Omitted(...) or Rebuilt()'
            if is_of_tasks:
                parts += ', with_task=("serial",), retry=Inherited(...) or "a reason"'
            found.append(f"Add Table({parts}) to {FILE}, which explains it. Then run `make generate`.")
        elif is_of_tasks and not table.retry:
            found.append(f"In {FILE}, give {name} a `retry`: Inherited(...), or why a retry lacks its rows.")
        elif is_of_tasks and not table.with_task and name not in OUTLIVE_NO_TASK:
            found.append(f"In {FILE}, give {name} a `with_task`, so that its rows go with their task.")
    return found + [f"Remove {name} from {FILE}, or add a migration that creates it." for name in declared]


@pytest.fixture
def database():
    with closing(apsw.Connection(":memory:")) as connection:
        connection.execute(schema(migrations()))
        yield connection


def test_every_table_is_declared_once(database):
    assert not problems(database), "\n".join(problems(database))
    assert len(TABLES) == len(tables())


def test_a_table_without_a_declaration_is_told_what_to_add(database):
    database.execute("create table tickets (serial integer primary key references tasks, ticket text)")

    (problem,) = problems(database)

    assert problem.startswith('Add Table("tickets", ')
    assert 'with_task=("serial",)' in problem
    assert FILE in problem


@pytest.mark.parametrize("table", TABLES, ids=lambda table: table.name)
def test_a_declaration_names_what_exists(table):
    statements = catalogue.stores()
    writes = re.compile(rf"(insert into|update|delete from) {table.name}\b")
    for name in table.imported_by:
        assert writes.match(statements[name].text), f"{name} does not write to {table.name}"
    if isinstance(table.retry, Inherited):
        assert writes.match(statements[table.retry.statement].text)
        assert statements[table.retry.statement].params == ("rows",)
    if isinstance(table.export, Exported):
        assert table.export.part in get_args(get_type_hints(ExportEntries)["what"])
        assert table.export.query is None or statements[table.export.query].params == ("serials",)
    if isinstance(table.export, Omitted):
        assert table.export.name in {each.counted.name for each in TABLES if each.counted}
    assert set(table.periods) <= set(get_args(What))


def test_an_import_collects_rows_only_for_declared_statements():
    sources = "".join(path.read_text() for path in (catalogue.PACKAGE / "maintenance").glob("*.py"))
    used = set(re.findall(r'plan\.add\(\s*"(\w+)"', sources))
    declared = [name for table in TABLES for name in table.imported_by]

    assert len(used) > 20
    assert used - set(declared) == set(), f"add these to their tables' `imported_by` in {FILE}"
    assert len(declared) == len(set(declared))


@pytest.fixture(scope="module")
def filled(tmp_path_factory):
    path = tmp_path_factory.mktemp("filled") / "store.db"
    world = World()
    with tessera.open(str(path), runtime=world.runtime()) as store:
        scenario = Scenario(store, world).fill()
        lease = scenario.lease("recorded", "work")
        store.append_transcript(lease.task_id, lease.fencing_token, 1, [{"kind": "prompt", "text": "a line"}])
        scenario.submit(lease)
        for term in store.retention().terms:
            store.set_retention(term.what, term.name, None)
        world.pass_seconds(3 * DAY)
        store.reap()
        store.update_statistics()
        store.remove_expired()
    return path, world.now_us


def keys_by_table(path):
    with closing(raw_sql.connect(str(path))) as connection:
        return {
            table.name: set(connection.execute(f"select {', '.join(table.key)} from {table.name}"))
            for table in tables()
        }


@pytest.mark.costly
@pytest.mark.parametrize("period", ["tasks", "transcripts", "events", "items", "records", "objects"])
def test_a_retention_period_deletes_only_from_the_tables_that_declare_it(period, filled, tmp_path):
    original, now_us = filled
    path = shutil.copy(original, tmp_path)
    before = keys_by_table(path)

    with tessera.open(str(path), runtime=World(now_us=now_us).runtime()) as store:
        store.set_retention(period, "*", 1)
        store.remove_expired()

    after = keys_by_table(path)
    shrunk = {name for name in before if before[name] - after[name]}
    declared = {table.name for table in TABLES if period in table.periods}
    if period == "tasks":
        declared |= {table.name for table in TABLES if table.with_task}
    assert shrunk
    assert shrunk - declared == set()
