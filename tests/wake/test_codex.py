"""Discovery of Codex sessions through its server and files, and delivery through its queue."""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from tessera.wake import states
from tessera.wake.client import ENDPOINT_VARIABLE
from tessera.wake.message_text import frame
from tessera.wake.sessions import codex
from tessera.wake.sessions.session import Session
from tessera.wake.states import Result
from tests.wake.codex_stand_in import Codex
from tests.wake.conftest import Daemon

pytestmark = pytest.mark.costly

ONE = "m_0000000000000001"
TWO = "m_0000000000000002"


@pytest.fixture
def program(tmp_path: Path) -> Iterator[Codex]:
    stand_in = Codex(tmp_path)
    yield stand_in
    stand_in.close()


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    found = tmp_path / "api"
    found.mkdir()
    return found


def found(program: Codex) -> list[Session]:
    return codex.find([program.home])


def deliver(session: Session, message_id: str = ONE) -> Result:
    return asyncio.run(codex.deliver(session, message_id, frame(message_id, "web", "Look at pr-7")))


def taken(session: Session, *message_ids: str) -> set[str]:
    return asyncio.run(codex.taken(session, message_ids))


def user_message(text: str) -> dict[str, object]:
    return {
        "type": "response_item",
        "payload": {"type": "message", "role": "user", "content": [{"text": text}]},
    }


def test_only_the_displayed_conversation_is_a_session(program: Codex, directory: Path) -> None:
    """Closed, replaced, ephemeral and subagent conversations are not sessions.

    The server keeps listing a conversation for a minute after its terminal exits or starts a new one.
    """
    program.serve()
    pid, port = program.open(directory=directory)
    ended, old_port = program.open(directory=directory)
    program.end(ended)
    program.loads("ended", directory, old_port)
    program.loads("before-new", directory, port)
    os.utime(program.home / "thread-writer-locks" / "before-new.lock", (1, 1))
    program.loads("shown", directory, port)
    program.loads("a-title", directory, port, ephemeral=True)
    program.loads("a-helper", directory, port, parentThreadId="shown")
    [session] = found(program)
    assert (session.name, session.pid, session.folder) == ("codex shown", pid, str(directory))
    assert (session.status, session.home, session.version) == ("idle", str(program.home), "0.177.3")


@pytest.mark.parametrize(
    ("status", "flags", "expected"),
    [
        ("active", [], "busy"),
        ("active", ["waitingOnApproval"], "blocked"),
        ("systemError", [], "idle"),
    ],
)
def test_status_comes_from_the_server(
    program: Codex, directory: Path, status: str, flags: list[str], expected: str
) -> None:
    """A running turn is busy, a pending approval is blocked, and a failed turn is idle."""
    program.serve()
    _, port = program.open(directory=directory)
    program.loads("t", directory, port, status=status, flags=flags)
    assert [session.status for session in found(program)] == [expected]


def test_session_without_a_port_is_matched_by_directory(program: Codex, directory: Path) -> None:
    """A conversation counts as open while a terminal runs in its directory."""
    program.serve()
    pid, _ = program.open(directory=directory)
    program.loads("t", directory, None)
    program.loads("elsewhere", directory.parent, None)
    assert [(session.session_id, session.pid) for session in found(program)] == [("t", pid)]


def test_terminal_without_a_server_is_found_by_its_lock_file(program: Codex, directory: Path) -> None:
    """The session accepts wakes only after the user's first message, and reports that as the reason.

    `codex exec` also holds a lock file, but is excluded because it drops queued messages.
    """
    pid, _ = program.open("--no-daemon", directory=directory, locks="t a-helper before-new")
    os.utime(program.home / "thread-writer-locks" / "before-new.lock", (1, 1))
    program.writes("a-helper", {"type": "session_meta", "payload": {"source": {"subagent": "review"}}})
    program.open("exec", "do it", directory=directory, locks="once")
    [session] = found(program)
    assert (session.name, session.pid, session.folder) == ("codex t", pid, str(directory))
    assert deliver(session) == Result(states.NOT_READY, "no_first_message")
    assert program.queued() == []
    elsewhere = directory.parent / "elsewhere"
    program.writes(
        "t", {"type": "session_meta", "payload": {"cwd": str(elsewhere), "cli_version": "0.177.3"}}
    )
    [session] = found(program)
    assert (session.folder, session.version) == (str(elsewhere), "0.177.3")


def test_delivery_uses_the_session_executable_and_home(program: Codex, directory: Path) -> None:
    """The service's PATH and CODEX_HOME are ignored. A message that Codex rejects is not delivered."""
    program.serve()
    pid, port = program.open(directory=directory)
    program.loads("t", directory, port)
    [session] = found(program)
    session = _with_program(session, program)
    assert deliver(session) == Result(states.WRITTEN)
    text = frame(ONE, "web", "Look at pr-7")
    assert program.queued() == [["--thread=t", f"--message={text}", str(program.home)]]
    (program.home / "refuse").touch()
    assert deliver(session) == Result(states.NOT_READY, "command_exit_1: no such conversation")
    program.program.unlink()
    assert deliver(session) == Result(states.NOT_READY, "command_not_run: No such file or directory")
    program.end(pid)
    assert deliver(session) == Result(states.LOST, "owner_ended")


