"""Find the limit that applies to a queue, a task kind or a resource.

A *resource* is a name, such as `account:acme`, that tasks declare they use. A rule for `account:*` applies to
each matching resource that has no rule of its own.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import lru_cache

import msgspec

from tessera.core.limits import SECOND_US
from tessera.storage.port import Transaction

# The target of a limit: (kind, "") or ("", resource), or ("", "") for the whole queue.
Target = tuple[str, str]
Starts = list[tuple[int, int]]  # (time, number of tasks) pairs, oldest first
MINUTE_US = 60 * SECOND_US
_STARTS = msgspec.json.Decoder(Starts)


class Rule(msgspec.Struct, frozen=True, array_like=True):
    """A concurrency limit (`at_once`) and a rate limit (`per_minute`). None means unlimited."""

    kind: str
    resource: str
    at_once: int | None
    per_minute: int | None
    tokens_per_minute: int | None = None  # only of a limit across all queues, and only for steps

    def rate_opens_at(self, starts: Starts) -> int:
        """Return the time at which the rate limit lets another task start, or 0 if one may start now."""
        if self.per_minute is None:
            return 0
        excess = 1 + sum(tasks for _, tasks in starts) - self.per_minute
        if excess > 0:
            for at, tasks in starts:
                excess -= tasks
                if excess <= 0:
                    return at + MINUTE_US
        return 0


UNLIMITED = Rule("", "", None, None)


def recent_starts(started: str, now: int) -> Starts:
    """Parse a rate limit's JSON log of task starts, and return the entries of the past minute.

    Each entry is a (time, number of tasks) pair.
    """
    return [(at, tasks) for at, tasks in _STARTS.decode(started) if now < at + MINUTE_US]


@lru_cache(maxsize=256)
def _rules(text: str) -> tuple[Mapping[Target, Rule], Sequence[Rule]]:
    """Parse a queue's limits from JSON, and return the exact rules and the wildcard rules.

    The exact rules are keyed by (kind, resource). The wildcard rules are sorted with the longest prefix
    first.
    """
    rules = msgspec.json.decode(text, type=list[Rule])
    exact = {(rule.kind, rule.resource): rule for rule in rules}
    wildcards = sorted(
        (rule for rule in rules if rule.resource.endswith("*")), key=lambda rule: -len(rule.resource)
    )
    return exact, wildcards


@lru_cache(maxsize=65_536)
def _rule(text: str, kind: str, resource: str) -> Rule:
    exact, wildcards = _rules(text)
    exact_rule = exact.get((kind, resource))
    if exact_rule is not None:
        return exact_rule
    return next(
        (rule for rule in wildcards if resource and resource.startswith(rule.resource[:-1])), UNLIMITED
    )


class Rules:
    """The limits of a queue."""

    def __init__(self, tx: Transaction, queue: int) -> None:
        self._text: str = tx.one("limits_of", queue=queue).value

    def of(self, kind: str, resource: str) -> Rule:
        """Return this queue's limit for a task kind, or for a resource such as `account:acme`.

        Pass an empty string for the other argument. If both are empty, return the queue's overall limit.
        """
        return _rule(self._text, kind, resource)


class SharedRules:
    """The limits that apply across all queues. An instance is truthy if there are any."""

    def __init__(self, tx: Transaction) -> None:
        self._text: str = tx.one("shared_rules").value

    def __bool__(self) -> bool:
        return self._text != "[]"

    def of(self, resource: str) -> Rule | None:
        """Return the limit that applies to `resource` across all queues, or None if there is none."""
        return shared_rule(self._text, resource)


def shared_rule(rules: str, resource: str) -> Rule | None:
    """Return the limit for `resource`, or None, given the result of the query `shared_rules`."""
    rule = _rule(rules, "", resource)
    return None if rule is UNLIMITED else rule
