"""Delivery to agent sessions, which are discovered automatically and receive wakes without typing."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from tessera.core.runtime import real_runtime
from tessera.testing import World
from tessera.wake.doctor import examine
from tessera.wake.errors import AmbiguousEndpoint, Unavailable
from tessera.wake.storage import deliveries
from tests.wake import claude_session
from tests.wake.conftest import Daemon, Tmux, WakeHarness, until
from tests.wake.fake_sessions import (
    ClaudeSession,
    received,
    start_session,  # noqa: F401
)
from tests.wake.tmux_panes import body_of

# ruff: noqa: F811 - the imported fixture is an argument of the tests


def endpoints(daemon: Daemon, **fields: Any) -> list[dict[str, Any]]:
    return daemon.client.call("endpoints", **fields)["endpoints"]


def test_a_session_is_found_and_takes_a_wake(
    daemon: Daemon, start_session: Callable[..., ClaudeSession]
) -> None:
    """An unregistered session receives the wake as its own turn, and its transcript acknowledges it."""
    agent = start_session("one")
    sent = daemon.send("k", "Look at `pr-7`.\n\tTwo lines.")
    message = daemon.until_state(sent["message_id"], "acknowledged")
    (taken,) = received(agent.home, "one")
    assert body_of(taken["message"]["content"]) == "Look at `pr-7`.\n    Two lines."
    assert taken["priority"] == "later"
    assert (message["ack_source"], message["total_attempts"]) == ("session", 1)


def test_only_interactive_sessions_are_endpoints(
    daemon: Daemon, start_session: Callable[..., ClaudeSession]
) -> None:
    """Neither a `claude -p` run nor the leftovers of a killed session become an endpoint."""
    start_session("asked-once", "--print")
    start_session("killed").end()
    with pytest.raises(Unavailable):
        daemon.send("k")


@pytest.mark.costly
def test_a_busy_session_gets_its_wake_after_the_turn(
    daemon: Daemon, start_session: Callable[..., ClaudeSession]
) -> None:
    """A wake is deferred without an attempt while the session is busy or waiting for the user."""
    agent = start_session("one")
    for status, reason in (("busy", "busy"), ("waiting", "blocked")):
        agent.change(status=status)
        sent = daemon.send(status)
        until(lambda s=sent, r=reason: daemon.message(s["message_id"])["deferred_reason"] == r, "the reason")
        assert endpoints(daemon)[0]["activity"] == reason
        assert received(agent.home, "one") == []
        assert daemon.message(sent["message_id"])["total_attempts"] == 0
        agent.change(status="idle")
        daemon.until_state(sent["message_id"], "acknowledged")
        (agent.home / "one.log").unlink()


def test_registered_endpoint_takes_precedence(
    daemon: Daemon, start_session: Callable[..., ClaudeSession]
) -> None:
    """Two discovered sessions are ambiguous, but a registered endpoint is preferred over both."""
    start_session("one")
    start_session("two")
    until(lambda: len(endpoints(daemon)) == 2, "both sessions")  # a scan may fall between their starts
    with pytest.raises(AmbiguousEndpoint) as raised:
        daemon.send("k")
    first = raised.value.extra["endpoints"][0]
    detail = str(raised.value)
    assert detail.startswith("2 agent sessions are live in this repository; choose one with --endpoint ID")
    assert f": {first} (claude " in detail
    assert daemon.send("named", endpoint_id=first)["endpoint_id"] == first
    mine = daemon.register("file", {"path": str(daemon.directory / "out.txt")})["endpoint_id"]
    assert daemon.send("k")["endpoint_id"] == mine
    assert [endpoint["endpoint_id"] for endpoint in endpoints(daemon, repo="api", live=True)] == [mine]
    assert len(endpoints(daemon)) == 3


def test_a_session_in_an_attached_pane_counts_once(
    daemon: Daemon, start_session: Callable[..., ClaudeSession], tmux: Tmux
) -> None:
    """The pane's endpoint delivers through the session running in it, and nothing is typed."""
    home = daemon.directory / "claude"
    home.mkdir()
    pane = tmux.pane(
        "env", "-C", str(daemon.directory / "repos" / "api"), *ClaudeSession.command(home, "in-pane")
    )
    until(lambda: list(home.glob("sessions/*.json")), "the session to begin")
    (found,) = endpoints(daemon)
    assert found["kind"] == "session"
    daemon.run("attach", "--repo", "api", "--pane", pane, "--tmux-socket", tmux.socket)
    (attached,) = [endpoint for endpoint in endpoints(daemon) if endpoint["state"] == "live"]
    assert (attached["kind"], attached["session"]) == ("tmux", "claude in-pane")
    sent = daemon.send("k", "not typed")
    daemon.until_state(sent["message_id"], "acknowledged")
    assert [body_of(entry["message"]["content"]) for entry in received(home, "in-pane")] == ["not typed"]
    assert "not typed" not in tmux.screen(pane)


