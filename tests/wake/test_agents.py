"""Agent integrations: command endpoints, hooks, the MCP tool and acknowledgement files."""

from __future__ import annotations

import asyncio
import json
import os
import shlex
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from tessera.core.documents import agent_files
from tessera.core.errors import TesseraError
from tessera.wake import ack_files, hooks
from tessera.wake.errors import InvalidRequest, NotFound
from tessera.wake.message_text import frame
from tests.wake.conftest import Daemon, Tmux, WakeHarness, until
from tests.wake.tmux_panes import attach, body_of

pytestmark = pytest.mark.costly

FAKE_CODEX = """#!{python}
import json, sys
with open({log!r}, "a") as log:
    log.write(json.dumps({{"event": "queued", "words": sys.argv[1:]}}) + "\\n")
sys.exit({code})
"""


def fake_program(path: Path, code: int = 0) -> Path:
    """Write a fake agent executable that logs its arguments, and return the log's path."""
    log = path.with_suffix(".log")
    path.write_text(FAKE_CODEX.format(python=sys.executable, log=str(log), code=code))
    path.chmod(0o755)
    return log


def logged_args(log: Path) -> list[list[str]]:
    return [json.loads(line)["words"] for line in log.read_text().splitlines()] if log.exists() else []


def test_command_endpoint_queues_a_wake_once(wake_harness: WakeHarness) -> None:
    """The wake is passed as a single argument. Redelivery of an unacknowledged wake only waits again."""
    codex = wake_harness.directory / "codex"
    log = fake_program(codex)
    target = {"command": [str(codex), "queue", "--thread=t1", "--message={text}"]}
    wake_harness.call("register", name="c", repos=["api"], kind="hook", target=target, harness="codex")
    sent = wake_harness.send(body="$(touch x); `id`\n--flag")
    wake_harness.step()
    wake_harness.pass_seconds(31)
    message = wake_harness.message(sent["message_id"])
    assert [attempt["reason"] for attempt in message["attempts"]] == [None, "already_queued"]
    ((_, thread, text),) = logged_args(log)
    assert thread == "--thread=t1"
    assert body_of(text.removeprefix("--message=")) == "$(touch x); `id`\n--flag"


def test_command_failures_record_a_reason(wake_harness: WakeHarness) -> None:
    """A non-zero exit code, a missing program and an exited owner each have their own reason."""
    codex = wake_harness.directory / "codex"
    fake_program(codex, code=3)
    reasons = {}
    for name, command in (
        ("fails", [str(codex), "{text}"]),
        ("missing", [str(wake_harness.directory / "none")]),
    ):
        endpoint = wake_harness.call(
            "register",
            name=name,
            repos=["api"],
            kind="hook",
            target={"command": command},
            delivery_max_attempts=1,
        )
        sent = wake_harness.send(name, endpoint_id=endpoint["endpoint_id"])
        wake_harness.step()
        reasons[name] = wake_harness.message(sent["message_id"])["last_failure_reason"]
    assert reasons["fails"].startswith("command_exit_3")
    assert reasons["missing"].startswith("command_not_run")
    owner = subprocess.Popen(["sleep", "600"])
    wake_harness.call(
        "register",
        name="owned",
        repos=["web"],
        kind="hook",
        target={"command": ["true"]},
        owner={"pid": owner.pid, "start": "another time"},
    )
    owner.kill()
    owner.wait()
    assert wake_harness.call("endpoints", repo="web")["endpoints"][0]["live_reason"] == "owner_ended"


def test_command_reads_stdin(wake_harness: WakeHarness) -> None:
    """A command without a `{text}` placeholder receives the wake on stdin."""
    out = wake_harness.directory / "stdin.txt"
    target = {"command": ["sh", "-c", f"cat > {out}"]}
    wake_harness.call("register", name="c", repos=["api"], kind="hook", target=target)
    wake_harness.send(body="by stdin")
    wake_harness.step()
    assert body_of(out.read_text()) == "by stdin"


