"""Derives the version of a locking statement that does not wait."""

from __future__ import annotations


def without_waiting(sql: str) -> str:
    """Return SQL that takes the locks of `sql` that are free, and returns 1 if all of them were.

    `sql` must select advisory locks, or end with a locking clause. `nowait` would write an error to the
    server's log for each conflict.
    """
    if "pg_advisory_" in sql:
        tried = sql.replace("pg_advisory_", "pg_try_advisory_")
        return f"select coalesce(bool_and(is_held), true)::int from ({tried}) tried (is_held)"  # noqa: S608
    unlocked = sql[: sql.rindex(" for no key update")]
    held = f"select count(*) from ({sql} skip locked) held"  # noqa: S608
    return f"select (count(*) = ({held}))::int from ({unlocked}) wanted"  # noqa: S608
