"""The library's methods for limits and pauses. (`tessera.py` says how methods are.)"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from tessera import models


class LimitVerbs:
    """What `Tessera` can do with the limits of a queue."""

    _call: Callable[..., Any]

    # Limits

    def define_limit(
        self,
        queue: str,
        *,
        kind: str | None = None,
        resource: str | None = None,
        at_once: int | None = None,
        per_minute: int | None = None,
    ) -> models.QueueLimit:
        """Let at most `at_once` tasks of a queue be leased at once, and at most `per_minute` start in any
        minute; without both, limit it no more. With `kind` this counts for its tasks together, with
        `resource` for those that use it: `account:*` stands for each resource whose name begins with
        `account:`.
        """
        return self._call(
            "define_limit", queue=queue, kind=kind, resource=resource, at_once=at_once, per_minute=per_minute
        )

    def limits(self, queue: str, *, limit: int = 100, after: str | None = None) -> models.Limits:
        """The limits of a queue, how far it, its kinds and its resources are used, and how many ready tasks
        are held back. Pass its `next` as `after` for more resources.
        """
        return self._call("limits", queue=queue, limit=limit, after=after)

    def pause_starts(
        self,
        queue: str,
        seconds: float,
        *,
        kind: str | None = None,
        resource: str | None = None,
        reason: str | None = None,
    ) -> models.PausedStarts:
        """Let nothing of a queue, of a kind or of what uses a resource start for some seconds, as when a
        provider has said "too many requests". 0 ends the pause.
        """
        return self._call(
            "pause_starts", queue=queue, seconds=seconds, kind=kind, resource=resource, reason=reason
        )
