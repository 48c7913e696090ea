"""Measure search latency, and the cost that indexing adds to a write.

    python -m benchmarks.recall [RECORDS]

Every record is also a reflex, so both searches cover all records. Each query is a common, medium or rare word
(in 1 of 2, 100 or 10,000 records). Searches are interleaved with a bare FTS5 top-ten match on the same file
and compared by p95. Durable single-record puts are interleaved with unindexed puts and compared by median.
"""

from __future__ import annotations

import itertools
import random
import sys
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from statistics import median, quantiles
from typing import Any

import apsw

import tessera
from tessera.core.limits import WRITES_PER_BATCH_MAX
from tessera.core.names import REFLEXES
from tessera.features.data.recall import index

RECORDS = 100_000
ROUNDS = 400
PUTS = 400
WORDS = 20_000
CLASSES = {"common": 2, "medium": 100, "rare": 10_000}  # the word occurs in 1 of n records
TABLES = {"search_nouns": "nouns_words", "match_reflex": "reflexes_words"}


def create_store(path: Path, records: int) -> tessera.Tessera:
    """Create a store with `records` records of about 300 bytes that contain the query words."""
    store = tessera.open(str(path))
    rng = random.Random(1)
    words = ["".join(rng.choices("abcdefghijklmnopqrstuvwxyz", k=rng.randint(3, 9))) for _ in range(WORDS)]
    weights = [1 / (place + 10) for place in range(WORDS)]
    for first in range(0, records, WRITES_PER_BATCH_MAX):
        numbers = range(first, min(first + WRITES_PER_BATCH_MAX, records))
        store.put_records([_reflex(number, rng.choices(words, weights, k=40)) for number in numbers])
    return store


def _reflex(number: int, words: list[str]) -> dict[str, Any]:
    named = [f"{name}word" for name, every in CLASSES.items() if number % every == 0]
    trigger = " ".join([*words[:6], *named])
    value = {"trigger": trigger, "step": {"run": " ".join(words[6:])}}
    return {"store": REFLEXES, "key": f"reflex-{number}", "value": value}


def timed(call: Callable[[], Any]) -> float:
    """Return the duration of one call in microseconds."""
    begun = time.perf_counter()
    call()
    return (time.perf_counter() - begun) * 1e6


def p95(times: list[float]) -> float:
    """Return the 95th percentile."""
    return quantiles(times, n=20)[-1]


def measure_searches(store: tessera.Tessera, path: Path) -> None:
    """Compare searches with bare FTS5 matches."""
    bare = apsw.Connection(str(path), flags=apsw.SQLITE_OPEN_READONLY)
    bare.execute("pragma cache_size = -4096")
    for operation, table in TABLES.items():
        statement = f"select rowid, rank from {table} where {table} match ? order by rank limit 10"
        for name in CLASSES:
            search = partial(getattr(store, operation), f"{name}word")
            bare_query = (statement, (f'"{name}word"',))
            tessera_times = []
            bare_times = []
            for _ in range(ROUNDS if name != "common" else ROUNDS // 16):
                bare_times.append(timed(lambda bare_query=bare_query: bare.execute(*bare_query).fetchall()))
                tessera_times.append(timed(search))
            bare_summary = f"bare p50 {median(bare_times):9,.0f} us, p95 {p95(bare_times):9,.0f} us"
            tessera_summary = (
                f"Tessera p50 {median(tessera_times):9,.0f} us, p95 {p95(tessera_times):9,.0f} us"
            )
            print(
                f"{operation:13} {name:9} {bare_summary}   {tessera_summary}"
                f"   {p95(tessera_times) / p95(bare_times):5.2f} x"
            )
    for query in ("comonword", "raerword rotate", "a trigger that nothing is like at all"):
        times = [timed(partial(store.match_reflex, query)) for _ in range(20)]
        print(f"match_reflex {query!r}: p50 {median(times):,.0f} us")


def measure_writes(store: tessera.Tessera) -> None:
    """Compare puts with and without indexing."""
    keep = index.index_record
    numbers = itertools.count()
    times: dict[bool, list[float]] = {True: [], False: []}
    text = " ".join(f"word{place * 7919 % 5_003}" for place in range(40))
    for place in range(2 * PUTS):
        indexed = place % 2 == 0
        index.index_record = keep if indexed else lambda tx, row, brief="", together=1: None
        times[indexed].append(
            timed(
                lambda: store.put_record("notes", f"note-{next(numbers)}", {"title": "A note", "text": text})
            )
        )
    index.index_record = keep
    with_index = median(times[True])
    without = median(times[False])
    print(
        f"put_record: with the index {with_index:,.0f} us, without {without:,.0f} us"
        f"   {with_index / without:.2f} x"
    )


def main() -> None:
    """Fill a store once, then measure."""
    records = int(sys.argv[1]) if len(sys.argv) > 1 else RECORDS
    with tempfile.TemporaryDirectory(prefix="recall-", dir=".") as directory:
        path = Path(directory) / "store.db"
        begun = time.perf_counter()
        with create_store(path, records) as store:
            print(f"{records:,} records written in {time.perf_counter() - begun:.0f} s")
            measure_searches(store, path)
            measure_writes(store)


if __name__ == "__main__":
    main()
