"""Helpers for storing and finding texts."""

from tessera.core.limits import WRITES_PER_BATCH_MAX

FRAME = '  File "/srv/shop/{0}.py", line 41, in {0}\n    return handle(request)\n'
TRACEBACK = "Traceback (most recent call last):\n" + "".join(map(FRAME.format, ["views", "orders", "tax"]))


def put(store, texts, name="notes"):
    writes = [{"store": name, "key": key, "value": value} for key, value in texts.items()]
    for first in range(0, len(writes), WRITES_PER_BATCH_MAX):
        store.put_records(writes[first : first + WRITES_PER_BATCH_MAX])


def keys(store, query, /, **options):
    return [hit.ref.partition("/")[2] for hit in store.search_nouns(query, **options)]


def fail(store, task_id, brief, error="it broke", queue="once", kind="code", **fields):
    store.define_queue(queue, max_attempts=1)
    store.enqueue(queue=queue, kind=kind, brief=brief, task_id=task_id, **fields)
    store.submit(task_id, store.claim(queue, "w").fencing_token, None, task_id, ok=False, error=error)


def warned(store, query):
    return [warning.task_id for warning in store.match_reflex(query).warnings]
