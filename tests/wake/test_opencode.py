"""Discovery of opencode terminals by process, and delivery through each terminal's server."""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from tessera.wake import states
from tessera.wake.errors import Unavailable
from tessera.wake.message_text import frame
from tessera.wake.sessions import opencode
from tessera.wake.sessions.session import Session
from tessera.wake.states import Result
from tests.wake.conftest import Daemon

pytestmark = pytest.mark.costly

ONE = "m_0000000000000001"
TWO = "m_0000000000000002"
TEXT = frame(ONE, "web", "Look at pr-7")
Open = Callable[..., int]


@pytest.fixture
def home(tmp_path: Path) -> Path:
    (tmp_path / "api").mkdir()
    write_state(tmp_path)
    return tmp_path


def write_state(home: Path, **state: Any) -> None:
    """Set the state that the fake servers return."""
    (home / "state.json").write_text(json.dumps({"conversations": {}, **state}))


def read_state(home: Path) -> Any:
    """Return the fake servers' state, including changes made by wakes."""
    return json.loads((home / "state.json").read_text())


@pytest.fixture
def open_terminal(home: Path) -> Iterator[Open]:
    """Provide a function that starts a fake opencode terminal and returns its pid."""
    program = home / "opencode"
    source = Path(__file__).with_name("opencode_stand_in.py").read_text()
    program.write_text(f"#!{sys.executable}\n{source}")
    program.chmod(0o700)
    running = []

    def start(*words: str, **environ: str) -> int:
        terminal = subprocess.Popen(
            [program, *words], cwd=home / "api", env={"HOME": str(home), **environ}, stdout=subprocess.PIPE
        )
        running.append(terminal)
        assert terminal.stdout is not None
        assert terminal.stdout.readline() == b"ready\n"
        return terminal.pid

    yield start
    for terminal in running:
        terminal.kill()
        terminal.communicate()


def found(home: Path) -> list[Session]:
    return opencode.find([opencode.home_of({"HOME": str(home)})])


def deliver(session: Session) -> Result:
    return asyncio.run(opencode.deliver(session, ONE, TEXT))


def test_only_open_terminals_are_sessions(home: Path, open_terminal: Open) -> None:
    """Other subcommands and terminals with a different configuration directory are ignored."""
    pid = open_terminal("--port", "0")
    open_terminal("run", "do it")
    open_terminal("--port", "0", XDG_CONFIG_HOME=str(home / "elsewhere"))
    [session] = found(home)
    assert (session.pid, session.folder) == (pid, str(home / "api"))
    assert (session.status, session.version, session.trouble) == ("idle", "1.19.5", "")


def test_status_comes_from_the_server(home: Path, open_terminal: Open) -> None:
    """A running turn is busy, and a pending permission request is blocked."""
    open_terminal("--port", "0")
    write_state(home, turns={"ses_a": {"type": "busy"}})
    assert found(home)[0].status == "busy"
    write_state(home, turns={"ses_a": {"type": "busy"}}, **{"/permission": [{"id": "per_a"}]})
    assert found(home)[0].status == "blocked"


def test_terminal_without_a_server_reports_no_port(home: Path, open_terminal: Open) -> None:
    """A terminal started without `--port` is listed with the reason `no_port`."""
    open_terminal()
    assert [session.trouble for session in found(home)] == ["no_port"]


