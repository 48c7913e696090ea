"""opencode's terminals are found by their processes, and take wakes over the server of each."""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
import sys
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

ONE, TWO = "m_0000000000000001", "m_0000000000000002"
TEXT = frame(ONE, "web", "Look at pr-7")
Open = Callable[..., int]


@pytest.fixture
def home(tmp_path: Path) -> Path:
    (tmp_path / "api").mkdir()
    answers(tmp_path)
    return tmp_path


def answers(home: Path, **state: Any) -> None:
    """What the terminals' servers tell from now on."""
    (home / "state.json").write_text(json.dumps({"conversations": {}, **state}))


def told(home: Path) -> Any:
    """The same, with what wakes have changed."""
    return json.loads((home / "state.json").read_text())


@pytest.fixture
def open_terminal(home: Path) -> Iterator[Open]:
    """Opens a terminal with the words of its command; its process."""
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


def test_a_session_is_an_open_terminal(home: Path, open_terminal: Open) -> None:
    """Other commands are none, and neither is a terminal with another configuration."""
    pid = open_terminal("--port", "0")
    open_terminal("run", "do it")
    open_terminal("--port", "0", XDG_CONFIG_HOME=str(home / "elsewhere"))
    [session] = found(home)
    assert (session.pid, session.folder) == (pid, str(home / "api"))
    assert (session.status, session.version, session.trouble) == ("idle", "1.19.5", "")


def test_the_server_tells_what_a_session_is_doing(home: Path, open_terminal: Open) -> None:
    """A turn under way is busy; a question to the person blocks."""
    open_terminal("--port", "0")
    answers(home, turns={"ses_a": {"type": "busy"}})
    assert found(home)[0].status == "busy"
    answers(home, turns={"ses_a": {"type": "busy"}}, **{"/permission": [{"id": "per_a"}]})
    assert found(home)[0].status == "blocked"


def test_a_terminal_without_a_server_says_so(home: Path, open_terminal: Open) -> None:
    """It was started without `--port`, or its server wants a password that the wake service does not have."""
    open_terminal()
    assert [one.trouble for one in found(home)] == ["no_port"]


def test_a_server_with_a_password(home: Path, open_terminal: Open, monkeypatch: pytest.MonkeyPatch) -> None:
    """The wake service takes it from opencode's own variable."""
    open_terminal("--port", "0", OPENCODE_SERVER_PASSWORD="sesame")
    assert [one.trouble for one in found(home)] == ["no_password"]
    monkeypatch.setenv("OPENCODE_SERVER_PASSWORD", "sesame")
    assert [one.trouble for one in found(home)] == [""]


def test_an_untouched_terminal_gets_a_conversation(home: Path, open_terminal: Open) -> None:
    """The wake begins it, and the terminal shows it. The next wake goes there too."""
    answers(home, conversations={"ses_old": {"updated": 1, "texts": []}})
    open_terminal("--port", "0")
    [session] = found(home)
    assert asyncio.run(opencode.taken(session, [ONE])) == set()
    assert deliver(session) == Result(states.WRITTEN)
    assert told(home)["shown"] == "ses_new"
    assert deliver(session) == Result(states.WRITTEN)
    conversations = told(home)["conversations"]
    assert (conversations["ses_new"]["texts"], conversations["ses_old"]["texts"]) == ([TEXT, TEXT], [])
    assert asyncio.run(opencode.taken(session, [ONE, TWO])) == {ONE}


@pytest.mark.parametrize("words", [("--continue",), ("-s", "ses_old")])
def test_a_terminal_that_goes_on_with_a_conversation(
    home: Path, open_terminal: Open, words: tuple[str]
) -> None:
    """The wake goes into that one."""
    answers(home, conversations={"ses_old": {"updated": 1, "texts": []}})
    open_terminal("--port", "0", *words)
    [session] = found(home)
    assert deliver(session) == Result(states.WRITTEN)
    assert told(home)["conversations"] == {"ses_old": {"updated": 1, "texts": [TEXT]}}


def test_what_was_not_delivered_is_told(home: Path, open_terminal: Open) -> None:
    """The server refuses the text, or the terminal has ended."""
    pid = open_terminal("--port", "0")
    [session] = found(home)
    answers(home, refuses=True)
    assert deliver(session) == Result(states.NOT_READY, 'inbox_refused: 400 "no such model"')
    os.kill(pid, 9)
    os.waitpid(pid, 0)
    assert deliver(session) == Result(states.LOST, "owner_ended")


def test_a_refusal_says_how_to_start_opencode(daemon: Daemon, home: Path, open_terminal: Open) -> None:
    """The refusal names the terminal in the repository that has no server."""
    (home / "api").rmdir()
    (home / "api").symlink_to(daemon.folder / "repos" / "api")
    daemon.env |= {"TESSERA_WAKE_FIND": "own", "XDG_CONFIG_HOME": str(home / ".config")}
    daemon.start()
    open_terminal()
    with pytest.raises(Unavailable, match=r"opencode in .*/api: no_port\. .*opencode --port 0"):
        daemon.send("k")
