"""The `tessera wake run` terminal, which must never mix a wake with the user's keystrokes."""

from __future__ import annotations

import os
import pty
import signal
import subprocess
import sys
from collections.abc import Iterator
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tessera.wake import states
from tessera.wake.message_text import frame
from tessera.wake.terminals.keyboard import REMEMBERED_MAX, Display, Ended
from tests.wake.conftest import Agent, Daemon, until
from tests.wake.pseudo_terminal import Terminal
from tests.wake.tmux_panes import body_of, until_deferred

pytestmark = pytest.mark.external  # pyavt has no wheels for the newest Python


ID = "m_0123456789abcdef"


@pytest.fixture
def terminal(daemon: Daemon) -> Iterator[Any]:
    made: list[Terminal] = []

    def make(*options: str, **settings: Any) -> Terminal:
        made.append(Terminal(daemon, *options, **settings))
        terminal = made[-1]

        def live() -> Any:
            return daemon.socket.exists() and daemon.client.call("endpoints", live=True)["endpoints"]

        terminal.until(live, "the endpoint")
        return terminal

    yield make
    for terminal in made:
        terminal.close()


@pytest.mark.parametrize("options", [(), ("--placeholder",), ("--chunks", "5")], ids=str)
def test_wakes_arrive_intact(daemon: Daemon, terminal: Any, options: tuple[str, ...]) -> None:
    """A short wake and an 8 KiB wake are each submitted once, even with chunked reads or placeholders."""
    daemon.start()
    user = terminal(*options)
    bodies = ["a\nb", "0123 \u4f60\n" * 800]
    for number, body in enumerate(bodies):
        sent = daemon.send(f"k{number}", body)
        user.until(lambda: daemon.message(sent["message_id"])["state"] == "injected", "the wake")  # noqa: B023
    assert [body_of(text) for text in user.log.submitted()] == [body.rstrip("\n") for body in bodies]


def test_enter_treated_as_text_is_retried(monkeypatch: pytest.MonkeyPatch) -> None:
    """Enter is sent again within the same attempt."""
    agent = Agent()
    text = frame(ID, "api", "hello")
    enters = [b"\r", b"\n"]
    take = agent.take
    monkeypatch.setattr(agent, "take", lambda data: take(enters.pop() if data == b"\r" else data))

    assert agent.deliver(ID, text, 0).outcome == states.WRITTEN
    assert agent.submitted == [f"{text}\n"]


def test_recent_keys_count_as_typing_and_then_as_a_draft() -> None:
    agent = Agent()
    agent.type(b"merge only after", 0)
    assert agent.keyboard.why_not(ID, 1_000_000) == states.USER_TYPING
    assert agent.keyboard.why_not(ID, 10_000_000) == states.DRAFT


def test_draft_and_keys_keep_a_wake_waiting(daemon: Daemon, terminal: Any) -> None:
    """A wake is deferred without an attempt during typing or a draft, until the user submits."""
    daemon.start()
    user = terminal()
    user.type(b"merge only after")
    user.until(lambda: b"merge only after" in user.shown, "the draft")
    sent = daemon.send("k", "the wake")
    message = user.until(lambda: until_deferred(daemon, sent["message_id"], "draft"), "the draft to be seen")
    assert message["attempt_count"] == 0
    user.type(b"\r")
    user.until(lambda: daemon.message(sent["message_id"])["state"] == "injected", "the wake")
    first, second = user.log.submitted()
    assert (first, body_of(second)) == ("merge only after", "the wake")


def test_dialog_gets_no_enter(daemon: Daemon, terminal: Any) -> None:
    """Nothing is typed while a menu is open."""
    daemon.start()
    user = terminal("--dialog")
    until_deferred(daemon, daemon.send("k")["message_id"], "dialog")
    assert not user.log.events("paste")
    assert not user.log.events("chosen")


def test_without_brackets_nothing_is_typed(daemon: Daemon, terminal: Any) -> None:
    """An application that does not enable bracketed paste receives nothing."""
    daemon.start()
    user = terminal("--no-brackets")
    sent = daemon.send("k", "a\nb")
    until_deferred(daemon, sent["message_id"], "no_bracketed_paste")
    assert not user.log.submitted()