def test_prompt_hook_acknowledges(daemon: Daemon, tmux: Tmux) -> None:
    """The hook acknowledges the wake in the prompt and reports the agent's activity.

    A quoted wake that belongs to another endpoint is not acknowledged.
    """
    daemon.start()
    pane, _ = tmux.composer()
    endpoint = attach(daemon, tmux, pane, "--harness", "claude")
    sent = daemon.send("k", "hello")
    daemon.until_state(sent["message_id"], "awaiting_ack")
    daemon.register("file", {"path": str(daemon.directory / "out.txt")}, name="other", repos=["web"])
    other = daemon.send("k2", target_repo="web")
    daemon.until_state(other["message_id"], "awaiting_ack")
    daemon.env |= {"TMUX": f"{tmux.socket},{tmux('display-message', '-p', '#{pid}')},0", "TMUX_PANE": pane}
    prompt = frame(sent["message_id"], "x", "y") + frame(other["message_id"], "x", "y")
    payload = {"hook_event_name": "UserPromptSubmit", "session_id": "s", "prompt": prompt}
    ran = daemon.run("hook", "claude", given=json.dumps(payload))
    assert (ran.stdout, ran.stderr) == ("", "")
    message = daemon.message(sent["message_id"])
    assert (message["state"], message["ack_source"]) == ("acknowledged", "hook")
    assert daemon.message(other["message_id"])["state"] == "awaiting_ack"

    def activity() -> str:
        return daemon.client.call("endpoints", endpoint_id=endpoint)["endpoints"][0]["activity"]

    seen = [activity()]
    for event in ("PermissionRequest", "PostToolUse", "Stop"):
        daemon.run("hook", "claude", given=json.dumps({"hook_event_name": event}))
        seen.append(activity())
    assert seen == ["busy", "blocked", "busy", "idle"]


def test_stop_hook_reads_the_transcript(daemon: Daemon) -> None:
    """A wake received in the middle of a turn is acknowledged from the transcript when the turn ends."""
    daemon.start()
    endpoint = daemon.register("file", {"path": str(daemon.directory / "out.txt")})
    sent = daemon.send("k")
    daemon.until_state(sent["message_id"], "awaiting_ack")
    transcript = daemon.directory / "transcript.jsonl"
    transcript.write_text("x" * 300_000 + json.dumps({"content": frame(sent["message_id"], "a", "b")}) + "\n")
    daemon.env["TESSERA_WAKE_ENDPOINT"] = endpoint["endpoint_id"]
    daemon.run(
        "hook", "claude", given=json.dumps({"hook_event_name": "Stop", "transcript_path": str(transcript)})
    )
    assert daemon.message(sent["message_id"])["state"] == "acknowledged"


def test_blocked_agent_gets_no_input(daemon: Daemon, tmux: Tmux) -> None:
    """Nothing is typed while a hook reports a permission prompt, regardless of the screen."""
    daemon.start()
    pane, log = tmux.composer()
    endpoint = attach(daemon, tmux, pane, "--harness", "codex", "--ack-mode", "injected")
    daemon.client.call("activity", endpoint_id=endpoint, event="permission")
    sent = daemon.send("k")
    until(lambda: daemon.message(sent["message_id"])["deferred_reason"] == "blocked", "the wake to wait")
    assert not log.submitted()
    daemon.client.call("activity", endpoint_id=endpoint, event="stop")
    daemon.until_state(sent["message_id"], "injected")


def test_codex_session_becomes_an_endpoint(daemon: Daemon) -> None:
    """A Codex session started in a known repository receives wakes through its own queue."""
    bin_folder = daemon.directory / "bin"
    bin_folder.mkdir()
    log = fake_program(bin_folder / "codex")
    daemon.env["PATH"] = f"{bin_folder}:{os.environ['PATH']}"
    daemon.start()
    start = {
        "hook_event_name": "SessionStart",
        "session_id": "thread-1",
        "cwd": str(daemon.directory / "repos" / "api"),
    }
    daemon.run("hook", "codex", given=json.dumps(start))
    (endpoint,) = daemon.client.call("endpoints", live=True)["endpoints"]
    assert (endpoint["kind"], endpoint["name"], endpoint["repos"]) == ("hook", "codex thread-1", ["api"])
    sent = daemon.send("k", "hello")
    daemon.until_state(sent["message_id"], "awaiting_ack")
    assert logged_args(log)[0][:2] == ["queue", "--thread=thread-1"]
    prompt = {
        "hook_event_name": "UserPromptSubmit",
        "session_id": "thread-1",
        "prompt": logged_args(log)[0][2],
    }
    daemon.run("hook", "codex", given=json.dumps(prompt))
    assert daemon.message(sent["message_id"])["state"] == "acknowledged"


