"""One search finds everything that a key may read, whether or not the index has it yet."""

import json

import pytest

import tessera
from tessera.data.recall import relevance
from tessera.search import indexing, search
from tests.claims.workspace_helpers import agents_key, put, set_up_workspace, won
from tests.mcp.store_urls import url  # noqa: F401
from tests.search.scene import ANSWERS, FILLER, end_next, fill, finish, refs
from tests.support.refusals import refused

pytestmark = pytest.mark.costly


@pytest.fixture(autouse=True, params=["indexed", "unindexed"])
def _index_state(request, monkeypatch):
    monkeypatch.setattr(indexing, "is_due", lambda _: request.param == "indexed")


def test_every_kind_is_found_once_on_each_engine(url):  # noqa: F811
    with tessera.open(url) as store:
        fill(store)
        found = store.search("What do we know about thumbnails?")

    assert sorted(hit.kind for hit in found.hits) == sorted(ANSWERS)
    assert found.hits[0].kind != "dead_end"
    assert found.next is None
    for hit in found.hits:
        assert ANSWERS[hit.kind] in hit.summary
        assert len((hit.title + hit.summary).encode()) <= 600


@pytest.mark.parametrize("rest", ["", FILLER], ids=["short", "long"])
def test_a_result_is_found_by_all_of_its_task_and_shows_its_output(store, rest):
    finish(store, "t", {"do": "Why do invoices vanish?"}, f"Raise the quota.\n{rest}", title="Billing bug")
    store.note("Seen in Lisbon", task_id="t")

    for query in ("billing", "vanishing invoice", "quotas", "Lisbon"):
        (hit,) = store.search(query).hits
        assert (hit.kind, hit.title) == ("result", "Billing bug")
        assert "Raise the quota" in hit.summary
        assert "vanish" not in hit.summary


@pytest.mark.parametrize(
    ("output", "query"),
    [
        ("call getUserProfile", "user profiles"),
        ("pushed to github", "GitHub"),
        ("\x1b[31msrc/main.py\x1b[0m", "src/main.py"),
        ("服务器在夜间重新启动", "重新启动"),
        ("to be or not", "to be"),
    ],
)
def test_results_match_as_indexed_documents_do(store, output, query):
    finish(store, "t", {}, output)

    assert refs(store, query) == ["t"]


def test_an_old_result_with_a_rare_word_beats_many_with_common_ones(store, monkeypatch):
    monkeypatch.setattr(search, "_UNINDEXED_CANDIDATES_MAX", 2)
    monkeypatch.setattr(relevance, "SPARE_CANDIDATES", 1)
    finish(store, "old", {}, "ERR_LOCKFILE")
    for number in range(8):
        finish(store, f"t{number}", {}, "The nightly build failed")

    assert refs(store, "nightly build failed with ERR_LOCKFILE", limit=1) == ["old"]


def test_the_end_of_a_long_query_counts(store):
    finish(store, "t", {}, "ERR_LOCKFILE needs a fresh install")

    assert refs(store, f"{FILLER}ERR_LOCKFILE") == ["t"]
    assert refs(store, " ") == refs(store, '"\x00*') == []


def test_failures_with_one_cause_are_one_hit_until_all_are_resolved(store):
    store.define_queue("q", max_attempts=1)
    for number in range(4):
        finish(store, f"t{number}", {}, error=f"upload failed with a gateway timeout after {number + 10} s")

    for _ in range(4):
        (hit,) = store.search("gateway").hits
        store.requeue_tasks([hit.task_id])
        end_next(store)
    assert refs(store, "gateway") == []


def test_a_dead_end_is_found_by_one_word_of_its_task_but_not_by_its_fields(store):
    store.define_queue("q", max_attempts=1)
    finish(store, "t", {"do": "Move archived invoices of Lisbon customers to cold storage"}, error="denied")

    assert refs(store, "Lisbon") == ["negative.knowledge/t"]
    assert refs(store, "Which task had a zebra error?") == []


def test_many_results_hide_neither_the_runbook_nor_the_failure(store):
    store.define_queue("q", max_attempts=1)
    finish(store, "landing", {"title": "Gateway timeout"}, kind="land")
    store.put_record("app-signatures", "own", {"title": "Gateway timeout"})
    store.put_record("docs", "runbook", {"text": "After a gateway timeout, restart the proxy."})
    finish(store, "failed", {}, error="gateway timeout")
    for number in range(5):
        finish(store, f"t{number}", {"title": "Gateway timeout"}, "ok")

    assert refs(store, "gateway timeout", limit=3) == ["t4", "docs/runbook", "negative.knowledge/failed"]
    assert set(refs(store, "gateway timeout")[-2:]) == {"landing", "app-signatures/own"}


