"""Choose a sandbox backend that works on this machine, and explain to the user what it enforces.

A *backend* is the mechanism that confines commands, such as bubblewrap or Landlock.
"""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from tessera.core import key_files
from tessera.core.errors import InvalidRequest
from tessera.core.system.processes import open_stores
from tessera.repository import config
from tessera.repository.message_levels import Detail
from tessera.repository.sandbox.backend import Backend

OPEN_NETWORK: Final = (
    'To confine only files and let agents reach any host, set `network = "open"` under [sandbox].'
)
TURN_OFF: Final = (
    "To run agents with all of your own permissions instead, set `enabled = false` under [sandbox], or pass"
    " --no-sandbox to `team`, `work` or `land`."
)
TURNED_OFF: Final = "no sandbox is enforced (`enabled = false`): agents run with all of your permissions"
FORGE_WARNING: Final = (
    "warning: without a sandbox, an agent can find the forge's token in your files, such as gh's login, or in"
    " other processes: set `enabled = true` under [sandbox]"
)
DENIAL_HINT: Final = (
    "The command ran in a sandbox, with a private home directory and few environment variables."
    f" If it needs more, extend `read`, `write`, `env` or `hosts` under [sandbox] in {config.FILE}."
    " To give it an ignored file such as .env, list that in `copy` under [workspace]."
)
_DENIAL: Final = re.compile(
    r"(?im:permission denied|not permitted|read-only file system|no such file|(:|command) not found$"
    r"|connection refused|network is unreachable|(not|n't|failed to) (resolve|connect)|name resolution|tunnel"
    r"|environment variable|unbound variable|(is|parameter) not set|no matching distribution|cannot open)"
    r"|\bE(ACCES|PERM|ROFS|NOENT|CONNREFUSED|NOTFOUND|AI_AGAIN|40[134])\b|KeyError: '[A-Z_]+'"
)


class SandboxUnavailable(InvalidRequest):
    """This machine cannot enforce the requested sandbox.

    For each backend, `problems` says why it cannot be used and how to fix that. `works_with_open_network` is
    True if one of them lacks only the means to filter the network.
    """

    def __init__(self, problems: Sequence[str], *, works_with_open_network: bool = False) -> None:
        lines = "".join(f"  {problem}\n" for problem in problems)
        if works_with_open_network:
            lines += f"{OPEN_NETWORK}\n"
        super().__init__(f"the sandbox is not available on this machine:\n{lines}{TURN_OFF}")
        self.problems = tuple(problems)
        self.works_with_open_network = works_with_open_network


class Sandbox:
    """A sandbox backend that was found to work on this machine, with its settings.

    Attributes:
        secrets: Paths such as the store and key files, which are hidden from sandboxed processes whatever the
            settings say. Tessera's state directory is hidden too.
    """

    def __init__(self, backend: Backend) -> None:
        self.backend = backend
        self.settings = backend.settings
        self.secrets: list[Path] = []
        self.hide(Path(store + suffix) for store in open_stores() for suffix in ("", "-wal", "-shm"))
        self.hide(map(Path, key_files.in_use()))

    @classmethod
    def open(cls, settings: config.Sandbox, say: Callable[[str], object]) -> Sandbox | None:
        """Return the sandbox that the settings request, or None if they request none.

        Raise `SandboxUnavailable` if this machine cannot enforce them.
        """
        if not settings.enabled:
            return None
        problems = []
        for kind in _candidates(settings):
            backend = kind(settings, say)
            problem = backend.problem()
            if problem is None:
                return cls(backend)
            problems.append(f"{kind.name}: {problem}")
        opened = replace(settings, network="open")
        works = opened != settings and any(
            kind(opened, say).problem() is None for kind in _candidates(opened)
        )
        raise SandboxUnavailable(problems, works_with_open_network=works)

    @property
    def can_nest(self) -> bool:
        """False if a sandboxed program cannot start a sandbox of its own, as Seatbelt forbids."""
        return sys.platform != "darwin" or bool(self.settings.wrapper)

    def hide(self, paths: Iterable[Path]) -> None:
        """Hide `paths`, such as the store's files, from sandboxed processes, even in a readable directory."""
        self.secrets += [path.absolute() for path in paths]

    def describe(self) -> list[str]:
        """Return sentences for the user that list the sandbox's restrictions and exceptions."""
        settings = self.settings
        exceptions = {
            "readable": settings.read,
            "writable": settings.write,
            "passed in": settings.env,
            "these MCP servers' credentials": settings.mcp_servers,
            "these Seatbelt rules, on macOS": settings.seatbelt_rules,
        }
        return [
            *self.backend.describe(),
            "Environment: only locale, toolchain and model variables are passed in.",
            *(f"Also {how}: {', '.join(names)}." for how, names in exceptions.items() if names),
        ]


def _candidates(settings: config.Sandbox) -> Sequence[type[Backend]]:
    """Return the backends that the settings allow on this system, in order of preference."""
    from tessera.repository.sandbox.bubblewrap import Bubblewrap
    from tessera.repository.sandbox.landlock import Landlock
    from tessera.repository.sandbox.sandbox_runtime import LinuxRuntime, MacRuntime
    from tessera.repository.sandbox.wrapper import Wrapper

    is_mac = sys.platform == "darwin"
    if settings.wrapper:
        return [Wrapper]
    if settings.backend == "auto":
        return [MacRuntime] if is_mac else [Bubblewrap, Landlock]
    kinds: list[type[Backend]] = [Bubblewrap, Landlock, MacRuntime if is_mac else LinuxRuntime]
    return [kind for kind in kinds if kind.name == settings.backend]


def denial_hint(output: str) -> str:
    """Return a line break and `DENIAL_HINT` if a failed command's output suggests a denial, or nothing."""
    return f"\n{DENIAL_HINT}" if _DENIAL.search(output) else ""


def missing_path_warnings(settings: config.Sandbox, root: Path) -> list[str]:
    """Return a warning for each `read` or `write` path that does not exist. `root` is the checkout."""
    return [
        f"`{name}` under [sandbox] lists {path}, which does not exist, so the entry has no effect"
        for name, paths in (("read", settings.read), ("write", settings.write))
        for path in paths
        if not os.path.exists(root / os.path.expanduser(path))
    ]


def sandbox_summary(sandbox: Sandbox) -> str:
    """Return the backend's name, and an indented line for each thing that it enforces."""
    name = f"sandbox: {sandbox.backend.name}"
    is_open = sandbox.settings.network == "open" and not sandbox.settings.wrapper
    short = [f"{name}, with an open network" if is_open else name, *sandbox.backend.warnings()]
    return Detail("\n  ".join([name, *sandbox.describe()]), "\n  ".join(short))
