"""Compare the arguments of a call with those of a recorded call, of which only hashes are known."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from functools import cached_property
from typing import Any, Final

from tessera.durable.inputs.lifetimes import changing_globals
from tessera.durable.inputs.snapshot import (
    HASH_CHARS,
    Snapshot,
    hash_of,
    hasher,
    with_text_replaced,
    without_defaults,
)
from tessera.durable.inputs.surroundings import Surroundings

ARGUMENTS: Final = "the arguments"  # a label for all of them together
FUNCTION: Final = "the function"


class Inputs:
    """The inputs of one call, as they were when it was made.

    Attributes:
        digest: A hash of the function's name and the data in the arguments. It leaves out fields that have
            their default or a default factory, so calls with different inputs can have the same digest.
        surroundings: What a step can see besides the data in its arguments, if anything.
        watched: Everything that the step might change, including arguments, by label.
        variables: For each argument that is a global variable, "=" and the name of that variable.
    """

    def __init__(
        self,
        arguments: dict[str, Any],
        watched: dict[str, Snapshot],
        surroundings: Surroundings | None = None,
        variables: Mapping[str, str] = {},
    ) -> None:
        self._arguments = arguments
        self.watched = watched
        self.surroundings = surroundings
        self.variables = variables
        self._classes = sorted({names for each in watched.values() for names in each.classes})
        self.digest = hash_of(arguments, without_defaults)

    @classmethod
    def of_data(cls, value: object) -> Inputs:
        """Return the inputs of a call that takes only data, such as a child's arguments or a question."""
        snapshot = Snapshot(value)
        return cls({"the input": snapshot.outline}, {"the input": snapshot})

    @property
    def exact(self) -> str:
        """A hash of all inputs. A recorded call with the same hash needs no further check."""
        return self._full_hash if self.surroundings or self._classes else self.digest[:HASH_CHARS]

    @cached_property
    def _full_hash(self) -> str:
        surroundings = self.surroundings
        if surroundings is None:
            return hash_of([self._arguments, {}, {}, list(self.watched)])[:HASH_CHARS]
        traits, origins = surroundings.fingerprint()
        hashed = hash_of([self._arguments, surroundings.captured, traits, list(self.watched)])[:HASH_CHARS]
        return surroundings.run.salted(hashed, origins)

    @property
    def outlines(self) -> dict[str, Any]:
        """Everything that a replay compares, by label."""
        return {ARGUMENTS: self._arguments, **(self.surroundings.outlines if self.surroundings else {})}

    @property
    def global_state(self) -> set[str]:
        """The arguments that are global variables which steps change, such as a cache."""
        return {label for label in self.variables if id(self.watched[label].value) in changing_globals}

    def check(self, unstable: Collection[str] = (), *, has_key: bool = False) -> dict[str, Any] | None:
        """Return what `difference` needs besides `exact`, as JSON.

        `unstable` has the labels of arguments whose contents a replay cannot reproduce. With a key, the
        function may be renamed, so it needs its own hash.
        """
        if not (self.surroundings or self._classes or self.variables or unstable or has_key):
            return None
        hashed = hasher(self._classes)
        hashes = {
            k: self.variables.get(k) if k in unstable else hashed(v) for k, v in self._arguments.items()
        }
        return {"explicit": hashes, "classes": list(map(list, self._classes))}

    def difference(
        self, exact: str, check: dict[str, Any] | None, former_ids: Iterable[tuple[str, str]] = ()
    ) -> str | None:
        """Name an argument that differs from a recorded call's, or return None if all of them match.

        `former_ids` pairs the task's id with each id that it had before a retry.
        """
        found = self._differing(self._arguments, exact, check)
        former = (with_text_replaced(self._arguments, *pair) for pair in former_ids)
        return found if found and all(self._differing(each, exact, check) for each in former) else None

    def _differing(self, arguments: dict[str, Any], exact: str, check: dict[str, Any] | None) -> str | None:
        if check is None:
            digest = self.digest if arguments is self._arguments else hash_of(arguments, without_defaults)
            subject = "the function or an argument" if FUNCTION in arguments else "the input"
            return None if digest.startswith(exact) else subject
        recorded = check["explicit"]
        hashed = hasher(check.get("classes", ()))
        # Such an argument was recorded by its variable, or by its contents before a step first changed it.
        recorded = recorded | {
            k: None for k in self.global_state if not str(recorded.get(k, "=")).startswith("=")
        }
        changed = (
            k for k, v in arguments.items() if recorded[k] not in (None, self.variables.get(k), hashed(v))
        )
        return min(arguments.keys() ^ recorded.keys(), default=None) or next(changed, None)
