"""The checks behind `tessera wake doctor`, each with advice on fixing a failure.

They show whether wakes (prompts for running agents) can be delivered. An endpoint is an agent session that is
registered to receive them, a bridge is a process that sends them while a queue has tasks, and gita is the
tool whose list of repositories provides their addresses.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from tessera.agent_programs import PROGRAMS
from tessera.core.runtime import Runtime
from tessera.storage import disk_checks
from tessera.wake import delay_reasons, gita, on_demand, presence, states
from tessera.wake.client import Client
from tessera.wake.errors import NoService, WakeError
from tessera.wake.limits import SECOND_MS
from tessera.wake.paths import state_directory
from tessera.wake.sessions import claude, codex
from tessera.wake.sessions.live_sessions import homes_of

DEAD_PANE_FIXED: Final = (3, 4)  # The first tmux version that survives a paste into a dead pane.
TAKEN_SECONDS_MAX: Final = 30  # An idle session should start on a wake within this time.


@dataclass(frozen=True, slots=True)
class Finding:
    """The result of one check."""

    topic: str
    ok: bool
    detail: str
    is_served: bool = True  # False if nothing is broken but wakes cannot arrive there.

    @property
    def mark(self) -> str:
        """The status label printed at the start of the line."""
        if not self.ok:
            return "LOOK"
        return "ok " if self.is_served else "none"


def examine(client: Client, runtime: Runtime, *, is_on_demand: bool = False) -> list[Finding]:
    """Diagnose the wake service's setup, and return the findings in the order to fix them.

    Set `is_on_demand` if the agents start the service themselves, so that it need not be running.
    """
    problems = presence.current_problems(state_directory(), runtime.now_us() / 1e6)
    bridges = (Finding("bridge", ok=False, detail=problem) for problem in problems)
    service = [*_store(), *_service(client, is_on_demand)]
    return [*service, *_sessions(client, runtime), *_codex(), *_registry(runtime), *bridges, _tmux()]


def _store() -> Iterator[Finding]:
    if risk := disk_checks.file_system_risk(str(state_directory() / "wake.db")):
        yield Finding(
            "store", ok=False, detail=f"{risk}: set TESSERA_WAKE_STATE to a directory on a local disk"
        )


def _service(client: Client, is_on_demand: bool) -> Iterator[Finding]:
    try:
        info = client.ping()
        yield Finding("service", ok=True, detail=f"listening on {client.path}, process {info['pid']}")
        local_path = str(gita.registry_path())
        service_path = info["gita"]["path"]
        if local_path != service_path:
            yield Finding(
                "service",
                ok=False,
                detail=f"reads {service_path}, but this shell uses {local_path}: set TESSERA_WAKE_GITA_DIR",
            )
        endpoints = client.call("endpoints")["endpoints"]
        live = sum(endpoint["live"] for endpoint in endpoints)
        yield Finding(
            "endpoints",
            ok=live > 0,
            detail=f"{live} live" if live else "none live: start an agent in a repository",
        )
        for endpoint in endpoints:
            if endpoint["state"] == "stale":
                why = delay_reasons.explained(endpoint["live_reason"])
                yield Finding("endpoints", ok=False, detail=f"{endpoint['name']} is stale: {why}")
    except WakeError as error:
        if is_on_demand and isinstance(error, NoService):
            detail = f"not running: a joined agent starts it, and its log is {on_demand.log_path()}"
            yield Finding("service", ok=True, detail=detail, is_served=False)
        else:
            yield Finding("service", ok=False, detail=error.detail)


def _sessions(client: Client, runtime: Runtime) -> Iterator[Finding]:
    """Report whether each discovered agent session can receive wake-up prompts."""
    try:
        for session in client.call("sessions")["sessions"]:
            yield _session(client, session, runtime.now_us() // 1_000)
    except WakeError:
        return  # The service check has already reported this.


def _session(client: Client, session: dict[str, Any], now_ms: int) -> Finding:
    """Check whether an agent session can receive wake-up prompts and has reacted to recent ones.

    The check fails if the session received a prompt but did not start working on it in time.
    """
    program = session["program"]
    version = session["version"]
    tested = PROGRAMS[program].tested_version if program in PROGRAMS else ""
    is_tested = version in ("", *tested.split(" and "))
    untested_note = "" if is_tested else f" (tested with {tested})"
    label = f"{program} {version}{untested_note} in {session['folder']}"
    if session["trouble"] is not None:
        return Finding("sessions", ok=False, detail=f"{label}: {delay_reasons.explained(session['trouble'])}")
    if session["endpoint_id"] is None:
        outside = session["repo"] is None
        why = (
            "its directory is not in a repository known to gita (gita add PATH)"
            if outside
            else "it has no endpoint"
        )
        return Finding("sessions", ok=True, detail=f"{label} cannot receive wakes: {why}", is_served=False)
    for wake in client.call("history", endpoint_id=session["endpoint_id"], order="desc")["messages"]:
        if wake["state"] == states.ACKNOWLEDGED:
            break
        if program == claude.PROGRAM and claude.holds_wake(Path(session["home"]), session["session_id"]):
            return Finding("sessions", ok=False, detail=f"{label} {claude.HOLDS_WAKE}")
        if _is_ignored(wake, session["status"], now_ms):
            detail = f"{label} was sent {wake['message_id']} but has not started on it"
            return Finding(
                "sessions",
                ok=False,
                detail=detail if is_tested else f"{detail}: its protocol may have changed",
            )
    return Finding("sessions", ok=True, detail=f"{label} can receive wakes ({session['status']})")


def _is_ignored(wake: dict[str, Any], status: str, now_ms: int) -> bool:
    if wake["state"] == states.AWAITING_ACK:
        return status == "idle" and now_ms - wake["updated_at"] > TAKEN_SECONDS_MAX * SECOND_MS
    return bool(wake["state"] == states.FAILED and wake["last_failure_reason"] == "ack_timeout")


def _codex() -> Iterator[Finding]:
    """Check for Codex servers that use an unknown protocol.

    The sessions of such a server cannot be discovered, so no other check would report them.
    """
    for home in homes_of(codex.PROGRAM, codex, os.environ):
        if problem := codex.diagnose(home):
            yield Finding("sessions", ok=False, detail=problem)


def _registry(runtime: Runtime) -> Iterator[Finding]:
    registry = gita.user_registry(runtime)
    count = registry.count()
    detail = (
        f"{count} repositories in {registry.path}" if count else f"{registry.path} is empty: gita add PATH"
    )
    yield Finding("gita", ok=count > 0 and not registry.stale, detail=detail)
    for name in registry.duplicates():
        yield Finding(
            "gita", ok=False, detail=f"{name!r} is registered more than once: fix it with `gita rename`"
        )


def _tmux() -> Finding:
    if shutil.which("tmux") is None:
        return Finding("tmux", ok=True, detail="not installed; `tessera wake run` does not need it")
    output = subprocess.run(
        ["tmux", "-V"],  # noqa: S607
        capture_output=True,
        text=True,
        timeout=3,
        check=False,
    ).stdout.strip()
    version = re.search(r"(\d+)\.(\d+)", output)
    old = version is not None and (int(version[1]), int(version[2])) < DEAD_PANE_FIXED
    warning = ": this version crashes on a paste into a dead pane, which wakes avoid" if old else ""
    return Finding("tmux", ok=True, detail=output + warning)
