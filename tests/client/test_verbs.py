"""The clients offer the library's operations with the same names, signatures and responses."""

from __future__ import annotations

import asyncio
import inspect
import io
from typing import Any

import pytest

import tessera
from tessera import models
from tessera.api.maintenance import MaintenanceMethods
from tessera.api.operations import OPERATIONS
from tessera.client.async_verbs import AsyncVerbs
from tessera.core.errors import Forbidden, InvalidRequest, StaleLease, Unauthorized
from tessera.library import Tessera


def operations(kind: type) -> dict[str, inspect.Signature]:
    """Return the signatures of a class's operations, excluding lifecycle and maintenance methods."""
    others = {"as_key", "close", "door", *vars(MaintenanceMethods)}
    return {
        name: inspect.signature(method)
        for name, method in inspect.getmembers(kind, inspect.isfunction)
        if not name.startswith("_") and name not in others
    }


def test_async_operations_match_the_library() -> None:
    """The async client has exactly the operations of `Tessera`, as coroutines with the same signatures."""
    assert operations(AsyncVerbs) == operations(Tessera)
    assert all(inspect.iscoroutinefunction(getattr(AsyncVerbs, name)) for name in operations(Tessera))
    assert OPERATIONS.keys() <= operations(Tessera).keys()


def test_a_client_is_a_store() -> None:
    """A client can be used wherever a store is expected."""
    assert issubclass(tessera.Client, Tessera)


async def scenario(store: Any, owner: Tessera, queue: str) -> list[Any]:
    """Run a scenario that covers most operations and return the observed values."""

    async def call(operation: str, *args: Any, **fields: Any) -> Any:
        response = getattr(store, operation)(*args, **fields)
        return await response if inspect.isawaitable(response) else response

    observed = [await call("define_queue", queue, backoff_base_seconds=0)]
    assert queue in [config.name for config in await call("queues")]
    ids = await call("enqueue_batch", [{"queue": queue, "kind": "k", "brief": {"n": n}} for n in range(4)])
    observed.append(len(ids))
    lease = await call("claim", queue, "w", ["k"], wait_seconds=1)
    handle = lease.task_id, lease.fencing_token
    observed += [lease.brief, (await call("heartbeat", *handle)).brief]
    observed.append((await call("register_job", *handle, f"job-{queue}", "model-1")).status)
    observed.append((await call("update_job", f"job-{queue}", "completed", {"tokens": 3}, 0.5)).cost_usd)
    observed.append([job.model for job in (await call("jobs", lease.task_id)).jobs])
    observed.append((await call("submit", *handle, {"ok": [1.5, None, "ü"]}, f"key-{queue}")).state)
    observed += [result.output for result in await call("results", lease.task_id)]
    page = await call("queue_results", queue, limit=1)
    observed += [(result.state, result.worker, result.output, result.error) for result in page.results]
    to_split, to_park = await call("claim_batch", queue, "w", 2)
    observed.append(len(await call("split", to_split.task_id, to_split.fencing_token, [{"brief": {}}])))
    await call("park", to_park.task_id, to_park.fencing_token, "why", input_schema={"type": "boolean"})
    observed.append((await call("task", to_park.task_id)).park_reason)
    observed.append((await call("resume", to_park.task_id, True, 1)).state)
    to_release = await call("claim", queue, "w")
    observed.append((await call("release", to_release.task_id, to_release.fencing_token)).state)
    for task in (await call("tasks", queue, "ready", limit=10)).tasks:
        observed.append((await call("cancel", task.task_id, "enough")).state)
    observed.append((await call("counts", True)).queues[queue])
    observed.append((await call("health")).queues[queue].ready)
    observed.append([event.type for event in await call("events", limit=10_000) if event.queue == queue])
    receipts = await call(
        "submit_batch",
        [
            {"task_id": ids[0], "fencing_token": 1, "idempotency_key": f"key-{queue}"},
            {"task_id": "nobody", "fencing_token": 1, "idempotency_key": "k"},
        ],
    )
    observed += [receipts[0].replayed, receipts[1].code]
    observed += await _documents_and_bytes(call, queue)
    await call("pause_queue", queue)
    observed.append((await call("resume_queue", queue)).paused)
    return observed


@pytest.mark.costly
def test_library_and_clients_respond_alike(service, key, owner) -> None:
    """The library, the client and the async client give the same responses."""

    async def remotely() -> list[Any]:
        async with tessera.AsyncClient(service.url, key) as client:
            return await scenario(client, owner, "async")

    with tessera.Client(service.url, key) as client:
        observed = asyncio.run(scenario(client, owner, "sync"))
    local = asyncio.run(scenario(owner, owner, "local"))

    for remote in (observed, asyncio.run(remotely())):
        assert remote[1:] == local[1:]
        assert models.QueueConfig(**{**_fields(remote[0]), "name": "local"}) == local[0]


