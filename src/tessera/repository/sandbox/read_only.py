"""Enforce an agent's read-only mode with Tessera's sandbox, where the program's own cannot start in it."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

from tessera.repository.sandbox.launcher import SandboxLauncher
from tessera.repository.sandbox.policy import Mode, Policy


class ReadOnlyLauncher(SandboxLauncher):
    """Starts processes that can write only their home, their temporary directory and their program's state.

    They can still read the worktree, its git directory, the caches and the paths under `write`.
    """

    def _policy(self, env: Mapping[str, str], program: list[Path]) -> Policy:
        allowed = super()._policy(env, program)
        own = {path.resolve() for path in (self.home, allowed.temporary, *self._access.write)}
        read_only = {path: Mode.READ for path in allowed.with_mode(Mode.WRITE) if path not in own}
        return replace(allowed, paths={**allowed.paths, **read_only})
