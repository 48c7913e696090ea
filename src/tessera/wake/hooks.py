"""The hooks through which an agent program reports its activity: prompt submitted, turn ended, and so on.

When a hook reports that a wake-up prompt was submitted, the service marks the prompt as acknowledged. This
works even if the agent's sandbox blocks the service's socket, because hooks run outside the sandbox.

Hooks must not disrupt the agent, so they are fast, print nothing and ignore failures.

`with_hooks` and `without_hooks` edit the program's settings, and leave its other entries unchanged.

`harness` is the name of the agent program, such as `claude` or `codex`.
"""

from __future__ import annotations

import copy
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from tessera.agent_programs import PROGRAMS
from tessera.core.runtime import Runtime
from tessera.wake.client import ENDPOINT_VARIABLE, Client
from tessera.wake.errors import InvalidRequest, NotFound
from tessera.wake.limits import PAGE_MAX
from tessera.wake.message_text import mentioned
from tessera.wake.sessions.transcripts import delivered_ids

EVENTS: Final = {
    "SessionStart": "session_start", "UserPromptSubmit": "prompt", "PermissionRequest": "permission",
    "PostToolUse": "tool", "Stop": "stop", "Interrupt": "stop", "SessionEnd": "session_end",
}  # fmt: skip
HOOK_SECONDS: Final = 5
CODEX_END_SECONDS: Final = 3  # Codex warns at every start if the SessionEnd timeout is longer.
_MARKER: Final = "wake hook "  # Part of the command, by which these hooks are recognized in the settings.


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
        endpoint_id = _own_endpoint(harness, payload, client, environ)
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


def _own_endpoint(
    harness: str, payload: dict[str, Any], client: Client, environ: Mapping[str, str]
) -> str | None:
    """Return the id under which the calling agent receives wake-up prompts, or None if it has none.

    The id comes from `environ` if set there. Otherwise it is looked up by the agent's tmux pane or session
    id.
    """
    if wrapper_id := environ.get(ENDPOINT_VARIABLE):
        return wrapper_id
    socket, _, rest = environ.get("TMUX", "").partition(",")
    server_pid = rest.split(",")[0]
    pane = environ.get("TMUX_PANE")
    session = f"{harness} {payload.get('session_id')}"
    for endpoint in client.call("endpoints")["endpoints"]:
        if endpoint["state"] not in ("live", "stale"):
            continue
        target = endpoint["target"]
        target_pane = (target.get("socket"), target.get("server_pid"), target.get("pane"))
        is_this_pane = target_pane == (socket, server_pid, pane)
        if endpoint["name"] == session or (endpoint["kind"] == "tmux" and is_this_pane):
            return endpoint["endpoint_id"]
    return None


def settings_path(harness: str, environ: Mapping[str, str]) -> Path:
    """Return the path of the agent's user-level hook settings."""
    return PROGRAMS[harness].config_directory(environ) / PROGRAMS[harness].hooks_file


def hook_command(harness: str) -> str:
    """Return the command that an agent program runs to report its events to the wake service.

    The path is absolute, because the agent's PATH may differ.
    """
    import shlex  # imported lazily, because hooks must start quickly

    from tessera.core.documents.agent_files import program

    return f"{shlex.quote(program())} {_MARKER}{harness}"


def with_hooks(settings: dict[str, Any], harness: str) -> dict[str, Any]:
    """Return a copy of the settings with the wake hooks added."""
    after = without_hooks(settings)
    for event in EVENTS:
        if event == "Interrupt" and harness != "codex":
            continue  # Only Codex has this hook.
        seconds = CODEX_END_SECONDS if (harness, event) == ("codex", "SessionEnd") else HOOK_SECONDS
        group = {"hooks": [{"type": "command", "command": hook_command(harness), "timeout": seconds}]}
        after.setdefault("hooks", {}).setdefault(event, []).append(group)
    return after


def without_hooks(settings: dict[str, Any]) -> dict[str, Any]:
    """Return a copy of the settings without the wake hooks.

    Lists and objects that become empty are removed too.
    """
    after = copy.deepcopy(settings)
    hooks = after.get("hooks", {})
    if not isinstance(hooks, dict) or not all(isinstance(groups, list) for groups in hooks.values()):
        raise InvalidRequest(
            "`hooks` in the agent's settings file must map each event name to a list: edit it by hand"
        )
    for event, groups in list(hooks.items()):
        kept = [group for group in groups if not _is_wake_hook(group)]
        if kept:
            hooks[event] = kept
        elif groups:
            del hooks[event]
    if not hooks and settings.get("hooks"):
        del after["hooks"]
    return after


def _is_wake_hook(group: Any) -> bool:
    hooks = group.get("hooks", []) if isinstance(group, dict) else []
    return bool(hooks) and all(
        isinstance(hook, dict) and _MARKER in str(hook.get("command")) for hook in hooks
    )
