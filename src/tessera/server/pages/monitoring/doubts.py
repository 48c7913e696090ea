"""The page that lists the tasks with doubts, and the form that dismisses those doubts.

A doubt is a stored warning that a durable task might behave differently after it has resumed. Doubts of the
same origin share a `cause` id.
"""

from __future__ import annotations

from itertools import islice
from typing import Final

from tessera.core.timestamps import rfc3339
from tessera.monitoring.doubts import all_doubted, dismiss_all
from tessera.server.http.responses import Response
from tessera.server.pages.handlers import Handlers
from tessera.server.pages.page_request import PageRequest, check_query, done, with_store

TASKS_SHOWN_MAX: Final = 200


class Doubts(Handlers):
    """Handlers for the doubts of all tasks, or for those with one cause."""

    async def show(self, request: PageRequest) -> Response:
        """List the newest tasks with doubts."""
        check_query(request.fields, "cause")
        cause = request.fields.get("cause") or None
        now = rfc3339(self._actions.runtime.now_us())
        tasks = await with_store(
            self._actions, request, lambda store, _: [*islice(all_doubted(store, cause), TASKS_SHOWN_MAX + 1)]
        )
        has_more = len(tasks) > TASKS_SHOWN_MAX
        return await self._attention.page(
            request, "doubts.html", tasks=tasks[:TASKS_SHOWN_MAX], has_more=has_more, cause=cause, now=now
        )

    async def dismiss(self, request: PageRequest) -> Response:
        """Dismiss the doubts that existed when the form was shown."""
        cause = request.form_value("cause") or None
        until = request.form_value("until")
        await with_store(
            self._actions,
            request,
            lambda store, _: dismiss_all(store, all_doubted(store, cause), cause, until),
        )
        self._attention.invalidate(request)
        return done(request, "/admin", "Doubts dismissed.")
