"""What Tessera's server adds to the MCP SDK: forms, the caller, cancellation and hidden errors."""

import asyncio
import io
import json
import subprocess
import sys

import pytest
from mcp import Client, MCPError, types

from tessera.mcp import message_limits, stdio, tool_server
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


@pytest.mark.parametrize(("modes", "takes_forms"), [({}, True), ({"url": {}}, False), (None, False)])
def test_elicitation_without_a_mode_means_forms(modes, takes_forms):
    async def call(caller, name, arguments):
        return Result(str(caller.takes_forms))

    meta = META | {
        "io.modelcontextprotocol/clientCapabilities": {} if modes is None else {"elicitation": modes}
    }
    request = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": "t", "_meta": meta}}
    headers = [
        (b"mcp-protocol-version", b"2026-07-28"),
        (b"mcp-method", b"tools/call"),
        (b"mcp-name", b"t"),
        (b"accept", b"*/*"),
        (b"content-type", b"application/json"),
    ]
    _, body = asyncio.run(ToolServer(Offer("", list, call)).post(headers, json.dumps(request).encode()))

    assert json.loads(body)["result"]["content"][0]["text"] == str(takes_forms)


def call_with(value):
    """Return a call with its id last, as the TypeScript SDK writes it."""
    params = f'{{"name":"note","arguments":{{"id":1,"a":{value}}}}}'
    return f'{{"method":"tools/call","params":{params},"jsonrpc":"2.0","id":9}}'


@pytest.mark.parametrize(("items", "limit"), [(300_000, "200,000 lists"), (5_000_000, "4 MiB")])
def test_a_huge_line_is_refused_without_being_kept(items, limit):
    stream = io.BytesIO(f"{call_with('[' + '[],' * items + '0]')}\nnext\n".encode())
    line, following = message_limits.bounded_lines(stream)

    assert (len(line) < 5 << 20, following) == (True, b"next\n")
    refusal = message_limits.refusal(line)
    assert refusal["id"] == 9
    assert limit in refusal["error"]["message"]


def test_the_limit_of_levels_is_that_of_the_sdk():
    deepest, too_deep = (call_with("[" * levels + "1" + "]" * levels) for levels in (197, 198))

    assert message_limits.refusal(deepest.encode()) is None
    assert types.jsonrpc_message_adapter.validate_json(deepest, by_name=False)
    assert "200 levels" in message_limits.refusal(too_deep.encode())["error"]["message"]
    with pytest.raises(ValueError, match="recursion limit"):
        types.jsonrpc_message_adapter.validate_json(too_deep, by_name=False)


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
        (call_with(f'"{"x" * (5 << 20)}"'), 9, types.INVALID_REQUEST),
        (call_with("9" * 5_000), 9, types.INVALID_REQUEST),
        (json.dumps({"jsonrpc": "2.0", "id": 3, "method": "ping"}), 3, None),
    ]
    command = [sys.executable, "-m", "tessera", "mcp", "stdio", "--store", str(tmp_path / "store.db")]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as server:
        for line, request_id, code in exchanges:
            print(line, file=server.stdin, flush=True)
            response = json.loads(server.stdout.readline())
            assert (response["id"], response.get("error", {}).get("code")) == (request_id, code)
