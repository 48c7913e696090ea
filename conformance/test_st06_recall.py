"""ST06: full-text search sees writes immediately and returns short results, and reflexes are matched."""

from __future__ import annotations

from typing import Any

import pytest

from conformance.audit import audit
from conformance.bench import Bench, code_of
from conformance.files import audit_files, bucket

LANGUAGES = [
    ("The payments service restarts", "Payments"),
    ("Сервер перезапускается ночью", "ночью"),
    ("الخادم يعمل في الليل", "الليل"),
    ("サーバーは夜間に再起動します", "再起動"),
    ("服务器在夜间重新启动", "重新启动"),
]


def refs(client: Any, query: str, **options: Any) -> list[str]:
    """Return the references of the search results, best match first."""
    return [item.ref for item in client.search_nouns(query, **options)]


def test_search_finds_the_latest_version(bench: Bench) -> None:
    """Search matches only the current version of records and objects, also after a restart."""
    store, key, client = bench.name("s"), bench.name("k"), bench.client
    bucket_name = bucket(bench)
    word, later = bench.name("early").replace("-", ""), bench.name("late").replace("-", "")
    client.put_record(store, key, {"title": "A record", "says": word})
    client.put_object(bucket_name, key, f"# A file\n\nsays {word}".encode(), content_type="text/markdown")
    assert sorted(refs(client, word)) == sorted([f"{store}/{key}", f"{bucket_name}/{key}"])
    assert refs(client, word, store=store) == [f"{store}/{key}"]
    assert refs(client, word, bucket=bucket_name) == [f"{bucket_name}/{key}"]
    client.put_record(store, key, {"title": "A record", "says": later}, 1)
    bench.backend.restart()
    assert refs(bench.client, word) == [f"{bucket_name}/{key}"]
    [found] = bench.client.search_nouns(later)
    assert (found.ref, found.title, found.version) == (f"{store}/{key}", "A record", 2)
    audit_files(bench, bucket_name)


@pytest.mark.parametrize(("text", "query"), LANGUAGES)
def test_search_works_in_any_script(bench: Bench, text: str, query: str) -> None:
    """Search matches words, or character sequences in scripts that do not separate words."""
    store = bench.name("s")
    bench.client.put_record(store, "k", {"text": text})
    bench.client.put_record(store, "other", {"text": "nothing of the kind"})
    assert refs(bench.client, query, store=store) == [f"{store}/k"]


def test_search_results_are_short(bench: Bench) -> None:
    """A result has at most 150 tokens, includes the matching passage and refers to the full document."""
    bucket_name, key, client = bucket(bench), bench.name("k"), bench.client
    text = "\n".join(f"line {n} of a long page" for n in range(500)) + "\nthe needle is down here\n"
    client.put_object(bucket_name, key, text.encode(), content_type="text/plain")
    [found] = client.search_nouns("needle", bucket=bucket_name)
    assert found.tokens == -(-len((found.title + found.summary).encode()) // 4) <= 150
    assert "the needle is down here" in found.summary
    assert 0 < found.score <= 1
    assert client.noun(found.ref).size == found.size == len(text)
    read, first = "", 0
    while first is not None:
        part = client.read_noun(found.ref, first, 3_000)
        read, first = read + part.text, part.next
    assert read == text
    audit_files(bench, bucket_name)


@pytest.mark.parametrize(
    "query", ["", '"', "a OR (b", "NEAR(x y)", "* ^ : { } - +", "\x00", "%_", "é\u0301東"]
)
def test_any_text_is_a_valid_query(bench: Bench, query: str) -> None:
    """No query text causes a syntax error."""
    assert isinstance(bench.client.search_nouns(query), list)
    assert isinstance(bench.client.match_reflex(query).matches, list)


def test_reflexes_and_dead_task_warnings(bench: Bench) -> None:
    """A trigger matches exactly or approximately, and a dead task produces a warning for its kind."""
    key, client = bench.name("k"), bench.client
    trigger = f"rotate the keys of {key}"
    client.put_record("tessera.reflexes", key, {"trigger": trigger, "step": {"run": "rotate"}})
    best = client.match_reflex(trigger.upper()).matches[0]
    assert (best.key, best.step, best.exact, best.score) == (key, {"run": "rotate"}, True, 1)
    near = client.match_reflex(f"rotate keys of {key}").matches[0]
    assert (near.key, near.exact) == (key, False)
    assert 0 < near.score < 1
    queue, kind = bench.queue(max_attempts=1), bench.name("kind")
    task_id = bench.enqueue(queue, kind=kind)
    lease = bench.claim(queue)
    client.submit(task_id, lease.fencing_token, None, bench.name("i"), ok=False, error="no room")
    warning = client.match_reflex(kind).warnings[0]
    assert (warning.task_id, warning.kind, warning.error) == (task_id, kind, "no room")
    audit(bench)


def test_validation_and_permissions(bench: Bench) -> None:
    """Invalid queries, limits and references are rejected, and every operation needs the `store` scope."""
    client = bench.client
    assert code_of(lambda: client.search_nouns("x" * 4_097)) == "invalid_request"
    assert code_of(lambda: client.search_nouns("x", limit=0)) == "invalid_request"
    assert code_of(lambda: client.noun("no-such/noun")) == "not_found"
    assert code_of(lambda: client.noun("noun")) == "invalid_request"
    unauthorized = bench.backend.keyed(effect_classes=["read"])
    for operation in (
        lambda: unauthorized.search_nouns("x"),
        lambda: unauthorized.match_reflex("x"),
        lambda: unauthorized.noun("nouns/x"),
        lambda: unauthorized.read_noun("nouns/x"),
    ):
        assert code_of(operation) == "forbidden"


def test_one_search_finds_results_and_records(bench: Bench) -> None:
    """A result is found by its task's input and shows its output, beside a record with the same word."""
    queue = bench.queue()
    store = bench.name("s")
    word = bench.name("both").replace("-", "")
    task_id = bench.enqueue(queue, brief={"about": word})
    bench.ok(bench.claim(queue), "the solution")
    bench.client.put_record(store, "k", {"about": word})
    hits = {hit.ref: hit for hit in bench.client.search(word).hits}
    assert (hits[task_id].kind, hits[f"{store}/k"].kind) == ("result", "record")
    assert "the solution" in hits[task_id].summary
    audit(bench)
