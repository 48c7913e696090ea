"""Format costs, and mark a total that is incomplete."""

from __future__ import annotations

from typing import Final

_CENT: Final = 0.01


def amount_text(dollars: float) -> str:
    """Format an amount with two decimals, or four below a cent."""
    decimals = 4 if 0 < dollars < _CENT else 2
    return f"{dollars:,.{decimals}f}"


def total_text(amount: str, unpriced: int, *, short: bool = False) -> str:
    """Mark a formatted `amount` that leaves out `unpriced` calls, whose cost is unknown.

    The result is "$0.32 + 10 unpriced calls", or "$0.32+" in the `short` form for tables.
    """
    if not unpriced:
        return amount
    return f"{amount}+" if short else f"{amount} + {unpriced:,} unpriced call{'' if unpriced == 1 else 's'}"
