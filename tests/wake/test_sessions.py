"""Wakes into an agent's own session: found without a registration, handed over once, typed nowhere."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from tessera.core.runtime import real_runtime
from tessera.testing import World
from tessera.wake import deliveries
from tessera.wake.doctor import examine
from tessera.wake.errors import AmbiguousEndpoint, Unavailable
from tests.wake import claude_session
from tests.wake.conftest import HERE, Daemon, Room, Tmux, until
from tests.wake.test_tmux import body_of


class Agent:
    """A live session of the stand-in for Claude Code."""

    def __init__(self, home: Path, folder: Path, session_id: str, *options: str) -> None:
        self.home, self.session_id = home, session_id
        home.mkdir(exist_ok=True)
        self.process = subprocess.Popen(self.command(home, session_id, *options), cwd=folder)
        self.file = home / "sessions" / f"{self.process.pid}.json"
        until(self.file.exists, "the session to begin")

    @staticmethod
    def command(home: Path, session_id: str, *options: str) -> list[str]:
        return [sys.executable, str(HERE / "claude_session.py"), str(home), session_id, *options]

    def change(self, **told: str | None) -> None:
        """Change what the session's file tells."""
        self.file.write_text(json.dumps(json.loads(self.file.read_text()) | told))

    def end(self) -> None:
        self.process.kill()
        self.process.wait()


def given(home: Path, session_id: str) -> list[dict[str, Any]]:
    """The messages that a session was given."""
    log = home / f"{session_id}.log"
    return [json.loads(line) for line in log.read_text().splitlines()] if log.exists() else []


@pytest.fixture
def begin(daemon: Daemon) -> Iterator[Callable[..., Agent]]:
    """Begins sessions in the repository `api`; the service runs, and looks into their configuration
    folder.
    """
    home = daemon.folder / "claude"
    daemon.env |= {
        "TESSERA_WAKE_FIND": "own",
        "CLAUDE_CONFIG_DIR": str(home),
        "CODEX_HOME": str(daemon.folder / "codex"),
        "XDG_CONFIG_HOME": str(daemon.folder),
    }
    agents: list[Agent] = []

    def one(session_id: str, *options: str, home: Path = home, repo: str = "api") -> Agent:
        agents.append(Agent(home, daemon.folder / "repos" / repo, session_id, *options))
        return agents[-1]

    daemon.start()
    yield one
    for agent in agents:
        agent.end()


def endpoints(daemon: Daemon, **fields: Any) -> list[dict[str, Any]]:
    return daemon.client.call("endpoints", **fields)["endpoints"]


def test_a_session_is_found_and_takes_a_wake(daemon: Daemon, begin: Callable[..., Agent]) -> None:
    """Nobody has registered the session. It gets the wake whole, as a turn of its own, and its transcript
    acknowledges it.
    """
    agent = begin("one")
    sent = daemon.send("k", "Look at `pr-7`.\n\tTwo lines.")
    message = daemon.until_state(sent["message_id"], "acknowledged")
    (taken,) = given(agent.home, "one")
    assert body_of(taken["message"]["content"]) == "Look at `pr-7`.\n    Two lines."
    assert taken["priority"] == "later"
    assert (message["ack_source"], message["total_attempts"]) == ("session", 1)


def test_only_sessions_that_a_person_has_open(daemon: Daemon, begin: Callable[..., Agent]) -> None:
    """A run of `claude -p` is no endpoint, nor is what a killed session has left behind."""
    begin("asked-once", "--print")
    begin("killed").end()
    with pytest.raises(Unavailable):
        daemon.send("k")


def test_a_busy_session_gets_its_wake_after_the_turn(daemon: Daemon, begin: Callable[..., Agent]) -> None:
    """During a turn and during a question the wake waits in the store, with the reason and without an
    attempt.
    """
    agent = begin("one")
    for status, reason in (("busy", "busy"), ("waiting", "blocked")):
        agent.change(status=status)
        sent = daemon.send(status)
        until(lambda s=sent, r=reason: daemon.message(s["message_id"])["deferred_reason"] == r, "the reason")
        assert endpoints(daemon)[0]["activity"] == reason
        assert given(agent.home, "one") == []
        assert daemon.message(sent["message_id"])["total_attempts"] == 0
        agent.change(status="idle")
        daemon.until_state(sent["message_id"], "acknowledged")
        (agent.home / "one.log").unlink()


