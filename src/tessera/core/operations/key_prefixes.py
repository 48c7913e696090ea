"""Convert a key prefix into a range of keys, so that a database index can serve a prefix search."""

from __future__ import annotations

from typing import Final

_AFTER_EVERY_KEY: Final = "\x7f"  # keys are visible ASCII


def prefix_page(prefix: str, after: str | None) -> dict[str, str]:
    """Return the SQL parameters for a page of keys that start with `prefix` and sort after `after`.

    Use them as `key >= :first and key < :beyond and key != :after`.

    `first` is the greater of `prefix` and `after`. A single lower bound lets the database jump straight to
    the page in its index, without rescanning earlier pages.
    """
    return {"first": max(prefix, after or ""), "after": after or "", "beyond": prefix_end(prefix)}


def prefix_end(prefix: str) -> str:
    """Return an exclusive upper bound, in byte order, for the keys that start with `prefix`.

    The prefix is case-sensitive and has no wildcards.
    """
    return prefix + _AFTER_EVERY_KEY
