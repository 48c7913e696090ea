"""The event log and tasks' streams as server-sent events."""

from __future__ import annotations

from contextlib import closing
from typing import Any

import pytest

import tessera
from tests.server.running import HOST, RunningService
from tests.server.stream_client import StreamClient, last_seq


def test_events_are_streamed_once_and_in_order(service: RunningService) -> None:
    """Existing and new events arrive in order and without gaps."""
    service.queue("told")
    after = last_seq(service)
    follower = StreamClient(service, f"follow=true&after={after}")
    assert follower.answer.headers["content-type"] == "text/event-stream"
    seqs = []
    for number in range(30):
        task_id = service.enqueue("told")
        event = follower.event()
        assert event is not None
        assert (event["type"], event["task_id"]) == ("enqueued", task_id), number
        seqs.append(event["seq"])
    follower.close()

    assert seqs == list(range(after + 1, after + 31))


def test_last_event_id_resumes_a_stream(service: RunningService) -> None:
    """`Last-Event-ID` overrides `after`, so a reconnecting browser misses nothing."""
    service.queue("back")
    first = last_seq(service)
    service.enqueue("back")
    service.enqueue("back")
    follower = StreamClient(service, "follow=true&after=0", **{"last-event-id": str(first + 1)})
    event = follower.event()
    follower.close()

    assert event is not None
    assert event["seq"] == first + 2
    for wrong in ("x", "-1", "\xb2", "9" * 17, "9" * 5_000):
        reply = service.get("/v1/events?follow=true", headers={"last-event-id": wrong})
        assert (reply.status, reply.code) == (400, "invalid_request")


def test_a_task_stream_resumes_resets_and_ends(service: RunningService) -> None:
    """A reader continues in the middle of an append, and the response ends with the task."""
    task_id = service.enqueue(service.queue("chat"))
    path = f"/v1/tasks/{task_id}/stream"
    with tessera.Client(f"http://{HOST}:{service.port}", service.admin) as client:
        held = {"task_id": task_id, "fencing_token": client.claim("chat", "w").fencing_token}

        def emit(key: str, *chunks: str | None) -> None:
            parts = [{"step": "s", "name": "say", "chunks": each} for each in chunks]
            client.append_streams([held | {"key": key, "parts": parts}])

        emit("first", '["a", {"text":\n"b\\n"}]')
        with closing(StreamClient(service, path=path)) as follower:
            assert follower.answer.headers["content-type"] == "text/event-stream"
            last = {"last-event-id": follower.event()["id"]}
        with closing(StreamClient(service, path=path, **last)) as follower:
            assert follower.event()["data"] == {"text": "b\n"}
            emit("second", None, '["c"]')
            client.submit(**held, output=None, idempotency_key=task_id)
            assert (follower.event()["type"], follower.event()["data"]) == ("reset", "c")
            end = follower.fields()
            assert (end["event"], end["data"]) == ("end", '{"state":"done"}')
            assert follower.fields() is None

    with closing(StreamClient(service, path=path, accept="text/event-stream")) as browser:
        assert browser.answer.headers["x-accel-buffering"] == "no"
        *_, end = iter(browser.fields, None)
    assert service.get(f"{path}?follow=true", headers={"last-event-id": end["id"]}).status == 204
    assert service.get(f"{path}?follow=true", headers={"last-event-id": "x"}).code == "invalid_request"
    assert service.get(f"{path}?follow=true", key=service.key(queues=["other"])).code == "forbidden"


def test_events_from_another_process_are_streamed(service: RunningService) -> None:
    """Events written by another process are streamed too."""
    follower = StreamClient(service, f"follow=true&after={last_seq(service)}")
    with tessera.open(str(service.store)) as store:
        store.define_queue("beside")
    event = follower.event()
    follower.close()

    assert event is not None
    assert (event["type"], event["queue"]) == ("queue_defined", "beside")


def test_a_revoked_key_ends_its_stream(service: RunningService) -> None:
    """Revoking a key ends its stream before any later event."""
    issued = service.post("/v1/admin/keys", {"scopes": ["admin"]}).json
    follower = StreamClient(service, f"follow=true&after={last_seq(service)}", key=issued["key"])
    service.post(f"/v1/admin/keys/{issued['grant']['key_id']}/revoke")
    events = []
    while (event := follower.event()) is not None:
        events.append(event["type"])
    follower.close()

    assert events in ([], ["key_revoked"])


@pytest.mark.parametrize("grant", [{}, {"scopes": ["store"]}])
def test_the_stream_requires_an_admin_key(service: RunningService, grant: dict[str, Any]) -> None:
    """A key without the admin scope gets an error, not a stream."""
    assert service.get("/v1/events?follow=true", key=service.key(**grant)).code == "scope_denied"


@pytest.mark.costly
def test_closed_streams_leak_nothing(service: RunningService) -> None:
    """A hundred short-lived streams leak no threads or connections."""
    before = service.threads()
    followers = [StreamClient(service, f"follow=true&after={last_seq(service)}") for _ in range(100)]
    service.queue("left")
    for follower in followers:
        event = follower.event()
        assert event is not None
        follower.close()

    assert service.threads() <= before + 4
    assert service.get("/healthz").status == 200
