"""Determine whether an environment variable still has the secret that a step's record refers to.

A record has the variable's name in place of the secret, and a *fingerprint* of its value. Anyone who reads
the store can test guesses against that, so it is a salted scrypt hash, as for a password. It is slow by
design, so a process computes it once for each secret, and not for each task.

Why: docs/decisions/replay.md#secrets-in-results
"""

from __future__ import annotations

import hashlib
import os
from functools import lru_cache
from typing import Final

from tessera.durable.history.entries import digest
from tessera.durable.stored import credentials

_SCHEME: Final = "scrypt:"
_HASH_BYTES: Final = 8
_MEMORY_BYTES_MAX: Final = 64 << 20
_salts: dict[str, str] = {}  # by variable: that of the first task that recorded it in this process


def of_variable(name: str, task_salt: str) -> str:
    """Return the fingerprint to record for a variable's current value."""
    return _fingerprint(_value(name), _salts.setdefault(name, task_salt))


def matches(name: str, recorded: str, task_salt: str) -> bool:
    """Return True if a variable's current value has a recorded fingerprint."""
    if is_partial(recorded):
        return recorded == digest(task_salt, credentials.fixed_part(name))[:16]
    _, salt, _ = recorded.split(":")
    return recorded == _fingerprint(_value(name), salt)


def is_partial(recorded: str) -> bool:
    """Return True for a fingerprint of version 0.9, which covers only `credentials.fixed_part`."""
    return not recorded.startswith(_SCHEME)


def _value(name: str) -> str:
    return os.environ.get(name, "").strip()


@lru_cache(maxsize=1024)
def _fingerprint(secret: str, salt: str) -> str:
    hashed = hashlib.scrypt(
        os.fsencode(secret),
        salt=salt.encode(),
        n=2**15,
        r=8,
        p=1,
        maxmem=_MEMORY_BYTES_MAX,
        dklen=_HASH_BYTES,
    )
    return f"{_SCHEME}{salt}:{hashed.hex()}"
