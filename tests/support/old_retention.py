"""Make retention behave as in version 0.9, to get the data that an upgraded store can have."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from unittest import mock

from tessera.data.records import dead_ends
from tessera.retention import task_deletion


@contextmanager
def leaving_dead_ends() -> Iterator[None]:
    """Context manager in which a removed task leaves its dead end, and the owners that lead to it."""
    with_remains = task_deletion.with_remains

    def including_dead_ends(tx, task_ids):
        task_ids = list(task_ids)
        return with_remains(tx, task_ids) | set(dead_ends.find(tx, task_ids))

    with (
        mock.patch.object(dead_ends, "remove"),
        mock.patch.object(task_deletion, "with_remains", including_dead_ends),
    ):
        yield
