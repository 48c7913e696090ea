"""`tessera mcp`: client configuration files, and the tools over stdio."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import subprocess
import sys
import time
import tomllib
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
from mcp import Client, StdioServerParameters
from mcp.client.stdio import stdio_client

import tessera
from tests.cli.conftest import Cli
from tests.server.running import serving
from tests.support.long_runs import cases
from tests.support.team.mcp_client import META, McpClient
from tests.support.waiting import until

TESSERA = [sys.executable, "-m", "tessera.cli.main"]
USER_CONFIG = '# mine\nmodel = "x" # stays\n\n[mcp_servers.other]\ncommand = "y"\n'


@pytest.fixture
def cli(tmp_path: Path) -> Cli:
    """The CLI, pointed at a store that does not exist."""
    return Cli(str(tmp_path / "store.db"))


def test_install_and_remove_for_claude_code(cli: Cli, tmp_path: Path, unreachable_url: str) -> None:
    """The entry is previewed, confirmed, written once without a key, and removed without a trace."""
    path = tmp_path / ".mcp.json"
    before = '{\n  "mcpServers": {"other": {"command": "y"}}\n}'
    path.write_text(before)
    path.chmod(0o640)
    words = ("mcp", "install", "claude", "--settings", str(path), "--store", unreachable_url)
    declined = cli(*words, input="n\n", code=1)
    assert '"tessera": {' in declined.stderr
    assert path.read_text() == before
    cli(*words, input="y\n")
    entry = json.loads(path.read_text())["mcpServers"]["tessera"]
    assert entry["args"] == ["mcp", "stdio", "--short", "--store", unreachable_url]
    assert entry["env"] == {"TESSERA_KEY": "${TESSERA_KEY:-}"}  # expands to empty if the variable is unset
    assert path.stat().st_mode & 0o777 == 0o640
    assert "nothing to change" in cli(*words).stdout
    cli(*words, "--remove", "--yes")
    assert path.read_text() == before
    assert json.loads(cli(*words, "--remove", "--json").stdout) == {"path": str(path), "changed": False}


@pytest.mark.parametrize("options", [[], ["--skill"]])
def test_install_without_a_terminal_suggests_yes(cli: Cli, tmp_path: Path, options: list[str]) -> None:
    """With nothing on stdin to confirm the change, the error names `--yes` and no file is written."""
    path = tmp_path / "file"

    stderr = cli("mcp", "install", "claude", "--settings", str(path), *options, input="", code=1).stderr

    assert stderr.splitlines()[-1].endswith("without a terminal; run again with --yes")
    assert "Aborted" not in stderr
    assert not path.exists()


def test_install_and_remove_for_codex(cli: Cli, tmp_path: Path, unreachable_url: str) -> None:
    """The stdio server is used even for a service. Comments survive installation and removal."""
    path = tmp_path / "config.toml"
    path.write_text(USER_CONFIG)
    words = ("mcp", "install", "codex", "--settings", str(path), "--yes")
    cli(*words, "--store", unreachable_url)
    assert USER_CONFIG in path.read_text()
    assert tomllib.loads(path.read_text())["mcp_optional_startup_grace_ms"] == 10_000  # for the first turn
    entry = tomllib.loads(path.read_text())["mcp_servers"]
    assert (entry["tessera"]["args"][-1], entry["other"]) == (unreachable_url, {"command": "y"})
    assert entry["tessera"]["env_vars"] == ["TESSERA_KEY"]
    cli(*words, "--store", str(tmp_path / "a.db"), "--key-file", str(path))
    entry = tomllib.loads(path.read_text())["mcp_servers"]["tessera"]
    assert entry["args"] == [
        "mcp",
        "stdio",
        "--short",
        "--store",
        str(tmp_path / "a.db"),
        "--key-file",
        str(path),
    ]
    assert entry["startup_timeout_sec"] > 10  # Codex's default, after which it drops the tools
    cli(*words, "--remove")
    assert path.read_text() == USER_CONFIG


def test_install_can_offer_all_tools(cli: Cli, tmp_path: Path) -> None:
    """The choice is saved as an argument, because Codex does not pass its environment to a server."""
    cli("mcp", "install", "codex", "--settings", str(tmp_path / "file"), "--tools", "all", "--yes")
    assert '"--tools", "all"' in (tmp_path / "file").read_text()
    assert 'env_vars = ["TESSERA_LABELS"]' in (tmp_path / "file").read_text()


def test_install_warns_if_the_store_is_unusable(cli: Cli, tmp_path: Path, unreachable_url: str) -> None:
    """The store and key are checked after installation, and a warning explains how to fix a problem."""
    words = ("mcp", "install", "codex", "--settings", str(tmp_path / "config.toml"), "--yes", "--store")
    with serving(tmp_path) as service:
        url = f"http://127.0.0.1:{service.port}"
        stderr = {}
        for name, key in (("right", service.admin), ("wrong", "tk_wrong"), ("none", "")):
            cli.env["TESSERA_KEY"] = key
            stderr[name] = cli(*words, url).stderr
    stderr["away"] = cli(*words, unreachable_url).stderr
    stderr["file"] = cli(*words, str(tmp_path / "none.db")).stderr

    assert "warning" not in stderr.pop("right")
    assert all("warning: the agent cannot use the tools yet: " in text for text in stderr.values()), stderr
    assert "tessera keys issue" in stderr["wrong"]
    assert "TESSERA_KEY" in stderr["none"]
    assert "start one with `tessera serve`" in stderr["away"]
    assert (tmp_path / "config.toml").exists()


def test_install_uses_the_default_config_paths(tmp_path: Path) -> None:
    """By default, Claude Code's file is `./.mcp.json` and Codex's is in CODEX_HOME."""
    env = {**os.environ, "CODEX_HOME": str(tmp_path / "codex")}
    for client in ("claude", "codex"):
        subprocess.run(
            [*TESSERA, "mcp", "install", client, "--yes"],
            cwd=tmp_path,
            env=env,
            check=True,
            capture_output=True,
        )
    entry = json.loads((tmp_path / ".mcp.json").read_text())["mcpServers"]["tessera"]
    assert entry["args"] == ["mcp", "stdio", "--short", "--store", str(tmp_path / "tessera.db")]
    assert tomllib.loads((tmp_path / "codex" / "config.toml").read_text())["mcp_servers"]["tessera"]
    assert (tmp_path / ".mcp.json").stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize(
    ("client", "content"),
    [
        ("claude", "{"), ("claude", "[]"), ("claude", '{"mcpServers": []}'), ("claude", "\xff"),
        ("claude", '{"mcpServers": {"a": {}}, "mcpServers": {}}'), ("claude", "{} // mine"),
        ("codex", 'mcp_servers = { weather = {command = "x"} }'),
        ("codex", "[a"), ("codex", "mcp_servers = 1"), ("codex", 'mcp_servers = {tessera = {command = "x"}}'),
    ],
)  # fmt: skip
def test_unrecognized_config_is_left_unchanged(cli: Cli, tmp_path: Path, client: str, content: str) -> None:
    """A file with an unexpected structure is rejected and left unchanged."""
    path = tmp_path / "file"
    path.write_text(content, encoding="latin-1")
    rejected = cli("mcp", "install", client, "--settings", str(path), "--yes", code=1)
    assert "invalid_request" in rejected.stderr
    assert path.read_text(encoding="latin-1") == content
    cli("mcp", "install", client, "--settings", str(tmp_path / "new"), "--name", "a.b", "--yes", code=1)
    assert not (tmp_path / "new").exists()


@pytest.mark.parametrize(
    ("client", "content"),
    [
        ("claude", b'\xef\xbb\xbf{\r\n\t"mcpServers": {\r\n\t\t"a": {"command": "x"}\r\n\t}\r\n}\r\n'),
        ("claude", b'{\n  "mcpServers": {}\n}\n'), ("claude", '{"a": 1}'.encode("utf-16")),
        ("codex", b"\xef\xbb\xbf# mine\r\nmodel = 'x'\r\n"),
        ("codex", b"model = 'x'"), ("codex", b"model = 'x'\n\n\n"),
    ],
)  # fmt: skip
def test_removal_leaves_the_file_as_it_was(cli: Cli, tmp_path: Path, client: str, content: bytes) -> None:
    """Layout, line endings, encoding and byte order mark are preserved exactly."""
    path = tmp_path / "file"
    path.write_bytes(content)
    words = ("mcp", "install", client, "--settings", str(path), "--yes")
    cli(*words)
    assert path.read_bytes() != content
    cli(*words, "--remove")
    assert path.read_bytes() == content


@pytest.mark.parametrize("client", ["claude", "codex"])
def test_removal_deletes_an_otherwise_empty_config(cli: Cli, tmp_path: Path, client: str) -> None:
    """A file created by the installation is deleted on removal."""
    words = ("mcp", "install", client, "--settings", str(tmp_path / "file"), "--yes")
    cli(*words)
    cli(*words, "--remove")
    assert not (tmp_path / "file").exists()


def test_codex_keeps_the_comment_on_the_next_table(cli, tmp_path):
    path = tmp_path / "file"
    rest = "# Only for work\n[profiles.work]\nmodel = 'x'\n"
    path.write_text(f"[mcp_servers.tessera]\ncommand = 'old'\n\n{rest}")
    words = ("mcp", "install", "codex", "--settings", str(path), "--yes", "--store", "🎄.db")
    cli(*words)
    assert tomllib.loads(path.read_text())["mcp_servers"]["tessera"]["args"][-1].endswith("🎄.db")
    cli(*words, "--remove")
    assert path.read_text() == rest


def test_blank_config_is_treated_as_empty(cli: Cli, tmp_path: Path) -> None:
    """A file that contains only a newline is treated as empty."""
    path = tmp_path / "file"
    path.write_text("\n")
    cli("mcp", "install", "claude", "--settings", str(path), "--yes")
    assert "tessera" in json.loads(path.read_text())["mcpServers"]


@pytest.mark.costly
@cases(
    "backend, mode",
    *[("file", "auto"), ("key", "legacy"), ("service", "auto")],
    *[("file", "legacy"), ("key", "auto"), ("service", "legacy")],
    always=3,
)
def test_tools_over_stdio(tmp_path: Path, backend: str, mode: str) -> None:
    """The official client can claim, get an error and submit, on a file (with or without a key) and a
    service.
    """
    with serving(tmp_path) as service:
        queue = service.queue("q")
        key = service.key(queues=["q"])
        task_id = service.enqueue(queue)
        (tmp_path / "key").write_text(f"{key}\n")
        words = {
            "file": ["--store", str(service.store)],
            "key": ["--store", str(service.store), "--key-file", str(tmp_path / "key")],
            "service": ["--store", f"http://127.0.0.1:{service.port}"],
        }[backend]
        command, *rest = [*TESSERA, "mcp", "stdio", *words]
        env = {**os.environ, "TESSERA_KEY": key}

        async def session() -> tuple[Any, Any, Any, Any]:
            server = stdio_client(StdioServerParameters(command=command, args=rest, env=env))
            async with Client(server, mode=mode) as client:
                given = {"queue": "q", "worker": "w"}
                rejected = await client.call_tool("claim", {**given, "more": 1})
                lease = (await client.call_tool("claim", given)).structured_content["lease"]
                ended = {"task_id": task_id, "fencing_token": lease["fencing_token"], "idempotency_key": "k"}
                done = await client.call_tool("submit", {**ended, "output": [1]})
                empty = await client.call_tool("claim", {**given, "wait_seconds": 0.2})
                return rejected, lease, done, empty

        rejected, lease, done, empty = asyncio.run(session())
        assert json.loads(rejected.content[0].text)["code"] == "invalid_request"
        assert lease["task_id"] == task_id
        assert (done.structured_content["state"], done.is_error) == ("done", False)
        assert empty.structured_content["lease"] is None
    with tessera.open(str(tmp_path / "store.db")) as store:
        assert [result.output for result in store.results(task_id)] == [[1]]


@pytest.mark.costly
@pytest.mark.parametrize("backend", ["file", "service"])
def test_stdio_sends_heartbeats_and_refuses_own_answers(tmp_path: Path, backend: str) -> None:
    """The lease is extended while the agent makes no call, and even an admin cannot answer itself."""
    with serving(tmp_path) as service, tessera.open(str(service.store)) as store:
        store.define_queue("q", heartbeat_seconds=1, miss_limit=10)
        service.enqueue("q", task_id="t")
        url = str(service.store) if backend == "file" else f"http://127.0.0.1:{service.port}"
        command, *rest = [*TESSERA, "mcp", "stdio", "--short", "--store", url]
        env = {**os.environ, "TESSERA_KEY": service.admin}

        async def session() -> Any:
            server = stdio_client(StdioServerParameters(command=command, args=rest, env=env))
            async with Client(server) as client:
                claimed = await client.call_tool("claim", {"queue": "q", "worker": "w"})
                expires_at = claimed.structured_content["lease"]["expires_at"]
                until(lambda: (store.task("t").expires_at or "") > expires_at)
                await client.call_tool("park", {"task_id": "t", "fencing_token": 1, "reason": "Licence?"})
                return await client.call_tool("resume", {"task_id": "t", "input": "MIT"})

        assert json.loads(asyncio.run(session()).content[0].text)["code"] == "forbidden"
        assert store.task("t").state == "waiting"


@pytest.mark.costly
def test_listing_the_tools_loads_neither_the_store_nor_the_sdk(tmp_path: Path) -> None:
    """Agents start without a server that is slow. It also ends on SIGINT, which Claude Code sends."""
    words = [*TESSERA, "mcp", "stdio", "--store", str(tmp_path / "none.db")]
    command = [words[0], "-X", "importtime", *words[1:]]
    pipe = subprocess.PIPE
    with (
        (tmp_path / "imports").open("w") as imports,
        subprocess.Popen(
            command, stdin=pipe, stdout=pipe, stderr=imports, text=True, preexec_fn=_interruptible
        ) as server,
    ):
        assert len(McpClient(server).tools()) == 7
        server.send_signal(signal.SIGINT)
        server.wait(60)
    loaded = {line.rpartition("|")[2].strip() for line in (tmp_path / "imports").read_text().splitlines()}
    assert not loaded & {
        "tessera.api.operations",
        "tessera.models",
        "tessera.opening",
        "httpx",
        "apsw",
        "mcp",
    }
    assert not (tmp_path / "none.db").exists()


def _interruptible() -> None:
    signal.signal(signal.SIGINT, signal.SIG_DFL)  # a shell ignores it for background jobs


@pytest.mark.costly
@pytest.mark.parametrize("key", ["", "${TESSERA_KEY}"])
def test_missing_key_error_names_the_variable(tmp_path: Path, key: str) -> None:
    """With no key, or an unexpanded placeholder, a tool's error names the variable to set."""
    with serving(tmp_path) as service:
        url = f"http://127.0.0.1:{service.port}"
        result = asyncio.run(_call_tool(["--store", url, "--short"], {"TESSERA_KEY": key}, "queues", {}))
    problem = json.loads(result.content[0].text)
    assert "TESSERA_KEY" in problem["detail"]
    assert "TESSERA_KEY" in problem["next"]


