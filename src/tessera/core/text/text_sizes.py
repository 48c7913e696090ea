"""Check the size of text in UTF-8 bytes. The length limits on model fields count characters instead."""

from __future__ import annotations

from collections.abc import Iterable

from tessera.core.errors import InvalidRequest


def check_text_size(text: str | None, where: str, bytes_max: int) -> None:
    """Raise `InvalidRequest` if the text is longer than `bytes_max` bytes. `where` names the field."""
    if text is not None and len(text.encode()) > bytes_max:
        raise InvalidRequest(f"{where}: larger than {bytes_max:,} bytes")


def fitting(sizes: Iterable[int], bytes_max: int) -> int:
    """Return how many items, taken in order, fit in `bytes_max` bytes, given their `sizes`.

    For example, sizes 4, 5 and 3 with a limit of 10 give 2. The first item always counts, even if it is too
    large.
    """
    number = 0
    for size in sizes:
        bytes_max -= size
        if number and bytes_max < 0:
            break
        number += 1
    return number
