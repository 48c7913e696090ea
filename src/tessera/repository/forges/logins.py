"""Read the logins that the forges' own command-line programs have saved: `gh` for GitHub, `tea` for Gitea."""

from __future__ import annotations

import sys
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any


@dataclass(frozen=True)
class TeaLogin:
    """A saved login of `tea`, Gitea's command-line client."""

    url: str  # without a trailing slash
    ssh_host: str  # may include a port
    token: str = field(repr=False)


def gh_hosts(env: Mapping[str, str]) -> list[str]:
    """Return the hosts to which `gh`, GitHub's command-line client, is logged in."""
    directory = Path(env.get("GH_CONFIG_DIR") or _config_home(env, ".config") / "gh")
    return [str(host).lower() for host in _read_yaml(directory / "hosts.yml")]


def tea_logins(env: Mapping[str, str]) -> list[TeaLogin]:
    """Return the saved logins of `tea`, Gitea's command-line client, with the default first."""
    home = _config_home(env, "Library/Application Support" if sys.platform == "darwin" else ".config")
    listed = (_read_yaml(home / "tea/config.yml") or _read_yaml(_home(env) / ".tea/tea.yml")).get("logins")
    entries = [entry for entry in listed if isinstance(entry, dict)] if isinstance(listed, list) else []
    return [
        TeaLogin(*(str(entry.get(key, "")).rstrip("/") for key in ("url", "ssh_host", "token")))
        for entry in sorted(entries, key=lambda entry: entry.get("default") != "true")
    ]


def _home(env: Mapping[str, str]) -> Path:
    return Path(env.get("HOME") or Path.home())


def _config_home(env: Mapping[str, str], default: str) -> Path:
    return Path(env.get("XDG_CONFIG_HOME") or _home(env) / default)


def _read_yaml(file: Path) -> dict[Any, Any]:
    """Return the mapping in a YAML file, with scalars as strings. It is empty if the file is unusable."""
    try:
        content = file.read_bytes()
    except OSError:
        return {}
    import yaml  # slow to import

    try:
        document = yaml.load(content, yaml.BaseLoader)  # noqa: S506 - this loader creates no objects
    except yaml.YAMLError:
        return {}
    return document if isinstance(document, dict) else {}
