"""Measure search latency on SQLite and PostgreSQL, and the cost that indexing adds to a write.

    python -m benchmarks.recall [NUMBER] [records|results]

The records are random sequences of the manual's words, so words have natural frequencies and endings. Each
also has a ticket number, and one in ten is a reflex. The questions are sentences of the manual. Each search
alternates with the bare index's top ten for any of the same words, and the total times are compared.
Durable single-record puts alternate with unindexed puts, and are compared by median.

Another store gets as many results of the same words. Its first `search` indexes them, which is compared with
the time to submit them. Later searches are compared with the bare index.
"""

from __future__ import annotations

import random
import re
import sys
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from statistics import mean, median
from typing import Any
from unittest import mock

import apsw
import psycopg

import tessera
from tessera.core.limits import WRITES_PER_BATCH_MAX
from tessera.core.names import REFLEXES
from tessera.data.recall import index, terms
from tessera.testing.postgres import Server, database

NUMBER = 100_000
TASKS_PER_BATCH = 100
QUERIES = 40
PUTS = 400
GUIDES = " ".join(page.read_text() for page in sorted(Path(__file__).parents[1].glob("docs/guides/*.md")))
WORDS = re.findall(r"[A-Za-z]+", GUIDES)
SENTENCES = random.Random(2).sample(re.findall(r"[A-Z][a-z]*(?: [a-z]+){7,15}(?=\.)", GUIDES), QUERIES)
BareSearch = Callable[[list[str]], object]


def fill(store: tessera.Tessera, records: int) -> None:
    """Write records of about 300 bytes."""
    rng = random.Random(1)
    for first in range(0, records, WRITES_PER_BATCH_MAX):
        numbers = range(first, min(first + WRITES_PER_BATCH_MAX, records))
        store.put_records([_record(number, rng.choices(WORDS, k=46)) for number in numbers])


def _record(number: int, words: list[str]) -> dict[str, Any]:
    value = {"trigger": " ".join(words[:6]), "step": " ".join(words[6:]), "ticket": f"t{number // 10}"}
    return {"store": "notes" if number % 10 else REFLEXES, "key": f"k{number}", "value": value}


def timed(call: Callable[..., Any], *arguments: Any) -> float:
    """Return the duration of one call in milliseconds."""
    begun = time.perf_counter()
    call(*arguments)
    return (time.perf_counter() - begun) * 1e3


def bare_sqlite(connection: apsw.Connection, table: str, words: list[str]) -> object:
    """Return FTS5's top ten."""
    query = " OR ".join(f'"{word}"' for word in words)
    return connection.execute(f"select rowid from {table}(?) order by rank limit 10", [query]).fetchall()


def bare_postgres(connection: psycopg.Connection[Any], table: str, words: list[str]) -> object:
    """Return the top ten by `ts_rank`."""
    select = f"select ctid from {table} where words @@ %(q)s::tsquery"
    select += " order by ts_rank(words, %(q)s::tsquery) desc limit 10"
    return connection.execute(select, {"q": " | ".join(words)}).fetchall()


def measure_searches(search: Callable[[str], object], bare: BareSearch) -> None:
    """Compare searches with the bare index."""
    questions = [sentence.lower().split() for sentence in SENTENCES]
    classes = {
        "a whole question": questions,
        "its keywords": [sorted(terms.without_stop_words(set(words))) for words in questions],
        "a rare word": [[f"t{number}"] for number in range(QUERIES)],
    }
    for name, queries in classes.items():
        times = [(timed(search, " ".join(words)), timed(bare, words)) for words in queries]
        ours, theirs = map(mean, zip(*times, strict=True))
        print(f"  {name:17} {ours:7.1f} ms, bare {theirs:7.1f} ms   {ours / theirs:5.2f} x", flush=True)


def _skip_indexing(*_: object, **__: object) -> None:
    pass


def measure_writes(store: tessera.Tessera) -> None:
    """Compare puts with and without indexing."""
    rng = random.Random(3)
    indexed = []
    plain = []
    for number in range(PUTS):
        value = {"title": "A note", "text": " ".join(rng.choices(WORDS, k=40))}
        indexed.append(timed(store.put_record, "notes", f"indexed-{number}", value))
        with mock.patch.object(index, "index_record", _skip_indexing):
            plain.append(timed(store.put_record, "notes", f"plain-{number}", value))
    print(f"  {'put_record':17} {median(indexed):7.2f} ms, {median(indexed) / median(plain):.2f} x unindexed")


def measure_records(
    store: tessera.Tessera, number: int, bare: Callable[..., object], analyze: Callable[[], object]
) -> None:
    """Fill a store with records, and measure their searches and writes."""
    fill(store, number)
    analyze()
    measure_searches(store.search_nouns, partial(bare, "nouns_words"))
    matching = mean(timed(store.match_reflex, sentence) for sentence in SENTENCES)
    print(f"  {'match_reflex':17} {matching:7.1f} ms")
    measure_writes(store)


def submit_results(store: tessera.Tessera, number: int) -> None:
    """Enqueue, claim and submit tasks whose input and output have about 300 bytes together."""
    store.define_queue("q")
    rng = random.Random(1)
    for first in range(0, number, TASKS_PER_BATCH):
        numbers = range(first, min(first + TASKS_PER_BATCH, number))
        briefs = [{"do": " ".join(rng.choices(WORDS, k=6)), "ticket": f"t{each // 10}"} for each in numbers]
        store.enqueue_batch([{"queue": "q", "kind": "k", "brief": brief} for brief in briefs])
        store.submit_batch(
            [
                {
                    "task_id": lease.task_id,
                    "fencing_token": lease.fencing_token,
                    "idempotency_key": lease.task_id,
                    "output": " ".join(rng.choices(WORDS, k=40)),
                }
                for lease in store.claim_batch("q", "w", len(briefs))
            ]
        )


def measure_results(
    store: tessera.Tessera, number: int, bare: Callable[..., object], analyze: Callable[[], object]
) -> None:
    """Fill a store with results, and measure their indexing and searches."""
    submitting = timed(submit_results, store, number)
    indexing = timed(store.search, "t0")
    print(f"  {'the first search':17} {indexing:7.0f} ms, {indexing / submitting:.2f} x running the tasks")
    assert len(store.search("t0", limit=20).hits) == 10, "the oldest results must be found"
    analyze()
    measure_searches(store.search, partial(bare, "search_words"))


def main() -> None:
    """Fill stores on each engine, then measure."""
    number = int(sys.argv[1]) if len(sys.argv) > 1 else NUMBER
    scenes = {"records": measure_records, "results": measure_results}
    for name in sys.argv[2:] or scenes:
        print(f"SQLite, {number:,} {name}", flush=True)
        with (
            tempfile.TemporaryDirectory(prefix="recall-", dir=".") as directory,
            tessera.open(f"{directory}/store.db") as store,
        ):
            file = apsw.Connection(f"{directory}/store.db", flags=apsw.SQLITE_OPEN_READONLY)
            scenes[name](store, number, partial(bare_sqlite, file), lambda: None)
        print(f"PostgreSQL, {number:,} {name}", flush=True)
        with (
            Server() as server,
            database(server.dsn) as dsn,
            tessera.open(dsn) as store,
            psycopg.connect(dsn, autocommit=True, prepare_threshold=None) as connection,
        ):
            scenes[name](
                store, number, partial(bare_postgres, connection), partial(connection.execute, "analyze")
            )


if __name__ == "__main__":
    main()
