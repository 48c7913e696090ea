"""The tools at `/mcp`, tested with the official client."""

from __future__ import annotations

import asyncio
import json
from typing import Any

import pytest
from mcp import Client
from mcp.shared.exceptions import MCPDeprecationWarning, MCPError

import tessera
from tests.server.running import FOREVER_SECONDS, BackgroundCall, RunningService, serving
from tests.server.tools import (
    DEFAULT_TOOLS,
    HANDSHAKE,
    MODES,
    STATELESS,
    call,
    good,
    hold,
    of,
    post,
    refused,
    session,
    talk,
)
from tests.support.raw_sql import open_sqlite

TOKEN_BYTES = 4


@pytest.mark.parametrize("headers", [{}, {"mcp-session-id": "any"}])
@pytest.mark.parametrize("mode", [*MODES, "auto"])
def test_h04_a_client_lists_claims_and_submits(
    service: RunningService, mode: str, headers: dict[str, str]
) -> None:
    """H04: in every revision, with or without a session id, a client can list and use seven tools."""
    queue = service.queue(f"all-{len(mode)}-{len(headers)}")
    task_id = service.enqueue(queue, brief={"do": "it"})

    async def act(client: Client) -> None:
        assert [tool.name for tool in (await client.list_tools()).tools] == DEFAULT_TOOLS
        if mode == HANDSHAKE:
            with pytest.warns(MCPDeprecationWarning):
                await client.send_ping()
        if mode != STATELESS:  # a stateless client does not request the server info
            assert "claim" in str(client.instructions)
        assert queue in [queue["name"] for queue in good(await client.call_tool("queues", {}))["queues"]]
        lease = good(await client.call_tool("claim", {"queue": queue, "worker": "w"}))["lease"]
        assert (lease["task_id"], lease["brief"]) == (task_id, {"do": "it"})
        kept = good(await client.call_tool("heartbeat", of(lease)))
        assert kept["fencing_token"] == lease["fencing_token"]
        ended = of(lease, output=[1], idempotency_key=f"{task_id}:{lease['fencing_token']}")
        receipt = good(await client.call_tool("submit", ended))
        assert (receipt["state"], receipt["replayed"]) == ("done", False)
        assert good(await client.call_tool("submit", ended)) == {**receipt, "replayed": True}

    talk(service, act, mode, **headers)


@pytest.mark.costly
@pytest.mark.parametrize("mode", MODES)
def test_work_is_split_parked_and_resumed(service: RunningService, mode: str) -> None:
    """The results of a split and the answer to a park arrive on the task's next lease."""
    lease = hold(service, f"parts-{mode}")

    async def act(client: Client) -> None:
        async def run(tool: str, **given: Any) -> Any:
            return good(await client.call_tool(tool, given))

        made = await run("split", **of(lease, children=[{"brief": {"n": 1}}]))
        child = (await run("claim", queue=f"parts-{mode}", worker="w"))["lease"]
        assert made == {"children": [child["task_id"]]}
        await run("submit", **of(child, output="part", idempotency_key=child["task_id"]))
        parent = (await run("claim", queue=f"parts-{mode}", worker="w"))["lease"]
        assert [child["output"] for child in parent["children"]] == ["part"]
        assert (await run("park", **of(parent, reason="may I?")))["wait_reason"] == "input"

    talk(service, act, mode)
    other = service.key(effect_classes=["read"])
    assert good(call(service, "resume", mode=mode, key=other, task_id=lease["task_id"], input="do"))
    again = good(call(service, "claim", mode=mode, queue=f"parts-{mode}", worker="w"))["lease"]
    assert [entry["input"] for entry in again["inputs"]] == ["do"]


@pytest.mark.parametrize("mode", MODES)
def test_h06_an_empty_claim_is_not_an_error(service: RunningService, mode: str) -> None:
    """H06: an empty claim returns a null lease and a retry delay, not an error."""
    service.queue("nothing")
    assert good(call(service, "claim", mode=mode, queue="nothing", worker="w")) == {
        "lease": None,
        "retry_after_seconds": 30,
    }


@pytest.mark.costly
@pytest.mark.parametrize("mode", MODES)
def test_a_waiting_claim_returns_when_a_task_arrives(patient_service: RunningService, mode: str) -> None:
    """A claim with `wait_seconds` returns as soon as a task arrives."""
    queue = patient_service.queue(f"idle-{mode}")
    background_call = BackgroundCall(
        call, patient_service, "claim", mode=mode, queue=queue, worker="w", wait_seconds=FOREVER_SECONDS
    )
    patient_service.until_waiting(1)
    task_id = patient_service.enqueue(queue)
    assert good(background_call.result())["lease"]["task_id"] == task_id


