"""The Landlock sandbox backend, which needs no namespaces. docs/reference/sandbox.md lists its limits."""

from __future__ import annotations

import os
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final

from tessera.core.names import LANDLOCK_ENTRY
from tessera.repository import config
from tessera.repository.processes.launcher import Command
from tessera.repository.sandbox.backend import PYTHON, Backend, deferred
from tessera.repository.sandbox.landlock_entry import kernel, main
from tessera.repository.sandbox.policy import Mode, Policy

DEVICES: Final = (
    "/dev/null",
    "/dev/zero",
    "/dev/full",
    "/dev/random",
    "/dev/urandom",
    "/dev/tty",
    "/dev/ptmx",
)
SHARED_MEMORY: Final = Path("/dev/shm")  # noqa: S108
_PROGRAM: Final = (
    *PYTHON,
    "-c",
    "import os, sys; sys.path.append(os.path.dirname(sys.argv[1]));"
    f" from {LANDLOCK_ENTRY} import main; sys.exit(main(sys.argv[2:]))",
    os.path.dirname(os.path.realpath(__file__)),
)


class Landlock(Backend):
    """Sandboxes commands with Landlock, a Linux security module.

    Each command runs under a supervising process, which kills any processes that the command leaves behind.
    """

    name = "landlock"

    def __init__(self, settings: config.Sandbox, say: Callable[[str], object]) -> None:
        super().__init__(settings, say)
        self._abi = kernel.landlock_abi()

    def problem(self) -> str | None:
        """Return why Landlock cannot enforce the settings on this machine, or None if it can.

        For example, Landlock cannot restrict the network by host. Before Linux 7.1 it also leaves Unix
        sockets open, which is reported as a problem unless the user has set `backend = "landlock"`.
        """
        if self._abi < kernel.ABI_TRUNCATE:
            return "it needs Linux 6.2 or later, with Landlock enabled"
        if self.settings.network != "open":
            return 'it can filter ports but not hosts: use bubblewrap, or set `network = "open"`'
        if not self.isolates_sockets() and self.settings.backend != self.name:
            return (
                "before Linux 7.1, a command can leave the sandbox through a Unix socket, such as Docker's or"
                ' systemd\'s: to accept that, set `backend = "landlock"`'
            )
        return None

    def confine(self, policy: Policy, argv: Sequence[str], env: Mapping[str, str]) -> Command:
        """Return a command that restricts itself to the policy's paths and then executes `argv`."""
        rules = (f"{kind}:{path}" for kind, path in _rules(policy))
        return Command([*_PROGRAM, str(self._abi), *rules, "--", *argv], deferred(env))

    def describe(self) -> list[str]:
        """Return short sentences for the user about what Landlock can and cannot enforce on this kernel."""
        lines = [
            "Files: only the workspace and caches are writable, and only the system and toolchains readable.",
            "Not enforced: the modes and times of your other files can be changed, and /dev/shm is shared.",
        ]
        if self._abi >= kernel.ABI_SCOPES:
            lines.append(
                "Processes: others are visible but cannot be signalled. A task's processes end with it."
            )
        return [*lines, *self.warnings(), "Network: open, including services on this machine."]

    def warnings(self) -> list[str]:
        """Return what this kernel is too old to enforce."""
        lines = []
        if self._abi < kernel.ABI_SCOPES:
            lines.append(
                "Not enforced before Linux 6.12: commands can signal your processes and outlive a task."
            )
        if not self.isolates_sockets():
            lines.append(
                "Not enforced before Linux 7.1: commands can leave the sandbox through Unix sockets."
            )
        return lines

    def isolates_sockets(self) -> bool:
        """Return True if the kernel can restrict Unix sockets by path."""
        return self._abi >= kernel.ABI_RESOLVE_UNIX


def _rules(policy: Policy) -> Iterator[tuple[str, Path | str]]:
    """Yield the Landlock rules for `policy`, each as a kind of access (such as "read") and a path."""
    policy = replace(policy, paths={Path("/dev"): Mode.HIDDEN, **policy.paths})  # even if / is readable
    for path, mode in policy.grants():
        yield main.WRITE if mode is Mode.WRITE else main.READ, path
    hidden = policy.with_mode(Mode.HIDDEN)
    # The right to list a directory extends to its subdirectories.
    unlisted = {parent for path in hidden if path.is_dir() for parent in path.parents}
    for directory in {parent for path in hidden for parent in path.parents} - unlisted:
        if policy.mode_of(directory) is not Mode.HIDDEN:
            yield main.LIST, directory
    yield main.READ, "/proc"  # Landlock protects the memory, variables and files of other processes
    yield from ((main.DEVICE, os.path.realpath(device)) for device in DEVICES)
    shared = SHARED_MEMORY.resolve()
    private = (*policy.secrets, Path(tempfile.gettempdir()))
    if not any(Path(os.path.realpath(path)).is_relative_to(shared) for path in private):
        yield main.SHARED, shared