@pytest.mark.costly
def test_resumed_session_gets_waiting_wakes(
    daemon: Daemon, start_session: Callable[..., ClaudeSession]
) -> None:
    """A waiting wake goes once to the same session in a new process, with no extra attempt."""
    agent = start_session("one")
    agent.change(status="busy")
    sent = daemon.send("k", "still wanted")
    agent.end()
    until(lambda: endpoints(daemon)[0]["state"] == "gone", "the session to be gone")
    start_session("one")
    message = daemon.until_state(sent["message_id"], "acknowledged")
    assert message["total_attempts"] == 1
    assert len(received(agent.home, "one")) == 1


def test_detached_stays_detached(daemon: Daemon, start_session: Callable[..., ClaudeSession]) -> None:
    """A discovered session is not registered again after it is detached."""
    start_session("one")
    (found,) = endpoints(daemon)
    daemon.run("detach", found["endpoint_id"])
    with pytest.raises(Unavailable):
        daemon.send("k")


def test_a_session_is_not_asked_to_acknowledge(daemon, start_session):
    """The command would stop the agent at a permission prompt."""
    start_session("one")
    daemon.until_state(daemon.send("k")["message_id"], "acknowledged")

    assert "wake ack" not in str(until(lambda: received(daemon.directory / "claude", "one"), "the wake"))


@pytest.mark.costly
def test_a_hook_acknowledges_for_its_session(
    daemon: Daemon, start_session: Callable[..., ClaudeSession]
) -> None:
    """A hook reveals an unknown configuration directory, and acknowledges without the transcript."""
    elsewhere = daemon.directory / "elsewhere"
    start_session("far", "--deaf", home=elsewhere)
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


def test_session_without_an_inbox_is_reported(
    daemon: Daemon, start_session: Callable[..., ClaudeSession]
) -> None:
    """Both the send error and `doctor` report a session that does not accept messages."""
    start_session("one", "--no-inbox")
    with pytest.raises(Unavailable, match=r"no_inbox.*The agent does not accept messages"):
        daemon.send("k")
    assert any(
        "LOOK sessions: claude 2.1.357" in line for line in daemon.run("doctor", code=1).stdout.splitlines()
    )


def test_doctor_detects_a_changed_protocol(
    daemon: Daemon, start_session: Callable[..., ClaudeSession]
) -> None:
    """`doctor` reports an idle session that has ignored a wake for 30 seconds, and the tested version."""
    start_session("one", "--deaf").change(version="3.0.0")
    sent = daemon.send("k")
    daemon.until_state(sent["message_id"], "awaiting_ack")
    world = World()
    for seconds, is_ok in ((5, True), (40, False)):
        world.now_us = real_runtime().now_us() + seconds * 1_000_000
        (found,) = [
            finding for finding in examine(daemon.client, world.runtime()) if finding.topic == "sessions"
        ]
        assert found.ok is is_ok
    assert "claude 3.0.0 (tested with 2.1.357)" in found.detail
    assert f"{sent['message_id']} but has not started on it: its protocol may have changed" in found.detail