def test_plain_gets_one_line(daemon: Daemon, terminal: Any) -> None:
    """With `--plain`, an application without bracketed paste receives the wake as one line."""
    daemon.start()
    user = terminal("--no-brackets", wake=("--plain",))
    sent = daemon.send("k", "a\nb")
    user.until(lambda: daemon.message(sent["message_id"])["state"] == "injected", "the wake")
    (text,) = user.until(user.log.submitted, "the submit")
    assert " \u23ce a \u23ce b \u23ce [end of" in text


def test_line_mode_prompt_gets_no_input(daemon: Daemon) -> None:
    """A program that asks a question in line mode does not receive the wake."""
    daemon.start()
    master, slave = pty.openpty()
    script = "import os; os.write(1, b'\\x1b[?2004hProceed? [Y/n] '); os.write(1, b'got ' + os.read(0, 99))"
    words = ("run", "--repo", "api", "--", sys.executable, "-c", script)
    streams = {"stdin": slave, "stdout": slave, "stderr": slave}
    process = daemon.fork(*words, **streams)
    try:
        until(lambda: b"Proceed" in os.read(master, 4_096), "the question")
        until(lambda: daemon.client.call("endpoints", live=True)["endpoints"], "the endpoint")
        until_deferred(daemon, daemon.send("k")["message_id"], "line_mode")
        assert process.poll() is None
    finally:
        process.kill()
        process.wait()
        os.close(slave)
        os.close(master)


def test_wrapper_reconnects_after_a_service_restart(daemon: Daemon, terminal: Any) -> None:
    """The wrapper keeps its endpoint id and receives wakes again."""
    daemon.start()
    user = terminal()
    (before,) = daemon.client.call("endpoints", live=True)["endpoints"]
    daemon.stop(signal.SIGKILL)
    daemon.start()
    live = lambda: daemon.client.call("endpoints", live=True)["endpoints"]  # noqa: E731
    (after,) = user.until(live, "the endpoint to come back")
    assert after["endpoint_id"] == before["endpoint_id"]
    sent = daemon.send("k")
    user.until(lambda: daemon.message(sent["message_id"])["state"] == "injected", "the wake")


def test_wrapper_exits_with_its_command(daemon: Daemon) -> None:
    """The wrapper returns the command's exit code and detaches its endpoint."""
    daemon.start()
    ran = daemon.run("run", "--repo", "api", "--", "sh", "-c", "echo $TESSERA_WAKE_ENDPOINT; exit 7", code=7)
    (endpoint,) = daemon.client.call("endpoints")["endpoints"]
    assert endpoint["state"] == "detached"
    assert ran.stdout.strip() == endpoint["endpoint_id"]
    assert "cannot run" in daemon.run("run", "--repo", "api", "--", "./no-such", code=127).stdout


def test_a_terminal_under_nohup_ends_with_its_command(daemon: Daemon) -> None:
    """Under `nohup` the wrapper ignores SIGHUP but not SIGTERM, and its command ignores no signals."""
    words = ("run", "--repo", "api", "--", "sh", "-c", "grep SigIgn /proc/$$/status; read line")
    streams = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    process = subprocess.Popen(["nohup", *daemon.command(*words)], env=daemon.env, **streams)
    try:
        ignored = int(process.stdout.readline().removeprefix(b"SigIgn:"), 16)
        assert ignored & 0x7FFFFFFF == 0  # mask out the real-time signals
        process.send_signal(signal.SIGHUP)
        with pytest.raises(subprocess.TimeoutExpired):
            process.wait(0.2)
        process.terminate()
        assert process.wait() == 128 + signal.SIGHUP
    finally:
        process.kill()
        process.communicate()


def test_staged_wake_is_submitted_without_retyping() -> None:
    """Text left in the input box by an earlier attempt is only submitted, and blocks other wakes."""
    agent = Agent()
    text = frame(ID, "api", "hello")
    assert agent.keyboard.begin(ID, "l1", text, 1_000, 0) is None
    assert agent.keyboard.step(0, flushed=True) is None  # this step checks the foreground processes
    agent.take(agent.keyboard.step(0, flushed=True))
    assert agent.keyboard.step(1_000_000, flushed=True) == Ended("l1", states.STAGED, "write_timeout")
    assert agent.keyboard.why_not("m_ffffffffffffffff", 9_000_000) == states.DRAFT
    assert agent.deliver(ID, text, 9_000_000).outcome == states.WRITTEN
    assert agent.submitted == [text]
    assert agent.keyboard.why_not("m_ffffffffffffffff", 20_000_000) is None


