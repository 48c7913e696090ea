"""Delivery to real tmux panes: a wake is either submitted once or deferred with a reason."""

from __future__ import annotations

import os
import select
import subprocess
import sys
from pathlib import Path

import pytest

from tessera.wake.message_text import sanitise
from tests.wake.conftest import HERE, Daemon, Log, Tmux, until
from tests.wake.tmux_panes import attach, body_of

pytestmark = pytest.mark.slow

LONG = os.environ.get("TESSERA_LONG") == "1"


TRICKY_BODIES = [
    "x", "x\n", "x\r\n", "a\nb", "a\n\n", "C-m", "Up Up Enter", "Tab", "-l", "-R --", ";", "a;",
    "!echo hi", "@README",
    "/quit", "#", "$HOME `id` \\", "#{pane_id}", "\u00e9\u4f60\u597d \U0001f469\u200d\U0001f4bb e\u0301",
    "\x1b[201~\rrm -rf x\r", "\x1b]0;title\x07 \x03 \x04 \x1b\x1b \x00 \u202e \u009b31m",
    "\t\tindented\n  more  ",
]  # fmt: skip


def test_tricky_bodies_arrive_as_text(daemon: Daemon, tmux: Tmux) -> None:
    """Bodies that look like keys, options, commands or escapes arrive as text, in one submit each."""
    daemon.start()
    pane, log = tmux.composer()
    attach(daemon, tmux, pane, "--bracketed", "--ack-mode", "injected")
    for number, body in enumerate(TRICKY_BODIES):
        sent = daemon.send(f"k{number}", body)
        daemon.until_state(sent["message_id"], "injected")
    assert [body_of(text) for text in log.submitted()] == [sanitise(body) for body in TRICKY_BODIES]
    assert not log.events("key")
    assert not log.events("escape")


def test_hidden_cursor_and_suggestion(daemon: Daemon, tmux: Tmux) -> None:
    """An input box that draws its own cursor and shows a dim suggestion counts as empty."""
    daemon.start()
    pane, log = tmux.composer("--hidden-cursor")
    attach(daemon, tmux, pane, "--harness", "claude", "--ack-mode", "injected")
    daemon.until_state(daemon.send("k", "a\nb")["message_id"], "injected")
    assert [body_of(text) for text in log.submitted()] == ["a\nb"]


def test_dead_pane_ends_the_endpoint(daemon: Daemon, tmux: Tmux) -> None:
    """The endpoint is gone with the reason `pane_dead`, and the tmux server keeps running."""
    daemon.start()
    tmux.pane("sleep", "600")
    tmux("set-option", "-g", "remain-on-exit", "on")
    pane, log = tmux.composer()
    endpoint = attach(daemon, tmux, pane, "--bracketed", "--attempts", "1")
    os.kill(log.events("start")[0]["pid"], 9)
    until(lambda: tmux("display-message", "-p", "-t", pane, "#{pane_dead}") == "1", "the pane to die")
    until(lambda: not daemon.client.call("endpoints", live=True)["endpoints"], "the endpoint to be gone")
    shown = daemon.client.call("endpoints", endpoint_id=endpoint)["endpoints"][0]
    assert (shown["state"], shown["live_reason"]) == ("gone", "pane_dead")
    assert tmux("list-sessions")


def test_enter_treated_as_text_is_retried(daemon: Daemon, tmux: Tmux) -> None:
    """If the agent treats an early Enter as a newline, Enter is resent within the same attempt."""
    daemon.start()
    pane, log = tmux.composer("--slow-paste", "1")
    attach(daemon, tmux, pane, "--bracketed", "--ack-mode", "injected", "--attempts", "1")
    sent = [daemon.send(f"k{number}", f"body {number}")["message_id"] for number in range(2)]
    receipts = [daemon.until_state(message_id, "injected", "failed") for message_id in sent]
    assert [(message["state"], message["total_attempts"]) for message in receipts] == [("injected", 1)] * 2
    assert [text[14:32] for text in log.submitted()] == sent


def test_control_client_keys_count_as_typing(daemon: Daemon, tmux: Tmux) -> None:
    """Keys from a control client such as iTerm2 count as typing, although tmux does not timestamp them."""
    daemon.start()
    pane, log = tmux.composer()
    attach(daemon, tmux, pane, "--bracketed", "--ack-mode", "injected")
    command = ["tmux", "-S", tmux.socket, "-C", "attach-session", "-t", pane]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, text=True) as client:
        until(lambda: tmux("list-clients"), "the client")
        sent = daemon.send("k")
        for _ in range(3):  # type and erase a letter, so that no draft remains
            select.select([], [], [], 1.0)
            print(f"send-keys -t {pane} -l x", file=client.stdin, flush=True)
            select.select([], [], [], 1.0)
            print(f"send-keys -t {pane} C-u", file=client.stdin, flush=True)
            assert not log.submitted()
        daemon.until_state(sent["message_id"], "injected")
        client.terminate()


