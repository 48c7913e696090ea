"""The locks of PostgreSQL transactions, and the order in which they are taken.

Why: docs/decisions/postgres.md#locks-have-one-order
"""

from __future__ import annotations

from enum import IntEnum, auto
from typing import Any, NamedTuple

from msgspec import Struct


class Kind(IntEnum):
    """The kinds of lock, in order. A transaction waits only for a later kind than any that it holds.

    `storage/postgres/locks/statements.sql` describes the keys of each kind.
    """

    QUEUE_SETTINGS = auto()
    REQUEUES = auto()
    CLAIM_KEYS = auto()
    SHARED_RULES = auto()
    SHARED_LIMITS = auto()
    TASKS = auto()
    ROWS = auto()  # an entry of a `locks_postgres.sql`; the key is its name, followed by its parameters
    BUDGET_FLAGS = auto()
    BUDGET_NAMES = auto()
    PERMITS = auto()  # a busy limit has many waiters, which must not hold the shared rows below
    BUDGETS = auto()
    QUEUE_USAGE = auto()
    GROUPS = auto()
    RESOURCE_USAGE = auto()


class Lock(NamedTuple):
    """A lock on one resource."""

    kind: Kind
    key: tuple[Any, ...] = ()


class Locks(Struct):
    """The locks that a transaction takes before its operations run."""

    tasks: set[str] = set()
    ending: set[str] = set()  # the `tasks` that may finish, and so unblock other tasks
    families: set[str] = set()  # tasks to lock together with their descendants
    ancestors: bool = False  # lock the `tasks` together with their ancestors
    others: set[Lock] = set()