def test_what_was_attached_wins(daemon: Daemon, begin: Callable[..., Agent]) -> None:
    """Of two sessions in one repository none is chosen. One endpoint that somebody registered is."""
    begin("one")
    begin("two")
    with pytest.raises(AmbiguousEndpoint) as refused:
        daemon.send("k")
    first = refused.value.extra["endpoints"][0]
    said = str(refused.value)
    assert said.startswith("2 endpoints are live for this repository; choose one with --endpoint ID")
    assert f": {first} (claude " in said
    assert daemon.send("named", endpoint_id=first)["endpoint_id"] == first
    mine = daemon.register("file", {"path": str(daemon.folder / "out.txt")})["endpoint_id"]
    assert daemon.send("k")["endpoint_id"] == mine
    assert [one["endpoint_id"] for one in endpoints(daemon, repo="api", live=True)] == [mine]
    assert len(endpoints(daemon)) == 3


def test_a_session_in_an_attached_pane_counts_once(
    daemon: Daemon, begin: Callable[..., Agent], tmux: Tmux
) -> None:
    """The pane's endpoint hands its wakes to the session that runs there. The pane shows nothing of them."""
    home = daemon.folder / "claude"
    home.mkdir()
    pane = tmux.pane("env", "-C", str(daemon.folder / "repos" / "api"), *Agent.command(home, "in-pane"))
    until(lambda: list(home.glob("sessions/*.json")), "the session to begin")
    (found,) = endpoints(daemon)
    assert found["kind"] == "session"
    daemon.run("attach", "--repo", "api", "--pane", pane, "--tmux-socket", tmux.socket)
    (attached,) = [one for one in endpoints(daemon) if one["state"] == "live"]
    assert (attached["kind"], attached["session"]) == ("tmux", "claude in-pane")
    sent = daemon.send("k", "not typed")
    daemon.until_state(sent["message_id"], "acknowledged")
    assert [body_of(one["message"]["content"]) for one in given(home, "in-pane")] == ["not typed"]
    assert "not typed" not in tmux.screen(pane)


def test_a_session_that_goes_on_gets_what_waited(daemon: Daemon, begin: Callable[..., Agent]) -> None:
    """A wake that waited for a session goes to the same session in another process, once. The session that
    has ended cost no attempt.
    """
    agent = begin("one")
    agent.change(status="busy")
    sent = daemon.send("k", "still wanted")
    agent.end()
    until(lambda: endpoints(daemon)[0]["state"] == "gone", "the session to be gone")
    begin("one")
    message = daemon.until_state(sent["message_id"], "acknowledged")
    assert message["total_attempts"] == 1
    assert len(given(agent.home, "one")) == 1


def test_detached_stays_detached(daemon: Daemon, begin: Callable[..., Agent]) -> None:
    """Who detaches a session that was found is not given it again."""
    begin("one")
    (found,) = endpoints(daemon)
    daemon.run("detach", found["endpoint_id"])
    with pytest.raises(Unavailable):
        daemon.send("k")


def test_a_hook_acknowledges_for_its_session(daemon: Daemon, begin: Callable[..., Agent]) -> None:
    """The hook names its session and where that is configured. So the service finds a session in a folder
    that it did not know, and a wake that the transcript does not show is acknowledged.
    """
    elsewhere = daemon.folder / "elsewhere"
    begin("far", "--deaf", home=elsewhere)
    with pytest.raises(Unavailable):
        daemon.send("k")
    daemon.env["CLAUDE_CONFIG_DIR"] = str(elsewhere)
    payload = {"hook_event_name": "SessionStart", "session_id": "far"}
    daemon.run("hook", "claude", given=json.dumps(payload))
    sent = daemon.send("k")
    daemon.until_state(sent["message_id"], "awaiting_ack")
    payload = {
        "hook_event_name": "UserPromptSubmit",
        "session_id": "far",
        "prompt": f"[Tessera wake {sent['message_id']} from x]",
    }
    daemon.run("hook", "claude", given=json.dumps(payload))
    assert daemon.message(sent["message_id"])["ack_source"] == "hook"


