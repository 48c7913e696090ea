"""What Tessera's server adds to the MCP SDK: forms, the caller, cancellation and hidden errors."""

import asyncio
import json
import subprocess
import sys

import pytest
from mcp import Client, MCPError, types

from tessera.mcp import stdio, tool_server
from tessera.mcp.declarations import Caller, FormReply, Offer, Result, find
from tessera.mcp.sdk_server import ToolServer
from tests.support.team.mcp_client import META

FORM = {"message": "May it?", "requestedSchema": {"type": "object", "properties": {"a": {"type": "string"}}}}
MODES = ["legacy", "2026-07-28"]


def talk(call, act, instance=None, **options):
    async def session():
        async with Client(ToolServer(Offer("", list, call, instance=instance)), **options) as client:
            return await act(client)

    return asyncio.run(session())


@pytest.mark.parametrize("mode", MODES)
def test_only_the_stateless_protocol_takes_forms(mode):
    callers = []

    async def call(caller, name, arguments):
        callers.append(caller)
        return Result(None, forms={"q": FORM}) if caller.takes_forms and not caller.replies else Result("ok")

    async def accept(context, params):
        return types.ElicitResult(action="accept", content={"a": params.message})

    talk(
        call,
        lambda client: client.call_tool("t", meta={"threadId": "7"}),
        mode=mode,
        elicitation_callback=accept,
    )

    replied = [Caller("7", True), Caller("7", True, {"q": FormReply("accept", {"a": "May it?"})})]
    assert callers == ([Caller("7")] if mode == "legacy" else replied)


@pytest.mark.parametrize("mode", ["legacy", "auto"])
def test_codex_is_told_not_to_cache_the_tools_of_a_joined_server(mode):
    async def act(client):
        return client.server_info.description, client.server_capabilities.experimental

    assert talk(None, act, "one", mode=mode) == ("one", {"codex/tool-catalog-cache": {"cacheable": False}})


@pytest.mark.parametrize("mode", MODES)
def test_failures_are_protocol_errors_without_details(mode):
    async def call(caller, name, arguments):
        raise find({"broken": RuntimeError("sesame")}, name)

    async def act(client):
        for name, code in (("broken", types.INTERNAL_ERROR), ("sesame", types.INVALID_PARAMS)):
            with pytest.raises(MCPError) as raised:
                await client.call_tool(name)
            assert (raised.value.code, "sesame" in str(raised.value)) == (code, False)

    talk(call, act, mode=mode)


@pytest.mark.parametrize("mode", MODES)
def test_a_cancelled_call_can_clean_up(mode):
    started = asyncio.Event()
    released = asyncio.Event()

    async def call(caller, name, arguments):
        try:
            started.set()
            await asyncio.Future()
        finally:
            await asyncio.sleep(0.01)
            released.set()

    async def act(client):
        calling = asyncio.create_task(client.call_tool("claim"))
        await started.wait()
        calling.cancel()
        await asyncio.wait_for(released.wait(), 60)

    talk(call, act, mode=mode)


@pytest.mark.costly
def test_the_service_and_the_team_load_the_sdk_only_to_serve_a_client():
    modules = "tessera.server.service, tessera.team.agents.agent_tools, tessera.team.joined.routing"
    subprocess.run(
        [sys.executable, "-c", f"import sys, {modules}; sys.exit('mcp' in sys.modules)"], check=True
    )


HELLO = {"capabilities": {}, "clientInfo": {"name": "c", "version": "1"}}


@pytest.mark.parametrize(
    ("version", "method", "params"),
    [
        *((each, "initialize", {**HELLO, "protocolVersion": each}) for each in ("2025-11-25", "2025-06-18")),
        *((each, "tools/list", {}) for each in ("2025-11-25", "2025-06-18")),
        *(("2026-07-28", each, {"_meta": META}) for each in ("server/discover", "tools/list")),
    ],
)
def test_an_opening_request_gets_the_result_that_the_sdk_would_give(version, method, params):
    offer = Offer("Work.", lambda: tool_server.listed("joined-all"), None, instance="one")
    request = {"jsonrpc": "2.0", "id": 1, "method": method, "params": params}
    headers = {
        "mcp-protocol-version": version,
        "mcp-method": method,
        "accept": "*/*",
        "content-type": "application/json",
    }
    pairs = [(name.encode(), value.encode()) for name, value in headers.items()]

    _, body = asyncio.run(ToolServer(offer).post(pairs, json.dumps(request).encode()))

    assert stdio.opening_result(offer, request, has_handshake=not params) == json.loads(body)["result"]


@pytest.mark.costly
def test_every_invalid_message_gets_an_error(tmp_path):
    hello = {
        "jsonrpc": "2.0",
        "id": 1,
        "method": "initialize",
        "params": {**HELLO, "protocolVersion": "2025-11-25"},
    }
    call = {"name": "note", "arguments": {"text": "half of an emoji: \ud83d"}}
    exchanges = [
        (json.dumps(hello), 1, None),
        ("{oops", None, types.PARSE_ERROR),
        ("\n[]", None, types.INVALID_REQUEST),
        (
            json.dumps({"jsonrpc": "2.0", "id": 2, "method": "tools/call", "params": call}),
            2,
            types.INVALID_REQUEST,
        ),
        (json.dumps({"jsonrpc": "2.0", "id": 3, "method": "ping"}), 3, None),
    ]
    command = [sys.executable, "-m", "tessera", "mcp", "stdio", "--store", str(tmp_path / "store.db")]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as server:
        for line, request_id, code in exchanges:
            print(line, file=server.stdin, flush=True)
            response = json.loads(server.stdout.readline())
            assert (response["id"], response.get("error", {}).get("code")) == (request_id, code)
