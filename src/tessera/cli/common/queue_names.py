"""Suggest a queue name when a command names a queue that does not exist."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Final

from tessera.core.errors import NotFound, TesseraError
from tessera.core.limits import PAGE_MAX

if TYPE_CHECKING:
    from tessera.library import Tessera

_UNKNOWN: Final = re.compile(r"queue (\S+?)(?: does not exist)?(: define it first)")


@contextmanager
def suggesting_queues(store: Tessera) -> Iterator[None]:
    """Add "did you mean ...?" to any error about an unknown queue that the `with` block raises."""
    try:
        yield
    except NotFound as error:
        unknown = _UNKNOWN.search(error.detail)
        if not unknown or not (hint := queue_hint(store, unknown[1])):
            raise
        raise NotFound(error.detail.replace(unknown[2], hint), **error.extra) from error


def queue_hint(store: Tessera, name: str) -> str:
    """Return ": did you mean X?", where X is the existing queue whose name is closest to `name`.

    Return an empty string if no queue has a similar name.
    """
    from tessera.core.documents.decoding_errors import nearest

    with suppress(TesseraError):  # the original error is enough
        if closest := nearest(name, [queue.name for queue in store.queues_page(limit=PAGE_MAX).queues]):
            return f": did you mean {closest}?"
    return ""
