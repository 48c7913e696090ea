"""Verify stored results against the hashes in their receipts."""

from __future__ import annotations

from typing import Final

from tessera.core.canonical_json import receipt_hash
from tessera.core.errors import TesseraError

DAMAGED: Final = (
    "damaged in the store: the output is withheld because it does not match its receipt's SHA-256"
)

# Marks an output that retention has removed. No JSON document is empty, so this is unambiguous.
REMOVED_OUTPUT: Final = b""
REMOVED: Final = "removed by retention: its receipt is kept"


def is_intact(
    task_id: str, fencing_token: int, ok: bool, output: bytes, error: bytes | None, sha256: str | None
) -> bool:
    """Return True if a stored result matches the hash in its receipt."""
    try:
        text = None if error is None else error.decode()
        return receipt_hash(task_id, fencing_token, ok, output.decode(), text) == sha256
    except (UnicodeDecodeError, TesseraError):
        return False
