"""A key reads only the dead ends of its queues, on every engine."""

from collections.abc import Iterator
from contextlib import ExitStack

import pytest

import tessera
from tessera.core.errors import NotFound
from tessera.core.names import TOMBSTONES
from tessera.data.recall import reflexes, relevance
from tessera.testing.postgres import database
from tests.support.old_retention import leaving_dead_ends
from tests.system.cloudflare.databases import Databases

FAILURES = {
    "a": ("other", "invoice rejected"),
    "a1": ("alpha", "invoice rejected again \x00"),
    "b": ("other", 'invoice rejected "queue":"alpha"'),
    "c": ("beta", "invoice rejected twice"),
    "d": ("alpha", "accounting"),
    "e": ("other", "acounting"),
}


@pytest.fixture(
    scope="module",
    params=["sqlite", *(pytest.param(name, marks=pytest.mark.external) for name in ("postgres", "d1"))],
)
def owner(request, tmp_path_factory) -> Iterator[tessera.Tessera]:
    """A store with dead ends in three queues. An earlier release has removed the tasks of `beta`."""
    with ExitStack() as stack:
        if request.param == "postgres":
            url = stack.enter_context(database(request.getfixturevalue("postgres")))
        elif request.param == "d1":
            url = stack.enter_context(Databases()).urls[0]
        else:
            url = str(tmp_path_factory.mktemp("dead-ends") / "store.db")
        store = stack.enter_context(tessera.open(url))
        for task_id, (queue, error) in FAILURES.items():
            store.define_queue(queue, max_attempts=1)
            store.enqueue(queue=queue, kind="k", brief={}, task_id=task_id)
            lease = store.claim(queue, "w")
            store.submit(task_id, lease.fencing_token, None, task_id, ok=False, error=error)
        store.put_record("notes", "a", {"queue": "other", "text": "shared"})
        store.set_retention("tasks", "beta", 0)
        with leaving_dead_ends():
            assert store.remove_expired()
        yield store


@pytest.fixture(scope="module")
def limited(owner) -> tessera.Tessera:
    return owner.as_key(owner.issue_key(queues=["alpha", "beta"], scopes=["store"]).key)


@pytest.mark.parametrize("operation", ["get_record", "record_history", "noun", "read_noun"])
def test_another_queues_dead_end_looks_missing(limited, operation):
    def read(key):
        reference = [f"{TOMBSTONES}/{key}"] if "noun" in operation else [TOMBSTONES, key]
        return getattr(limited, operation)(*reference)

    assert read("c")
    errors = set()
    for key in ("a", "b", "missing"):
        with pytest.raises(NotFound) as caught:
            read(key)
        errors.add(str(caught.value))
    assert len(errors) == 1


def test_pages_are_full_and_their_cursors_name_no_other_task(limited):
    first = limited.list_records(TOMBSTONES, limit=2)
    assert ([record.key for record in first.records], first.next) == (["a1", "c"], "c")
    last = limited.list_records(TOMBSTONES, limit=1, after=first.next)
    assert ([record.key for record in last.records], last.next) == (["d"], None)
    assert limited.list_records(TOMBSTONES, prefix="b").records == []


def test_better_matches_in_other_queues_take_no_places(limited, monkeypatch):
    monkeypatch.setattr(reflexes, "CANDIDATES_MIN", 2)
    monkeypatch.setattr(relevance, "SPARE_CANDIDATES", 0)
    found = limited.search_nouns("invoice rejected", limit=2)
    assert {noun.ref for noun in found} == {f"{TOMBSTONES}/a1", f"{TOMBSTONES}/c"}
    for query in ("invoice rejected", "invoise rejectd"):
        assert {warning.task_id for warning in limited.match_reflex(query, limit=2).warnings} == {"a1", "c"}


def test_another_queues_words_do_not_affect_a_search(limited):
    assert [warning.task_id for warning in limited.match_reflex("acounting").warnings] == ["d"]


def test_other_records_and_other_keys_are_not_filtered(owner, limited):
    assert [noun.ref for noun in limited.search_nouns("shared")] == ["notes/a"]
    assert limited.get_record("notes", "a")
    unlimited = owner.as_key(owner.issue_key(scopes=["store"]).key)
    assert [record.key for record in unlimited.list_records(TOMBSTONES).records] == list(FAILURES)
