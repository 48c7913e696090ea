"""Locations of the socket and database of the wake service, which delivers prompts to running agents."""

from __future__ import annotations

import os
import stat
from collections.abc import Mapping
from pathlib import Path

from tessera.wake.errors import Forbidden, InvalidRequest
from tessera.wake.limits import SOCKET_PATH_BYTES_MAX

SOCKET = "wake.sock"
LOCK = "wake.lock"


def run_directory(environ: Mapping[str, str] = os.environ) -> Path:
    """Return the directory of the service's socket.

    The default is under XDG_RUNTIME_DIR if that is set, and otherwise under XDG_STATE_HOME. TESSERA_WAKE_HOME
    overrides it.
    """
    if home := environ.get("TESSERA_WAKE_HOME"):
        return Path(home)
    if runtime := environ.get("XDG_RUNTIME_DIR"):
        return Path(runtime) / "tessera-wake"
    return state_home(environ) / "tessera" / "wake-run"


def socket_path(environ: Mapping[str, str] = os.environ) -> Path:
    """Return the path of the socket that clients connect to."""
    return run_directory(environ) / SOCKET


def state_directory(environ: Mapping[str, str] = os.environ) -> Path:
    """Return the directory of the message store, which persists across reboots."""
    if override := environ.get("TESSERA_WAKE_STATE"):
        return Path(override)
    return state_home(environ) / "tessera" / "wake"


def state_home(environ: Mapping[str, str] = os.environ) -> Path:
    """Return XDG_STATE_HOME, which defaults to `~/.local/state`."""
    home = environ.get("XDG_STATE_HOME")
    return Path(home) if home else Path(environ.get("HOME", "~")).expanduser() / ".local" / "state"


def make_private(directory: Path) -> None:
    """Create a directory with mode 0700 if it is missing.

    Raises `Forbidden` if it is a symlink, belongs to another user or is accessible to others.
    """
    directory.parent.mkdir(parents=True, exist_ok=True)
    try:
        os.mkdir(directory, 0o700)
        os.chmod(directory, 0o700)
    except FileExistsError:
        pass
    status = directory.lstat()
    if not stat.S_ISDIR(status.st_mode) or status.st_uid != os.geteuid() or status.st_mode & 0o077:
        raise Forbidden(f"{directory} must be a directory (not a symlink) that you own, with mode 0700")


def check_length(path: Path) -> None:
    """Raise `InvalidRequest` if a path is too long for a Unix socket."""
    if len(os.fsencode(path)) > SOCKET_PATH_BYTES_MAX:
        raise InvalidRequest(
            f"{path} is longer than the {SOCKET_PATH_BYTES_MAX}-byte limit for a socket path: "
            "set TESSERA_WAKE_HOME to a shorter path"
        )
