"""The official MCP client, which checks results against their schemas, uses a joined agent's tools."""

import asyncio
import os
import sys

import pytest
from mcp import Client, StdioServerParameters
from mcp.client.stdio import stdio_client

import tessera
from tests.mcp.store_urls import url  # noqa: F401
from tests.server.running import serving


@pytest.mark.costly
def test_a_client_that_cannot_be_woken_gets_a_name_and_works_on_each_engine(url, tmp_path):  # noqa: F811
    arguments = ["-m", "tessera", "mcp", "stdio", "--queue", "q", "--store", str(url)]
    env = {**os.environ, "XDG_STATE_HOME": str(tmp_path / "state")}
    server = StdioServerParameters(command=sys.executable, args=arguments, env=env, cwd=tmp_path)

    async def session(store):
        async with Client(stdio_client(server)) as client:

            async def call(tool, **arguments):
                result = await client.call_tool(tool, arguments)
                assert not result.is_error, result.content
                return result.structured_content or result.content[0].text

            for _ in range(3):
                store.edit_tasks(["t"], delay_seconds=0)
                lease = (await call("claim"))["lease"]
                ended = await call("release", task_id="t", fencing_token=lease["fencing_token"], reason="No.")
            name = (await call("peers")).split()[2].rstrip(".")
            await call("put_record", key="k", value=1)
            await call("send_mail", to=name, text="Remember.")
            return (
                name,
                ended,
                await call("claim"),
                await call("get_record", key="k"),
                await call("read_mail"),
            )

    with tessera.open(url) as store:
        store.define_queue("q")
        store.enqueue(queue="q", kind="k", brief={}, task_id="t")
        name, ended, empty, record, mail = asyncio.run(session(store))

        assert [note.worker for note in store.notes("t").notes] == [name] * 3
    assert (ended, record) == ({"state": "waiting"}, {"version": 1, "value": 1})
    assert empty == {"lease": None, "next": "No task is ready or expected. Stop."}
    assert mail == f"From: {name}\n\nRemember."


async def delegate_across_a_restart(store, directory, keys=("", "")):
    """Have one client delegate to another with a separate home. Return what it reads after a restart."""

    def client(home, key):
        (directory / home).mkdir(exist_ok=True)
        arguments = ["-m", "tessera", "mcp", "stdio", "--queue", "q", "--store", str(store)]
        env = {**os.environ, "XDG_STATE_HOME": str(directory / home), "TESSERA_KEY": key}
        server = StdioServerParameters(command=sys.executable, args=arguments, env=env, cwd=directory / home)
        return Client(stdio_client(server))

    async with client("lead", keys[0]) as lead:
        sent = await lead.call_tool("delegate", {"text": "Check tax.py", "to": "worker-agent-1"})
        assert "call status with wait_seconds" in sent.content[0].text
    async with client("worker", keys[1]) as worker, client("lead", keys[0]) as lead:
        lease = (await worker.call_tool("claim", {})).structured_content["lease"]
        held = {name: lease[name] for name in ("task_id", "fencing_token")}
        status = asyncio.ensure_future(lead.call_tool("status", {"wait_seconds": 45}))
        await lead.call_tool("tell", {"task_id": lease["task_id"], "text": "Only 2026."})
        (note,) = (await worker.call_tool("heartbeat", held)).structured_content["notes"]
        await worker.call_tool("submit", {**held, "output": note})
        return (await status).content[0].text


@pytest.mark.costly
def test_delegation_on_each_engine(url, tmp_path):  # noqa: F811
    with tessera.open(url) as store:
        store.define_queue("q")

    assert "lead-agent-1: Only 2026." in asyncio.run(delegate_across_a_restart(url, tmp_path))


@pytest.mark.costly
def test_delegation_through_a_service_with_worker_keys(tmp_path):
    with serving(tmp_path) as service, tessera.open(service.store) as store:
        store.define_queue("q")
        keys = [service.key(queues=["q"]) for _ in range(2)]
        report = asyncio.run(delegate_across_a_restart(f"http://127.0.0.1:{service.port}", tmp_path, keys))

    assert "lead-agent-1: Only 2026." in report
