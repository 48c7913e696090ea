"""Matching reflexes and similar dead tasks."""

from __future__ import annotations

from contextlib import closing
from typing import Any

from tessera.core.names import REFLEXES
from tessera.data.recall.models import DeadEnd, Recalled, ReflexMatch
from tests.support.harness import StoreHarness
from tests.support.raw_sql import open_sqlite
from tests.support.refusals import refused


def learn(
    harness: StoreHarness, key: str, trigger: Any, step: Any = "step", version: int | None = None
) -> None:
    """Store a reflex."""
    harness.store.put_record(REFLEXES, key, {"trigger": trigger, "step": step}, version)


def keys(harness: StoreHarness, query: str, **how: Any) -> list[tuple[str, bool]]:
    """Return the matching reflexes and whether each match is exact."""
    return [(match.key, match.exact) for match in harness.store.match_reflex(query, **how).matches]


def test_an_exact_match(harness: StoreHarness) -> None:
    """The trigger itself matches exactly, whatever its case, accents and spaces; the step is any JSON."""
    learn(harness, "rotate", "Rotate the signing keys", {"run": ["make", "rotate"]})
    expected = Recalled([ReflexMatch("rotate", {"run": ["make", "rotate"]}, 1.0, exact=True)], [])
    assert harness.store.match_reflex("Rotate the signing keys") == expected
    assert harness.store.match_reflex("  rotate THE  signing kéys ") == expected


def test_a_fuzzy_match(harness: StoreHarness) -> None:
    """Other words, another order and misspelt words match nearly, the most alike first."""
    learn(harness, "keys", "rotate the signing keys")
    learn(harness, "logs", "rotate the log files")
    learn(harness, "cake", "bake a chocolate cake")
    assert keys(harness, "rotate signing keys") == [("keys", False)]
    assert keys(harness, "rotaet teh sigming keyz") == [("keys", False)]
    assert keys(harness, "choclate") == [("cake", False)]
    assert keys(harness, "rotate", limit=1) == [("keys", False)]
    assert keys(harness, "something else") == []
    for match in harness.store.match_reflex("rotate keys").matches:
        assert 0.5 <= match.score < 1


def test_punctuation_and_order_barely_affect_the_score(harness: StoreHarness) -> None:
    """Punctuation and word order lower the score only slightly, in scripts with and without spaces."""
    learn(harness, "keys", "rotate the signing keys")
    learn(harness, "schluessel", "签名密钥轮换")
    for query, key in (
        ("ROTATE signing-keys", "keys"),
        ("keys/signing: rotate!", "keys"),
        ("轮换签名密钥", "schluessel"),
    ):
        (match,) = harness.store.match_reflex(query).matches
        assert match.key == key
        assert 0.85 < match.score < 1


def test_exact_match_ranks_first(harness: StoreHarness) -> None:
    """However many reflexes share its words, the exact one comes first."""
    writes = [
        {
            "store": REFLEXES,
            "key": f"r-{n}",
            "value": {"trigger": f"deploy service {n} to staging", "step": n},
        }
        for n in range(100)
    ]
    harness.store.put_records(writes)
    first = harness.store.match_reflex("deploy service 77 to staging", limit=3).matches
    assert [(first[0].key, first[0].step, first[0].exact), len(first)] == [("r-77", 77, True), 3]
    assert not any(match.exact for match in first[1:])


def test_only_the_latest_version_matches(harness: StoreHarness) -> None:
    """An updated reflex matches its new trigger, and a record that is no longer a reflex matches nothing."""
    learn(harness, "r", "old words")
    learn(harness, "r", "new things", "second", version=1)
    assert keys(harness, "old words") == []
    assert harness.store.match_reflex("new things").matches[0].step == "second"
    harness.store.put_record(REFLEXES, "r", "no reflex", 2)
    assert keys(harness, "new things") == []


def test_non_reflex_records_never_match(harness: StoreHarness) -> None:
    """A record of any form may be there; only one with a trigger and a step can match."""
    for n, value in enumerate(
        [
            None,
            1,
            "trigger",
            [],
            {},
            {"trigger": "trigger"},
            {"trigger": 1, "step": 1},
            {"trigger": "", "step": 1},
        ]
    ):
        harness.store.put_record(REFLEXES, f"r-{n}", value)
    assert keys(harness, "trigger") == []
    harness.store.put_record("elsewhere", "r", {"trigger": "trigger", "step": 1})
    assert keys(harness, "trigger") == []


