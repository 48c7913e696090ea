"""The interface of the mechanisms that enforce a policy."""

from __future__ import annotations

import os
import sys
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import ClassVar, Final

from tessera.swarm import config
from tessera.swarm.sandbox import entry
from tessera.swarm.sandbox.policy import Policy
from tessera.swarm.workspace.launcher import Command

PYTHON: Final = (os.path.realpath(sys.executable), "-I", "-S")  # loads nothing but the standard library
ENTRY: Final = (*PYTHON, os.path.realpath(entry.__file__))  # followed by the command


class Backend(ABC):
    """One mechanism of the operating system, configured by a `[sandbox]` section."""

    name: ClassVar[str]

    def __init__(self, settings: config.Sandbox, say: Callable[[str], object]) -> None:
        """`say` receives warnings for the user."""
        self.settings = settings
        self.say = say

    @abstractmethod
    def problem(self) -> str | None:
        """Return the reason why the settings cannot be enforced on this machine, with its cure, or None."""

    @abstractmethod
    def confine(self, policy: Policy, argv: Sequence[str], env: Mapping[str, str]) -> Command:
        """Return a command that runs `argv` under a policy. Raise `OSError` if that is impossible."""

    @abstractmethod
    def describe(self) -> list[str]:
        """Return one short sentence for each thing that is enforced, or that users might wrongly expect."""

    def isolates_sockets(self) -> bool:
        """Return True if a confined process cannot connect to a Unix socket at a hidden path."""
        return True

    def temporary_directory(self, policy: Policy) -> Path:
        """Return the path at which a confined process sees `policy.temporary`."""
        return policy.temporary

    def release(self, directory: Path) -> None:  # noqa: B027 - most backends hold nothing
        """Free what is held for a worktree, whose processes have ended."""


def deferred(env: Mapping[str, str]) -> dict[str, str]:
    """Rename the variables that make a program load code, so that they take effect only after `ENTRY`.

    They may point into the worktree, and the programs that set up a sandbox run outside it.
    """
    return {
        entry.DEFERRED + name if name.startswith(("LD_", "GCONV_PATH", "LOCPATH")) else name: value
        for name, value in env.items()
    }
