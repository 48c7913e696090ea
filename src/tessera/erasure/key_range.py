"""The records or objects that a request to erase selects."""

from __future__ import annotations

from msgspec import Struct

from tessera.core.errors import InvalidRequest
from tessera.core.operations import key_prefixes
from tessera.data.records import erased_versions
from tessera.erasure.models import EraseKeys


class KeyRange(Struct, frozen=True):
    """The keys from `first` up to but excluding `beyond`, in the record store or bucket `place`."""

    kind: erased_versions.Kind
    place: str
    first: str
    beyond: str

    @classmethod
    def of(cls, kind: erased_versions.Kind, place: str, request: EraseKeys) -> KeyRange:
        """Return the range that a request selects, or raise `InvalidRequest`."""
        if sum(map(bool, (request.key, request.prefix, request.all_keys))) != 1:
            raise InvalidRequest("specify exactly one of key, prefix and all_keys")
        if request.key:
            return cls(kind, place, request.key, f"{request.key} ")  # a space precedes every key character
        prefix = request.prefix or ""
        return cls(kind, place, prefix, key_prefixes.beyond(prefix))

    @property
    def bounds(self) -> dict[str, str]:
        """The parameters of a statement that reads the range."""
        return {"first": self.first, "beyond": self.beyond}

    def includes(self, place: str, key: str) -> bool:
        """Return True if a key of a record store or bucket is in the range."""
        return place == self.place and self.first <= key < self.beyond
