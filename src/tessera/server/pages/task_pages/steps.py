"""The pages that list a task's durable steps and show one step's input and output."""

from __future__ import annotations

from typing import Final

import msgspec

from tessera import models
from tessera.access.guard import Guarded
from tessera.core.credentials.redaction import MARK
from tessera.core.credentials.secret_names import holds_secret
from tessera.core.errors import NotFound
from tessera.core.step_endings import interruption
from tessera.monitoring.workflows.details import AskHistory, History, history
from tessera.server.http.responses import Response
from tessera.server.pages.drawing import timeline
from tessera.server.pages.handlers import Handlers
from tessera.server.pages.page_request import PageRequest, check_query, query_number
from tessera.server.pages.templates_rendering import path_of

HISTORY: Final = Guarded(history, None)
LISTED_MAX: Final = 100


class StepPages(Handlers):
    """Handlers for `/admin/tasks/{task_id}/steps`."""

    async def steps(self, request: PageRequest) -> Response:
        """Show a page of a task's steps on a timeline.

        The `name` query parameter filters the steps by name. In that name, `#` stands for any number, as in
        `fetch page #`.
        """
        check_query(request.fields, "name", "after")
        task_id = request.task_id()
        name = request.fields.get("name")
        params = AskHistory(task_id, query_number(request.fields, "after") or 0)
        found: History = await self._actions.read(request, HISTORY, params)
        steps = [s for s in found.steps if s.kind == "step" and name in (None, timeline.step_pattern(s))]
        last = steps[LISTED_MAX - 1] if steps[LISTED_MAX:] else found.has_more_steps and found.steps[-1]
        return await self._attention.page(
            request,
            "steps.html",
            task_id=task_id,
            name=name,
            timeline=timeline.Timeline([timeline.step_row(task_id, step) for step in steps[:LISTED_MAX]]),
            next_page=last and path_of("admin", "tasks", task_id, "steps", name=name, after=str(last.number)),
        )

    async def step(self, request: PageRequest) -> Response:
        """Show a step's input beside its output or error."""
        check_query(request.fields)
        task_id = request.task_id()
        number = query_number(request.path_params, "number") or 0
        params = models.ReadSteps(task_id=task_id, after=max(0, number - 1), limit=1, inputs=True)
        found: models.Steps = await self._actions.read(request, "steps", params)
        if not found.steps or found.cursor != number:
            raise NotFound("this step does not exist")
        step = found.steps[0]
        return await self._attention.page(
            request,
            "step.html",
            task_id=task_id,
            step=step,
            inputs=_named_inputs(step.input),
            interruption=interruption(bytes(step.detail).decode()),
        )


def _named_inputs(recorded: str | None) -> dict[str, msgspec.Raw]:
    """Split a step's input into its arguments, so that a prompt is shown with its line breaks."""
    try:
        inputs = msgspec.json.decode(recorded or "", type=dict[str, msgspec.Raw])
        secret = [name for name, value in inputs.items() if holds_secret(name, msgspec.json.decode(value))]
    except (msgspec.MsgspecError, RecursionError):  # an input may be any text
        return {}
    return inputs | dict.fromkeys(secret, msgspec.Raw(f'"{MARK}"'))  # not every client redacts them