def test_wake_is_taken_once_it_is_in_the_transcript(program: Codex, directory: Path) -> None:
    """Codex writes the wake to the transcript when the turn starts."""
    program.open("--no-daemon", directory=directory, locks="t")
    [session] = found(program)
    assert taken(session, ONE, TWO) == set()
    program.writes("t", {"type": "session_meta", "payload": {}}, user_message(frame(ONE, "web", "Look")))
    assert taken(session, ONE, TWO) == {ONE}


def test_wake_held_in_the_queue_is_started(program: Codex, directory: Path) -> None:
    """A wake is started when Codex pauses its queue after an interrupted turn.

    A queue that also contains the user's own messages is left alone.
    """
    program.serve()
    _, port = program.open(directory=directory)
    program.loads("t", directory, port)
    [session] = found(program)
    first = frame(ONE, "web", "Look")
    second = frame(TWO, "web", "Look again")
    program.queues["t"] = [first, "my own words"]
    assert taken(session, ONE) == set()
    assert program.started == []
    program.queues["t"] = [first, second]
    assert taken(session, TWO) == set()  # another wake is ahead of it
    assert program.started == []
    assert taken(session, ONE, TWO) == set()
    assert program.started == [first]


def test_unknown_protocol_is_reported(program: Codex, directory: Path, daemon: Daemon) -> None:
    """`wake doctor` reports an unsupported method, and reports nothing if no server is running."""
    assert codex.diagnose(program.home) is None
    program.serve()
    _, port = program.open(directory=directory)
    program.loads("t", directory, port)
    assert codex.diagnose(program.home) is None
    program.unknown.add("thread/loaded/list")
    complaint = codex.diagnose(program.home) or ""
    assert "thread/loaded/list" in complaint
    daemon.env |= {"TESSERA_WAKE_FIND": "own", "CODEX_HOME": str(program.home)}
    assert complaint in daemon.run("doctor", code=1).stdout
    assert found(program) == []


def test_codex_home_overrides_home() -> None:
    """`CODEX_HOME` takes precedence over the user's home directory."""
    assert codex.home_of({"HOME": "/u/ana"}) == Path("/u/ana/.codex")
    assert codex.home_of({"HOME": "/u/ana", "CODEX_HOME": "/x"}) == Path("/x")


def test_hooks_run_by_the_server_ignore_inherited_endpoint(program: Codex, daemon: Daemon) -> None:
    """A hook for an unknown session does not affect the endpoint in the server's environment.

    The server inherits that environment from the terminal that started it.
    """
    daemon.start()
    endpoint_id = daemon.register("file", {"path": str(daemon.directory / "out.txt")})["endpoint_id"]
    payload = json.dumps({"hook_event_name": "PermissionRequest", "session_id": "elsewhere", "cwd": "/"})
    hook = [program.program, "app-server", *daemon.command("hook", "codex")]

    def activity(words: list[object]) -> str:
        env = daemon.env | {ENDPOINT_VARIABLE: endpoint_id, "CODEX_HOME": str(program.home)}
        subprocess.run([str(word) for word in words], env=env, input=payload, text=True, check=True)
        return str(daemon.client.call("endpoints")["endpoints"][0]["activity"])

    assert activity(hook) != "blocked"
    assert activity(hook[2:]) == "blocked"


def test_older_codex_is_registered_by_its_hook(program: Codex, daemon: Daemon) -> None:
    """A Codex whose server does not list sessions is registered by its SessionStart hook.

    The service calls it by full path and with its own CODEX_HOME. `codex exec` is not an endpoint.
    """
    daemon.start(PATH=os.defpath)
    directory = daemon.directory / "repos" / "api"
    payload = {"hook_event_name": "SessionStart", "session_id": "t", "cwd": str(directory)}
    environ = daemon.env | {
        "HOOK": json.dumps(daemon.command("hook", "codex")),
        "PAYLOAD": json.dumps(payload),
        "PATH": f"{program.program.parent}:{os.environ['PATH']}",
    }
    program.open("exec", "do it", directory=directory, **environ)
    assert daemon.client.call("endpoints")["endpoints"] == []
    program.open(directory=directory, **environ)
    daemon.until_state(daemon.send("k")["message_id"], states.AWAITING_ACK)
    [[thread, _, home]] = program.queued()
    assert (thread, home) == ("--thread=t", str(program.home))


def test_installed_hooks_match_each_agent(daemon: Daemon) -> None:
    """Hooks go into each agent's configured directory.

    Codex also gets an Interrupt hook, and a SessionEnd timeout of 3 seconds because it warns about more.
    """
    home = daemon.directory / "home"
    daemon.env |= {"CODEX_HOME": str(home), "CLAUDE_CONFIG_DIR": str(home)}
    hooks = {}
    for harness, name in (("codex", "hooks.json"), ("claude", "settings.json")):
        daemon.run("install-hooks", harness, "--yes")
        hooks[harness] = json.loads((home / name).read_text())["hooks"]
    assert hooks["codex"].keys() - hooks["claude"].keys() == {"Interrupt"}
    assert hooks["codex"]["SessionEnd"][0]["hooks"][0]["timeout"] == 3


def _with_program(session: Session, program: Codex) -> Session:
    """Point the session at the fake script, since its process reports Python as the executable."""
    return replace(session, executable=str(program.program))
