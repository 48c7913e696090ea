"""The official MCP client, which checks results against their schemas, uses a joined agent's tools."""

import asyncio
import os
import sys

import pytest
from mcp import Client, StdioServerParameters
from mcp.client.stdio import stdio_client

import tessera
from tests.mcp.test_remaining_work import url  # noqa: F401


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
