"""A look at everything a wake needs, with what to do about what is missing."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Final

from tessera.core.clock_and_chance import Runtime, real_runtime
from tessera.wake import delay_reasons, gita_registry, states
from tessera.wake.client import Client
from tessera.wake.errors import UnknownOp, WakeError
from tessera.wake.limits import SECOND_MS
from tessera.wake.sessions import codex
from tessera.wake.sessions.live_sessions import homes_of
from tessera.wake.sessions.programs import TRIED

DEAD_PANE_FIXED: Final = (3, 4)
TAKEN_SECONDS_MAX: Final = 30  # an idle session begins its turn sooner after it was given a wake


@dataclass(frozen=True, slots=True)
class Finding:
    """One thing that was looked at."""

    topic: str
    ok: bool
    says: str
    is_served: bool = True  # False: nothing is wrong, and no wake arrives there

    @property
    def mark(self) -> str:
        """The word that a line about it begins with."""
        if not self.ok:
            return "LOOK"
        return "ok " if self.is_served else "none"


def examine(client: Client, runtime: Runtime) -> list[Finding]:
    """Every finding, in the order in which to mend."""
    return [*_service(client), *_sessions(client, runtime), *_codex(), *_registry(), _tmux()]


def _service(client: Client) -> Iterator[Finding]:
    try:
        about = client.ping()
        yield Finding("service", True, f"answers at {client.path}, process {about['pid']}")
        mine, its = str(gita_registry.registry_path()), about["gita"]["path"]
        if mine != its:
            yield Finding(
                "service", False, f"reads {its}, but your shell says {mine}: set TESSERA_WAKE_GITA_DIR"
            )
        open_ones = client.call("endpoints")["endpoints"]
        live = sum(one["live"] for one in open_ones)
        yield Finding(
            "endpoints", live > 0, f"{live} live" if live else "none live: start an agent in a repository"
        )
        for one in open_ones:
            if one["state"] == "stale":
                why = delay_reasons.explained(one["live_reason"])
                yield Finding("endpoints", False, f"{one['name']} is away: {why}")
    except WakeError as refusal:
        yield Finding("service", False, refusal.detail)


def _sessions(client: Client, runtime: Runtime) -> Iterator[Finding]:
    """Every agent session that the service has found."""
    try:
        for session in client.call("sessions")["sessions"]:
            yield _session(client, session, runtime.now_us() // 1_000)
    except UnknownOp:
        yield Finding("sessions", False, "the wake service is of an earlier version: start it anew")
    except WakeError:
        return  # the service was found to be away already


def _session(client: Client, session: dict[str, Any], now_ms: int) -> Finding:
    """Whether an agent's session takes wakes. A wake that an idle session was given and did not take up shows
    that the program's protocol has changed.
    """
    program, version, tried = session["program"], session["version"], TRIED.get(session["program"])
    is_tried = version in ("", tried)
    who = f"{program} {version}{'' if is_tried else f' (tried: {tried})'} in {session['folder']}"
    if session["trouble"] is not None:
        return Finding("sessions", False, f"{who}: {delay_reasons.explained(session['trouble'])}")
    if session["endpoint_id"] is None:
        outside = session["repo"] is None
        why = (
            "its folder is in no repository that gita knows (gita add PATH)"
            if outside
            else "it is not an endpoint of its own"
        )
        return Finding("sessions", True, f"{who} gets no wakes: {why}", is_served=False)
    for wake in client.call("history", endpoint_id=session["endpoint_id"], order="desc")["messages"]:
        if wake["state"] == states.ACKNOWLEDGED:
            break
        if _is_ignored(wake, session["status"], now_ms):
            says = f"{who} was given {wake['message_id']} and has not taken it up"
            return Finding("sessions", False, says if is_tried else f"{says}: its protocol may have changed")
    return Finding("sessions", True, f"{who} takes wakes ({session['status']})")


def _is_ignored(wake: dict[str, Any], status: str, now_ms: int) -> bool:
    if wake["state"] == states.AWAITING_ACK:
        return status == "idle" and now_ms - wake["updated_at"] > TAKEN_SECONDS_MAX * SECOND_MS
    return bool(wake["state"] == states.FAILED and wake["last_failure_reason"] == "ack_timeout")


def _codex() -> Iterator[Finding]:
    """A server of Codex that speaks another protocol: its sessions are not found, so nothing else tells."""
    for home in homes_of(codex.PROGRAM, codex, os.environ):
        if complaint := codex.complaint(home):
            yield Finding("sessions", False, complaint)


def _registry() -> Iterator[Finding]:
    registry = gita_registry.Registry(gita_registry.registry_path(), real_runtime())
    count = registry.count()
    says = f"{count} repositories in {registry.path}" if count else f"{registry.path} is empty: gita add PATH"
    yield Finding("gita", count > 0 and not registry.stale, says)
    for name in registry.twice():
        yield Finding("gita", False, f"{name!r} is there more than once: gita rename it")


def _tmux() -> Finding:
    if shutil.which("tmux") is None:
        return Finding("tmux", True, "not installed; `tessera wake run` needs none")
    said = subprocess.run(
        ["tmux", "-V"],  # noqa: S607
        capture_output=True,
        text=True,
        timeout=3,
        check=False,
    ).stdout.strip()
    version = re.search(r"(\d+)\.(\d+)", said)
    old = version is not None and (int(version[1]), int(version[2])) < DEAD_PANE_FIXED
    warning = ": a paste into a dead pane ends this server; the wake service never makes one" if old else ""
    return Finding("tmux", True, said + warning)
