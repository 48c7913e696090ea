"""Keep the OAuth tokens of a sandboxed agent program in sync with the user's own login file.

Each agent gets a copy of the login file, for two reasons. The original also holds settings that could run
code outside the sandbox. And a link or mount would break, because agent programs replace the file when they
save it.

A refresh token works only once, so an agent that refreshed only its own copy would log everyone else out.
Refreshed tokens, and nothing else, are therefore written back to the user's file.
"""

from __future__ import annotations

import json
import re
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from tessera.agent_programs.record import Settings, table
from tessera.core import untrusted_files
from tessera.core.atomic_write import atomic_write
from tessera.core.file_lock import locked
from tessera.swarm.git.state_directory import state_home

POLL_SECONDS: Final = 0.2
BYTES_MAX: Final = 1024 * 1024
_TOKEN_KEY: Final = re.compile(r"(access|refresh|id)(_?token)?|expir\w+|last_refresh|\w+ExpiresAt", re.I)
_TOKEN: Final = re.compile(r"[\w.~+/=:;,-]+", re.ASCII)


@dataclass
class Login:
    """A user's OAuth login file, and the copy of it that a sandboxed agent program uses.

    Attributes:
        file: The user's login file.
        root: The agent program's private directory, which is writable in the sandbox.
        relative: The path of the copy, relative to `root`.
    """

    file: Path
    root: Path
    relative: Path
    _agreed: Settings | None = None  # the content of both after the last exchange

    def exchange(self) -> None:
        """Sync refreshed tokens between the user's login file and the sandbox's copy.

        If both files have new tokens, the user's tokens win.
        """
        copy = untrusted_files.read(self.root, self.relative, BYTES_MAX)
        refreshed = _parse(copy)
        if copy is not None and self._agreed is not None and refreshed == self._agreed == self._users():
            return
        with locked(state_home() / "logins.lock"):
            if (current := self._users()) is None:
                return
            latest = _with_new_tokens(current, self._agreed or {}, refreshed or {})
            content = json.dumps(latest, indent=2).encode()
            if latest != current:
                with atomic_write(self.file.resolve()) as output:
                    output.write(content)
            if latest != self._agreed or copy is None:
                untrusted_files.write(self.root, self.relative, content)
            self._agreed = latest

    def _users(self) -> Settings | None:
        try:
            return _parse(self.file.read_bytes())
        except OSError:
            return None


@contextmanager
def shared(logins: Sequence[Login]) -> Iterator[None]:
    """Context manager that gives a sandbox copies of the user's login files, and keeps them in sync.

    A background thread syncs refreshed tokens in both directions. On exit, the tokens are synced once more
    and the copies are deleted.
    """
    logins = [login for login in logins if login.file.is_file()]
    ended = threading.Event()

    def exchange() -> None:
        for login in logins:
            with suppress(OSError):  # the next exchange tries again
                login.exchange()

    def poll() -> None:
        while logins and not ended.wait(POLL_SECONDS):
            exchange()

    exchange()
    thread = threading.Thread(target=poll, name="logins", daemon=True)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()
        exchange()
        for login in logins:
            with suppress(OSError):
                untrusted_files.remove(login.root, login.relative)


def _with_new_tokens(current: Settings, agreed: Settings, refreshed: Settings) -> Settings:
    """Do a three-way merge of the OAuth tokens in a login file, and return the result.

    If both sides have new tokens, `current` wins.

    Args:
        current: The user's file.
        agreed: The common base, from the last sync.
        refreshed: The sandbox's copy.
    """
    result = {
        key: _with_new_tokens(value, table(agreed, key), table(refreshed, key))
        if isinstance(value, dict)
        else value
        for key, value in current.items()
    }
    keys = [key for key, value in current.items() if _TOKEN_KEY.fullmatch(key) and _is_token(value)]
    if all(current[key] == agreed.get(key) and _is_token(refreshed.get(key)) for key in keys):
        result |= {key: refreshed[key] for key in keys}
    return result


def _is_token(value: object) -> bool:
    """Return True if `value` is a plausible, non-empty value for an OAuth token or expiry field."""
    # An agent program blanks its tokens when a refresh fails. Blanks must not reach the user's file.
    return isinstance(value, str | int | float) and bool(value and _TOKEN.fullmatch(str(value)))


def _parse(content: bytes | None) -> Settings | None:
    """Parse a JSON login file. Return None if it is invalid, for example because it is half written."""
    try:
        return table(json.loads(content or b"", parse_constant=lambda _: None)) or None
    except (ValueError, RecursionError):
        return None