def test_a_program_that_takes_no_messages(daemon: Daemon, begin: Callable[..., Agent]) -> None:
    """Whoever sends to it is told which program works there and what to do; `doctor` tells the same."""
    agent = begin("one")
    agent.change(messagingSocketPath=None)
    with pytest.raises(Unavailable, match=r"no_inbox.*The agent does not accept messages"):
        daemon.send("k")
    assert any(
        "LOOK sessions: claude 2.1.357" in line for line in daemon.run("doctor", code=1).stdout.splitlines()
    )


def test_a_program_that_has_changed_its_protocol(daemon: Daemon, begin: Callable[..., Agent]) -> None:
    """An idle session was given a wake half a minute ago and ignored it: `doctor` names it, with the
    version that was tried.
    """
    begin("one", "--deaf").change(version="3.0.0")
    sent = daemon.send("k")
    daemon.until_state(sent["message_id"], "awaiting_ack")
    world = World()
    for seconds, is_ok in ((5, True), (40, False)):
        world.now_us = real_runtime().now_us() + seconds * 1_000_000
        (found,) = [one for one in examine(daemon.client, world.runtime()) if one.topic == "sessions"]
        assert found.ok is is_ok
    assert "claude 3.0.0 (tested with 2.1.357)" in found.detail
    assert f"{sent['message_id']} but has not started on it: its protocol may have changed" in found.detail


def test_a_service_that_died_while_it_handed_a_wake_over(
    folder: Path, world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The record of the session decides: what it does not show is handed over, and what it shows is not."""
    for name in ("claude", "codex", "opencode"):
        (folder / name).mkdir()
    monkeypatch.setenv("TESSERA_WAKE_FIND", "own")
    monkeypatch.setenv("CLAUDE_CONFIG_DIR", str(folder / "claude"))
    monkeypatch.setenv("CODEX_HOME", str(folder / "codex"))
    monkeypatch.setenv("XDG_CONFIG_HOME", str(folder / "opencode"))
    room = Room(folder, world)
    agent = Agent(folder / "claude", folder / "repos" / "api", "one")
    try:
        for was_given in (False, True):
            sent = room.send(str(was_given))
            taken = room.service.store.run(deliveries.claim, sent["message_id"])
            room.service.store.run(deliveries.note_phase, sent["message_id"], taken.lease_id, "typing")
            if was_given:
                claude_session.take(
                    agent.home, "one", {"message": {"content": f"[Tessera wake {sent['message_id']}"}}
                )
            (agent.home / "one.log").unlink(missing_ok=True)
            for _ in range(4):
                room.pass_seconds(7)

            def acknowledged(message_id: str = sent["message_id"]) -> bool:
                room.pass_seconds(1)
                return bool(room.message(message_id)["state"] == "acknowledged")

            until(acknowledged, "the wake to be acknowledged")
            assert len(given(agent.home, "one")) == (0 if was_given else 1)
    finally:
        agent.end()
        room.close()


def test_the_doctor_says_which_sessions_get_no_wakes(daemon: Daemon, begin: Callable[..., Agent]) -> None:
    """A session outside the repositories that gita knows is no endpoint and no fault; it is not called ok."""
    (daemon.folder / "repos" / "elsewhere").mkdir()
    begin("one", repo="elsewhere")
    until(lambda: daemon.client.call("sessions")["sessions"], "the session")

    said = daemon.run("doctor", code=1).stdout

    assert [line for line in said.splitlines() if line.startswith("none sessions: claude ")]
    assert "cannot receive wakes: its directory is not in a repository known to gita (gita add PATH)" in said
