"""The official MCP client, which checks results against their schemas, gets failures and lessons."""

import asyncio
import os
import sys

import pytest
from mcp import Client, StdioServerParameters
from mcp.client.stdio import stdio_client

import tessera
from tests.mcp.store_urls import url  # noqa: F401
from tests.server.running import serving
from tests.team.joined.claim_history import ERROR, TASK, add, entries, fail

pytestmark = pytest.mark.costly


def prepare(location):
    """Add a task with a similar dead task, and a failed dependency in each of two queues."""
    with tessera.open(location) as store:
        for queue in ("q", "private"):
            store.define_queue(queue)
            store.enqueue(queue=queue, kind="k", brief={}, task_id=queue, title=f"In {queue}")
        store.cancel("private", "Confidential")
        fail(store, "No disk")
        add(store, task_id="old")
        fail(store)
        store.enqueue(queue="q", kind="k", brief={"do": TASK}, depends_on=["private", "q"])


async def claim(location, directory, key=""):
    arguments = ["-m", "tessera", "mcp", "stdio", "--queue", "q", "--store", str(location)]
    env = {**os.environ, "XDG_STATE_HOME": str(directory / "state"), "TESSERA_KEY": key}
    server = StdioServerParameters(command=sys.executable, args=arguments, env=env, cwd=directory)
    async with Client(stdio_client(server)) as client:
        return (await client.call_tool("claim", {})).structured_content["lease"]


def test_each_engine(url, tmp_path):  # noqa: F811
    prepare(url)
    lease = asyncio.run(claim(url, tmp_path))

    assert [each["reason"] for each in entries(lease)] == ["No disk", "Cancelled: Confidential"]
    assert [each["error"] for each in entries(lease, "lessons")] == [ERROR]


@pytest.mark.parametrize("scopes", [["store"], []])
def test_a_claim_shows_only_what_the_key_may_read(tmp_path, scopes):
    with serving(tmp_path) as service:
        prepare(service.store)
        key = service.key(queues=["q"], scopes=scopes)
        lease = asyncio.run(claim(f"http://127.0.0.1:{service.port}", tmp_path, key))

    assert [each["reason"] for each in entries(lease)] == ["No disk", "(not shown)"]
    assert {each.get("title") for each in lease["dependencies"]} == {"In q", None}
    assert len(entries(lease, "lessons")) == len(scopes)