@pytest.mark.parametrize("mode", MODES)
def test_a_retried_claim_returns_the_same_lease(service: RunningService, mode: str) -> None:
    """The same idempotency key returns the same lease and counts one attempt."""
    queue = service.queue(f"lost-{mode}")
    service.enqueue(queue)
    given = {"queue": queue, "worker": "w", "idempotency_key": f"claim-{mode}"}
    first, again = (good(call(service, "claim", mode=mode, **given))["lease"] for _ in range(2))
    assert first == again
    assert again["attempts"] == 1


@pytest.mark.costly
def test_h02_a_cancelled_submit_can_be_retried(service: RunningService) -> None:
    """H02: a submit cancelled while the store is locked is stored at most once, and its retry succeeds."""
    lease = hold(service, "locked")
    ended = of(lease, output=1, idempotency_key="mine")

    async def act(client: Client) -> Any:
        other = open_sqlite(service.store)
        other.execute("begin immediate")
        try:
            with pytest.raises((TimeoutError, MCPError)):
                await asyncio.wait_for(client.call_tool("submit", ended), 1)
        finally:
            other.execute("rollback")
            other.close()
        return good(await client.call_tool("submit", ended))

    for mode in MODES:
        assert talk(service, act, mode)["state"] == "done"
    with tessera.open(str(service.store)) as store:
        assert len(store.results(lease["task_id"])) == 1


def test_a_disconnected_waiter_claims_nothing(patient_service: RunningService) -> None:
    """A task that arrives after a waiting client disconnects stays ready."""
    queue = patient_service.queue("gone")

    async def act(client: Client) -> None:
        given = {"queue": queue, "worker": "w", "wait_seconds": FOREVER_SECONDS}
        claim = asyncio.create_task(client.call_tool("claim", given))
        await asyncio.to_thread(patient_service.until_waiting, 1)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(claim, 0)

    talk(patient_service, act)
    patient_service.until_waiting(0)
    patient_service.enqueue(queue)
    assert patient_service.get("/v1/counts").json["queues"][queue]["ready"] == 1


@pytest.mark.parametrize("path", ["/mcp", "/mcp/short"])
def test_a_cancelled_claim_leases_nothing(patient_service: RunningService, path: str) -> None:
    """A cancelled waiting claim returns no lease, even if its request stays open. Other keys cannot cancel
    it.
    """
    queue = patient_service.queue(f"cancelled{path.count('/')}")
    key = patient_service.key()
    given = {"queue": queue, "worker": "w", "wait_seconds": FOREVER_SECONDS}
    claim = {
        "jsonrpc": "2.0",
        "id": 77,
        "method": "tools/call",
        "params": {"name": "claim", "arguments": given},
    }
    cancel = {"jsonrpc": "2.0", "method": "notifications/cancelled", "params": {"requestId": 77}}
    background_call = BackgroundCall(patient_service.post, path, claim, key=key)
    patient_service.until_waiting(1)
    assert patient_service.post(path, cancel, key=patient_service.key()).status == 202
    assert patient_service.is_waiting(1)
    assert patient_service.post(path, cancel, key=key).status == 202
    assert background_call.result().json["result"]["structuredContent"]["lease"] is None
    patient_service.until_waiting(0)
    patient_service.enqueue(queue)
    assert patient_service.get("/v1/counts").json["queues"][queue]["ready"] == 1


@pytest.mark.costly
def test_eight_clients_share_two_hundred_tasks(service: RunningService) -> None:
    """Eight racing clients on both protocol generations finish each of 200 tasks exactly once."""
    queue = service.queue("race")
    service.post("/v1/tasks/batch", {"tasks": [{"queue": queue, "kind": "k", "brief": {}}] * 200})
    ended: list[str] = []

    async def act(client: Client) -> None:
        while True:
            lease = good(await client.call_tool("claim", {"queue": queue, "worker": "w"}))["lease"]
            if lease is None:
                return
            done = of(lease, output=1, idempotency_key=f"{lease['task_id']}:{lease['fencing_token']}")
            assert not good(await client.call_tool("submit", done))["replayed"]
            ended.append(lease["task_id"])

    async def all_of_them() -> None:
        await asyncio.gather(*(session(service, act, MODES[n % 2]) for n in range(8)))

    asyncio.run(all_of_them())
    assert (len(ended), len(set(ended))) == (200, 200)
    assert service.get("/v1/counts?recount=true").json["agree"]


@pytest.mark.costly
def test_each_request_uses_its_own_keys_permissions(service: RunningService) -> None:
    """Two concurrent keys can each claim only from their own queue."""
    names = [service.queue("mine-a"), service.queue("mine-b")]
    keys = [service.key(queues=[name]) for name in names]

    async def act(own_service: str, other: str, key: str) -> None:
        async def calls(client: Client) -> None:
            for _ in range(20):
                assert (
                    good(await client.call_tool("claim", {"queue": own_service, "worker": "w"}))["lease"]
                    is None
                )
                denied = refused(await client.call_tool("claim", {"queue": other, "worker": "w"}))
                assert denied["code"] == "forbidden"

        await session(service, calls, key=key)

    async def both() -> None:
        await asyncio.gather(act(*names, keys[0]), act(*reversed(names), keys[1]))

    asyncio.run(both())


