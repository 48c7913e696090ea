"""Results, notes and feed items are found through the index, and leave it with their text."""

import asyncio
import uuid
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psycopg
import pytest

import tessera
from benchmarks.recall import submit_results
from tessera.errors import Unavailable
from tessera.search import indexing
from tessera.server import running
from tests.mcp.store_urls import url  # noqa: F401
from tests.search.scene import ANSWERS, MANY, end_next, fill, finish, index, indexed, refs, unindexed
from tests.server.asgi_host import Host
from tests.server.peer import in_loop
from tests.storage.vm_steps import steps
from tests.support.waiting import until

pytestmark = pytest.mark.costly


@pytest.fixture
def opened(url):  # noqa: F811
    with tessera.open(url) as store:
        store.define_queue("q", max_attempts=1)
        yield store
        assert store.verify().findings == []


def test_a_search_indexes_a_backlog_and_finds_what_is_newer_than_the_index(opened):
    finish(opened, "oldest", {}, "needle")
    submit_results(opened, MANY)
    assert (refs(opened, "needle"), unindexed(opened)) == (["oldest"], 0)

    finish(opened, "newest", {}, "needle")
    assert (refs(opened, "needle"), unindexed(opened)) == (["newest", "oldest"], 1)


def test_a_rare_word_costs_no_more_among_many_results(store):
    costs = []
    finish(store, "oldest", {}, "zeppelin")
    for number in (100, 2_000):
        submit_results(store, number)
        costs.append(steps(store, lambda: store.search("zeppelin")))
        assert refs(store, "zeppelin") == ["oldest"]
    assert costs[1] <= 2 * costs[0]  # the index has a few more segments


def test_a_result_and_its_note_match_together(opened):
    finish(opened, "both", {}, "It was a deadlock")
    opened.note("This runs on postgres", task_id="both")
    for number in range(70):
        finish(opened, f"d{number}", {}, "A deadlock here")
        finish(opened, f"p{number}", {}, "It uses postgres")
    index(opened)

    assert refs(opened, "postgres deadlock")[0] == "both"


def test_indexing_changes_no_hit(opened):
    fill(opened)
    opened.note("Thumbnails were checked again", task_id="solved")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(indexing, "is_due", lambda _: False)
        before = opened.search("What do we know about thumbnails?")
    index(opened)

    assert len(before.hits) == len(ANSWERS)
    assert [hit.ref for hit in before.hits] == refs(opened, "What do we know about thumbnails?")


def test_everything_is_found_if_the_store_takes_no_writes(opened, monkeypatch):
    def refuse(*_):
        raise Unavailable("the disk is full", definite=True)

    monkeypatch.setattr(indexing, "PAGE_ITEMS_MAX", 2)
    monkeypatch.setattr(indexing, "index_items", refuse)
    for number in range(7):
        finish(opened, f"t{number}", {}, "needle")
        opened.note("needle", queue="q")
        opened.publish_feed(f"f{number % 3}", "needle")

    found = refs(opened, "needle", limit=100)
    assert len(found) == len(set(found)) == unindexed(opened) == 21


def test_every_word_of_the_largest_result_is_found(opened):
    words = [f"w{number:07}" for number in range(110_000)]
    finish(opened, "t", {"do": " ".join(words).replace("w", "v")}, " ".join(words))
    finish(opened, "unbroken", {}, "é" * 300_000 + " zeppelin")
    index(opened)

    for word in ("w0000000", "w0011111", "w0055555", "v0055555", "v0109999"):
        assert refs(opened, word) == ["t"]
    assert refs(opened, "zeppelin") == ["unbroken"]


def test_a_later_note_finds_an_indexed_result(opened):
    opened.enqueue(queue="q", kind="k", brief={}, task_id="t")
    early = opened.note("Seen in Porto", task_id="t")
    index(opened)
    assert refs(opened, "Porto") == [early.note_id]

    end_next(opened, "fixed")
    index(opened)
    opened.note("Seen in Lisbon", task_id="t")
    assert refs(opened, "Porto") == refs(opened, "Lisbon") == ["t"]


def test_a_note_moves_with_its_task(opened):
    opened.define_queue("other")
    opened.enqueue(queue="q", kind="k", brief={}, task_id="t")
    note = opened.note("Seen in Porto", task_id="t")
    index(opened)
    opened.edit_tasks(["t"], queue="other")

    for queue, expected in (("q", []), ("other", [note.note_id])):
        assert refs(opened.as_key(opened.issue_key(queues=[queue]).key), "Porto") == expected


