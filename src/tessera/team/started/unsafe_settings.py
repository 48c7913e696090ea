"""The unsafe values that version 0.8 wrote into `swarm.toml` automatically, and stored with a consent."""

from __future__ import annotations

from collections.abc import Mapping
from fnmatch import fnmatchcase
from pathlib import PurePosixPath
from typing import Any, Final, NamedTuple

_SECRET_FILES: Final = (".env*", ".npmrc", "settings.local.json")


class Unsafe(NamedTuple):
    """A setting with an unsafe `value`, and the `safe` one. None stands for the default."""

    name: str
    value: object
    effect: str
    safe: object = None


def find_unsafe_settings(settings: Mapping[str, Any]) -> list[Unsafe]:
    """Return the unsafe values among a team's settings."""
    sandbox = settings.get("sandbox") or {}
    copied = settings.get("workspace", {}).get("copy", ())
    secrets = [each for each in copied if _is_secret(each)]
    found = []
    if sandbox.get("enabled") is False:
        found.append(Unsafe("sandbox.enabled", False, "agents run with all of your permissions"))
    if sandbox.get("network") == "open":
        found.append(Unsafe("sandbox.network", "open", "agents can send what they read to any server"))
    if secrets:
        others = [each for each in copied if each not in secrets]
        found.append(Unsafe("workspace.copy", secrets, "agents can read these files", others or None))
    return found


def _is_secret(pattern: str) -> bool:
    return any(fnmatchcase(PurePosixPath(pattern).name, each) for each in _SECRET_FILES)
