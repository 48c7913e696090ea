"""Codex's sessions are found as its server and its files tell them, and take wakes from its own queue."""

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
from tessera.wake.message_text import frame
from tessera.wake.run_terminal import ENDPOINT_VARIABLE
from tessera.wake.sessions import codex
from tessera.wake.sessions.session import Session
from tessera.wake.states import Result
from tests.wake.codex_stand_in import Codex
from tests.wake.conftest import Daemon

ONE, TWO = "m_0000000000000001", "m_0000000000000002"


@pytest.fixture
def program(tmp_path: Path) -> Iterator[Codex]:
    stand_in = Codex(tmp_path)
    yield stand_in
    stand_in.close()


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    found = tmp_path / "api"
    found.mkdir()
    return found


def found(program: Codex) -> list[Session]:
    return codex.find([program.home])


def deliver(session: Session, message_id: str = ONE) -> Result:
    return asyncio.run(codex.deliver(session, message_id, frame(message_id, "web", "Look at pr-7")))


def taken(session: Session, *message_ids: str) -> set[str]:
    return asyncio.run(codex.taken(session, message_ids))


def user(text: str) -> dict[str, object]:
    return {
        "type": "response_item",
        "payload": {"type": "message", "role": "user", "content": [{"text": text}]},
    }


def test_a_session_is_what_an_open_terminal_shows(program: Codex, folder: Path) -> None:
    """The server still knows a conversation a minute after its terminal has ended or has begun another one.
    It also has conversations of its own, and of agents that a session started."""
    program.serve()
    pid, port = program.open(folder=folder)
    ended, old_port = program.open(folder=folder)
    program.end(ended)
    program.loads("ended", folder, old_port)
    program.loads("before-new", folder, port)
    os.utime(program.home / "thread-writer-locks" / "before-new.lock", (1, 1))
    program.loads("shown", folder, port)
    program.loads("a-title", folder, port, ephemeral=True)
    program.loads("a-helper", folder, port, parentThreadId="shown")
    [session] = found(program)
    assert (session.name, session.pid, session.folder) == ("codex shown", pid, str(folder))
    assert (session.status, session.home, session.version) == ("idle", str(program.home), "0.177.3")


@pytest.mark.parametrize(
    ("status", "flags", "doing"),
    [
        ("active", [], "busy"),
        ("active", ["waitingOnApproval"], "blocked"),
        ("systemError", [], "idle"),
    ],
)
def test_the_server_tells_what_a_session_is_doing(
    program: Codex, folder: Path, status: str, flags: list[str], doing: str
) -> None:
    """A turn under way is busy, a question to the person blocks, a failed turn leaves it idle."""
    program.serve()
    _, port = program.open(folder=folder)
    program.loads("t", folder, port, status=status, flags=flags)
    assert [one.status for one in found(program)] == [doing]


def test_a_release_that_tells_no_port_is_believed_by_its_folder(program: Codex, folder: Path) -> None:
    """The conversation counts as open while a terminal works in its folder."""
    program.serve()
    pid, _ = program.open(folder=folder)
    program.loads("t", folder, None)
    program.loads("elsewhere", folder.parent, None)
    assert [(one.session_id, one.pid) for one in found(program)] == [("t", pid)]


def test_a_terminal_without_the_server_is_found_by_the_file_that_it_holds(
    program: Codex, folder: Path
) -> None:
    """It takes wakes once the person has sent something; before, a wake says why it waits. `codex exec` holds
    such a file too, and loses what is queued.
    """
    pid, _ = program.open("--no-daemon", folder=folder, locks="t a-helper before-new")
    os.utime(program.home / "thread-writer-locks" / "before-new.lock", (1, 1))
    program.writes("a-helper", {"type": "session_meta", "payload": {"source": {"subagent": "review"}}})
    program.open("exec", "do it", folder=folder, locks="once")
    [session] = found(program)
    assert (session.name, session.pid, session.folder) == ("codex t", pid, str(folder))
    assert deliver(session) == Result(states.NOT_READY, "no_first_message")
    assert program.queued() == []
    elsewhere = folder.parent / "elsewhere"
    program.writes(
        "t", {"type": "session_meta", "payload": {"cwd": str(elsewhere), "cli_version": "0.177.3"}}
    )
    [session] = found(program)
    assert (session.folder, session.version) == (str(elsewhere), "0.177.3")


def test_the_program_of_the_session_is_called_with_its_home(program: Codex, folder: Path) -> None:
    """Neither the service's PATH nor its CODEX_HOME matters. What Codex refuses was not delivered."""
    program.serve()
    pid, port = program.open(folder=folder)
    program.loads("t", folder, port)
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


def test_a_wake_is_taken_once_the_transcript_gives_it_to_the_model(program: Codex, folder: Path) -> None:
    """Codex writes it there when the turn begins."""
    program.open("--no-daemon", folder=folder, locks="t")
    [session] = found(program)
    assert taken(session, ONE, TWO) == set()
    program.writes("t", {"type": "session_meta", "payload": {}}, user(frame(ONE, "web", "Look")))
    assert taken(session, ONE, TWO) == {ONE}


