"""Explain to the user whether commands run in a sandbox, and what it may have denied."""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import Final

from tessera.repository import config
from tessera.repository.levels import Detail
from tessera.repository.sandbox.sandbox import Sandbox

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


def denial_hint(output: str) -> str:
    """Return a line break and `DENIAL_HINT` if a failed command's output suggests a denial, or else nothing."""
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