CODEX = """#!/bin/bash
case $1 in
queue) printf '%s %s\\n' "$CODEX_HOME" "$2" >> {log} ;;
*) printf '%s' '{payload}' | {hook}; cat ;;  # a session lasts until its input ends
esac
"""


def test_codex_is_called_with_the_session_environment(daemon: Daemon) -> None:
    """Wakes use the session's PATH and CODEX_HOME. A `codex exec` run does not become an endpoint."""
    daemon.start(PATH="/usr/bin:/bin")
    codex = daemon.directory / "bin" / "codex"
    log = daemon.directory / "queued"
    start = {
        "hook_event_name": "SessionStart",
        "session_id": "t1",
        "cwd": str(daemon.directory / "repos/api"),
    }
    codex.parent.mkdir()
    hook = shlex.join(daemon.command("hook", "codex"))
    codex.write_text(CODEX.format(log=log, payload=json.dumps(start), hook=hook))
    codex.chmod(0o755)
    env = daemon.env | {
        "PATH": f"{codex.parent}:{os.environ['PATH']}",
        "CODEX_HOME": str(daemon.directory / "h"),
    }
    subprocess.run(["codex", "exec", "a task"], env=env, stdin=subprocess.DEVNULL, check=True)
    assert daemon.client.call("endpoints")["endpoints"] == []
    with subprocess.Popen(["codex", "--model", "x"], env=env, stdin=subprocess.PIPE):
        until(lambda: daemon.client.call("endpoints")["endpoints"], "the session to be an endpoint")
        sent = daemon.send("k")
        until(lambda: log.exists() and log.read_text(), "the wake to be queued")
    assert log.read_text() == f"{daemon.directory / 'h'} --thread=t1\n"
    assert sent["deduplicated"] is False


def test_hooks_are_installed_where_the_agent_reads_them(daemon: Daemon) -> None:
    """`install-hooks` honours CLAUDE_CONFIG_DIR and CODEX_HOME."""
    daemon.env |= {
        "CLAUDE_CONFIG_DIR": str(daemon.directory / "x"),
        "CODEX_HOME": str(daemon.directory / "y"),
    }
    daemon.run("install-hooks", "claude", "--yes")
    daemon.run("install-hooks", "codex", "--yes")
    claude = json.loads((daemon.directory / "x" / "settings.json").read_text())["hooks"]
    codex = json.loads((daemon.directory / "y" / "hooks.json").read_text())["hooks"]
    assert set(codex) - set(claude) == {"Interrupt"}
    assert codex["SessionEnd"][0]["hooks"][0]["timeout"] == 3


@pytest.mark.parametrize(
    "given", ["", "[]", "nonsense", '{"hook_event_name": "Unknown"}', '{"hook_event_name": 7}']
)
def test_a_hook_never_fails(daemon: Daemon, given: str) -> None:
    """A hook exits silently with code 0 on any input, even without a service."""
    ran = daemon.run("hook", "claude", given=given)
    assert (ran.stdout, ran.stderr) == ("", "")


@pytest.mark.parametrize("harness", ["claude", "codex"])
def test_hooks_are_installed_and_removed(daemon: Daemon, harness: str) -> None:
    """Installation shows a preview, keeps other hooks, is idempotent and can be undone exactly."""
    path = daemon.directory / "settings.json"
    before = {"model": "x", "hooks": {"Stop": [{"hooks": [{"type": "command", "command": "beep"}]}]}}
    path.write_text(json.dumps(before))
    path.chmod(0o640)
    preview = daemon.run("install-hooks", harness, "--settings", str(path), given="n\n", code=1)
    assert f'"command": "{hooks.hook_command(harness)}"' in preview.stderr
    assert json.loads(path.read_text()) == before
    daemon.run("install-hooks", harness, "--settings", str(path), "--yes")
    after = json.loads(path.read_text())
    assert len(after["hooks"]["Stop"]) == 2
    assert "UserPromptSubmit" in after["hooks"]
    assert path.stat().st_mode & 0o777 == 0o640
    again = daemon.run("install-hooks", harness, "--settings", str(path))
    assert "nothing to change" in again.stdout
    daemon.run("install-hooks", harness, "--settings", str(path), "--yes", "--remove")
    assert path.read_text() == json.dumps(before)


