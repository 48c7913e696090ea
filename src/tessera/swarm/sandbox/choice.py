"""Decide whether a repository's commands run in a sandbox, and tell the user.

A sandboxed agent may have written malicious code into its branch, which must not run unconfined later. So
once a repository has used the sandbox, the sandbox stays on until the user explicitly turns it off. Removing
the `[sandbox]` section from `swarm.toml` does not turn it off.
"""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import Final

import msgspec

from tessera.core.system.atomic_write import write_atomically
from tessera.swarm import config
from tessera.swarm.git.state_directory import SANDBOX_FILE
from tessera.swarm.levels import Detail
from tessera.swarm.sandbox.sandbox import Sandbox

NOTICE: Final = (
    f"agents run with all of your permissions: add a [sandbox] section to {config.FILE} to confine them,"
    " or one with `enabled = false` to confirm this"
)
TURNED_OFF: Final = "no sandbox is enforced (`enabled = false`): agents run with all of your permissions"
FORGE_WARNING: Final = (
    "warning: without a sandbox, an agent can find the forge's token in your files, such as gh's login, or in"
    " other processes: set `enabled = true` under [sandbox]"
)
STAYS_ON: Final = (
    "the sandbox stays on, with the settings that this repository last used."
    " To turn it off, set `enabled = false` under [sandbox], or pass --no-sandbox to `work` or `land`"
)
HINT: Final = (
    "The command ran in a sandbox, with a private home directory and few environment variables."
    f" If it needs more, extend `read`, `write`, `env` or `network` under [sandbox] in {config.FILE}."
)
_DENIAL: Final = re.compile(
    r"(?im:permission denied|not permitted|read-only file system|no such file|(:|command) not found$"
    r"|connection refused|network is unreachable|(not|n't|failed to) (resolve|connect)|name resolution|tunnel"
    r"|environment variable|unbound variable|(is|parameter) not set|no matching distribution|cannot open)"
    r"|\bE(ACCES|PERM|ROFS|NOENT|CONNREFUSED|NOTFOUND|AI_AGAIN|40[134])\b|KeyError: '[A-Z_]+'"
)


def hint_for(output: str) -> str:
    """Return a line break and `HINT` if a failed command's output suggests a denial, or else nothing."""
    return f"\n{HINT}" if _DENIAL.search(output) else ""


def remember(state: Path, settings: config.Sandbox) -> None:
    """Save the sandbox `settings` in a repository's state directory, so that later runs can reuse them.

    If the sandbox is disabled, the saved settings are deleted.
    """
    if not settings.enabled:
        (state / SANDBOX_FILE).unlink(missing_ok=True)
    elif settings != last_used(state):
        write_atomically(state / SANDBOX_FILE, msgspec.json.encode(settings))


def last_used(state: Path) -> config.Sandbox | None:
    """Return the sandbox settings that a repository last used, or None if its sandbox is off."""
    try:
        return msgspec.json.decode((state / SANDBOX_FILE).read_bytes(), type=config.Sandbox)
    except FileNotFoundError:
        return None
    except msgspec.DecodeError:
        return config.Sandbox()


def missing_paths(settings: config.Sandbox, root: Path) -> list[str]:
    """Return a warning for each `read` or `write` path that does not exist. `root` is the checkout."""
    return [
        f"`{name}` under [sandbox] lists {path}, which does not exist, so the entry has no effect"
        for name, paths in (("read", settings.read), ("write", settings.write))
        for path in paths
        if not os.path.exists(root / os.path.expanduser(path))
    ]


def summary(sandbox: Sandbox) -> str:
    """Return the backend's name, and an indented line for each thing that it enforces."""
    name = f"sandbox: {sandbox.backend.name}"
    is_open = sandbox.settings.network == "open" and not sandbox.settings.wrapper
    short = [f"{name}, with an open network" if is_open else name, *sandbox.backend.warnings()]
    return Detail("\n  ".join([name, *sandbox.describe()]), "\n  ".join(short))