def test_wake_is_not_retyped_after_a_lost_response() -> None:
    """The wrapper remembers recent wakes, in case the service crashed before recording the outcome.

    A repeat has different text and is typed. So is a wake that is too old to be remembered.
    """
    agent = Agent()
    text = frame(ID, "api", "hello")
    repeat = frame(ID, "api", "hello", delivery=2, repeat=True)
    others = [f"m_{number:016x}" for number in range(REMEMBERED_MAX)]

    for at, what in enumerate([text, text, repeat]):
        assert agent.deliver(ID, what, at * 10_000_000).outcome == states.WRITTEN
    assert agent.submitted == [text, repeat]
    for at, other in enumerate(others, 3):
        agent.deliver(other, frame(other, "api", "x"), at * 10_000_000)
    agent.deliver(ID, repeat, 900_000_000)
    assert agent.submitted[-1] == repeat


def test_keys_during_a_wake_follow_it() -> None:
    """Keys pressed while a wake is being typed are forwarded afterwards, in order."""
    agent = Agent()
    agent.keyboard.begin(ID, "l1", frame(ID, "api", "x"), 10_000, 0)
    assert agent.keyboard.keys(b"abc", 10) == b""
    assert agent.keyboard.keys(b"\x7fd", 20) == b""
    assert agent.keyboard.step(4_000_000, flushed=True) == Ended("l1", states.NOT_READY, states.USER_TYPING)
    assert agent.keyboard.release() == b"abc\x7fd"


@pytest.mark.parametrize(
    "keys",
    [["\u00e9".encode(), b"\x7f"], [b"abc", b"\x7f\x7f\x7f"]],
)
def test_deleted_text_is_not_a_draft(keys: list[bytes]) -> None:
    """Drafts are detected from the screen, not by counting keystrokes."""
    agent = Agent()
    for key in keys:
        agent.type(key, 0)
    assert agent.keyboard.why_not(ID, 10_000_000) is None


TERMINAL_REPLIES = [
    b"\x1bP>|tmux 3.3a\x1b\\", b"\x1b[?1;2c", b"\x1b[5;10R", b"\x1b]11;rgb:0000/0000/0000\x07", b"\x1b[I",
    b"\x1b[?2026;2$y", b"\x1b[?0u", b"\x1b[<35;10;10M", b"\x1b[?1;2c\x1b]10;rgb:ffff/ffff/ffff\x1b\\",
]  # fmt: skip


@pytest.mark.parametrize("reply", TERMINAL_REPLIES, ids=repr)
def test_terminal_replies_do_not_count_as_typing(reply: bytes) -> None:
    """Replies to a program's terminal queries are forwarded and do not defer a wake."""
    agent = Agent()
    assert agent.keyboard.keys(reply, 0) == reply
    assert agent.keyboard.why_not(ID, 0) is None
    agent.keyboard.begin(ID, "l", frame(ID, "api", "x"), 10_000, 0)
    assert agent.keyboard.keys(reply, 0) == reply


@given(st.lists(st.binary(max_size=12), max_size=12))
def test_any_keys_are_forwarded(pieces: list[bytes]) -> None:
    """Arbitrary input is forwarded unchanged."""
    keyboard = Agent().keyboard
    assert b"".join(keyboard.keys(piece, 0) for piece in pieces) == b"".join(pieces)


@given(st.lists(st.binary(max_size=40) | st.tuples(st.integers(0, 90), st.integers(0, 40)), max_size=8))
def test_any_output_keeps_the_screen_width(pieces: list[bytes | tuple[int, int]]) -> None:
    """All rows have the screen's width after arbitrary output and resizes."""
    display = Display()
    for piece in pieces:
        display.feed(piece) if isinstance(piece, bytes) else display.resize(*piece)
    screen = display.screen()
    assert {len(row) for row in screen.rows} == {screen.width}