@pytest.mark.parametrize("content", ["{", "[]", '{"hooks": []}', '{"hooks": {"Stop": {}}}'])
def test_malformed_settings_are_not_overwritten(directory: Path, content: str) -> None:
    """A settings file with an unexpected structure is rejected and left unchanged."""
    path = directory / "settings.json"
    path.write_text(content)
    with pytest.raises(TesseraError) as raised:
        hooks.with_hooks(agent_files.json_object(path), "claude")
    assert raised.value.code == "invalid_request"
    assert path.read_text() == content


def test_mcp_tool_acknowledges(daemon: Daemon) -> None:
    """The official MCP client can acknowledge a wake, and gets a readable error for an unknown one."""
    from mcp import Client, StdioServerParameters
    from mcp.client.stdio import stdio_client

    daemon.start()
    daemon.register("file", {"path": str(daemon.directory / "out.txt")})
    sent = daemon.send("k")
    command, *rest = daemon.command("mcp")

    async def session() -> tuple[list[str], Any, Any, Any]:
        server = stdio_client(StdioServerParameters(command=command, args=rest, env=daemon.env))
        async with Client(server) as client:
            tools = [tool.name for tool in (await client.list_tools()).tools]
            arguments = {"message_id": sent["message_id"], "note": "got it"}
            good = await client.call_tool("wake_ack", arguments)
            unknown = await client.call_tool("wake_ack", {"message_id": "m_0000000000000000"})
            wrong = await client.call_tool("wake_ack", {"message_id": "anything"})
            return tools, good, unknown, wrong

    tools, good, unknown, wrong = asyncio.run(session())
    assert tools == ["wake_ack"]
    assert not good.is_error
    assert unknown.is_error
    assert "not_found" in str(unknown.content)
    assert wrong.is_error
    message = daemon.message(sent["message_id"])
    assert (message["ack_source"], message["ack_note"]) == ("mcp", "got it")


def test_file_in_the_workspace_acknowledges(daemon: Daemon) -> None:
    """A file named after the wake acknowledges it and is then removed.

    Symlinks and files for another repository's wakes are ignored.
    """
    daemon.start()
    daemon.register("file", {"path": str(daemon.directory / "out.txt")})
    daemon.register("file", {"path": str(daemon.directory / "web.txt")}, name="w", repos=["web"])
    sent = daemon.send("k")
    other = daemon.send("k2", target_repo="web")
    api = daemon.directory / "repos" / "api"
    unrelated = ack_files.leave(api, other["message_id"])
    (api / ".tessera" / "acks" / "m_ffffffffffffffff").symlink_to("/etc/passwd")
    left = ack_files.leave(api, sent["message_id"])
    message = daemon.until_state(sent["message_id"], "acknowledged")
    assert (message["ack_source"], message["ack_by"]) == ("file", "api")
    until(lambda: not left.exists(), "the file to be removed")
    assert unrelated.exists()
    assert daemon.message(other["message_id"])["state"] == "awaiting_ack"


def test_ack_falls_back_to_a_file_in_a_sandbox(daemon: Daemon, monkeypatch: pytest.MonkeyPatch) -> None:
    """`wake ack` writes a file if sockets are forbidden, but fails if no service is running."""
    daemon.run("ack", "m_0123456789abcdef", code=1)
    daemon.start()
    code = """
import errno, socket
class Forbidden(socket.socket):
    def connect(self, path):
        raise PermissionError(errno.EPERM, "Operation not permitted")
socket.socket = Forbidden
from tessera.cli.main import main
main(["wake", "ack", "m_0123456789abcdef"])
"""
    ran = subprocess.run(
        [sys.executable, "-c", code],
        env=daemon.env,
        cwd=daemon.directory,
        capture_output=True,
        text=True,
        check=False,
    )
    assert (ran.returncode, ran.stdout) == (0, "m_0123456789abcdef left\n"), ran.stderr
    assert (daemon.directory / ".tessera" / "acks" / "m_0123456789abcdef").exists()


def test_invalid_acknowledgements_are_rejected(wake_harness: WakeHarness) -> None:
    """An unknown wake cannot be acknowledged, and the note's size limit is measured in bytes."""
    wake_harness.file_endpoint()
    sent = wake_harness.send()
    with pytest.raises(NotFound):
        wake_harness.call("ack", message_id="m_0000000000000000")
    with pytest.raises(InvalidRequest):
        wake_harness.call("ack", message_id=sent["message_id"], note="\u00e9" * 257)
    assert (
        wake_harness.call("ack", message_id=sent["message_id"], note="\u00e9" * 256, by="me")["already"]
        is False
    )