def test_the_tool_list_fits_its_token_budget(service: RunningService) -> None:
    """The seven tools take under 2,000 tokens, or under 4,300 with their output schemas."""
    tools = post(service, "tools/list").json["result"]["tools"]
    whole = len(json.dumps(tools, separators=(",", ":")))
    taken = [{name: part for name, part in tool.items() if name != "outputSchema"} for tool in tools]
    assert len(json.dumps(taken, separators=(",", ":"))) < 2_000 * TOKEN_BYTES
    assert whole < 4_300 * TOKEN_BYTES
    assert all(tool["description"] and tool["title"] for tool in tools)


def test_a_claim_and_submit_fit_their_token_budget(service: RunningService) -> None:
    """One claim and one submit take under 600 tokens, excluding brief and output."""
    lease = hold(service, "small")
    claimed = call(service, "claim", queue="small", worker="w")
    ended = call(service, "submit", **of(lease, idempotency_key="small"))
    read = json.dumps({"lease": lease}) + claimed.content[0].text + ended.content[0].text
    assert len(read) < 600 * TOKEN_BYTES


@pytest.mark.parametrize("mode", MODES)
def test_a_deeply_nested_brief_is_returned_as_text(service: RunningService, mode: str) -> None:
    """A brief nested 450 levels deep is returned in full, and the lease is not lost."""
    deep = json.loads('{"a":' * 450 + "1" + "}" * 450)
    service.enqueue(service.queue(f"deep-{mode}"), brief=deep)
    result = call(service, "claim", mode=mode, queue=f"deep-{mode}", worker="w")
    assert not result.is_error
    assert json.loads(result.content[0].text)["lease"]["brief"] == deep


@pytest.mark.costly
def test_the_full_tool_set_can_manage_tasks(tmp_path: Any) -> None:
    """TESSERA_MCP_TOOLS=all adds tools to enqueue, read, wait, cancel, and use records and feeds."""
    with serving(tmp_path, TESSERA_MCP_TOOLS="all") as service:
        service.queue("wide")

        async def act(client: Client) -> None:
            async def run(tool: str, **given: Any) -> Any:
                return good(await client.call_tool(tool, given))

            names = [tool.name for tool in (await client.list_tools()).tools]
            assert set(DEFAULT_TOOLS) < set(names)
            made = [
                (await run("enqueue", queue="wide", kind="k", brief={"n": n}))["task_id"] for n in (1, 2, 3)
            ]
            lease = (await run("claim", queue="wide", worker="w"))["lease"]
            await run("submit", **of(lease, output="o", idempotency_key="i"))
            assert (await run("task", task_id=made[0], wait=25))["state"] == "done"
            assert [result["output"] for result in (await run("results", task_id=made[0]))["results"]] == [
                "o"
            ]
            released = (await run("claim", queue="wide", worker="w"))["lease"]
            assert (await run("release", **of(released)))["state"] == "ready"
            assert (await run("cancel", task_id=made[2], reason="late"))["state"] == "cancelled"
            task = {"queue": "wide", "kind": "k", "brief": {}}
            await run("define_schedule", name="nightly", task=task, cron="0 3 * * *")
            assert [schedule["task"] for schedule in (await run("schedules"))["schedules"]] == [task]
            assert (await run("put_record", store="notes", key="a", value=1))["version"] == 1
            assert (await run("get_record", store="notes", key="a"))["value"] == 1
            assert len((await run("list_records", store="notes"))["records"]) == 1
            assert len((await run("record_history", store="notes", key="a"))["versions"]) == 1
            found = (await run("search_nouns", query="notes a", store="notes"))["nouns"]
            assert [hit["ref"] for hit in found] == ["notes/a"]
            assert (await run("noun", place="notes", key="a"))["version"] == 1
            assert (await run("read_noun", place="notes", key="a"))["text"] == "1"
            reflex = {"trigger": "tidy up", "step": {"run": "make tidy"}}
            await run("put_record", store="tessera.reflexes", key="tidy", value=reflex)
            assert (await run("match_reflex", query="tidy up"))["matches"][0]["step"] == {"run": "make tidy"}
            assert (await run("publish_feed", feed="news", payload=[1]))["cursor"] == 1
            assert [item["payload"] for item in (await run("poll_feed", feed="news"))["items"]] == [[1]]
            assert [feed["feed"] for feed in (await run("feeds"))["feeds"]] == ["news"]

        talk(service, act, STATELESS)
