"""Measure how well search ranks and how well dead ends warn, beside bm25s and FTS5.

    python -m benchmarks.recall_quality DIRECTORY

This needs the `bench` extra, and PostgreSQL's programs for a temporary server. Each `*.json.gz` file in
DIRECTORY is an object with a `source`, a `licence` and one of two values of `kind`:

- `search`: `documents` maps keys to texts. Each of the `queries` has a `text`, the `relevant` keys and
  optionally an `answer`. `language` is a two-letter code. Default: `en`.
- `dead ends`: `dead` maps ids to tasks, which have a `title` and a `prompt`. `duplicates`, `same_project` and
  `other_project` list further tasks. A duplicate names its dead task in `of`.
"""

from __future__ import annotations

import argparse
import gzip
import json
import math
import re
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager, suppress
from difflib import SequenceMatcher
from pathlib import Path
from statistics import mean
from typing import Any

import apsw

import tessera
from tessera.api import briefing
from tessera.core.limits import QUERY_CHARS_MAX, WRITES_PER_BATCH_MAX
from tessera.testing.postgres import Server, database

CLEAR_RATIO_MIN = 0.7
DataSet = dict[str, Any]
Hits = dict[str, str]  # the summaries by key, best first


@contextmanager
def new_stores(server: Server) -> Iterator[dict[str, tessera.Tessera]]:
    """Open an empty store on each engine."""
    with (
        tempfile.TemporaryDirectory() as directory,
        database(server.dsn) as dsn,
        tessera.open(f"{directory}/store.db") as sqlite,
        tessera.open(dsn) as postgres,
    ):
        yield {"SQLite": sqlite, "PostgreSQL": postgres}


def by_tessera(data: DataSet, store: tessera.Tessera) -> Iterator[Hits]:
    """Search with Tessera."""
    writes = [
        {"store": "notes", "key": key, "value": {"text": text}} for key, text in data["documents"].items()
    ]
    for first in range(0, len(writes), WRITES_PER_BATCH_MAX):
        store.put_records(writes[first : first + WRITES_PER_BATCH_MAX])
    for query in data["queries"]:
        yield {hit.ref.partition("/")[2]: hit.summary for hit in store.search_nouns(query["text"])}


def by_fts5(data: DataSet) -> Iterator[Hits]:
    """Search with FTS5's Porter stemmer and snippets."""
    select = "select key, snippet(notes, 1, '', '', '', 64) from notes(?) order by rank limit 10"
    with closing(apsw.Connection(":memory:")) as connection:
        connection.execute("create virtual table notes using fts5 (key unindexed, text, tokenize = porter)")
        connection.executemany("insert into notes values (?, ?)", data["documents"].items())
        for query in data["queries"]:
            words = sorted(set(re.findall(r"[^\W_]+", query["text"].lower())))
            yield dict(connection.execute(select, [" OR ".join(f'"{word}"' for word in words)]))


def by_bm25s(data: DataSet) -> Iterator[Hits]:
    """Search with bm25s, using the language's stemmer and stop words if they exist."""
    import bm25s
    import Stemmer

    language = data.get("language", "en")
    options: dict[str, Any] = {"stopwords": None, "show_progress": False}
    with suppress(KeyError):
        options["stemmer"] = Stemmer.Stemmer(language)
    with suppress(ValueError):
        options["stopwords"] = bm25s.tokenization.Tokenizer(stopwords=language).stopwords
    keys = list(data["documents"])
    index = bm25s.BM25()
    index.index(bm25s.tokenize(list(data["documents"].values()), **options), show_progress=False)
    queries = bm25s.tokenize([query["text"] for query in data["queries"]], **options)
    for numbers in index.retrieve(queries, k=min(10, len(keys)), show_progress=False).documents:
        yield {keys[number]: "" for number in numbers}


def ndcg(query: DataSet, hits: Hits) -> float:
    """Return the normalized discounted cumulative gain of ten hits, with binary relevance."""

    def gain(places: Iterable[int]) -> float:
        return sum(1 / math.log2(place + 2) for place in places)

    relevant = set(query["relevant"])
    return gain(place for place, key in enumerate(hits) if key in relevant) / gain(
        range(min(10, len(relevant)))
    )


