"""Units by which systemd and launchd run `tessera up`: after a crash, and from the start of the
machine on.
"""

from __future__ import annotations

import plistlib
import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from tessera.swarm.git.repository import Repository
from tessera.swarm.runners.programs import TESSERA

STOP_SECONDS: Final = 60  # for agents to give their tasks back
_NOT_IN_A_NAME: Final = re.compile(r"[^A-Za-z0-9_.-]+")
_PASSED_ON: Final = ("PATH", "LANG", "CLAUDE_CONFIG_DIR", "CODEX_HOME", "XDG_CONFIG_HOME", "XDG_DATA_HOME")
_UNIT: Final = """\
# {count} agents: {programs}
# mkdir -p ~/.config/systemd/user && tessera up --unit > ~/.config/systemd/user/{name}.service
# systemctl --user enable --now {name}      (and `loginctl enable-linger`, to run without a login)
[Unit]
Description=Agents on {root}

[Service]
WorkingDirectory={root}
{environment}
ExecStart={command}
Restart=on-failure
RestartSec=5
# `tessera up` ends its agents itself.
KillMode=mixed
TimeoutStopSec={stop_seconds}

[Install]
WantedBy=default.target
"""


def systemd(repository: Repository, place: str, programs: Sequence[str], env: Mapping[str, str]) -> str:
    """The unit's text. The agents find the same programs and the same store as this process."""
    settings, words = _environment(place, env), (*TESSERA, "up")
    return _UNIT.format(
        count=len(programs),
        programs=", ".join(dict.fromkeys(programs)),
        name=_name(repository),
        root=str(repository.root).replace("%", "%%"),
        environment="\n".join(f"Environment={_quoted(f'{key}={value}')}" for key, value in settings.items()),
        command=" ".join(_quoted(word).replace("$", "$$") for word in words),
        stop_seconds=STOP_SECONDS,
    )


def launchd(repository: Repository, place: str, env: Mapping[str, str]) -> str:
    """The same as a property list, for `~/Library/LaunchAgents`."""
    log = str(Path.home() / "Library" / "Logs" / f"{_name(repository)}.log")
    job = {
        "Label": f"dev.tessera.{_name(repository)}",
        "ProgramArguments": [*TESSERA, "up"],
        "WorkingDirectory": str(repository.root),
        "EnvironmentVariables": _environment(place, env),
        "RunAtLoad": True,
        "KeepAlive": {"SuccessfulExit": False},
        "ExitTimeOut": STOP_SECONDS,
        "StandardOutPath": log,
        "StandardErrorPath": log,
    }
    return plistlib.dumps(job, sort_keys=False).decode()


def _name(repository: Repository) -> str:
    return f"agents-{_NOT_IN_A_NAME.sub('-', repository.root.name)}"


def _environment(place: str, env: Mapping[str, str]) -> dict[str, str]:
    return {"TESSERA_STORE": place} | {name: env[name] for name in _PASSED_ON if name in env}


def _quoted(word: str) -> str:
    """A word as systemd reads it: % stands for itself."""
    escaped = word.replace("\\", "\\\\").replace('"', '\\"').replace("%", "%%")
    return f'"{escaped}"'
