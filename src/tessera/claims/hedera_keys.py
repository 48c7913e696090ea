"""Parse Hedera's private keys.

A raw key has 32 bytes for both Ed25519 and ECDSA, so its text does not reveal the algorithm. The public key
that the ledger holds for the account or topic does.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

from hiero_sdk_python import PrivateKey

from tessera.core.errors import InvalidRequest

_RAW_KEY_DIGITS: Final = 64
_RAW_KEY_PARSERS: Final = {"ed25519": PrivateKey.from_string_ed25519, "ecdsa": PrivateKey.from_string_ecdsa}


class SigningKey:
    """A private key in hex: DER, or raw with an optional `ecdsa:` or `ed25519:`. A `0x` is ignored."""

    def __init__(self, text: str) -> None:
        algorithm, _, digits = text.lower().rpartition(":")
        digits = digits.strip().removeprefix("0x")
        if len(digits) != _RAW_KEY_DIGITS:
            parsers = [PrivateKey.from_string_der]
        elif algorithm in _RAW_KEY_PARSERS:
            parsers = [_RAW_KEY_PARSERS[algorithm]]
        else:
            parsers = list(_RAW_KEY_PARSERS.values())
        self._candidates: list[Any] = []
        for parse in parsers:
            with suppress(Exception):  # the SDK's error message would contain the key
                self._candidates.append(parse(digits))
        if not self._candidates:
            raise InvalidRequest("invalid private key: expected DER in hex, or 64 hex digits")
        self._identified: dict[str, Any] = {}

    def identify(self, entity: str, public_key_of: Callable[[str], str]) -> None:
        """Look up which algorithm an account or topic uses, unless that is already known."""
        if len(self._candidates) == 1 or entity in self._identified:
            return
        public = public_key_of(entity).lower()
        for candidate in self._candidates:
            if candidate.public_key().to_string_raw() in public:  # it may be one of a list of keys
                self._identified[entity] = candidate

    def for_entity(self, entity: str) -> Any:
        """Return the SDK's key for an account or topic. A raw key that was not identified is Ed25519."""
        return self._identified.get(entity, self._candidates[0])
