"""Report an agent's hook events to the wake service: prompt submitted, turn ended, and so on.

When a hook reports that a wake-up prompt was submitted, the service marks the prompt as acknowledged. This
works even if the agent's sandbox blocks the service's socket, because hooks run outside the sandbox.

Hooks must not disrupt the agent, so they are fast, print nothing and ignore failures.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from tessera.agent_programs import PROGRAMS
from tessera.core.runtime import Runtime
from tessera.wake.client import Client
from tessera.wake.errors import InvalidRequest, NotFound
from tessera.wake.limits import PAGE_MAX
from tessera.wake.message_text import mentioned
from tessera.wake.sessions.transcripts import delivered_ids
from tessera.wake.terminals.run_terminal import ENDPOINT_VARIABLE

EVENTS: Final = {
    "SessionStart": "session_start", "UserPromptSubmit": "prompt", "PermissionRequest": "permission",
    "PostToolUse": "tool", "Stop": "stop", "Interrupt": "stop", "SessionEnd": "session_end",
}  # fmt: skip


def report_hook(
    harness: str, payload: dict[str, Any], client: Client, environ: Mapping[str, str], runtime: Runtime
) -> list[str]:
    """Report an agent's hook event, such as submitted input, to the wake service.

    If the input contains wake-up prompts, the service marks them as acknowledged. Return their ids.
    """
    event = EVENTS.get(str(payload.get("hook_event_name")))
    if event is None:
        return []
    message_ids: list[str] = []
    if event == "prompt":
        message_ids = mentioned(str(payload.get("prompt", "")))
    elif event == "stop" and isinstance(path := payload.get("transcript_path"), str):
        message_ids = delivered_ids(Path(path))
    activity = {"event": event, "message_ids": message_ids[-PAGE_MAX:]}
    response = _report_by_session(harness, payload, client, environ, activity)
    if response is None:
        if harness == "codex":
            from tessera.wake.sessions import codex_hook

            environ = codex_hook.own_variables(environ)
        endpoint_id = own_endpoint(harness, payload, client, environ)
        if endpoint_id is None and harness == "codex" and event == "session_start":
            endpoint_id = codex_hook.register(payload, client, environ, runtime)
        if endpoint_id is None:
            return []
        response = client.call("activity", endpoint_id=endpoint_id, **activity)
    return response["acknowledged"]


def _report_by_session(
    harness: str,
    payload: dict[str, Any],
    client: Client,
    environ: Mapping[str, str],
    activity: dict[str, Any],
) -> dict[str, Any] | None:
    """Report an agent's hook event to the wake service, identifying the agent by its session id.

    Return the response, or None if the service cannot find the session.
    """
    session_id = payload.get("session_id")
    if not isinstance(session_id, str):
        return None
    home = str(PROGRAMS[harness].config_directory(environ))
    try:
        return client.call("activity", program=harness, session_id=session_id, home=home, **activity)
    except (NotFound, InvalidRequest):
        return None


def own_endpoint(
    harness: str, payload: dict[str, Any], client: Client, environ: Mapping[str, str]
) -> str | None:
    """Return the id under which the calling agent receives wake-up prompts, or None if it has none.

    The id comes from `environ` if set there. Otherwise it is looked up by the agent's tmux pane or session
    id.
    """
    if wrapper_id := environ.get(ENDPOINT_VARIABLE):
        return wrapper_id
    socket, _, rest = environ.get("TMUX", "").partition(",")
    server = rest.split(",")[0]
    pane = environ.get("TMUX_PANE")
    session = f"{harness} {payload.get('session_id')}"
    for endpoint in client.call("endpoints")["endpoints"]:
        if endpoint["state"] not in ("live", "stale"):
            continue
        target = endpoint["target"]
        here = (target.get("socket"), target.get("server_pid"), target.get("pane")) == (socket, server, pane)
        if endpoint["name"] == session or (endpoint["kind"] == "tmux" and here):
            return endpoint["endpoint_id"]
    return None
