"""Find the kinds of task that are functions of a Python app.

Every process that enqueues or runs a task function first writes a record with its signature
(`durable/deploying/signatures.py`). So the store knows the function even if no worker of the app has run.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable
from typing import Final

from tessera.core.canonical_json import json_text
from tessera.core.names import APP_SIGNATURES
from tessera.storage.port import Transaction

_NAME_CHARS_MAX: Final = 64


def qualified_name(queue: str, kind: str) -> str:
    """Return the name of a task function's signature record and of its schedule."""
    name = f"{queue}.{kind}"
    if len(name) <= _NAME_CHARS_MAX:
        return name
    return f"{name[: _NAME_CHARS_MAX - 9]}.{hashlib.sha256(name.encode()).hexdigest()[:8]}"


def among(tx: Transaction, queue: str, kinds: Iterable[str]) -> set[str]:
    """Return those of a queue's `kinds` that an app has published."""
    by_key = {qualified_name(queue, kind): kind for kind in kinds}
    if not by_key:
        return set()
    rows = tx.all("published_functions", store=APP_SIGNATURES, keys=json_text(sorted(by_key)))
    return {by_key[row.value] for row in rows}