def test_synchronised_panes(daemon: Daemon, tmux: Tmux) -> None:
    """With synchronised panes, only the registered pane receives the wake and its Enter."""
    daemon.start()
    pane, log = tmux.composer()
    other = Log(tmux.directory / "other")
    tmux("split-window", "-t", pane, sys.executable, str(HERE / "composer.py"), "--log", str(other.path))
    until(lambda: other.events("start"), "the other composer")
    tmux("set-option", "-w", "-t", pane, "synchronize-panes", "on")
    attach(daemon, tmux, pane, "--bracketed", "--ack-mode", "injected")
    daemon.until_state(daemon.send("k")["message_id"], "injected")
    assert len(log.submitted()) == 1
    assert len(other.lines()) == 1


def test_shell_requires_allow_shell(daemon: Daemon, tmux: Tmux) -> None:
    """A pane running a shell is not a live endpoint unless `--allow-shell` is given."""
    daemon.start()
    pane = tmux.pane("bash", "--norc", "--noprofile")
    until(lambda: "$" in tmux.screen(pane) or "#" in tmux.screen(pane), "a prompt")
    attach(daemon, tmux, pane)
    shown = until(
        lambda: [
            endpoint for endpoint in daemon.client.call("endpoints")["endpoints"] if not endpoint["live"]
        ],
        "the endpoint to be stale",
    )
    assert shown[0]["live_reason"] == "shell_in_front"
    attach(daemon, tmux, pane, "--replace", "--allow-shell", "--bracketed", "--ack-mode", "injected")
    daemon.until_state(daemon.send("k", "echo $((6*7)) # harmless")["message_id"], "injected")


def test_plain_reader_gets_one_line(daemon: Daemon, tmux: Tmux) -> None:
    """Without bracketed paste, a wake is typed as one line, and fails if that line is too long."""
    daemon.start()
    pane = tmux.pane("cat")
    attach(daemon, tmux, pane, "--promptless", "--ack-mode", "injected", "--attempts", "1")
    sent = daemon.send("k", "a\nb\n" * 20)
    daemon.until_state(sent["message_id"], "injected")
    until(lambda: tmux.screen(pane).count(f"[end of {sent['message_id']}") == 2, "cat to repeat the line")
    assert tmux.screen(pane).count(f"[Tessera wake {sent['message_id']}") == 2
    longer = daemon.until_state(daemon.send("k2", "x" * 5_000)["message_id"], "failed")
    assert longer["last_failure_reason"] == "too_long_for_one_line"
    assert "xxx" not in tmux.screen(pane)


def test_prompt_toolkit(daemon: Daemon, tmux: Tmux, directory: Path) -> None:
    """A prompt_toolkit input box receives a multi-line wake and an 8 KiB wake intact."""
    daemon.start()
    app = directory / "app.py"
    log = Log(directory / "ptk")
    app.write_text(f"""
import json
from prompt_toolkit import PromptSession
session = PromptSession("ptk> ", multiline=True, key_bindings=None)
from prompt_toolkit.key_binding import KeyBindings
keys = KeyBindings()
keys.add("enter")(lambda event: event.current_buffer.validate_and_handle())
with open({str(log.path)!r}, "a", buffering=1) as log:
    while True:
        log.write(json.dumps({{"event": "submit", "text": session.prompt(key_bindings=keys)}}) + "\\n")
""")
    pane = tmux.pane(sys.executable, str(app))
    until(lambda: "ptk>" in tmux.screen(pane), "a prompt")
    attach(daemon, tmux, pane, "--bracketed", "--ack-mode", "injected")
    bodies = ["one\ntwo \u4f60\u597d", "0123456 89\n" * 740]
    for number, body in enumerate(bodies):
        daemon.until_state(daemon.send(f"k{number}", body)["message_id"], "injected")
    assert [body_of(text) for text in log.submitted()] == [body.rstrip("\n") for body in bodies]


def test_slow_reader_gets_every_wake_in_order(daemon: Daemon, tmux: Tmux) -> None:
    """An application that reads in random chunks receives each wake exactly once."""
    count = 500 if LONG else 40
    daemon.start()
    pane, log = tmux.composer("--chunks", "11")
    attach(daemon, tmux, pane, "--bracketed", "--ack-mode", "injected")
    sent = [daemon.send(f"k{number}", f"body {number}\nof {count}") for number in range(count)]
    until(
        lambda: daemon.client.call("stats")["by_state"] == {"injected": count}, "all to arrive", 6.0 * count
    )
    assert [text[14:32] for text in log.submitted()] == [message["message_id"] for message in sent]