def test_a_wake_that_codex_holds_back_is_let_go(program: Codex, folder: Path) -> None:
    """After an interrupted turn Codex keeps its queue until the person sends something. A wake does not wait
    for that, but the person's own messages do, and so does a wake among them.
    """
    program.serve()
    _, port = program.open(folder=folder)
    program.loads("t", folder, port)
    [session] = found(program)
    first, second = frame(ONE, "web", "Look"), frame(TWO, "web", "Look again")
    program.queues["t"] = [first, "my own words"]
    assert taken(session, ONE) == set()
    assert program.started == []
    program.queues["t"] = [first, second]
    assert taken(session, TWO) == set()  # another wake is the first one
    assert program.started == []
    assert taken(session, ONE, TWO) == set()
    assert program.started == [first]


def test_an_unknown_protocol_is_told(program: Codex, folder: Path, daemon: Daemon) -> None:
    """`wake doctor` shows it; without a server there is nothing to tell."""
    assert codex.diagnose(program.home) is None
    program.serve()
    _, port = program.open(folder=folder)
    program.loads("t", folder, port)
    assert codex.diagnose(program.home) is None
    program.unknown.add("thread/loaded/list")
    complaint = codex.diagnose(program.home) or ""
    assert "thread/loaded/list" in complaint
    daemon.env |= {"TESSERA_WAKE_FIND": "own", "CODEX_HOME": str(program.home)}
    assert complaint in daemon.run("doctor", code=1).stdout
    assert found(program) == []


def test_the_home_is_where_codex_looks() -> None:
    """`CODEX_HOME` wins over the user's home."""
    assert codex.home_of({"HOME": "/u/ana"}) == Path("/u/ana/.codex")
    assert codex.home_of({"HOME": "/u/ana", "CODEX_HOME": "/x"}) == Path("/x")


def test_hooks_below_the_server_speak_for_no_terminal(program: Codex, daemon: Daemon) -> None:
    """The server hands them the variables of the terminal that has started it. A session that the service
    does not know changes nothing there.
    """
    daemon.start()
    endpoint_id = daemon.register("file", {"path": str(daemon.folder / "out.txt")})["endpoint_id"]
    payload = json.dumps({"hook_event_name": "PermissionRequest", "session_id": "elsewhere", "cwd": "/"})
    hook = [program.program, "app-server", *daemon.command("hook", "codex")]

    def activity(words: list[object]) -> str:
        env = daemon.env | {ENDPOINT_VARIABLE: endpoint_id, "CODEX_HOME": str(program.home)}
        subprocess.run([str(word) for word in words], env=env, input=payload, text=True, check=True)
        return str(daemon.client.call("endpoints")["endpoints"][0]["activity"])

    assert activity(hook) != "blocked"
    assert activity(hook[2:]) == "blocked"


def test_an_earlier_codex_is_known_by_its_hook(program: Codex, daemon: Daemon) -> None:
    """Its server does not tell of its sessions. The queue of each is called by the program's full path and
    with its home, though the service has neither. A run of `codex exec` is no endpoint.
    """
    daemon.start(PATH=os.defpath)
    folder = daemon.folder / "repos" / "api"
    payload = {"hook_event_name": "SessionStart", "session_id": "t", "cwd": str(folder)}
    environ = daemon.env | {
        "HOOK": json.dumps(daemon.command("hook", "codex")),
        "PAYLOAD": json.dumps(payload),
        "PATH": f"{program.program.parent}:{os.environ['PATH']}",
    }
    program.open("exec", "do it", folder=folder, **environ)
    assert daemon.client.call("endpoints")["endpoints"] == []
    program.open(folder=folder, **environ)
    daemon.until_state(daemon.send("k")["message_id"], states.AWAITING_ACK)
    [[thread, _, home]] = program.queued()
    assert (thread, home) == ("--thread=t", str(program.home))


def test_hooks_are_written_where_the_agent_looks(daemon: Daemon) -> None:
    """The agents' own variables name the folder. Codex has a hook for an interrupted turn, and warns of one
    that may take longer than three seconds at a session's end.
    """
    home = daemon.folder / "home"
    daemon.env |= {"CODEX_HOME": str(home), "CLAUDE_CONFIG_DIR": str(home)}
    hooks = {}
    for harness, name in (("codex", "hooks.json"), ("claude", "settings.json")):
        daemon.run("install-hooks", harness, "--yes")
        hooks[harness] = json.loads((home / name).read_text())["hooks"]
    assert hooks["codex"].keys() - hooks["claude"].keys() == {"Interrupt"}
    assert hooks["codex"]["SessionEnd"][0]["hooks"][0]["timeout"] == 3


def _with_program(session: Session, program: Codex) -> Session:
    """A script is run by Python; the real program is a file of its own."""
    return replace(session, executable=str(program.program))
