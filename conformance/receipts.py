"""An independent implementation of receipts, written from the specification alone.

A receipt is the SHA-256 of an outcome's canonical JSON (RFC 8785). That format follows JavaScript: keys are
sorted by UTF-16 code unit, there is no whitespace, and numbers use ECMAScript's `Number::toString`.
"""

from __future__ import annotations

import hashlib
import json
from decimal import Decimal
from typing import Any


def receipt(task_id: str, fencing_token: int, ok: bool, output: Any, error: str | None) -> str:
    """Return the expected receipt hash for a submit with these values."""
    document = {
        "task_id": task_id,
        "fencing_token": fencing_token,
        "ok": ok,
        "output": output,
        "error": error,
    }
    return hashlib.sha256(canonical(document).encode()).hexdigest()


def canonical(value: Any) -> str:
    """Serialize a JSON value in canonical form."""
    if isinstance(value, dict):
        keys = sorted(value, key=lambda key: key.encode("utf-16-be"))
        return "{" + ",".join(f"{canonical(key)}:{canonical(value[key])}" for key in keys) + "}"
    if isinstance(value, list):
        return "[" + ",".join(map(canonical, value)) + "]"
    if isinstance(value, float):
        return _number(value)
    return json.dumps(value, ensure_ascii=False)


def _number(value: float) -> str:
    """Format a float as ECMAScript does, with the shortest digits that round-trip."""
    if value == 0:
        return "0"
    sign, digits, exponent = Decimal(repr(value)).normalize().as_tuple()
    text, minus = "".join(map(str, digits)), "-" if sign else ""
    point = len(text) + int(exponent)  # number of digits before the decimal point
    if len(text) <= point <= 21:
        return minus + text + "0" * (point - len(text))
    if 0 < point <= 21:
        return f"{minus}{text[:point]}.{text[point:]}"
    if -6 < point <= 0:
        return f"{minus}0.{'0' * -point}{text}"
    fraction = f".{text[1:]}" if len(text) > 1 else ""
    return f"{minus}{text[0]}{fraction}e{point - 1:+d}"