def test_erased_text_leaves_the_index(opened, url):  # noqa: F811
    finish(opened, "t", {"do": "quokka"}, "wombat", title="numbat")
    opened.note("bilby", task_id="t")
    opened.define_queue("other")
    opened.note("dunnart", queue="other")
    index(opened)
    words = ("quokka", "wombat", "numbat", "bilby", "dunnart")
    assert [indexed(opened, word) for word in words] == [1] * 5

    opened.erase_tasks(["t"])
    opened.remove_queue("other")
    assert [indexed(opened, word) for word in words] == [0] * 5
    if isinstance(url, Path):
        content = b"".join(file.read_bytes() for file in url.parent.glob(f"{url.name}*"))
        assert [word for word in words[:4] if word.encode() in content] == []


def test_expired_text_leaves_the_index(store, world):
    finish(store, "t", {"do": "quokka"}, "wombat")
    finish(store, "newest", {})
    for text in ("bilby", "newest"):
        store.publish_feed("f", text)
    index(store)
    store.set_retention("outputs", "q", days=1)
    store.set_retention("items", "f", days=1)
    store.set_retention("tasks", "q", days=5)

    for expected in ([1, 0, 0], [0, 0, 0]):
        world.pass_seconds(3 * 86_400)
        store.remove_expired()
        index(store)
        assert [indexed(store, word) for word in ("quokka", "wombat", "bilby")] == expected
        assert store.verify().findings == []


@pytest.mark.parametrize("url", ["postgres", "d1"], indirect=True)
@pytest.mark.external
def test_indexing_does_not_undo_a_concurrent_erasure(opened, url, monkeypatch):  # noqa: F811
    finish(opened, "t", {}, "wombat")
    entries_of = indexing.entries_of

    def overtaken(item):
        monkeypatch.setattr(indexing, "entries_of", entries_of)
        other.erase_tasks(["t"])
        return entries_of(item)

    with tessera.open(url) as other:
        monkeypatch.setattr(indexing, "entries_of", overtaken)
        index(opened)
    assert (indexing.entries_of, indexed(opened, "wombat")) == (entries_of, 0)


def test_several_processes_index_together(opened, url):  # noqa: F811
    submit_results(opened, 300)
    with tessera.open(url) as other, ThreadPoolExecutor() as threads:
        list(threads.map(index, (opened, other)))
    assert (unindexed(opened), indexed(opened, "t7")) == (0, 10)


def test_copies_of_a_store_find_the_same(store, url, tmp_path):  # noqa: F811
    fill(store)
    index(store)
    finish(store, "later", {}, "More thumbnails")
    expected = refs(store, "thumbnails")
    tessera.restore(store.backup(tmp_path / "backup.db").file, tmp_path / "restored.db")
    copies = [tmp_path / "restored.db"]
    if not isinstance(url, Path):
        tessera.migrate_store(tmp_path / "restored.db", url)
        tessera.migrate_store(url, tmp_path / "back.db")
        copies += [url, tmp_path / "back.db"]

    for each in copies:
        with tessera.open(each) as copy:
            assert (refs(copy, "thumbnails"), indexed(copy, "libvips")) == (expected, 1)
            assert copy.verify().findings == []


def test_imported_items_are_found(store, opened):
    fill(store)
    index(store)
    opened.import_lines(store.export())
    index(opened)

    assert sorted(hit.kind for hit in opened.search("thumbnails").hits) == sorted(ANSWERS)


@in_loop
async def test_a_service_indexes_in_the_background(tmp_path, monkeypatch):
    monkeypatch.setattr(running, "INDEX_CHECK_SECONDS", 0.01)
    host = Host(tmp_path / "store.db")
    with host.store:
        submit_results(host.store, MANY)
        async with host.app.lifespan():
            await asyncio.to_thread(until, lambda: not unindexed(host.store))


@pytest.mark.external
def test_a_role_that_may_only_read_finds_everything(dsn):
    role = f"reader_{uuid.uuid4().hex}"
    with tessera.open(dsn) as store, psycopg.connect(dsn, autocommit=True) as owner:
        submit_results(store, MANY)
        finish(store, "t", {}, "zeppelin")
        owner.execute(f"create role {role} login password 'secret'")
        owner.execute(f"grant select on all tables in schema public to {role}")
        try:
            with tessera.open(f"{dsn}{'&' if '?' in dsn else '?'}user={role}&password=secret") as reader:
                assert refs(reader, "zeppelin") == ["t"]
        finally:
            owner.execute(f"drop owned by {role}; drop role {role}")
        assert unindexed(store) == MANY + 1
