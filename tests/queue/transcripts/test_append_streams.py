"""Appends to a stream are fenced and idempotent, and a reader needs access to the task's queue."""

from tests.support.refusals import refused
from tests.support.streams import events_of, shown


def test_a_stale_writer_adds_nothing_and_a_repeat_adds_nothing(harness, lease):
    part = {"step": "s", "name": "say", "chunks": '["a"]'}
    append = {"task_id": "t", "fencing_token": 1, "key": "k", "parts": [part]}

    assert [harness.store.append_streams([append]).stored for _ in range(2)] == [1, 0]
    harness.store.release("t", 1)
    refused(harness, "stale_lease", harness.store.append_streams, [append | {"key": "other"}])
    assert shown(events_of(harness.store, "t")) == "a"


def test_rejections(harness, lease):
    store = harness.store
    outsider = harness.key(queues=["other"])
    append = {"task_id": "t", "fencing_token": 1, "key": "k", "parts": []}
    refused(harness, "not_found", store.append_streams, [append, append | {"task_id": "none"}])
    refused(harness, "forbidden", outsider.append_streams, [append])
    refused(harness, "scope_denied", harness.key().append_streams, [append])
    no_array = append | {"parts": [{"step": "s", "name": "say", "chunks": "{}"}]}
    for appends in ([append, append], [no_array]):
        refused(harness, "invalid_request", store.append_streams, appends)

    own = harness.enqueue(harness.queue("other"))
    refused(harness, "not_found", store.stream, "none")
    refused(harness, "forbidden", outsider.stream, "t")
    for cursor in ("x", store.stream("t").cursor):  # the cursor of another task does not lead to its stream
        refused(harness, "invalid_request", outsider.stream, own, cursor)
    refused(harness, "not_found", store.streams, [{"task_id": "none"}])
    refused(harness, "forbidden", outsider.streams, [{"task_id": own}, {"task_id": "t"}])
    refused(harness, "invalid_request", store.streams, [])


def test_a_reader_gets_only_the_children_in_its_queues(harness, lease):
    store = harness.store
    queues = ("q", harness.queue("other"))
    store.split("t", 1, [{"brief": {}, "queue": queue} for queue in queues])
    for queue in queues:
        part = {"step": queue, "name": "say", "chunks": f'["{queue}"]', "omitted_bytes": 1}
        child = harness.claim(queue).task_id
        store.append_streams([{"task_id": child, "fencing_token": 1, "key": "k", "parts": [part]}])

    assert shown(events_of(store, "t", children=True), " ") == "q other"
    scoped = events_of(harness.key(queues=["q"]), "t", children=True)
    assert [(event.type, event.data) for event in scoped] == [("gap", None), ("chunk", "q")]
    assert events_of(store, "t") == []
