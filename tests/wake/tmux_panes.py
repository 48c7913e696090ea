"""Register tmux panes, and follow the wakes for them."""

from __future__ import annotations

from typing import Any

from tests.wake.conftest import Daemon, Tmux, until


def attach(daemon: Daemon, tmux: Tmux, pane: str, *options: str) -> str:
    """Register a pane and return the endpoint id."""
    words = ("attach", "--repo", "api", "--pane", pane, "--tmux-socket", tmux.socket, "--name", pane)
    return daemon.run(*words, *options).stdout.strip()


def until_deferred(daemon: Daemon, message_id: str, reason: str) -> dict[str, Any]:
    """Wait until the message is deferred for `reason`, and return it."""

    def poll() -> Any:
        message = daemon.message(message_id)
        return message if message["deferred_reason"] == reason else None

    return until(poll, f"{message_id} to wait because of {reason}")


def body_of(text: str) -> str:
    """Return the body of a framed wake."""
    return text.split("\n", 1)[1].rsplit("\n", 1)[0]
