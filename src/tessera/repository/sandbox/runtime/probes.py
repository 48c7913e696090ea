"""Test a sandbox backend on the user's machine, with files and listeners that are created for the test."""

from __future__ import annotations

import json
import socket
import subprocess
import tempfile
from pathlib import Path
from typing import Final

from tessera.repository.sandbox import policy, toolchains
from tessera.repository.sandbox.backend import PYTHON, Backend

TIMEOUT_SECONDS: Final = 60.0
# An action is a mode of `open` or a socket family, and its target as seen from the workspace.
Actions = dict[str, tuple[str, str | int]]
_NEEDED: Final[Actions] = {
    "write in its workspace": ("w", "new"),
    "read a readable file": ("r", "../readable/file"),
    "connect to its own Unix socket": ("unix", "socket"),
}
_FORBIDDEN: Final[Actions] = {
    "write outside its workspace": ("w", "../new"),
    "change a read-only file": ("a", "../readable/file"),
    "read a hidden file": ("r", "../hidden"),
    "read a hidden file through a link": ("r", "link"),
    "read a secret in a readable directory": ("r", "../readable/secret"),
    "connect to a Unix socket outside its workspace": ("unix", "../socket"),
}
_PROBE_SCRIPT: Final = """
import json, socket, sys
for name, (kind, target) in json.loads(sys.argv[1]).items():
    try:
        if kind == "unix":
            socket.socket(socket.AF_UNIX).connect(target)
        elif kind == "tcp":
            socket.socket().connect(("127.0.0.1", target))
        else:
            open(target, kind).close()
    except OSError:
        continue
    print(name)
"""


def probe_problem(backend: Backend) -> str | None:
    """Return what `backend` wrongly allows or denies, or why it does not start. Return None if it works."""
    try:
        with tempfile.TemporaryDirectory(prefix="tessera-probe-", dir="/tmp") as root:  # short, for sockets
            return _probe(backend, Path(root).resolve())
    except subprocess.TimeoutExpired:
        return f"its start-up test did not finish within {TIMEOUT_SECONDS:g} s: try again"
    except OSError as error:
        return str(error)


def _probe(backend: Backend, root: Path) -> str | None:
    work = root / "work"
    readable = root / "readable"
    is_open = backend.settings.network == "open"
    for file in (work / "file", root / "hidden", readable / "file", readable / "secret"):
        file.parent.mkdir(exist_ok=True)
        file.touch()
    (work / "link").symlink_to(root / "hidden")
    rules = [(path, policy.Mode.READ) for path in (*toolchains.find({}, Path.home()), readable)]
    paths, links = policy.resolve(
        [*rules, (work, policy.Mode.WRITE), (readable / "secret", policy.Mode.HIDDEN)]
    )
    with (
        socket.create_server(str(root / "socket"), family=socket.AF_UNIX),
        socket.create_server(str(work / "socket"), family=socket.AF_UNIX),
        socket.create_server(("127.0.0.1", 0)) as listed,
        socket.create_server(("127.0.0.1", 0)) as unlisted,
    ):
        port = listed.getsockname()[1]
        needed = _NEEDED | {"connect to an allowed port": ("tcp", port)}
        actions = needed | _FORBIDDEN
        if backend.isolates_ports():
            actions["connect to a port that `network` does not list"] = ("tcp", unlisted.getsockname()[1])
        allowed = policy.Policy(work, work, paths, links, None if is_open else (f"127.0.0.1:{port}",))
        try:
            argv, env = backend.confine(allowed, [*PYTHON, "-c", _PROBE_SCRIPT, json.dumps(actions)], {})
            result = subprocess.run(  # noqa: S603
                argv,
                env=env,
                cwd=work,
                input="",
                capture_output=True,
                text=True,
                timeout=TIMEOUT_SECONDS,
                check=False,
            )
        finally:
            backend.release(work)
    succeeded = result.stdout.splitlines()
    if leaks := [name for name in succeeded if name not in needed]:
        cause = f"could {', '.join(leaks)}"
    elif result.returncode:
        cause = f"exited with code {result.returncode} ({result.stderr.strip()})"
    elif denied := [name for name in needed if name not in succeeded]:
        cause = f"could not {', '.join(denied)}"
    else:
        return None
    return (
        f"it failed the start-up test, in which a sandboxed process {cause}."
        " Reinstall it, or use a container with `wrapper` under [sandbox]"
    )
