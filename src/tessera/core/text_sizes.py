"""Size checks in UTF-8 bytes. The models' own length limits count characters."""

from __future__ import annotations

from collections.abc import Iterable

from tessera.core.errors import InvalidRequest


def check_text_size(text: str | None, where: str, bytes_max: int) -> None:
    """Raise `InvalidRequest` if the text is longer than `bytes_max` bytes. `where` names the field."""
    if text is not None and len(text.encode()) > bytes_max:
        raise InvalidRequest(f"{where}: larger than {bytes_max:,} bytes")


def fitting(sizes: Iterable[int], bytes_max: int) -> int:
    """Return how many leading documents fit in `bytes_max`. The first one always counts as fitting."""
    number = 0
    for size in sizes:
        bytes_max -= size
        if number and bytes_max < 0:
            break
        number += 1
    return number