@pytest.fixture
def own_sessions(directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Make an in-process service discover only the sessions in `directory`."""
    for name in ("claude", "codex", "opencode"):
        (directory / name).mkdir()
    monkeypatch.setenv("TESSERA_WAKE_FIND", "own")
    monkeypatch.setenv("CLAUDE_CONFIG_DIR", str(directory / "claude"))
    monkeypatch.setenv("CODEX_HOME", str(directory / "codex"))
    monkeypatch.setenv("XDG_CONFIG_HOME", str(directory / "opencode"))


@pytest.mark.usefixtures("own_sessions")
def test_crash_during_delivery_is_resolved_by_the_transcript(directory: Path, world: World) -> None:
    """After a crash, a wake is delivered again only if the session's transcript lacks it."""
    wake_harness = WakeHarness(directory, world)
    agent = ClaudeSession(directory / "claude", directory / "repos" / "api", "one")
    try:
        for was_given in (False, True):
            sent = wake_harness.send(str(was_given))
            taken = wake_harness.service.store.run(deliveries.claim, sent["message_id"])
            wake_harness.service.store.run(
                deliveries.note_phase, sent["message_id"], taken.lease_id, "typing"
            )
            if was_given:
                claude_session.take(
                    agent.home, "one", {"message": {"content": f"[Tessera wake {sent['message_id']}"}}
                )
            (agent.home / "one.log").unlink(missing_ok=True)
            for _ in range(4):
                wake_harness.pass_seconds(7)

            def acknowledged(message_id: str = sent["message_id"]) -> bool:
                wake_harness.pass_seconds(1)
                return bool(wake_harness.message(message_id)["state"] == "acknowledged")

            until(acknowledged, "the wake to be acknowledged")
            assert len(received(agent.home, "one")) == (0 if was_given else 1)
    finally:
        agent.end()
        wake_harness.close()


@pytest.mark.costly
@pytest.mark.usefixtures("own_sessions")
@pytest.mark.parametrize("case", ["temporary id", "older process", "leased"])
def test_wake_follows_a_conversation_to_an_existing_endpoint(
    directory: Path, world: World, case: str
) -> None:
    """A wake reaches its resumed conversation even if it could not move when the new endpoint was created.

    `claude --continue` starts with a temporary session id, `/resume` changes the id of a process that may be
    older than the killed one, and a wake stays leased for a while if the service crashes during an attempt.
    """
    wake_harness = WakeHarness(directory, world)
    agents: list[ClaudeSession] = []

    def scan() -> None:
        world.pass_seconds(1)
        wake_harness.do(wake_harness.service.dispatcher.refresh(age_us=0))

    def start(session_id: str) -> ClaudeSession:
        agents.append(ClaudeSession(directory / "claude", directory / "repos" / "api", session_id))
        scan()
        return agents[-1]

    def send_and_kill(agent: ClaudeSession) -> str:
        agent.change(status="busy")
        live = wake_harness.call("endpoints", live=True)["endpoints"]
        (endpoint_id,) = [row["endpoint_id"] for row in live if row["name"] == "claude one"]
        message_id: str = wake_harness.send(f"k{agent.process.pid}", endpoint_id=endpoint_id)["message_id"]
        agent.end()
        return message_id

    def expect_delivery(message_id: str) -> None:
        for _ in range(4):
            scan()  # the dispatcher does not wait for a slow one
            wake_harness.pass_seconds(16)
        assert wake_harness.message(message_id)["deferred_reason"] is None

        def acknowledged() -> bool:
            wake_harness.pass_seconds(1)
            return bool(wake_harness.message(message_id)["state"] == "acknowledged")

        until(acknowledged, "the wake to be acknowledged")
        assert json.dumps(received(directory / "claude", "one")).count(f"[Tessera wake {message_id}") == 1

    try:
        older = start("other") if case == "older process" else None
        message_id = send_and_kill(start("one"))
        if case == "leased":
            wake_harness.service.store.run(deliveries.claim, message_id)
            start("one")
        else:
            scan()
            (older or start("temporary")).change(sessionId="one")
        expect_delivery(message_id)
        if older is not None:  # Its endpoint is not the newest one with this name.
            message_id = send_and_kill(older)
            scan()
            start("one")
            expect_delivery(message_id)
    finally:
        for agent in agents:
            agent.end()
        wake_harness.close()


def test_doctor_lists_sessions_outside_known_repositories(
    daemon: Daemon, start_session: Callable[..., ClaudeSession]
) -> None:
    """A session outside gita's repositories is listed as unable to receive wakes, not as ok or faulty."""
    (daemon.directory / "repos" / "elsewhere").mkdir()
    start_session("one", repo="elsewhere")
    until(lambda: daemon.client.call("sessions")["sessions"], "the session")

    stdout = daemon.run("doctor", code=1).stdout

    assert [line for line in stdout.splitlines() if line.startswith("none sessions: claude ")]
    assert (
        "cannot receive wakes: its directory is not in a repository known to gita (gita add PATH)" in stdout
    )


@pytest.mark.costly
def test_an_alias_follows_a_repository_or_a_conversation(
    daemon: Daemon, start_session: Callable[..., ClaudeSession]
) -> None:
    def send(name: str, code: int = 0) -> str:
        return daemon.run(
            "send", "api", "-m", "hello", "--endpoint", name, "--wait", "acked", code=code
        ).stderr

    daemon.run("alias", "dev.api", "--repo", "api")
    first = start_session("one")
    send("dev.api")
    second = start_session("two")
    assert "tessera wake alias dev.api --endpoint ID" in send("dev.api", code=1)

    daemon.run("alias", "dev.api", "--endpoint", "claude two")
    second.end()
    daemon.stop()
    daemon.start()
    start_session("two")
    send("dev.api")

    assert [len(received(first.home, name)) for name in ("one", "two")] == [1, 1]
    assert "dev.api, claude two" in daemon.run("endpoints").stdout
    assert "an endpoint has this name" in daemon.run("alias", "claude one", "--repo", "api", code=1).stderr


@pytest.mark.costly
def test_a_waiting_wake_can_be_withdrawn_and_retried(
    daemon: Daemon, start_session: Callable[..., ClaudeSession]
) -> None:
    session = start_session("one")
    session.change(status="busy")
    withdrawn, kept = (daemon.send(key)["message_id"] for key in "ab")
    assert [daemon.run("withdraw", withdrawn).stdout for _ in range(2)] == [f"{withdrawn} withdrawn\n"] * 2
    session.change(status="idle")
    daemon.until_state(kept, "acknowledged")

    assert len(received(session.home, "one")) == 1
    assert "already acknowledged" in daemon.run("withdraw", kept, code=1).stderr
    daemon.run("retry", withdrawn)
    daemon.until_state(withdrawn, "acknowledged")
