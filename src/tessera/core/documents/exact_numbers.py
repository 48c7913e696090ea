"""Refuse a number in a user's JSON that would be rounded, because documents hold numbers as doubles.

Why: docs/decisions/json.md#numbers-that-would-be-rounded
"""

from __future__ import annotations

import sys
from math import isfinite
from typing import Final

from tessera.core.errors import InvalidRequest
from tessera.core.limits import INTEGER_MAX
from tessera.core.text.safe_text import shortened

_DOUBLE_DIGITS: Final = 17  # enough to identify any double
_SMALLEST: Final = sys.float_info.min  # below it, doubles have fewer digits
_LARGE_AMOUNT: Final = 1e12  # from here on, a double can be off by a ten-thousandth


def exact_float(literal: str) -> float:
    """Parse a JSON number that has a fraction or an exponent. Raise `InvalidRequest` if it loses digits."""
    value = float(literal)
    is_short = len(literal.replace(".", "").lstrip("-0")) <= _DOUBLE_DIGITS
    if is_short and _SMALLEST < abs(value) < _LARGE_AMOUNT:
        return value  # almost every number
    if is_rounded(literal, value):
        raise InvalidRequest(
            f"the number {shortened(literal, 40)} would be rounded to {value!r}: "
            "put it in quotes to keep it as a string, or write fewer digits"
        )
    return value


def is_rounded(literal: str, value: float) -> bool:
    """Return True if a number is not a way to print `value`, the double that is closest to it."""
    digits = _significant_digits(literal)
    if not digits or not isfinite(value):  # an overflow is refused when the document is stored
        return False
    size = abs(value)
    is_large_amount = _LARGE_AMOUNT <= size <= INTEGER_MAX
    # Fast printers choose any digits that identify the double, and not always the closest ones.
    if len(digits) <= _DOUBLE_DIGITS and size >= _SMALLEST and not is_large_amount:
        return False
    shortest = repr(value)
    as_long = f"{value:.{len(digits) - 1}e}"
    return digits not in (_significant_digits(shortest), _significant_digits(as_long))


def _significant_digits(literal: str) -> str:
    return literal.lower().partition("e")[0].replace(".", "").lstrip("+-").strip("0")
