"""Decide whether `tessera init` enables the sandbox.

Also find the user's package manager settings, such as `~/.npmrc`, whose credentials the sandbox would hide.
"""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from msgspec import Struct

from tessera.swarm import config
from tessera.swarm.init.toolchain import Toolchain
from tessera.swarm.sandbox import package_settings
from tessera.swarm.sandbox.sandbox import Sandbox, SandboxUnavailable


class SandboxPlan(Struct, frozen=True):
    """What `tessera init` writes and reports about the sandbox."""

    backend: str | None = None  # None if the sandbox is off
    problems: tuple[str, ...] = ()  # why no backend works on this machine
    registry_files: tuple[str, ...] = ()  # the user's package manager settings that hold credentials


def plan(wanted: bool | None, toolchains: Iterable[Toolchain]) -> SandboxPlan:
    """Decide whether `tessera init` enables the sandbox.

    By default it is enabled if it works on this machine. `wanted=False` disables it. With `wanted=True`,
    raise `SandboxUnavailable` if it does not work.
    """
    try:
        sandbox = Sandbox.open(config.Sandbox(enabled=wanted is not False), lambda _: None)
    except SandboxUnavailable as error:
        if wanted:
            raise
        return SandboxPlan(problems=error.problems)
    if sandbox is None:
        return SandboxPlan()
    names = dict.fromkeys(name for toolchain in toolchains for name in toolchain.registry_files)
    files = tuple(f"~/{name}" for name in names if package_settings.has_credentials(Path.home() / name))
    return SandboxPlan(sandbox.backend.name, registry_files=files)