def test_a_key_finds_only_what_it_may_read(harness, store):
    fill(store)
    other = harness.key(queues=[harness.queue("other")], scopes=["store"])
    default = harness.key().search("thumbnails")
    note = next(hit.ref for hit in default.hits if hit.kind == "note")

    assert ({hit.kind for hit in default.hits}, default.store_searched) == ({"result", "note"}, False)
    assert {hit.kind for hit in other.search("thumbnails").hits} == {"record", "file", "reflex", "feed_item"}
    refused(harness, "not_found", other.notes, note_id=note)
    refused(harness, "invalid_request", store.search, "thumbnails", limit=0)


def test_secrets_are_redacted(store):
    store.define_queue("q", max_attempts=1)
    brief = {"title": "Deploy", "password": "s3cr3t-Xy9"}
    finish(store, "done", brief, "Logged in with s3cr3t-Xy9")
    finish(store, "dead", brief, error="deploy rejected s3cr3t-Xy9")
    store.note("The deploy used s3cr3t-Xy9", task_id="dead")
    store.put_record("s", "k", brief)
    store.put_record("tessera.reflexes", "k", {"trigger": "deploy", "step": brief})
    store.publish_feed("f", brief)
    hits = store.search("deploy").hits

    assert len(hits) == 6
    assert "s3cr3t" not in repr(hits)


@pytest.mark.parametrize(
    ("fields", "secret"),
    [
        ({"token": "marker"}, "marker"),
        ({"password": "a b"}, "a b"),
        ({"credentials": {"login": ["quoll-one"]}}, "quoll"),
        ({"api_key": 4711, "next": 1}, "4711"),
        ({"title": 'Deploy with password="' + "quoll " * 30 + '"'}, "quoll"),
        ({"secret": "lorem ipsum " * 200 + "deploy quoll"}, "quoll"),
    ],
)
def test_a_field_that_its_page_hides_is_hidden_in_every_hit(url, fields, secret):  # noqa: F811
    document = {"about": "deploy", **fields}
    with tessera.open(url) as store:
        store.define_queue("q")
        finish(store, "done", {}, document)
        store.put_record("s", "k", document)
        store.put_record("tessera.reflexes", "k", {"trigger": "deploy", "step": document})
        store.publish_feed("f", document)
        store.define_bucket("b")
        store.put_object("b", "settings", json.dumps(document, indent=2).encode("utf-16"))
        hits = [*store.search("deploy quoll").hits, *store.search_nouns("deploy quoll")]
        assert store.get_record("s", "k").value == document

    assert len(hits) == 8
    for hit in hits:
        assert "[redacted]" in hit.title + hit.summary
        assert secret not in hit.title + hit.summary


def test_erased_and_expired_tasks_are_not_found(store, world):
    fill(store)
    finish(store, "kept", {"title": "Scaling"}, "libvips")
    store.erase_tasks(["solved", "failed"])
    assert refs(store, "libvips gallery memory") == ["kept"]

    finish(store, "newest", {})
    store.set_retention("outputs", "q", days=1)
    world.pass_seconds(3 * 86_400)
    store.remove_expired()
    assert refs(store, "libvips") == []
    assert "retention" in store.search("scaling").hits[0].summary


def test_a_workspace_keeps_its_results_and_its_keys_see_no_inputs(harness, store):
    set_up_workspace(store)
    set_up_workspace(store, "ws_b", "letters")
    put(store, title="Lanterns", brief="Polish the lanterns", task_id="t")
    harness.ok(won(store), "Used vinegar")
    own = agents_key(store, "ws_a")

    assert refs(store, "lanterns") == refs(own, "vinegar") == ["t"]
    assert refs(own, "lanterns") == []
    assert own.search("vinegar lanterns") == own.search("vinegar zeppelins")
    assert "anterns" not in repr(own.search("vinegar"))
    assert refs(agents_key(store, "ws_b"), "vinegar") == refs(harness.key(scopes=["store"]), "vinegar") == []


def test_failures_without_an_error_are_not_one_cause(store):
    for task_id in ("resize", "email"):
        store.enqueue(queue="q", kind="k", brief={"do": f"{task_id} ocelots"}, task_id=task_id)
        store.submit(task_id, store.claim("q", "w").fencing_token, None, task_id, ok=False, retry=False)
    assert len(refs(store, "ocelot")) == 2
