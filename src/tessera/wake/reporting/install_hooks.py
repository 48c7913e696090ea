"""Add and remove the hooks through which an agent program reports its activity to Tessera.

Other entries in the program's settings are left unchanged.
"""

from __future__ import annotations

import copy
import shlex
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from tessera.agent_programs import PROGRAMS
from tessera.core.documents.agent_files import program
from tessera.wake.errors import InvalidRequest
from tessera.wake.reporting.hooks import EVENTS

HOOK_SECONDS: Final = 5
CODEX_END_SECONDS: Final = 3  # Codex warns at every start if the SessionEnd timeout is longer.
_MARKER: Final = "wake hook "


def settings_path(harness: str, environ: Mapping[str, str]) -> Path:
    """Return the path of the agent's user-level hook settings."""
    return PROGRAMS[harness].config_directory(environ) / PROGRAMS[harness].hooks_file


def command(harness: str) -> str:
    """Return the command that an agent program runs to report its events to the wake service.

    The path is absolute, because the agent's PATH may differ.
    """
    return f"{shlex.quote(program())} {_MARKER}{harness}"


def installed(settings: dict[str, Any], harness: str) -> dict[str, Any]:
    """Return a copy of the settings with the wake hooks added."""
    after = removed(settings)
    for event in EVENTS:
        if event == "Interrupt" and harness != "codex":
            continue  # Only Codex has this hook.
        seconds = CODEX_END_SECONDS if (harness, event) == ("codex", "SessionEnd") else HOOK_SECONDS
        group = {"hooks": [{"type": "command", "command": command(harness), "timeout": seconds}]}
        after.setdefault("hooks", {}).setdefault(event, []).append(group)
    return after


def removed(settings: dict[str, Any]) -> dict[str, Any]:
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
