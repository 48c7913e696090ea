"""The order of search results, on every engine."""

from contextlib import closing

import pytest

from tessera.core.names import APP_SIGNATURES, TOMBSTONES
from tessera.core.progress import ignore_progress
from tessera.data.recall import index
from tests.data.recall.scenes import TRACEBACK, fail, keys, put
from tests.support import raw_sql

pytestmark = pytest.mark.costly

NOTES = {
    "lockfile": "ERR_PNPM_OUTDATED_LOCKFILE means that package.json changed. Install again and commit.",
    "images": "Each upload gets a thumbnail, which the resize worker makes.",
    "accounts": "Call getUserProfile once per session, because it is slow.",
    "rounding": "decimal.InvalidOperation: quantize result has too many digits. Round the price first.",
    "style": "Keep each line of a file short. Return early, and handle one request in one .py file.",
    "layout": "In /srv/shop, views.py calls orders.py and tax.py, which handle the most recent request.",
    "cleanup": "Old results are removed after a month.",
}
GUIDES = {
    f"guide-{n}": f"What do I do when I get a task? A task in queue {n} is a task that I do when I get it."
    for n in range(120)
}


def test_questions_find_their_note(store):
    put(store, GUIDES | {key: {"text": text} for key, text in NOTES.items()})
    questions = {
        "What do I do when I get ERR_PNPM_OUTDATED_LOCKFILE in a task?": "lockfile",
        "thumbnails": "images",
        "user profile": "accounts",
        "get_user_profile": "accounts",
        "resizeWorker": "images",
        f"{TRACEBACK}decimal.InvalidOperation: quantize result has too many digits": "rounding",
    }
    assert {question: keys(store, question)[0] for question in questions} == questions
    assert keys(store, "Where do the zebras sleep at night?") == []
    assert store.search_nouns("How old do zebras grow in the wild?")[0].score < 0.3


def test_exact_matches_are_not_crowded_out(store):
    put(store, {f"a{n}": {"text": f"connecting and connected to 10.7.0.3 in {n}"} for n in range(120)})
    put(store, {"exact": {"text": "a note about a long connection to the host 10.0.3.7, which was slow"}})
    for query in ("10.0.3.7", "connection"):
        best = store.search_nouns(query)[0]
        assert (best.ref, best.score) == ("notes/exact", 1.0), query


def test_stop_words_break_ties(store):
    put(store, {"a": "backups are now encrypted", "b": "backups are not encrypted"})
    assert keys(store, "backups not encrypted") == ["b", "a"]
    put(store, {f"n{n}": f"Appendix {n}" for n in range(60)} | {"prices": "Appendix A\nprices of parts"})
    assert keys(store, "Appendix A")[0] == "prices"


@pytest.mark.parametrize("store", ["sqlite", "postgres"], indirect=True)
def test_frequent_words_still_count_in_a_large_store(store, request):
    put(store, {f"k{n}": f"invoice {'overdue' if n % 100 == 0 else 'paid'}" for n in range(10_500)})
    put(store, {"parcel": "overdue"})
    put(store, {"other": "an invoice"}, "drafts")
    if request.node.callspec.params["store"] == "postgres":
        with closing(raw_sql.connect(request.getfixturevalue("dsn"))) as connection:
            connection.execute("analyze")  # as autovacuum would
    assert {hit.title for hit in store.search_nouns("overdue invoices")} == {"invoice overdue"}
    assert keys(store, "overdue invoices", store="drafts") == ["other"]


def test_knowledge_comes_first_and_a_cause_is_one_hit(store):
    for n in range(55):
        fail(store, f"t{n}", {}, f"gateway timeout after {n + 100} ms")
    fail(store, "other", {}, "the timeout in the settings of the gateway is not a valid number at all")
    put(store, {"runbook": {"text": "Restart the proxy. " * 40 + "That ends a timeout at the gateway."}})
    put(store, {"gateway": {"name": "gateway"}}, APP_SIGNATURES)

    hits = store.search_nouns("gateway timeout")
    assert [hit.store for hit in hits] == ["notes", TOMBSTONES, TOMBSTONES, APP_SIGNATURES]
    assert [hit.score for hit in hits] == sorted((hit.score for hit in hits), reverse=True)
    assert keys(store, "gateway")[0] == "runbook"
    assert len(keys(store, "gateway timeout", store=TOMBSTONES, limit=100)) == 56


def test_a_version_matches_with_and_without_its_v(store):
    put(store, {"inv-2": "Invoice", "release": "We shipped v2.14.3", "inv-7": "Paid", "pin": "Needs 7.1.0"})
    assert keys(store, "2.14")[0] == keys(store, "v2.14")[0] == "release"
    assert keys(store, "v7.1")[0] == "pin"


def test_finishing_the_index_completes_a_large_batch(store):
    put(store, {f"k{n}": f"{'hay ' * 4_000}needle{n} {'hay ' * 4_000}" for n in range(70)})
    assert keys(store, "needle69") == []
    index.finish_backfill(store._transport.engine, ignore_progress)
    assert keys(store, "needle69") == ["k69"]
