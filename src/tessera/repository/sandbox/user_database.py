"""A user database for the sandbox, in which the user's home is the sandbox's private one.

Some programs, such as Java and SSH, ignore `HOME` and ask the system. They would get the real home directory,
which is hidden and read-only.
"""

from __future__ import annotations

import os
import re
from contextlib import suppress
from pathlib import Path
from typing import Final

from tessera.core.system.disk_writes import write_atomically
from tessera.repository.git.clone import content_of
from tessera.repository.sandbox.policy import Mode, Mount

ETC: Final = Path("/etc")
_SOURCES: Final = re.compile(rb"(?m)^[ \t]*passwd[ \t]*:[ \t]*+(?!files\b)")


def mounts(directory: Path, home: Path, etc: Path = ETC) -> list[Mount]:
    """Write the database to `directory`, which no sandbox can change, and return the mounts that apply it.

    The list is empty if the system has no such file to replace, or its format cannot express `home`.
    """
    if not (etc / "passwd").is_file() or re.search("[:\n]", str(home)):
        return []
    files = {"passwd": _users(content_of(etc / "passwd"), home)}
    switch = content_of(etc / "nsswitch.conf")
    if _SOURCES.search(switch):  # an earlier source, such as LDAP, would supply the real home
        files["nsswitch.conf"] = _SOURCES.sub(b"passwd: files ", switch)
    for name, content in files.items():
        if content_of(directory / name) != content:
            write_atomically(directory / name, content, sync=False)
    return [Mount(directory / name, (etc / name).resolve(), Mode.READ) for name in files]


def _users(original: bytes, home: Path) -> bytes:
    """Return the lines of `original`, after a new one for this user."""
    import pwd  # Windows lacks it

    name = f"user{os.getuid()}"  # a container can be started with a user who has no entry
    shell = "/bin/sh"
    with suppress(KeyError):
        user = pwd.getpwuid(os.getuid())
        name = user.pw_name
        shell = user.pw_shell
    own = os.fsencode(f"{name}:x:{os.getuid()}:{os.getgid()}:{name}:{home}:{shell}")
    others = [line for line in original.splitlines() if not line.startswith(os.fsencode(f"{name}:"))]
    return b"\n".join([own, *others, b""])
