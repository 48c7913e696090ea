"""Format costs, and mark a total that is incomplete."""

from __future__ import annotations

from typing import Final

NOT_MEASURED: Final = "not measured"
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


def measured_text(
    dollars: float | None, amount: str, *, unmeasured: bool = False, short: bool = False
) -> str:
    """Return the formatted `amount` of `dollars`, or "not measured" if it is None.

    If `unmeasured`, the amount leaves out work that reported no usage, such as that of joined agents. The
    result is then "$0.32 + work that was not measured", or "$0.32+" in the `short` form.
    """
    if dollars is None or (unmeasured and not dollars):
        return NOT_MEASURED
    if not unmeasured:
        return amount
    return f"{amount.removesuffix('+')}+" if short else f"{amount} + work that was {NOT_MEASURED}"
