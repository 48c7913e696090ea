"""The base class of the sandbox backends, such as bubblewrap and Landlock.

A backend turns a `Policy`, the files and hosts that a command may use, into a command line that enforces it.
"""

from __future__ import annotations

import os
import sys
import tempfile
import threading
from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Mapping, Sequence
from pathlib import Path
from typing import ClassVar, Final

from tessera.core.system.temporary_directories import TemporaryDirectory, sweep
from tessera.repository import config
from tessera.repository.message_levels import Detail
from tessera.repository.processes.launcher import Command
from tessera.repository.sandbox import entry
from tessera.repository.sandbox.policy import Policy

PYTHON: Final = (os.path.realpath(sys.executable), "-I", "-S")  # loads nothing but the standard library
ENTRY: Final = (*PYTHON, os.path.realpath(entry.__file__))  # followed by the command
ALIAS_PREFIX: Final = "tessera-tmp-"
PARENT_CHARS_MAX: Final = 20  # if the user's own `TMPDIR` is longer, aliases go in /tmp


class Backend(ABC):
    """An operating system mechanism for sandboxing commands, such as bubblewrap or Landlock."""

    name: ClassVar[str]
    tracks_processes: ClassVar[bool] = True  # False if a sandboxed daemon can keep running unnoticed
    has_mounts: ClassVar[bool] = False  # True if it applies `Policy.mounts`

    def __init__(self, settings: config.Sandbox, say: Callable[[str], object]) -> None:
        """Create a backend for the `[sandbox]` settings. `say` prints warnings for the user."""
        self.settings = settings
        self.say = say
        self._short_paths = ShortPaths()

    @abstractmethod
    def problem(self) -> str | None:
        """Return why this backend cannot be used on this machine and how to fix that, or None if it can."""

    @abstractmethod
    def confine(self, policy: Policy, argv: Sequence[str], env: Mapping[str, str]) -> Command:
        """Return a command that runs `argv` under a policy. Raise `OSError` if that is impossible."""

    @abstractmethod
    def describe(self) -> list[str]:
        """Return short sentences for the user about what this sandbox does and does not enforce."""

    def warnings(self) -> list[str]:
        """Return the sentences of `describe` that say how a command could leave the sandbox."""
        return []

    def isolates_sockets(self) -> bool:
        """Return True if sandboxed processes cannot connect to Unix sockets outside their allowed paths."""
        return True

    def isolates_ports(self) -> bool:
        """Return True if sandboxed processes cannot connect to this machine's unlisted loopback ports."""
        return self.settings.network != "open"

    def has_standard_directories(self, policy: Policy) -> bool:
        """Return True if commands can write to /tmp, and a mount can replace the user database."""
        return False

    def temporary_directory(self, policy: Policy) -> Path:
        """Return the sandbox's `TMPDIR`: a path to `policy.temporary`, short enough for Unix sockets."""
        return self._short_paths.temporary_directory(policy)

    def allow(self, directory: Path, entries: Collection[str]) -> None:  # noqa: B027
        """Let the commands that already run in the worktree at `directory` reach the hosts in `entries`."""

    def take_blocked(self, directory: Path, output: str) -> list[str]:
        """Return and forget the destinations that were blocked in a worktree, as allow list entries.

        `output` is what its last command has printed.
        """
        return []

    def _say_blocked(self, message: str) -> None:
        """Report a blocked connection. On the default network it is routine, unless something then fails."""
        self.say(Detail(message) if self.settings.network == "packages" else message)

    def _describe_hosts(self) -> str:
        packages = "the project's package hosts" if self.settings.network == "packages" else ""
        parts = ("the agent's model", packages, ", ".join(self.settings.listed_hosts))
        return f"Network: only {' and '.join(filter(None, parts))} can be reached."

    def release(self, directory: Path) -> None:
        """Free this backend's resources, such as a network proxy, for the worktree at `directory`.

        Call this after the worktree's processes have ended.
        """
        self._short_paths.release(directory)


def deferred(env: Mapping[str, str]) -> dict[str, str]:
    """Rename variables such as `LD_PRELOAD` in `env`, to disable them until the sandbox is set up.

    These variables make programs load code, possibly from the agent's worktree. That must not happen outside
    the sandbox. `entry.py` restores the names inside it. `env` itself is not modified.
    """
    return {
        entry.DEFERRED + name if name.startswith(("LD_", "DYLD_", "GCONV_PATH", "LOCPATH")) else name: value
        for name, value in env.items()
    }


class ShortPaths:
    """Shortens each sandbox's `TMPDIR` path with a symbolic link. Thread-safe.

    Programs create Unix sockets in `TMPDIR`, and a socket's path is limited to 107 bytes.
    """

    def __init__(self) -> None:
        self._holders: dict[Path, TemporaryDirectory] = {}  # by worktree
        self._lock = threading.Lock()

    def holder(self, policy: Policy) -> Path:
        """Return the directory that contains a worktree's short `TMPDIR` alias. Create it on first use."""
        with self._lock:
            holder = self._holders.get(policy.directory)
            if holder is None:
                usual = tempfile.gettempdir()
                # sandbox-runtime cannot expose anything in /dev.
                is_usable = len(usual) <= PARENT_CHARS_MAX and not usual.startswith("/dev/")
                parent = None if is_usable else Path("/tmp")  # noqa: S108
                sweep(ALIAS_PREFIX, parent)
                holder = self._holders[policy.directory] = TemporaryDirectory(ALIAS_PREFIX, parent)
                # The link leads to the parent, because some programs reject a TMPDIR that is a link.
                (holder.path / "private").symlink_to(policy.temporary.parent)
        return holder.path

    def temporary_directory(self, policy: Policy) -> Path:
        """Return an alias for the sandbox's temporary directory, short enough for Unix sockets."""
        return self.holder(policy) / "private" / policy.temporary.name

    def release(self, directory: Path) -> None:
        """Delete a worktree's short `TMPDIR` alias. `directory` is the worktree's path."""
        with self._lock:
            if holder := self._holders.pop(directory, None):
                holder.remove()