def test_server_password_is_read_from_the_environment(
    home: Path, open_terminal: Open, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The wake service uses OPENCODE_SERVER_PASSWORD."""
    open_terminal("--port", "0", OPENCODE_SERVER_PASSWORD="sesame")
    assert [session.trouble for session in found(home)] == ["no_password"]
    monkeypatch.setenv("OPENCODE_SERVER_PASSWORD", "sesame")
    assert [session.trouble for session in found(home)] == [""]


def test_server_user_name_is_read_from_the_environment(
    home: Path, open_terminal: Open, monkeypatch: pytest.MonkeyPatch
) -> None:
    open_terminal("--port", "0", OPENCODE_SERVER_PASSWORD="sesame", OPENCODE_SERVER_USERNAME="ali")
    monkeypatch.setenv("OPENCODE_SERVER_PASSWORD", "sesame")
    assert [session.trouble for session in found(home)] == ["no_password"]
    monkeypatch.setenv("OPENCODE_SERVER_USERNAME", "ali")
    assert [session.trouble for session in found(home)] == [""]


@pytest.mark.parametrize(
    ("recorded", "expected"),
    [
        ({"agent": "build"}, None),
        ({"agent": "plan"}, "planning"),
        ({"error": {"name": "MessageAbortedError", "data": {"message": "Aborted"}}}, "interrupted"),
        ({"error": {"name": "APIError", "data": {"message": "Rate limit", "statusCode": 429}}}, "limited"),
        ({"error": {"name": "APIError", "data": {"message": "Rate limit", "statusCode": 400}}}, None),
    ],
)
def test_a_stop_is_read_from_the_last_message_of_an_idle_conversation(
    home: Path, open_terminal: Open, recorded: dict[str, Any], expected: str | None
) -> None:
    conversations = {"ses_a": {"updated": 1, "texts": ["Work"], **recorded}}
    open_terminal("--port", "0")
    [session] = found(home)
    write_state(home, conversations=conversations)
    assert opencode.stop(session, "ses_a")[0] == expected
    write_state(home, conversations=conversations, turns={"ses_a": {"type": "busy"}})
    assert opencode.stop(session, "ses_a")[0] is None


def test_fresh_terminal_gets_a_new_conversation(home: Path, open_terminal: Open) -> None:
    """The first wake creates and displays a conversation, and the next wake reuses it."""
    write_state(home, conversations={"ses_old": {"updated": 1, "texts": []}})
    open_terminal("--port", "0")
    [session] = found(home)
    assert asyncio.run(opencode.taken(session, [ONE])) == set()
    assert deliver(session) == Result(states.WRITTEN)
    assert read_state(home)["shown"] == "ses_new"
    assert deliver(session) == Result(states.WRITTEN)
    conversations = read_state(home)["conversations"]
    assert (conversations["ses_new"]["texts"], conversations["ses_old"]["texts"]) == ([TEXT, TEXT], [])
    assert asyncio.run(opencode.taken(session, [ONE, TWO])) == {ONE}


@pytest.mark.parametrize("words", [("--continue",), ("-s", "ses_old")])
def test_resumed_conversation_receives_the_wake(home: Path, open_terminal: Open, words: tuple[str]) -> None:
    """With `--continue` or `-s`, the wake goes to the existing conversation."""
    write_state(home, conversations={"ses_old": {"updated": 1, "texts": []}})
    open_terminal("--port", "0", *words)
    [session] = found(home)
    assert deliver(session) == Result(states.WRITTEN)
    assert read_state(home)["conversations"] == {"ses_old": {"updated": 1, "texts": [TEXT]}}


@pytest.mark.parametrize(
    ("words", "last", "is_resumed", "expected"),
    [
        ((), None, False, None),
        (("--agent=plan",), None, False, "plan"),
        ((), "docs", False, "docs"),
        (("--agent", "plan"), "build", False, "build"),
        (("--continue",), "plan", True, "plan"),
        (("--continue", "--agent", "plan"), "build", True, "plan"),
        (("--continue", "--agent", "removed"), "plan", True, "plan"),
    ],
)
def test_a_wake_keeps_the_agent_and_shows_it(
    home: Path,
    open_terminal: Open,
    words: tuple[str],
    last: str | None,
    is_resumed: bool,
    expected: str | None,
) -> None:
    """`last` is the agent of the last message, which a resumed conversation got before opencode started."""
    open_terminal("--port", "0", *words)
    used = {"updated": 1 if is_resumed else (time.time() + 60) * 1_000, "texts": ["Hello"], "agent": last}
    write_state(home, conversations={"ses_a": used} if last else {})

    assert deliver(found(home)[0]) == Result(states.WRITTEN)
    assert read_state(home)["agent"] == expected
    assert (expected or "default") in read_state(home)["toast"]


def test_delivery_failures_are_reported(home: Path, open_terminal: Open) -> None:
    """A rejected message and an exited terminal have different outcomes."""
    pid = open_terminal("--port", "0")
    [session] = found(home)
    write_state(home, refuses=True)
    assert deliver(session) == Result(states.NOT_READY, 'inbox_refused: 400 "no such model"')
    os.kill(pid, 9)
    os.waitpid(pid, 0)
    assert deliver(session) == Result(states.LOST, "owner_ended")


def test_error_explains_how_to_start_opencode(daemon: Daemon, home: Path, open_terminal: Open) -> None:
    """The error names the terminal that has no server and suggests `--port`."""
    (home / "api").rmdir()
    (home / "api").symlink_to(daemon.directory / "repos" / "api")
    daemon.env |= {"TESSERA_WAKE_FIND": "own", "XDG_CONFIG_HOME": str(home / ".config")}
    daemon.start()
    open_terminal()
    with pytest.raises(Unavailable, match=r"opencode in .*/api: no_port\. .*opencode --port 0"):
        daemon.send("k")


def test_a_directory_may_be_named_like_a_command_of_version_2(home: Path, open_terminal: Open) -> None:
    open_terminal("api", "--port", "0")

    assert [session.trouble for session in found(home)] == [""]