def test_scripts_without_spaces(harness: StoreHarness) -> None:
    """A trigger in a script without spaces matches any run of its characters."""
    learn(harness, "tokyo", "東京の署名鍵を交換する")
    assert keys(harness, "東京の署名鍵を交換する") == [("tokyo", True)]
    assert keys(harness, "署名鍵を交換") == [("tokyo", False)]


def test_damage_on_disk(harness: StoreHarness) -> None:
    """Damaged records are skipped, and the others still match."""
    learn(harness, "a", "rotate keys")
    learn(harness, "b", "rotate keys")
    task_id = harness.dead(kind="rotate")
    harness.store.close()
    with closing(open_sqlite(harness.path)) as file:
        file.execute("update records set value = cast(x'ff7b' as text) where key in ('a', ?)", (task_id,))
    harness.reopened()
    assert keys(harness, "rotate keys") == [("b", True)]
    assert harness.store.match_reflex("rotate").warnings == []


def test_similar_dead_tasks_match(harness: StoreHarness) -> None:
    """A dead task matches a query that resembles its kind, error or brief."""
    harness.queue("once", max_attempts=1)
    task_id = harness.enqueue("once", kind="compile", brief={"target": "docs of the parser"})
    harness.fail(harness.claim("once"), "linker ran out of memory")
    for query, least in (("compile", 1.0), ("out of memory", 0.7), ("the docs of the parser", 0.7)):
        [warning] = harness.store.match_reflex(query).warnings
        assert (warning.task_id, warning.kind, warning.error) == (
            task_id,
            "compile",
            "linker ran out of memory",
        )
        assert least <= warning.score <= 1
    assert harness.store.match_reflex("water the plants") == Recalled([], [])
    assert harness.store.match_reflex("linkr ran owt of memroy").warnings[0].task_id == task_id


def test_dead_task_stops_matching_once_it_succeeds(harness: StoreHarness) -> None:
    """A dead task that was requeued warns until its work has succeeded, at the first or a later attempt."""
    harness.queue("once", max_attempts=1)
    first = harness.dead("once", kind="migrate.vault")
    second = harness.store.requeue(first)
    harness.fail(harness.claim("once"))
    assert {warning.task_id for warning in harness.store.match_reflex("migrate vault").warnings} == {
        first,
        second,
    }

    third = harness.store.requeue(second)
    lease = harness.claim("once")
    assert lease.task_id == third
    harness.store.submit(third, lease.fencing_token, "moved", "done")
    assert harness.store.match_reflex("migrate vault").warnings == []


def test_dead_task_without_an_error_matches_by_kind(harness: StoreHarness) -> None:
    """A dead task without a reported error still matches by its kind."""
    harness.queue("once", max_attempts=1)
    task_id = harness.leased("once", kind="transcode").task_id
    harness.world.pass_seconds(10)
    harness.store.reap()
    assert harness.store.match_reflex("transcode").warnings == [
        DeadEnd(task_id, "transcode", "lease lapsed", 1.0)
    ]


def test_a_brief_is_not_shown(harness: StoreHarness) -> None:
    """A dead task's brief is used for matching, but never appears in results."""
    harness.queue("once", max_attempts=1)
    harness.dead("once", kind="k", brief={"customer": "hunter2"})
    assert "hunter2" not in str(harness.store.match_reflex("hunter2"))
    assert harness.store.match_reflex("hunter2").warnings != []
    assert harness.store.search_nouns("hunter2") == []


def test_matching_needs_the_store_scope(harness: StoreHarness) -> None:
    """A key without the store scope is rejected, admin or not; a key with it succeeds."""
    learn(harness, "r", "words")
    for key in (harness.key(scopes=["admin"]), harness.key()):
        refused(harness, "forbidden", key.match_reflex, "words")
    assert harness.key(scopes=["store"]).match_reflex("words").matches[0].exact


def test_invalid_queries_are_rejected(harness: StoreHarness) -> None:
    """Invalid queries are rejected, and a query without words matches nothing."""
    learn(harness, "r", "words")
    refused(harness, "invalid_request", harness.store.match_reflex, "w" * 4_097)
    refused(harness, "invalid_request", harness.store.match_reflex, "w", limit=0)
    for nothing in ("", "  ", "?!", '"'):
        assert harness.store.match_reflex(nothing) == Recalled([], [])
