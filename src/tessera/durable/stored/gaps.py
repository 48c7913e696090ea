"""Report the use of an attribute that was not recorded with a step's exception."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from tessera.worker.outcomes import Failed


class NotRecorded(Failed):
    """The task function read a part of a step's exception that could not be recorded.

    This is not an `AttributeError`, which `getattr` with a default would hide.
    """


class _Gap:
    def __set_name__(self, owner: type, name: str) -> None:
        self._name = f"{owner.__name__}.{name}"

    def __get__(self, instance: object, owner: type) -> Any:
        if instance is None:
            return self
        raise NotRecorded(
            f"{self._name} was not recorded with the step's exception, because it is not data or may hold "
            "credentials. Catch the exception inside the step and return what you need, or call "
            "tessera.durable.register_codec for the attribute's class. Then retry with --from-scratch",
            retry=False,
        )


def with_gaps(kind: type, names: Iterable[str], **members: Any) -> Any:
    """Return a subclass with the same name and extra `members`, whose attributes `names` raise an error."""
    identity = {"__module__": kind.__module__, "__qualname__": kind.__qualname__, "_is_stand_in": True}
    return type(kind.__name__, (kind,), identity | members | {name: _Gap() for name in names})


def with_header_gaps(kind: Any, names: list[str]) -> Any:
    """Return a class of HTTP headers in which looking up one of the lowercase `names` raises an error."""

    def look_up(headers: object, name: str) -> Any:
        if name.lower() in names:
            raise NotRecorded(
                f"the header {name} was not recorded with the step's exception, because it may hold "
                "credentials. Catch the exception inside the step and return what you need. Then retry with "
                "--from-scratch",
                retry=False,
            )
        return kind.__getitem__(headers, name)

    def contains(headers: Any, name: str) -> bool:
        return name.lower() in names or kind.__contains__(headers, name)

    return with_gaps(kind, (), __getitem__=look_up, __contains__=contains, _withheld=names) if names else kind


def is_stand_in(kind: type) -> bool:
    """Return True for a class that `with_gaps` created."""
    return "_is_stand_in" in vars(kind)


def gaps_of(kind: type) -> list[str]:
    """Return the names of a class's unrecorded attributes."""
    return [name for name, member in vars(kind).items() if isinstance(member, _Gap)]
