"""Find the cause of each failed task: the one that its worker reported, or else that of its error's text."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from tessera.core.canonical_json import json_text
from tessera.core.names import ERROR_CAUSE
from tessera.storage.port import Transaction

_REPORTED: Final = re.compile(rb'"%b":"([0-9a-f]{12})"' % ERROR_CAUSE.encode())


def causes_of(tx: Transaction, errors: Mapping[int, str | None]) -> dict[int, str]:
    """Return the cause id of each task in `errors`, which has their last errors by serial."""
    if not errors:
        return {}
    from tessera.core.failures.causes import cause_of  # imported lazily: its patterns compile slowly

    rows = tx.all("failure_outputs", serials=json_text(sorted(errors)))
    reported = {row.serial: found[1].decode() for row in rows if (found := _REPORTED.search(row.text))}
    return {serial: reported.get(serial) or cause_of(error) for serial, error in errors.items()}