@pytest.mark.costly
@cases("backend", "file", "service")
def test_compact_tools_over_stdio(tmp_path: Path, backend: str) -> None:
    """The compact tools work over stdio, including backlog counts and reading large parts."""
    with serving(tmp_path) as service:
        service.queue("q")
        url = str(service.store) if backend == "file" else f"http://127.0.0.1:{service.port}"
        words = ["--store", url, "--short"]
        env = {"TESSERA_KEY": service.admin}
        empty = asyncio.run(_call_tool(words, env, "claim", {"queue": "q", "worker": "w"}))
        assert empty.structured_content == {
            "lease": None,
            "retry_after_seconds": 30,
            "leased": 0,
            "waiting": 0,
            "parked": 0,
        }
        service.enqueue("q", brief={"long": "x" * 20_000})
        claimed = asyncio.run(_call_tool(words, env, "claim", {"queue": "q", "worker": "w"}))
        lease = claimed.structured_content["lease"]
        held = {"task_id": lease["task_id"], "fencing_token": lease["fencing_token"]}
        piece = asyncio.run(_call_tool(words, env, "read", {**held, "part": "brief", "first": 19_000}))
        assert piece.content[0].text.endswith('xxx"}')


@pytest.mark.costly
@pytest.mark.parametrize("backend", ["file", "service"])
def test_a_cancelled_claim_over_stdio_leases_nothing(tmp_path: Path, backend: str) -> None:
    """A waiting claim ends when it is cancelled or stdin closes, and leases nothing afterwards.

    A cancelled request gets no response.
    """
    with serving(tmp_path) as service, ExitStack() as stack:
        service.queue("q")
        url = str(service.store) if backend == "file" else f"http://127.0.0.1:{service.port}"
        bridge = stack.enter_context(
            subprocess.Popen(
                [*TESSERA, "mcp", "stdio", "--store", url],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                text=True,
                env={**os.environ, "TESSERA_KEY": service.admin},
            )
        )
        assert bridge.stdin is not None
        assert bridge.stdout is not None

        def send(method: str, **message: Any) -> None:
            print(json.dumps({"jsonrpc": "2.0", "method": method, **message}), file=bridge.stdin, flush=True)

        given = {
            "name": "claim",
            "arguments": {"queue": "q", "worker": "w", "wait_seconds": 20},
            "_meta": META,
        }
        empty = {"name": "claim", "arguments": {"queue": "q", "worker": "w"}, "_meta": META}
        for cancelled in (1, 2):
            send("tools/call", id=cancelled, params=given)
            send("tools/call", id=f"after {cancelled}", params=empty)
            assert (
                json.loads(bridge.stdout.readline())["id"] == f"after {cancelled}"
            )  # the first call is now waiting
            if cancelled == 1:
                send("notifications/cancelled", params={"requestId": 1})
        bridge.stdin.close()
        ids = [json.loads(line)["id"] for line in bridge.stdout]
        assert (ids, bridge.wait(120)) == ([2], 0)
        service.enqueue("q")
        time.sleep(0.3)
        assert service.get("/v1/counts").json["queues"]["q"]["ready"] == 1


async def _call_tool(words: list[str], env: dict[str, str], tool: str, given: dict[str, Any]) -> Any:
    """Call one tool over stdio and return its result."""
    command, *rest = [*TESSERA, "mcp", "stdio", *words]
    server = stdio_client(StdioServerParameters(command=command, args=rest, env={**os.environ, **env}))
    async with Client(server) as client:
        return await client.call_tool(tool, given)
