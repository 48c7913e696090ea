"""Measure search latency on SQLite and PostgreSQL, and the cost that indexing adds to a write.

    python -m benchmarks.recall [RECORDS]

The records are random sequences of the manual's words, so words have natural frequencies and endings. Each
also has a ticket number, and one in ten is a reflex. The questions are sentences of the manual. Each search
alternates with the bare index's top ten for any of the same words, and the total times are compared.
Durable single-record puts alternate with unindexed puts, and are compared by median.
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
from tessera.features.data.recall import index, languages
from tessera.testing_postgres import Server, database

RECORDS = 100_000
QUERIES = 40
PUTS = 400
GUIDES = " ".join(page.read_text() for page in sorted(Path(__file__).parents[1].glob("docs/guides/*.md")))
WORDS = re.findall(r"[A-Za-z]+", GUIDES)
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


def bare_sqlite(connection: apsw.Connection, words: list[str]) -> object:
    """Return FTS5's top ten."""
    query = " OR ".join(f'"{word}"' for word in words)
    return connection.execute("select rowid from nouns_words(?) order by rank limit 10", [query]).fetchall()


def bare_postgres(connection: psycopg.Connection[Any], words: list[str]) -> object:
    """Return the top ten by `ts_rank`."""
    select = "select noun from nouns_words where words @@ %(q)s::tsquery"
    select += " order by ts_rank(words, %(q)s::tsquery) desc limit 10"
    return connection.execute(select, {"q": " | ".join(words)}).fetchall()


def measure_searches(store: tessera.Tessera, bare: BareSearch) -> None:
    """Compare searches with the bare index."""
    sentences = random.Random(2).sample(re.findall(r"[A-Z][a-z]*(?: [a-z]+){7,15}(?=\.)", GUIDES), QUERIES)
    questions = [sentence.lower().split() for sentence in sentences]
    classes = {
        "a whole question": questions,
        "its keywords": [sorted(languages.without_stop_words(set(words))) for words in questions],
        "a rare word": [[f"t{number}"] for number in range(QUERIES)],
    }
    for name, queries in classes.items():
        times = [(timed(store.search_nouns, " ".join(words)), timed(bare, words)) for words in queries]
        ours, theirs = map(mean, zip(*times, strict=True))
        print(f"  {name:17} {ours:7.1f} ms, bare {theirs:7.1f} ms   {ours / theirs:5.2f} x", flush=True)
    matching = mean(timed(store.match_reflex, sentence) for sentence in sentences)
    print(f"  {'match_reflex':17} {matching:7.1f} ms")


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


def main() -> None:
    """Fill a store on each engine, then measure."""
    records = int(sys.argv[1]) if len(sys.argv) > 1 else RECORDS
    print(f"SQLite, {records:,} records", flush=True)
    with (
        tempfile.TemporaryDirectory(prefix="recall-", dir=".") as directory,
        tessera.open(f"{directory}/store.db") as store,
    ):
        fill(store, records)
        file = apsw.Connection(f"{directory}/store.db", flags=apsw.SQLITE_OPEN_READONLY)
        measure_searches(store, partial(bare_sqlite, file))
        measure_writes(store)
    print(f"PostgreSQL, {records:,} records", flush=True)
    with (
        Server() as server,
        database(server.dsn) as dsn,
        tessera.open(dsn) as store,
        psycopg.connect(dsn, autocommit=True, prepare_threshold=None) as connection,
    ):
        fill(store, records)
        connection.execute("analyze")
        measure_searches(store, partial(bare_postgres, connection))
        measure_writes(store)


if __name__ == "__main__":
    main()