async def _documents_and_bytes(call: Any, name: str) -> list[Any]:
    """Run the scenario's part on records, feeds, blobs and objects."""
    data = bytes(range(256)) * 20
    sha256 = await call("put_blob", io.BytesIO(data))
    observed = [sha256, (await call("blob_meta", sha256)).size, await call("get_blob", sha256) == data]
    observed += [await call("get_blob", sha256, 10, 14), await call("get_blob", sha256, -2)]
    meta = await call("put_object", "nouns", name, data, content_type="text/plain")
    observed += [meta.version, meta.content_type, await call("get_object", "nouns", name, start=5, stop=7)]
    content = await call("object_content", "nouns", name, 1)
    observed += [
        content.bucket,
        content.key == name,
        content.version,
        content.size,
        content.created_at == meta.created_at,
    ]
    observed.append([meta.size for meta in (await call("list_objects", "nouns", name)).objects])
    observed.append((await call("put_record", "facts", name, {"n": None})).version)
    observed.append(
        [
            record.version
            for record in await call(
                "put_records", [{"store": "facts", "key": name, "value": None, "expected_version": 1}]
            )
        ]
    )
    observed.append((await call("get_record", "facts", name, 1)).value)
    observed.append([version.value for version in (await call("record_history", "facts", name)).versions])
    [found] = await call("search_nouns", name, "facts")
    observed += [found.ref == f"facts/{name}", found.version, found.score]
    observed += [
        (await call("noun", f"facts/{name}")).version,
        (await call("read_noun", f"facts/{name}", 1, 2)).text,
    ]
    await call("put_record", "tessera.reflexes", name, {"trigger": f"what {name} does", "step": [1]})
    recalled = await call("match_reflex", f"what {name} does")
    observed += [recalled.matches[0].step, recalled.matches[0].exact, recalled.warnings]
    observed.append((await call("publish_feed", f"feed-{name}", {"n": 1})).cursor)
    page = await call("poll_feed", f"feed-{name}", 0, wait_seconds=1)
    observed += [[item.payload for item in page.items], page.next]
    for conflicting in (("put_record", "facts", name, 1, 1), ("put_object", "nouns", name, b"")):
        try:
            await call(*conflicting)
        except tessera.TesseraError as error:
            observed += [error.code, error.extra["current_version"]]
    return observed


def _fields(model: Any) -> dict[str, Any]:
    return {name: getattr(model, name) for name in model.__struct_fields__}


def test_service_errors_use_the_library_classes(client, owner) -> None:
    """A service error is raised with the same class, code and detail as in the library."""
    owner.define_queue("mine")
    task_id = owner.enqueue(queue="mine", kind="k", brief={})
    other = client.as_key(owner.issue_key(queues=["other"]).key)

    with pytest.raises(StaleLease) as stale:
        client.heartbeat(task_id, 7)
    with pytest.raises(Forbidden):
        other.task(task_id)
    with pytest.raises(InvalidRequest, match="kind"):
        client.enqueue(queue="mine", kind="No Kind", brief={})
    assert (stale.value.code, stale.value.status, stale.value.definite) == ("stale_lease", 409, True)
    assert stale.value.detail == StaleLease().detail


@pytest.mark.parametrize("task_id", ["", "a/b", "..", "?", "%2e", "ü", "x" * 200, 5, None])
def test_malformed_ids_are_rejected_as_in_the_library(client, owner, task_id) -> None:
    """A malformed id gets the same error code as on a local store."""
    with pytest.raises(tessera.TesseraError) as local:
        owner.task(task_id)
    with pytest.raises(tessera.TesseraError) as remote:
        client.task(task_id)
    assert remote.value.code == local.value.code


def test_health_needs_no_key(service) -> None:
    """A client without a key can check health, and gets 401 for everything else."""
    with tessera.Client(service.url) as client:
        assert client.health().db_ok
        with pytest.raises(Unauthorized):
            client.counts()


def test_local_only_operations_are_rejected(client) -> None:
    """Approving a `public` key is rejected before any request is sent."""
    with pytest.raises(InvalidRequest, match="not available over HTTP"):
        client.issue_approval(queues=["q"], effect_classes=["public"])


def test_a_claim_waits_for_its_task(client, owner) -> None:
    """A waiting claim gets the task that is enqueued while it waits."""
    owner.define_queue("later")

    async def both() -> models.Lease | None:
        waiting = asyncio.create_task(asyncio.to_thread(client.claim, "later", "w", wait_seconds=20))
        while "later" not in (await asyncio.to_thread(owner.counts)).queues:
            await asyncio.sleep(0)
        await asyncio.to_thread(client.enqueue, queue="later", kind="k", brief={"n": 1})
        return await waiting

    lease = asyncio.run(both())
    assert lease is not None
    assert lease.brief == {"n": 1}


@pytest.mark.parametrize("local", [True, False])
def test_task_query_waits_for_the_end(client, owner, local) -> None:
    """A waiting query returns when the task ends, or returns the unchanged task on timeout."""
    owner.define_queue("ends")
    task_id = owner.enqueue(queue="ends", kind="k", brief={})
    store = owner if local else client
    assert store.task(task_id, wait_seconds=0.01).state == "ready"

    async def both() -> models.TaskView:
        waiting = asyncio.create_task(asyncio.to_thread(store.task, task_id, wait_seconds=20))
        await asyncio.to_thread(owner.cancel, task_id, "enough")
        return await waiting

    assert asyncio.run(both()).state == "cancelled"


def test_maintenance_needs_direct_access(client, tmp_path) -> None:
    """`verify` and `backup` are rejected on a client, and nothing is written."""
    with pytest.raises(InvalidRequest, match="needs direct access to the store"):
        client.verify()
    with pytest.raises(InvalidRequest, match="needs direct access to the store"):
        client.backup(tmp_path / "copy")
    assert list(tmp_path.iterdir()) == []


@pytest.mark.costly
def test_closed_client_raises_a_definite_error(service, key) -> None:
    """After `close`, nothing is sent and the error is definite."""
    client = tessera.Client(service.url, key)
    client.close()

    with pytest.raises(tessera.TesseraError, match="closed") as raised:
        client.counts()
    assert (raised.value.code, raised.value.definite) == ("unavailable", True)
