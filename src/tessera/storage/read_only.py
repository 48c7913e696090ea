"""Rejects writes in read-only operations, on every engine."""

from __future__ import annotations

from typing import NoReturn


class ReadOnly:
    """A mixin whose `Transaction` write methods all raise `AssertionError`."""

    __slots__ = ()
    writable = True
    overdue_processed = 0

    def _reject(self, *_: object, **__: object) -> NoReturn:
        raise AssertionError("a read-only operation must not write")

    write = save = save_all = save_any = count = event = ready = after_commit = follow_up = _reject
    alarm = quiet = skip_overdue = nothing_due_before = _reject
