"""Service definitions with which systemd and launchd run `tessera up` at boot and after a crash."""

from __future__ import annotations

import plistlib
import re
import shlex
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from tessera.core.text.safe_text import visible
from tessera.team.agents.launching.programs import TESSERA

STOP_SECONDS: Final = 60  # for agents to release their tasks
_UNSAFE: Final = re.compile(r"[^A-Za-z0-9_.-]+")
# None of these holds a secret.
_INHERITED: Final = (
    "TESSERA_STORE",
    "TESSERA_KEY_FILE",
    "PATH",
    "LANG",
    "CLAUDE_CONFIG_DIR",
    "CODEX_HOME",
    "XDG_CONFIG_HOME",
    "XDG_DATA_HOME",
    "XDG_STATE_HOME",
)
_UNIT: Final = """\
# {count} agents: {programs}
# mkdir -p ~/.config/systemd/user && tessera up {args}--unit > ~/.config/systemd/user/{name}.service
# systemctl --user enable --now {name}      (and `loginctl enable-linger`, to run without a login)
[Unit]
Description=Agents on {root}

[Service]
WorkingDirectory={root}
{environment}
# Optional. Put secrets such as TESSERA_KEY, TESSERA_D1_SECRET and PGPASSWORD there, one NAME=value per line.
EnvironmentFile=-%h/.config/tessera/{name}.env
ExecStart={command}
Restart=on-failure
RestartSec=5
# `tessera up` stops its agents itself. It also sandboxes them, which RestrictNamespaces would prevent.
KillMode=mixed
TimeoutStopSec={stop_seconds}

[Install]
WantedBy=default.target
"""


def systemd(root: Path, programs: Sequence[str], env: Mapping[str, str], args: Sequence[str] = ()) -> str:
    """Return a systemd user unit that runs `tessera up` in `root`.

    Variables such as `PATH` and `TESSERA_STORE` are copied from `env` into the unit.
    """
    return _UNIT.format(
        count=len(programs),
        programs=", ".join(dict.fromkeys(programs)),
        name=_name(root),
        args="".join(f"{visible(shlex.quote(arg))} " for arg in args).replace("\n", " "),
        root=str(root).replace("%", "%%"),
        environment="\n".join(
            f"Environment={_quoted(f'{name}={value}')}" for name, value in _environment(env).items()
        ),
        command=" ".join(_quoted(arg).replace("$", "$$") for arg in (*TESSERA, "up", *args)),
        stop_seconds=STOP_SECONDS,
    )


def launchd(root: Path, env: Mapping[str, str], args: Sequence[str] = ()) -> str:
    """Return a launchd property list that runs `tessera up` in `root`, for `~/Library/LaunchAgents`."""
    log = str(Path.home() / "Library" / "Logs" / f"{_name(root)}.log")
    job = {
        "Label": f"dev.tessera.{_name(root)}",
        "ProgramArguments": [*TESSERA, "up", *args],
        "WorkingDirectory": str(root),
        "EnvironmentVariables": _environment(env),
        "RunAtLoad": True,
        "KeepAlive": {"SuccessfulExit": False},
        "ExitTimeOut": STOP_SECONDS,
        "StandardOutPath": log,
        "StandardErrorPath": log,
    }
    return plistlib.dumps(job, sort_keys=False).decode()


def _name(root: Path) -> str:
    return f"agents-{_UNSAFE.sub('-', root.name)}"


def _environment(env: Mapping[str, str]) -> dict[str, str]:
    return {name: env[name] for name in _INHERITED if name in env}


def _quoted(text: str) -> str:
    """Quote a value for a systemd unit, in which % would otherwise start a specifier."""
    escaped = text.replace("\\", "\\\\").replace('"', '\\"').replace("%", "%%").replace("\n", "\\n")
    return f'"{escaped}"'
