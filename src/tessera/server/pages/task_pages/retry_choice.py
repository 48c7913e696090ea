"""Ask the user how to retry durable tasks whose exception handlers ran steps after the failure.

A retry normally reuses a task's recorded steps. If those include clean-up steps from an `except` or `finally`
block, the user must choose where the retry starts. The form's `start` field holds that choice.
"""

from __future__ import annotations

from collections.abc import Sequence
from http import HTTPStatus
from typing import Any

from tessera import models
from tessera.monitoring.triage.bulk_requeue import previews, summarize_handled
from tessera.server.http.responses import Response
from tessera.server.pages.handlers import Handlers
from tessera.server.pages.page_request import PageRequest


class RetryHandlers(Handlers):
    """The base class of handlers with a Retry button."""

    async def _retry_choice(
        self, request: PageRequest, task_ids: Sequence[str], *, downstream: bool = False
    ) -> Response | None:
        """Return a page that submits the form again with a choice, or None if the retry can start."""
        if request.form_value("start"):
            return None
        handled: dict[str, models.HandledFailure] = {}
        for fields in previews(task_ids, downstream=downstream, from_failure=True):
            params = models.convert(fields, models.RequeueTasks)
            preview: models.Requeued = await self._actions.write(request, "requeue_tasks", params)
            handled |= {failure.task_id: failure for failure in preview.handled_failures or ()}
        if not handled:
            return None
        return await self._attention.page(
            request,
            "retry_choice.html",
            HTTPStatus.CONFLICT,
            summaries=summarize_handled(handled.values()),
            is_single=len(task_ids) == 1 and not downstream,
            action=request.path,
            fields=request.form,
        )


def chosen_start(request: PageRequest) -> dict[str, Any]:
    """Return the options of a requeue that the form has chosen."""
    start = request.form_value("start")
    on_change = start if start in ("reuse", "rerun") else None
    return {"from_failure": start == "failure", "from_scratch": start == "scratch", "on_change": on_change}
