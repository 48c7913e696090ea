"""The queue that was likely meant, where a command names one that does not exist."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Final

from tessera.core.errors import NotFound, TesseraError
from tessera.core.limits import PAGE_MAX

if TYPE_CHECKING:
    from tessera.library import Tessera

_UNKNOWN: Final = re.compile(r"no queue (\S+): define it first")


@contextmanager
def suggesting_queues(store: Tessera) -> Iterator[None]:
    """Add the nearest name to a refusal that says that there is no such queue."""
    try:
        yield
    except NotFound as refusal:
        unknown = _UNKNOWN.search(refusal.detail)
        meant = unknown and _nearest(store, unknown[1])
        if not unknown or not meant:
            raise
        said = f"no queue {unknown[1]}: did you mean {meant}?"
        raise NotFound(refusal.detail.replace(unknown[0], said), **refusal.extra) from refusal


def _nearest(store: Tessera, name: str) -> str | None:
    from tessera.core.decoding_errors import nearest

    with suppress(TesseraError):  # the first refusal says enough
        return nearest(name, [queue.name for queue in store.queues_page(limit=PAGE_MAX).queues])
    return None
