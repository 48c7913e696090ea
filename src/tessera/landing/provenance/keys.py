"""This machine's signing key, and the public keys that verification trusts.

The private key is in Tessera's state directory, which no sandbox can read.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from tessera.core.errors import InvalidRequest
from tessera.core.system.atomic_write import atomic_write, write_atomically
from tessera.core.system.file_lock import locked
from tessera.core.text.text_decoding import decoded_with_replacements
from tessera.landing.provenance import signing
from tessera.repository.git.clone import content_of
from tessera.repository.git.command import Git
from tessera.repository.git.state_directory import signing_directory
from tessera.retention.merkle import new_secret

SETTING: Final = "tessera.trustedKey"  # in git's config, which a clone does not copy
_PRIVATE: Final = "private-key"
_PUBLIC: Final = "public-keys"  # of the current key and of all earlier ones


def private_key(*, rotate: bool = False) -> bytes:
    """Return this machine's private signing key. Create a new key if none exists or `rotate` is set.

    Raise `InvalidRequest` if the key is damaged or cannot be read or written.
    """
    private = signing_directory() / _PRIVATE
    public = signing_directory() / _PUBLIC
    try:
        signing_directory().mkdir(mode=0o700, parents=True, exist_ok=True)
        with locked(signing_directory() / "lock", mode=0o600):
            if rotate or not private.exists():
                with atomic_write(private) as file:
                    os.fchmod(file.fileno(), 0o600)
                    file.write(f"{new_secret().hex()}\n".encode())
            value = bytes.fromhex(private.read_text())
            key = signing.public_key(value).encode()
            known = content_of(public).splitlines()
            if key not in known:
                write_atomically(public, b"\n".join([*known, key, b""]))
    except OSError as error:
        raise InvalidRequest(
            f"cannot use the signing key in {signing_directory()}: {error.strerror}"
        ) from None
    except ValueError:
        raise InvalidRequest(f"{private} is damaged. To replace it: tessera signing-key --rotate") from None
    return value


def trusted_keys(git: Git, given: Sequence[str]) -> dict[str, str]:
    """Map each trusted public key to the reason why it is trusted.

    `given` holds the values of `--trust`: public keys, or files with one key per line. If it is not empty,
    only those keys are trusted. Raise `InvalidRequest` if a value is invalid.
    """
    if given:
        return {key: why for entry in given for key, why in _given(git, entry).items()}
    pinned = git.fields("config", "-z", "--show-scope", "--get-all", SETTING, exit_codes=(0, 1))
    own = _first_words(content_of(signing_directory() / _PUBLIC).decode(errors="replace"))
    return {
        key: f"pinned in the {scope} git config"
        for scope, value in zip(pinned[::2], pinned[1::2], strict=True)
        for key in _first_words(value)
    } | dict.fromkeys(own, "this machine's key")


def _given(git: Git, entry: str) -> dict[str, str]:
    if signing.PUBLIC_KEY.fullmatch(entry):
        return {entry: "given with --trust"}
    try:
        found = _first_words(decoded_with_replacements(Path(entry).read_bytes()))
    except OSError:
        found = []
    if not found or not all(map(signing.PUBLIC_KEY.fullmatch, found)):
        raise InvalidRequest(
            "--trust needs a public key, or a file with one key per line."
            " To print a machine's public key, run `tessera signing-key` there"
        )
    root = git.text("rev-parse", "--show-toplevel", exit_codes=(0, 128))
    file = Path(entry).absolute()
    is_inside = root and any(path.resolve().is_relative_to(root) for path in (file, file.parent))
    caveat = ", which is in this repository, so anyone who can push can change it" if is_inside else ""
    return dict.fromkeys(found, f"listed in {entry}{caveat}")


def _first_words(text: str) -> list[str]:
    """Return the first word of each line of `text`, skipping blank lines and `#` comments."""
    return [words[0] for words in map(str.split, text.splitlines()) if words and not words[0].startswith("#")]
