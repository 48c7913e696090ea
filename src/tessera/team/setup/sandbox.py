"""Find out whether the sandbox of a new `swarm.toml` works on this machine.

Also find the user's package manager settings, such as `~/.npmrc`, whose credentials the sandbox would hide.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from pathlib import Path

from msgspec import Struct

from tessera.repository import config
from tessera.repository.sandbox import package_settings
from tessera.repository.sandbox.sandbox import Sandbox, SandboxUnavailable
from tessera.team.setup.toolchain import Toolchain


class SandboxPlan(Struct, frozen=True):
    """What `tessera init` writes and reports about the sandbox."""

    is_wanted: bool = True
    backend: str | None = None  # None if the sandbox is not wanted, or does not work
    problem: str = ""  # why no backend works on this machine, and the remedies
    registry_files: tuple[str, ...] = ()  # the user's package manager settings that hold credentials


def plan_sandbox(
    wanted: bool | None, toolchains: Iterable[Toolchain], say: Callable[[str], object]
) -> SandboxPlan:
    """Test the sandbox, unless `wanted` is False. If it is True, raise `SandboxUnavailable` on failure."""
    names = dict.fromkeys(name for toolchain in toolchains for name in toolchain.registry_files)
    files = tuple(f"~/{name}" for name in names if package_settings.has_credentials(Path.home() / name))
    try:
        sandbox = Sandbox.open(config.Sandbox(enabled=wanted is not False), say)
    except SandboxUnavailable as error:
        if wanted:
            raise
        return SandboxPlan(problem=error.detail, registry_files=files)
    return SandboxPlan(backend=sandbox.backend.name, registry_files=files) if sandbox else SandboxPlan(False)
