"""Give sandboxed agent programs the user's access tokens, but no single-use refresh token.

A provider may revoke a login whose refresh token is used twice, and a program's own lock does not reach
across sandboxes. So only the program itself refreshes, outside the sandbox and on the user's own directory.
Tessera runs it shortly before a token expires, and copies the new token in. Nothing is copied out.
"""

from __future__ import annotations

import base64
import json
import math
import os
import re
import subprocess
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryFile
from typing import Final

from tessera.agent_programs.record import AgentProgram, Refresh, Settings
from tessera.core.limits import SECOND_US
from tessera.core.loggers import get_logger
from tessera.core.runtime import Runtime
from tessera.core.system.file_lock import locked
from tessera.repository import untrusted_files
from tessera.repository.processes.program_settings import read_file

POLL_SECONDS: Final = 0.2
REFRESH_SECONDS_MAX: Final = 120
RETRY_SECONDS: Final = (0, 15, 30, 60, 120, 600)  # the backoff, by the number of tries for one token
BYTES_MAX: Final = 1024 * 1024
LOCK: Final = ".tessera-refresh.lock"  # next to the login; it has a line for each try
_REFRESH_TOKEN: Final = re.compile(r"refresh(_?token)?", re.I)


@contextmanager
def shared_login(
    program: AgentProgram, root: Path, environ: Mapping[str, str], runtime: Runtime
) -> Iterator[None]:
    """Context manager that keeps current copies of the user's logins in a sandbox's directory `root`."""
    files = _files(program, environ)
    ended = threading.Event()
    copying = threading.Lock()

    def copy() -> None:
        for relative, file in files.items():
            with copying, suppress(OSError):  # the next poll tries again
                if not ended.is_set() and (login := read_file(file)):
                    shared_login = _without_refresh_tokens(login) if program.refresh else login
                    content = json.dumps(shared_login, indent=2).encode()
                    if content != untrusted_files.read(root, relative, BYTES_MAX):
                        untrusted_files.write(root, relative, content)

    def poll(action: Callable[[], None]) -> None:
        while files and not ended.wait(POLL_SECONDS) and threading.main_thread().is_alive():
            action()

    refresh_login(program, environ, runtime, early=False)
    copy()
    # Separate threads, because the old access token may stop working before the refreshing program exits.
    for action in (copy, lambda: refresh_login(program, environ, runtime)):
        threading.Thread(target=poll, args=[action], name="logins", daemon=False).start()  # exit waits for it
    try:
        yield
    finally:
        ended.set()
        for relative in files:
            with copying, suppress(OSError):
                untrusted_files.remove(root, relative)


def refresh_login(
    program: AgentProgram, environ: Mapping[str, str], runtime: Runtime, *, early: bool = True
) -> None:
    """Have `program` refresh the user's expired tokens, and with `early` also those that expire soon."""
    for file in _files(program, environ).values():
        for _ in _due(program, file, early, runtime):
            with suppress(OSError), locked(file.with_name(LOCK), mode=0o600) as lock:
                # Another worker may have refreshed it during the wait for the lock.
                if due := next(_due(program, file, early, runtime), None):
                    try:
                        _run(program.name, due, file, environ, lock, runtime)
                    finally:
                        os.pwrite(lock, _mark(due).encode(), os.fstat(lock).st_size)


def _files(program: AgentProgram, environ: Mapping[str, str]) -> dict[Path, Path]:
    """Map paths in a sandbox's directory to the user's login files."""
    return {
        Path(part.default, name): part.path(environ) / name
        for part in program.directories
        for name in part.logins
        if (part.path(environ) / name).is_file()
    }


def _due(program: AgentProgram, file: Path, early: bool, runtime: Runtime) -> Iterator[Refresh]:
    """Yield the refreshes that a login needs, except those that have failed recently."""
    now = runtime.now_us() / SECOND_US
    tries = ""
    tried_at = 0.0
    with suppress(OSError):
        tries = file.with_name(LOCK).read_text()
        tried_at = file.with_name(LOCK).stat().st_mtime
    for each in program.refresh(read_file(file)) if program.refresh else ():
        seconds_left = _expiry(each.tokens) - now
        step = tries.count(_mark(each))
        if seconds_left > 0:  # a valid token always waits, because a short-lived one is always due
            step += 1
        backoff = RETRY_SECONDS[min(step, len(RETRY_SECONDS) - 1)]
        if seconds_left < (each.ahead_seconds if early else 0) and abs(now - tried_at) >= backoff:
            yield each


def _run(
    name: str, due: Refresh, file: Path, environ: Mapping[str, str], lock: int, runtime: Runtime
) -> None:
    """Run a refresh. The program inherits `lock`, in case it outlives this worker."""
    before = read_file(file)
    null = subprocess.DEVNULL
    env = {**environ, "PATH": os.environ.get("PATH", os.defpath), "PWD": str(file.parent), **due.env}
    with (
        TemporaryFile() as output,
        subprocess.Popen(  # noqa: S603
            [name, *due.arguments],
            cwd=file.parent,
            env=env,
            stdin=subprocess.PIPE if due.requests else null,
            stdout=output,
            stderr=null,
            start_new_session=True,
            pass_fds=[lock],
        ) as process,
    ):
        if process.stdin:
            os.write(process.stdin.fileno(), due.requests.encode())
        for _ in range(int(REFRESH_SECONDS_MAX / POLL_SECONDS)):
            runtime.sleep(POLL_SECONDS)
            if process.poll() is not None:
                break
            if process.stdin and b'"last"' in os.pread(output.fileno(), BYTES_MAX, 0):
                process.stdin.close()  # a server exits at the end of its input
        process.kill()
    if read_file(file) == before:
        get_logger(__name__).warning(
            "%s could not refresh a login in %s: start it by hand to log in", name, file
        )


def _mark(due: Refresh) -> str:
    return f"{_expiry(due.tokens)}\n"


def _expiry(tokens: Settings) -> float:
    """Return when an access token expires, in Unix seconds, or infinity if it needs or allows no refresh."""
    if any(value for key, value in tokens.items() if _REFRESH_TOKEN.fullmatch(key)):
        with suppress(LookupError, TypeError, ValueError):
            if at_ms := tokens.get("expiresAt") or tokens.get("expires") or tokens.get("expiry_date"):
                return float(at_ms) / 1000
            claims = str(tokens["access_token"]).split(".")[1]  # of a JSON Web Token
            return float(json.loads(base64.urlsafe_b64decode(claims + "=="))["exp"])
    return math.inf


def _without_refresh_tokens(login: Settings) -> Settings:
    """Return a copy of a login in which the refresh tokens are blank."""
    if login.get("expires") == 0:  # opencode keeps GitHub Copilot's permanent token under `refresh_login`
        return login
    copy = dict(login)
    for key, value in login.items():
        if isinstance(value, dict):
            copy[key] = _without_refresh_tokens(value)
        elif _REFRESH_TOKEN.fullmatch(key):
            copy[key] = ""
    return copy
