"""A store in which every kind of hit mentions thumbnails, and queries of its search index."""

from tessera.search import indexing
from tessera.storage.operations import run_steps

MANY = indexing.UNINDEXED_ITEMS_MAX + 1  # so that a search indexes them
FILLER = "The größe of each batch was checked and found in order.\n" * 1_500
# The text that reading each kind of hit must show.
ANSWERS = {
    "result": "libvips",
    "record": "Ask Dana",
    "file": "worker pool",
    "reflex": "make previews",
    "dead_end": "out of memory",
    "note": "on Fridays",
    "feed_item": "version 12",
}


def finish(store, task_id, brief, output=None, *, error=None, queue="q", kind="k", **fields):
    store.enqueue(queue=queue, kind=kind, brief=brief, task_id=task_id, **fields)
    end_next(store, output, error=error, queue=queue)


def end_next(store, output=None, *, error=None, queue="q"):
    lease = store.claim(queue, "w")
    store.submit(lease.task_id, lease.fencing_token, output, lease.task_id, ok=error is None, error=error)


def refs(store, query, **options):
    return [hit.ref for hit in store.search(query, **options).hits]


def unindexed(store):
    return store._transport.engine.read(lambda tx, _: tx.one("count_unindexed_items").value)


def indexed(store, word):
    """Count the entries with a word, whether or not their items exist."""
    terms = f'[{{"fts5": "{word}", "tsquery": "{word}"}}]'
    scope = dict(is_whole=1, queues="[]", feeds=1, private=1)
    return store._transport.engine.read(lambda tx, _: tx.all("find_item_counts", terms=terms, **scope))[
        1
    ].value


def index(store):
    run_steps(indexing.catch_up(), store._transport.engine, None)


def fill(store, queue="q"):
    store.define_queue(queue, max_attempts=1)
    log = f"{FILLER}Thumbnails are now scaled with libvips."
    finish(store, "solved", {"do": "Speed up the gallery"}, {"log": log}, queue=queue)
    finish(store, "failed", {"do": "Resize photos"}, error="thumbnail job ran out of memory", queue=queue)
    store.put_record("nouns", "guide", {"title": "Thumbnail owner", "text": "Ask Dana"})
    store.put_object("nouns", "guide", f"{FILLER}Thumbnails have their own worker pool.".encode())
    store.put_record("tessera.reflexes", "previews", {"trigger": "thumbnails", "step": "make previews"})
    store.note("Unrelated", queue=queue)
    store.note("Never purge thumbnails on Fridays", queue=queue)
    for text in ("Unrelated", "Thumbnail service is at version 12", "Unrelated"):
        store.publish_feed("deploys", {"text": text})
