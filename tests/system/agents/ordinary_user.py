"""Run commands as an ordinary user when the tests themselves run as root."""

from __future__ import annotations

import os
import shutil
import stat
import subprocess
import sys
from pathlib import Path

USER_ID = 65534
_CHECKOUT = Path(__file__).parents[3]


def prefix(owned: Path) -> list[str]:
    """Give a directory to the user, and return the arguments that run a command as that user.

    Python or this checkout may be in root's home. The command gets a private view of the files in which it
    can reach them, so no real permissions change. An ordinary user needs no arguments.
    """
    if os.geteuid() != 0:
        return []
    subprocess.run(["chown", "-hR", f"{USER_ID}:{USER_ID}", owned], check=True)
    node = Path(shutil.which("node") or "/usr/bin/node").resolve().parents[1]
    needed = [Path(path).resolve() for path in (sys.base_prefix, sys.prefix, _CHECKOUT, node)]
    closed = {above for path in needed for above in path.parents if not above.stat().st_mode & stat.S_IXOTH}
    view = [word for directory in sorted(closed) for word in ("--tmpfs", str(directory))]
    for path in needed:
        if not closed.isdisjoint(path.parents):
            view += [word for above in reversed(path.parents) for word in ("--dir", str(above))]
            view += ["--ro-bind", str(path), str(path)]
    switch = ["setpriv", f"--reuid={USER_ID}", f"--regid={USER_ID}", "--clear-groups", "--inh-caps=-all"]
    return ["bwrap", "--dev-bind", "/", "/", *view, "--cap-add", "ALL", *switch]
