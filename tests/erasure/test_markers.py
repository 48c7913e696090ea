"""Erasing one of two tenants leaves its marker nowhere, and the other tenant as it was."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import pytest

import tessera
from tessera.storage.tables.declarations import TABLES, Erasure
from tessera.storage.transfer_tables import tables
from tessera.testing import World
from tests.erasure.tenants import Tenant, rows_with
from tests.support import raw_sql
from tests.support.engines import ENGINES
from tests.support.old_retention import leaving_dead_ends

GONE = "qzxerasedqzx"
KEPT = "wvykeptwvy"


@pytest.fixture
def tenants(url):
    world = World()
    with tessera.open(url, runtime=world.runtime()) as store:
        store.define_queue("q", max_attempts=1)
        store.define_budget("tenant", usd=5)
        store.define_shared_limit("provider:*", at_once=4)
        kept = Tenant(store, world, "kept", KEPT).fill()
        yield Tenant(store, world, "gone", GONE).fill(), kept


def without_search_indexes(found):
    names = {table.name for table in tables()}
    return {name: rows for name, rows in found.items() if name in names}


@pytest.mark.parametrize("url", ENGINES, indirect=True)
def test_one_tenant_is_gone_and_the_other_is_intact(url, tenants):
    gone, kept = tenants
    store = gone.store
    world = gone.world
    kept.use_resources()
    gone.use_resources()
    world.pass_seconds(61)  # until then, a step counts against rate limits
    store.update_statistics()
    before = without_search_indexes(rows_with(url, world, KEPT))
    assert before.keys() == {table.name for table in TABLES if table.erasure is Erasure.ERASED}, (
        "`Tenant` must put its marker in exactly the tables that are declared as erased"
    )
    assert store.search_nouns(GONE)

    erased = gone.erase()

    assert erased.erased == erased.total == store.count_tasks()
    if Path(url).exists():
        assert erased.purged
        files = b"".join(path.read_bytes() for path in Path(url).parent.iterdir())
        assert GONE.encode() not in files
        assert KEPT.encode() in files
    assert rows_with(url, world, GONE) == {}
    assert without_search_indexes(rows_with(url, world, KEPT)) == before
    assert GONE not in str(list(store.export()))
    assert not store.search_nouns(GONE)
    assert store.search_nouns(KEPT)
    assert store.verify().findings == []
    assert store.budget("tenant", "gone").spent_usd == 0.25
    assert store.removed_task(gone.receipt.task_id).receipts[0].sha256 == gone.receipt.sha256


@pytest.mark.parametrize("url", ENGINES[:2], indirect=True)
def test_erasing_finds_what_retention_has_left(url, tenants):
    gone, kept = tenants
    store = gone.store
    world = gone.world
    kept.use_resources()
    for alert in store.alerts().alerts:
        store.dismiss_alert(alert.alert_id)
    world.pass_seconds(61)
    store.set_retention("tasks", "q", 0)
    with leaving_dead_ends():
        store.remove_expired()
    assert store.count_tasks(labels={"tenant": "gone"}) == 0
    assert "alerts" not in rows_with(url, world, GONE)
    dead_end = store.get_record("negative.knowledge", "kept-child")

    gone.erase()

    assert rows_with(url, world, GONE) == {}
    assert store.get_record("negative.knowledge", "kept-child") == dead_end
    assert store.verify().findings == []


@pytest.mark.parametrize("url", ENGINES, indirect=True)
def test_retention_leaves_no_error_of_an_expired_task(url):
    world = World()
    with tessera.open(url, runtime=world.runtime()) as store:
        store.define_queue("mail", max_attempts=1)
        store.set_retention("tasks", "mail", 30)

        def fail(task_id):
            store.enqueue(queue="mail", kind="send", brief={}, task_id=task_id, labels={"tenant": "acme"})
            lease = store.claim("mail", "w")
            store.submit(task_id, lease.fencing_token, None, task_id, ok=False, error="narwhal@example.org")
            assert "narwhal" in str(store.search("narwhal"))

        for task_id in ("first", "second"):  # each is the store's newest task
            fail(task_id)
            world.pass_seconds(400 * 86_400)
            assert store.remove_expired() == 1
            assert "narwhal" not in str([store.search("narwhal"), list(store.export())])

        assert without_search_indexes(rows_with(url, world, "narwhal")) == {}
        assert store.erase_tasks(labels={"tenant": "acme"}, dry_run=True).total == 0
        assert store.verify().findings == []


def test_the_search_finds_a_copy_in_a_new_table(url, tenants):
    gone, _ = tenants
    with closing(raw_sql.connect(url)) as file:
        file.execute("create table drafts as select brief from briefs")
    gone.erase()
    assert list(rows_with(url, gone.world, GONE)) == ["drafts"]