def report_search(data: DataSet, stores: dict[str, tessera.Tessera]) -> dict[str, float]:
    """Print each system's quality, and return its nDCG@10."""
    systems = {name: by_tessera(data, store) for name, store in stores.items()}
    gains = {}
    for name, results in (systems | {"bm25s": by_bm25s(data), "FTS5": by_fts5(data)}).items():
        pairs = list(zip(data["queries"], results, strict=True))
        gains[name] = mean(ndcg(query, hits) for query, hits in pairs)
        shown = [
            query["answer"] in summary
            for query, hits in pairs
            if "answer" in query and (summary := hits.get(query["relevant"][0]))
        ]
        answers = f"   answer in summary {mean(shown):.0%} (goal in English: 90%)" if shown else ""
        print(f"  {name:11} nDCG@10 {gains[name]:.3f}{answers}", flush=True)
    return gains


def is_clear(duplicate: DataSet, original: DataSet) -> bool:
    """Return True if two titles have most of their characters in common, in the same order."""
    titles = (task["title"].lower() for task in (duplicate, original))
    return SequenceMatcher(None, *titles).ratio() >= CLEAR_RATIO_MIN


def report_dead_ends(data: DataSet, name: str, store: tessera.Tessera) -> None:
    """Fail the set's tasks, and print which of its other tasks get a warning."""
    store.define_queue("work", max_attempts=1)
    for number, (task_id, brief) in enumerate(data["dead"].items()):
        store.enqueue(queue="work", kind="code", brief=brief, task_id=task_id)
        for lease in store.claim_batch("work", "worker", 1):
            # A claim shows one dead end per error, so the errors differ.
            store.submit(task_id, lease.fencing_token, None, task_id, ok=False, error=f"exit {number}")

    def matched(task: DataSet) -> list[str]:
        query = f"{task['title']}\n{task['prompt']}"[:QUERY_CHARS_MAX]
        return [warning.task_id for warning in store.match_reflex(query, limit=3).warnings]

    def claimed(task: DataSet) -> list[str]:
        entries = briefing.similar_lessons(store, "work", task["title"], task["prompt"], known=())
        return [entry["ref"].partition("/")[2] for entry in entries]

    clear = [task for task in data["duplicates"] if is_clear(task, data["dead"][task["of"]])]
    for source, warnings, goal in (("match_reflex", matched, ""), ("claim", claimed, " (goal: 10%)")):
        found = [task for task in data["duplicates"] if task["of"] in warnings(task)]
        same = mean(bool(warnings(task)) for task in data["same_project"])
        other = mean(bool(warnings(task)) for task in data["other_project"])
        print(
            f"  {name:11} {source:12} duplicates {len(found)} of {len(data['duplicates'])},"
            f" clear ones {sum(task in found for task in clear)} of {len(clear)}"
            f"   warned: same project {same:.0%}{goal}, another project {other:.0%} (goal: 3%)",
            flush=True,
        )


def main() -> None:
    """Measure every set, and compare the systems."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("directory", type=Path)
    paths = sorted(parser.parse_args().directory.glob("*.json.gz"))
    if not paths:
        parser.error("the directory has no *.json.gz files")
    gains = []
    with Server() as server:
        for path in paths:
            data = json.loads(gzip.decompress(path.read_bytes()))
            print(f"{path.name}: {data.get('source')} ({data.get('licence')})", flush=True)
            with new_stores(server) as stores:
                if data["kind"] == "search":
                    gains.append(report_search(data, stores))
                else:
                    for name, store in stores.items():
                        report_dead_ends(data, name, store)
    if gains:
        leads = [each["SQLite"] - each["bm25s"] for each in gains]
        gap = max(abs(each["PostgreSQL"] - each["SQLite"]) for each in gains)
        print(
            f"Against bm25s: mean {mean(leads):+.3f} (goal: above 0), worst {min(leads):+.3f} (goal: -0.01)"
        )
        print(f"PostgreSQL against SQLite: within {gap:.3f} (goal: 0.02)")


if __name__ == "__main__":
    main()
