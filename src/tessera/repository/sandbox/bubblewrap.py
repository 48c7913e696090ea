"""The bubblewrap sandbox backend, which gives a command its own view of files and processes.

A `Policy` lists the paths and hosts that the command may use. The paths become `bwrap` mounts, and `network`
restricts the hosts.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from functools import cached_property
from pathlib import Path
from typing import Final

from tessera.repository import config
from tessera.repository.git.clone import content_of
from tessera.repository.processes.launcher import Command
from tessera.repository.sandbox import entry
from tessera.repository.sandbox.backend import ENTRY, Backend, deferred
from tessera.repository.sandbox.network import Networks
from tessera.repository.sandbox.policy import Mode, Policy

PROBE_SECONDS: Final = 30.0
# A short path, because the path of a Unix socket is limited to 107 bytes. /tmp itself holds mount points.
TEMPORARY: Final = Path("/var/tmp")  # noqa: S108
# Without --new-session and --die-with-parent, the namespace's first process stays in the caller's process
# group. Killing that group ends everything in the namespace, and servers can outlive the setup command.
_ISOLATION: Final = (
    *("--unshare-user", "--unshare-pid", "--unshare-ipc", "--unshare-uts", "--unshare-cgroup-try"),
    *("--cap-drop", "ALL", "--proc", "/proc", "--dev", "/dev", "--tmpfs", "/tmp"),  # noqa: S108
)
# bwrap would exit on these at once, and leave the command no time to stop. `ENTRY` restores them.
_IGNORING_SIGNALS: Final = ("/bin/sh", "-c", 'trap "" HUP INT QUIT TERM; exec "$@"', "sh")


def remedy(program: str, root: Path = Path("/")) -> str:
    """Return how to let bubblewrap create namespaces on the system whose files are under `root`."""
    if any((root / marker).exists() for marker in (".dockerenv", "run/.containerenv")):
        return (
            "this container forbids namespaces or mounting /proc. Start it with `--security-opt` for each of"
            " seccomp=unconfined, apparmor=unconfined and systempaths=unconfined, which weakens its own"
            " isolation, or rely on the container in place of the sandbox"
        )
    if content_of(root / "proc/sys/kernel/apparmor_restrict_unprivileged_userns").strip() == b"1":
        return (
            "AppArmor restricts user namespaces. Load its profile for bubblewrap: sudo apt-get install"
            " apparmor-profiles && sudo cp /usr/share/apparmor/extra-profiles/bwrap-userns-restrict"
            " /etc/apparmor.d/ && sudo apparmor_parser -r /etc/apparmor.d/bwrap-userns-restrict"
        )
    return f"allow unprivileged user namespaces for {program}"


class Bubblewrap(Backend):
    """Sandboxes commands with bubblewrap (`bwrap`), which isolates them in Linux namespaces."""

    name = "bubblewrap"
    has_mounts = True

    def __init__(self, settings: config.Sandbox, say: Callable[[str], object]) -> None:
        super().__init__(settings, say)
        found = shutil.which("bwrap")
        self._program = found and os.path.abspath(found)
        self._networks = Networks(self._program or "bwrap", self._say_blocked)

    @cached_property
    def _scopes_sockets(self) -> bool:
        return entry.scope_abstract_sockets(apply=False)

    def problem(self) -> str | None:
        """Return why bubblewrap cannot be used on this machine, or None if it can.

        This starts an empty sandbox as a test, because many systems forbid the namespaces that bubblewrap
        needs.
        """
        if sys.platform != "linux":
            return "it needs Linux"
        if self._program is None:
            return "it is not installed (for example: sudo apt-get install bubblewrap)"
        argv = [self._program, "--ro-bind", "/", "/", *_ISOLATION, "/bin/sh", "-c", ":"]
        try:
            probe = subprocess.run(argv, capture_output=True, timeout=PROBE_SECONDS, check=False)  # noqa: S603
        except (OSError, subprocess.TimeoutExpired) as error:
            return f"it does not start: {error}"
        if probe.returncode:
            cause = probe.stderr.decode(errors="replace").strip()
            return f"it does not start ({cause}): {remedy(self._program)}"
        return None if self.settings.network == "open" else self._networks.problem()

    def confine(self, policy: Policy, argv: Sequence[str], env: Mapping[str, str]) -> Command:
        """Return a command that runs `argv` in bubblewrap, with only the policy's paths mounted."""
        assert self._program is not None
        options = [*self._options(policy), "--chdir", str(policy.directory)]
        bwrap = [self._program, *options, "--", *ENTRY]
        if policy.hosts is None:
            scope = [entry.SCOPE_SOCKETS] if self._scopes_sockets else []
            return Command([*_IGNORING_SIGNALS, *bwrap, *scope, *argv], deferred(env))
        route = self._networks.route(policy.directory, policy.hosts)
        return Command([*_IGNORING_SIGNALS, *route.prefix, *bwrap, *argv], deferred({**env, **route.env}))

    def allow(self, directory: Path, entries: Collection[str]) -> None:
        """Let the commands that already run in the worktree at `directory` reach the hosts in `entries`."""
        self._networks.allow(directory, entries)

    def take_blocked(self, directory: Path, output: str) -> list[str]:
        """Return and forget the hosts, and the ports of this machine, that were blocked in a worktree."""
        return self._networks.take_blocked(directory, output)

    def release(self, directory: Path) -> None:
        """Stop the network proxy of the worktree at `directory`, and close its network namespace."""
        super().release(directory)
        self._networks.release(directory)

    def describe(self) -> list[str]:
        """Return short sentences for the user about what this sandbox enforces."""
        return [
            "Files: only the workspace and caches are writable, and only the system and toolchains readable.",
            "Temporary files: /tmp is private, and what a command writes there is discarded when it ends.",
            "Processes: others are invisible, and a task's processes end with it.",
            self._describe_network(),
        ]

    def has_standard_directories(self, policy: Policy) -> bool:
        """Return True, unless a subclass chooses the mounts, or the machine's /tmp covers the private one."""
        return self.name == Bubblewrap.name and policy.mode_of(Path("/tmp")) is not Mode.READ  # noqa: S108

    def temporary_directory(self, policy: Policy) -> Path:
        """Return the path at which a sandboxed process sees its temporary directory, usually `/var/tmp`.

        If `policy` already uses `/var/tmp` or a path inside it, return another short path.
        """
        # A mount point inside the writable temporary directory could be swapped for a symbolic link.
        is_taken = any(path.is_relative_to(TEMPORARY) for path in (*policy.paths, *policy.links))
        is_free = not is_taken and policy.mode_of(TEMPORARY) is Mode.HIDDEN
        return TEMPORARY if is_free else super().temporary_directory(policy)

    def _describe_network(self) -> str:
        if self.settings.network == "open":
            sockets = "" if self._scopes_sockets else " and abstract Unix sockets"
            return f"Network: open, including this machine's loopback ports{sockets}."
        return self._describe_hosts()

    def _options(self, policy: Policy) -> list[str]:
        return [*_ISOLATION, *self._mounts(policy)]

    def _mounts(self, policy: Policy) -> Iterator[str]:
        hidden_directories = [path for path in policy.with_mode(Mode.HIDDEN) if path.is_dir()]
        for path, mode in policy.paths.items():
            if mode is not Mode.HIDDEN:
                yield from ("--bind-try" if mode is Mode.WRITE else "--ro-bind-try", str(path), str(path))
            else:
                yield from (
                    ("--tmpfs", str(path))
                    if path in hidden_directories
                    else ("--ro-bind", os.devnull, str(path))
                )
        for source, place, mode in policy.mounts:
            yield from ("--bind-try" if mode is Mode.WRITE else "--ro-bind-try", str(source), str(place))
        for link, target in policy.links.items():
            yield from ("--symlink", target, str(link))
        if self.temporary_directory(policy) == TEMPORARY:
            yield from ("--bind", str(policy.temporary), str(TEMPORARY))
        else:
            holder = str(self._short_paths.holder(policy))
            yield from ("--ro-bind", holder, holder)
        # Otherwise a write to a hidden path would seem to succeed.
        for path in (*hidden_directories, *(() if Path("/") in policy.paths else ("/",))):
            yield from ("--remount-ro", str(path))
