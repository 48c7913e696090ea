"""Show a total cost so that a reader can tell whether it is complete."""

from __future__ import annotations


def total_text(amount: str, unpriced: int, *, short: bool = False) -> str:
    """Mark a formatted `amount` that leaves out `unpriced` calls, whose cost is unknown.

    The result is "$0.32 + 10 unpriced calls", or "$0.32+" in the `short` form for tables.
    """
    if not unpriced:
        return amount
    return f"{amount}+" if short else f"{amount} + {unpriced:,} unpriced call{'' if unpriced == 1 else 's'}"
