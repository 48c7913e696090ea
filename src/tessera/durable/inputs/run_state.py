"""What all the steps of one run share when their inputs are compared."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from tessera.durable.history.entries import Identity, digest
from tessera.durable.history.log import History
from tessera.durable.inputs.environment import Secrets
from tessera.durable.inputs.lifetimes import Lifetimes
from tessera.durable.inputs.object_states import ObjectStates
from tessera.durable.inputs.snapshot import HASH_CHARS, hash_of


class RunState:
    """The state of one run. Create it before the task function is called.

    Attributes:
        former_ids: See `History`.
        changed_attributes: The names of the attributes that recorded steps have changed in any object.
        salt: Makes the stored hash of a captured credential unique to this task. It is empty for a history
            that version 0.4 began.
    """

    def __init__(self, task_function: Any) -> None:
        self.lifetimes = Lifetimes(task_function)
        self.objects = ObjectStates(self.lifetimes)
        self.salt = ""
        self._secrets = Secrets()  # a variable that the function sets later may identify an item
        self.former_ids: list[tuple[str, str]] = []
        self.changed_attributes: set[str] = set()
        self.clients: dict[int, object] = {}  # those that steps have stored in their inputs, by id

    def load(self, history: History, scope: str) -> None:
        """Learn what earlier runs have recorded. `scope` is that of the journal."""
        calls = [each.identity for each in history.records.values()]
        self.former_ids = history.former_ids
        self.salt = next(_salts(calls), digest("salt", scope)[:12])
        self.objects.load(history.entries, self.salt)
        labels = (label for call in calls if call.check for label in call.check.get("changed", ()))
        self.changed_attributes = {label.partition(".")[2] for label in labels} - {""}

    def salted(self, hashed: str, *more: object) -> str:
        """Return the form of a hash that is stored. It covers `more` too, except in a history of 0.4."""
        return hash_of([self.salt, hashed, more])[: len(hashed)] if self.salt else hashed

    def concealed(self, outlines: dict[str, Any]) -> dict[str, str]:
        """Hash the labelled outlines that contain a credential of the environment, whatever its value is."""
        try:
            found = self._secrets.conceal(outlines)
        except RecursionError:  # such deep inputs must match as they are
            return {}
        return {label: self.salted(hash_of(each)[:HASH_CHARS]) for label, each in found.items()}


def phrase(label: str) -> str:
    """Describe an input, or one of its traits, for a message."""
    owner, _, attribute = label.lstrip("*").replace("'", "").partition(".")
    subject = owner if " " in owner else "`self`" if owner == "self" else f"the captured variable `{owner}`"
    return f"`{attribute}` of {subject}" if attribute.isidentifier() else subject


def cause_of(step: str, label: str) -> str:
    """Name an input as the cause of a stop. A captured variable is the same cause in every step."""
    owner = label.partition(".")[0]
    return f"{step}: {label}" if " " in owner or owner == "self" else label


def _salts(recorded: list[Identity]) -> Iterator[str]:
    """Yield the salts of recorded calls. A rerun has a new scope, but must keep its history's salt."""
    checks = (each.check or {} for each in recorded)
    yield from (each.get("salt", "") for each in checks if each.keys() - {"explicit", "classes"})
    yield from (each.salt for each in recorded if each.salt)
