"""Track how much of each limit is in use, for a whole queue and for each kind and resource in the queue."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import lru_cache

import msgspec
from msgspec import Struct, structs

from tessera.core.canonical_json import json_text
from tessera.core.limits import NEVER_US, SECOND_US
from tessera.limits.resources import ALONE, INSIDE, USED_INSIDE
from tessera.limits.rows import LimitStateRow
from tessera.storage.port import Transaction

# The target of a limit: (kind, "") or ("", resource), or ("", "") for the whole queue.
Target = tuple[str, str]
MINUTE_US = 60 * SECOND_US


class Rule(Struct, frozen=True, array_like=True):
    """A concurrency limit (`at_once`) and a rate limit (`per_minute`). None means unlimited."""

    kind: str
    resource: str
    at_once: int | None
    per_minute: int | None


UNLIMITED = Rule("", "", None, None)


@lru_cache(maxsize=256)
def _rules(text: str) -> tuple[Mapping[Target, Rule], Sequence[Rule]]:
    """Parse a queue's limits from JSON, and return the exact rules and the wildcard rules.

    The exact rules are keyed by (kind, resource). The wildcard rules are sorted with the longest prefix
    first.
    """
    found = msgspec.json.decode(text, type=list[Rule])
    exact = {(rule.kind, rule.resource): rule for rule in found}
    wildcards = sorted(
        (rule for rule in found if rule.resource.endswith("*")), key=lambda rule: -len(rule.resource)
    )
    return exact, wildcards


@lru_cache(maxsize=65_536)
def _rule(text: str, kind: str, resource: str) -> Rule:
    exact, wildcards = _rules(text)
    if (found := exact.get((kind, resource))) is not None:
        return found
    return next(
        (rule for rule in wildcards if resource and resource.startswith(rule.resource[:-1])), UNLIMITED
    )


class Rules:
    """The limits of a queue."""

    def __init__(self, tx: Transaction, queue: int) -> None:
        self._text: str = tx.one("limits_of", queue=queue).value

    def of(self, kind: str, resource: str) -> Rule:
        """Return the limit on a kind or a resource.

        If both arguments are empty, return the limit on the whole queue.
        """
        return _rule(self._text, kind, resource)


class Usage:
    """The usage of one queue, kind or resource, including tasks started in this transaction."""

    __slots__ = ("alone", "due", "inside", "leased", "limit", "more", "row", "starts")

    def __init__(self, row: LimitStateRow, limit: Rule, leased: int, now: int) -> None:
        self.row = row
        self.limit = limit
        self.leased, self.alone, self.inside, self.due = leased, row.alone, row.inside, row.due
        self.more = row.more
        self.starts: list[tuple[int, int]] = []
        if limit.per_minute is not None:
            found = msgspec.json.decode(row.started, type=list[tuple[int, int]])
            self.starts = [(at, tasks) for at, tasks in found if now < at + MINUTE_US]

    def copy(self) -> Usage:
        """Return an independent copy, for trying out whether more tasks could start."""
        other = Usage.__new__(Usage)
        for name in Usage.__slots__:
            setattr(other, name, getattr(self, name))
        other.starts = list(self.starts)
        return other

    def opens_at(self, mark: str, now: int) -> int:
        """Return the earliest time at which another task can start on this queue, kind or resource.

        `mark` says how the task would use the resource, such as shared or locked. Return 0 if the task may
        start now, or `NEVER_US` if a lease must end first.
        """
        if mark == USED_INSIDE:
            return NEVER_US if self.alone else 0
        if self.row.paused_until is not None and now < self.row.paused_until:
            return self.row.paused_until
        if self.alone or (mark == ALONE and (self.leased or self.inside)):
            return NEVER_US
        if mark == INSIDE:
            return 0
        if self.limit.at_once is not None and self.leased >= self.limit.at_once:
            return NEVER_US
        if self.limit.per_minute is not None:
            over = 1 + sum(tasks for _, tasks in self.starts) - self.limit.per_minute
            for at, tasks in self.starts:
                if over <= 0:
                    break
                over -= tasks
                if over <= 0:
                    return at + MINUTE_US
        return 0

    def start(self, mark: str, now: int) -> None:
        """Add one started task to the usage.

        `mark` says how the task uses the resource, such as shared or locked.
        """
        if mark in (INSIDE, USED_INSIDE):
            self.inside += 1
            return
        if mark == ALONE:
            self.alone += 1
        else:
            self.leased += 1
        if self.limit.per_minute is not None:
            last, tasks = self.starts[-1] if self.starts else (0, 0)
            if last // SECOND_US == now // SECOND_US:  # one entry per second, so at most 61 entries
                self.starts[-1] = now, tasks + 1
            else:
                self.starts.append((now, 1))

    def recheck_at(self, instant: int) -> None:
        """Schedule another check of the blocked tasks at `instant`.

        Do nothing if `instant` is 0 or `NEVER_US`.
        """
        if 0 < instant < NEVER_US and (self.due is None or instant < self.due):
            self.due = instant

    def used(self) -> Used:
        """Return how the usage has changed since it was read from the database."""
        row = self.row
        started = json_text(self.starts) if self.limit.per_minute is not None else "[]"
        return Used(
            row.queue,
            row.resource,
            self.leased - row.leased,
            self.alone - row.alone,
            self.inside - row.inside,
            started,
            self.due,
            row.leased,
            row.alone,
            row.inside,
        )

    def after(self) -> LimitStateRow:
        """Return the database row with the updated usage.

        Only the row of a resource stores its number of leases. For a queue or a kind, `leased` is always 0,
        and a query counts the leases when needed.
        """
        counted = not self.row.resource
        started = json_text(self.starts) if self.limit.per_minute is not None else "[]"
        return structs.replace(
            self.row,
            leased=0 if counted else self.leased,
            alone=self.alone,
            inside=self.inside,
            started=started,
            due=self.due,
            more=self.more,
        )


def usage_of(tx: Transaction, rules: Rules, row: LimitStateRow) -> Usage:
    """Build a `Usage` from a database row.

    The row of a queue or a kind does not store its number of leases. If a concurrency limit needs that
    number, count the leases with a query.
    """
    limit, leased = rules.of(row.kind, row.resource), row.leased
    if not row.resource and limit.at_once is not None:
        leased = tx.one("leased_of_kind", queue=row.queue, kind=row.kind).value
    return Usage(row, limit, leased, tx.now)


class Used(Struct, frozen=True):
    """An update to a resource's usage. The `was_*` fields hold the old counts, for a compare-and-swap."""

    queue: int
    resource: str
    leased: int
    alone: int
    inside: int
    started: str
    due: int | None
    was_leased: int
    was_alone: int
    was_inside: int
