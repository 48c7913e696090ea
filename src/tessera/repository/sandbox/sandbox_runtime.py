"""The sandbox-runtime backend on macOS, where the library produces a Seatbelt profile."""

from __future__ import annotations

import shutil
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import cached_property
from pathlib import Path
from typing import Final

from tessera.repository import config
from tessera.repository.processes.launcher import Command
from tessera.repository.sandbox.backend import ENTRY, Backend, deferred
from tessera.repository.sandbox.home import PATH_COPY
from tessera.repository.sandbox.network import LoopbackProxies
from tessera.repository.sandbox.policy import Mode, Policy
from tessera.repository.sandbox.runtime import library, probes

SANDBOX_EXEC: Final = "/usr/bin/sandbox-exec"
_DEVICES: Final = "null|zero|u?random|tty|ptmx|dtracehelper|stdin|stdout|stderr|fd|fd/[0-9]+"
_TERMINALS: Final = '(regex #"^/dev/ttys")'
# The library has no settings for these rules. Its `allowPty` would expose all of the user's terminals.
_RULES: Final = (
    "(allow file-read-metadata (vnode-type SYMLINK))",  # such as /tmp; a link's target has its own rule
    f'(allow file-read* file-write-data file-ioctl (regex #"^/dev/({_DEVICES})$"))',
    "(allow pseudo-tty)",
    f"(allow file-read-metadata file-ioctl {_TERMINALS})",
    f'(allow file-read* file-write* (require-all {_TERMINALS} (extension "com.apple.sandbox.pty")))',
)
_RESOLVER: Final = "/private/var/run/mDNSResponder"
_LOCAL_PORTS: Final = (
    "Not enforced on macOS: commands can reach your servers on localhost, and others can reach theirs."
)
# Without a template, the system's `mktemp` ignores TMPDIR, and uses a directory that the sandbox denies.
_MKTEMP: Final = """\
#!/bin/sh
flags= prefix=
has_no_template() {
  for word do
    shift
    case $word in --directory) word=-d ;; --quiet) word=-q ;; --dry-run) word=-u ;; esac
    set -- "$@" "$word"
  done
  while getopts :dqut: option; do
    case $option in t) prefix=$OPTARG ;; [dqu]) flags="$flags -$option" ;; *) return 1 ;; esac
  done
  [ "$OPTIND" -gt $# ]
}
has_no_template "$@" || exec /usr/bin/mktemp "$@"
exec /usr/bin/mktemp $flags "${TMPDIR:-/tmp}/${prefix:-tmp}.XXXXXXXXXX"
"""


class MacRuntime(Backend):
    """Sandboxes commands with sandbox-runtime's Seatbelt profile, and Tessera's network filter."""

    name = library.NAME
    tracks_processes = False

    def __init__(self, settings: config.Sandbox, say: Callable[[str], object]) -> None:
        super().__init__(settings, say)
        self._proxies = LoopbackProxies(self._say_blocked)

    @cached_property
    def _package(self) -> Path:
        return library.find_library(self.say)

    def problem(self) -> str | None:
        """Return why sandbox-runtime is unusable or unsafe on this machine, or None if it works."""
        return probes.probe_problem(self)

    def confine(self, policy: Policy, argv: Sequence[str], env: Mapping[str, str]) -> Command:
        """Return a command that runs `argv` under a Seatbelt profile for the policy."""
        grants = dict(policy.grants())
        is_open = policy.hosts is None
        is_lenient = is_open or self.settings.network == "packages"
        if shutil.which("mktemp", path=env.get("PATH", "")) == "/usr/bin/mktemp":
            wrappers = self._wrappers(policy)
            grants[wrappers] = Mode.READ
            env = {**env, **dict.fromkeys(("PATH", PATH_COPY), f"{wrappers}:{env['PATH']}")}
        *_, profile = library.command_prefix(
            self._package,
            "MacOS",
            grants,
            needsNetworkRestriction=True,  # otherwise every Unix socket is reachable, including Docker's
            allowUnixSockets=[*grants, *([_RESOLVER] if is_open else [])],
            allowLocalBinding=is_lenient,  # this also opens every loopback port
            enableWeakerNetworkIsolation=is_lenient,  # the system's certificate verifier, which fetches URLs
            allowMachLookup=["com.apple.SystemConfiguration.*"] if is_lenient else [],
        )
        addresses = ["*:*"]
        if policy.hosts is not None:
            variables, ports = self._proxies.route(policy.directory, policy.hosts)
            env = {**env, **variables}
            addresses = [f"localhost:{port}" for port in ports]
        protocol = "ip" if is_open else "tcp"
        outbound = (f'(allow network-outbound (remote {protocol} "{address}"))' for address in addresses)
        profile = "\n".join([profile, *_RULES, *outbound])
        return Command([SANDBOX_EXEC, "-p", profile, *ENTRY, *argv], deferred(env))

    def _wrappers(self, policy: Policy) -> Path:
        """Return a directory with a replacement for `mktemp`. No sandboxed process can write to it."""
        program = self._short_paths.holder(policy).resolve() / "mktemp"
        if not program.exists():
            program.write_text(_MKTEMP)
            program.chmod(0o755)
        return program.parent

    def allow(self, directory: Path, entries: Collection[str]) -> None:
        """Let the commands that already run in the worktree at `directory` reach the hosts in `entries`."""
        self._proxies.allow(directory, entries)

    def take_blocked(self, directory: Path, output: str) -> list[str]:
        """Return and forget the hosts that were blocked in the worktree at `directory`."""
        return self._proxies.take_blocked(directory)

    def isolates_ports(self) -> bool:
        """Return False on the default network, where commands may listen. That opens every loopback port."""
        return self.settings.network not in ("open", "packages")

    def warnings(self) -> list[str]:
        """Return what the default network exposes on macOS."""
        return [_LOCAL_PORTS] if self.settings.network == "packages" else []

    def release(self, directory: Path) -> None:
        """Stop the network proxy of the worktree at `directory`."""
        super().release(directory)
        self._proxies.release(directory)

    def describe(self) -> list[str]:
        """Return short sentences for the user about what Seatbelt does and does not enforce."""
        return [
            "Files: only the workspace and caches are writable, and only the system and toolchains readable.",
            "Temporary files: /tmp is denied, so programs must use $TMPDIR.",
            "Not enforced: other processes are visible, and a daemon can outlive its task, still confined.",
            "Network: open, including services on this machine."
            if self.settings.network == "open"
            else self._describe_hosts() + " Commands cannot listen on ports." * self.isolates_ports(),
            *self.warnings(),
        ]
