"""Comparison of what a store returns with what the model expects."""

from __future__ import annotations

from typing import Any


class Mismatch(AssertionError):
    """The store violated a rule. `rule` contains no ids, so it identifies the failure while shrinking."""

    def __init__(self, rule: str, detail: object = "") -> None:
        super().__init__(f"{rule}: {detail}")
        self.rule = rule


class Fields(dict[str, Any]):
    """An expected object of which only these fields are compared."""


class OneOf:
    """An expected value for which the specification allows several choices."""

    def __init__(self, *choices: Any) -> None:
        self.choices = choices

    def __eq__(self, other: object) -> bool:
        return other in self.choices

    def __repr__(self) -> str:
        return " or ".join(map(repr, self.choices))


class Including:
    """An expected collection that has at least these elements."""

    def __init__(self, elements: set[Any]) -> None:
        self.elements = elements

    def __eq__(self, other: Any) -> bool:
        return self.elements <= set(other)

    def __repr__(self) -> str:
        return f"at least {self.elements}"


class NotAfter:
    """An expected time that is null or has passed."""

    def __init__(self, now: str) -> None:
        self.now = now

    def __eq__(self, other: object) -> bool:
        return other is None or str(other) <= self.now

    def __repr__(self) -> str:
        return f"nothing after {self.now}"


def require(condition: object, rule: str, detail: object = "") -> None:
    """Raise `Mismatch` unless the condition holds."""
    if not condition:
        raise Mismatch(rule, detail)


def expect(rule: str, actual: Any, expected: Any, path: str = "") -> None:
    """Raise `Mismatch` for the first difference, naming the field and its path."""
    if isinstance(expected, Fields) and isinstance(actual, dict):
        for name, value in expected.items():
            if (found := actual.get(name)) != value:
                expect(f"{rule}.{name}", found, value, path)
    elif isinstance(expected, list) and isinstance(actual, list) and len(actual) == len(expected):
        for index, pair in enumerate(zip(actual, expected, strict=True)):
            expect(rule, *pair, f"{path}[{index}]")
    elif actual != expected:
        raise Mismatch(rule, f"{path} is {actual!r}, expected {expected!r}")
