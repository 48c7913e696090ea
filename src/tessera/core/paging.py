"""Cursor pagination. Queries fetch one extra row to find out whether another page follows.

The `counts` and `health` operations are not paginated, because they must show all queues at one instant.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, Final, TypeVar

Page = TypeVar("Page")
Item = TypeVar("Item")
_AFTER_EVERY_KEY: Final = "\x7f"  # keys are visible ASCII


def page_of(rows: Sequence[Any], limit: int, key: str) -> tuple[Sequence[Any], Any]:
    """Split up to `limit + 1` rows into a page and the cursor for the next page.

    The cursor is the `key` attribute of the page's last row, or None on the last page.
    """
    page = rows[:limit]
    return page, getattr(page[-1], key) if len(rows) > limit else None


def all_pages(read: Callable[..., Page], *args: Any, **options: Any) -> Iterator[Page]:
    """Yield every page of a list operation such as `store.tasks`, passing each page's `next` as `after`."""
    page: Any = read(*args, **options)
    yield page
    while page.next is not None:
        page = read(*args, **options, after=page.next)
        yield page


def all_items(read: Callable[..., Iterable[Item]], *args: Any, **options: Any) -> Iterator[Item]:
    """Yield the items of every page of a list operation. Each page is read when it is needed."""
    for page in all_pages(read, *args, **options):
        yield from page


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
