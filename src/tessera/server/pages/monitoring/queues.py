"""The pages that show queues: the overview, the table at `/admin/queues`, and the page for each queue.

A *team* is a queue of coding agents' tasks. It has helper queues, for example for a workflow's checks, which
the overview leaves out of its counts. A *dead* task has failed permanently.
"""

from __future__ import annotations

from typing import Final

from tessera import models
from tessera.access.grants import Caller
from tessera.access.guard import Guarded
from tessera.access.key_expiry import REMEDY
from tessera.changes.names import POLLING_QUEUE_SUFFIX, helper_queues
from tessera.core.errors import InvalidState
from tessera.core.models import Nothing
from tessera.core.runtime import Runtime
from tessera.monitoring.triage.ui_queries import paused_until
from tessera.queue.handover.notes import instructions, notes_on_queue
from tessera.queue.state import queue_settings
from tessera.server.http.responses import Response
from tessera.server.pages.handlers import Handlers
from tessera.server.pages.monitoring.attention import LABELS, QUEUES, ROOT_CAUSES, totals_by_state
from tessera.server.pages.monitoring.charts import charts, overview_charts
from tessera.server.pages.monitoring.workers import high_failure_rate, slow_workers
from tessera.server.pages.page_request import PageRequest, check_query, done
from tessera.server.pages.rendering import path_of
from tessera.server.pages.statistics import (
    DAY,
    ROWS_MAX,
    Sorting,
    read_statistics,
    read_table,
    requested_period,
    stamp,
)
from tessera.server.pages.task_pages import team_board
from tessera.server.pages.task_pages.job_list import FIRST_JOBS, JOBS
from tessera.storage.port import Transaction

CAUSES_SHOWN_MAX: Final = 20
# The sortable columns that describe the present, and their fields in `QueueHealth`.
_PRESENT: Final = {
    "ready": "ready",
    "leased": "leased",
    "waiting": "waiting",
    "dead": "dead",
    "oldest": "oldest_ready_age_seconds",
}
PAUSED_UNTIL: Final = Guarded(paused_until, None)
_NOTES: Final = Guarded(notes_on_queue, None)


class Overview(Handlers):
    """Handlers for the pages that summarise the whole store."""

    async def show(self, request: PageRequest) -> Response:
        """Show the overview page: what needs attention, running tasks and recent statistics."""
        check_query(request.fields, "change")
        attention = await self._attention.summary(request, refresh=True)
        period = requested_period({}, self._actions.runtime.now_us())
        statistics = await read_statistics(self._actions, request, period)
        hours_today = (period.until - period.now // DAY * DAY) // period.bucket
        polling = {name + POLLING_QUEUE_SUFFIX for name in attention.teams}
        running = [
            (worker.worker, task)
            for worker in attention.busy_workers
            for task in worker.tasks
            if task.queue not in polling
        ]
        board = await team_board.summary(self._actions, request) if attention.teams else None
        hidden = helper_queues(attention.teams)
        sums = totals_by_state(
            {name: health for name, health in attention.health.queues.items() if name not in hidden}
        )
        asking_task_ids = [task.task_id for task in attention.questions.tasks]
        asking_task_ids += [question.task_id for question in attention.open_questions]
        return await self._attention.page(
            request,
            "overview.html",
            sums=sums,
            labels=await self._actions.read(request, LABELS, asking_task_ids),
            causes=await self._actions.read(request, ROOT_CAUSES, attention.failures),
            key_remedy=REMEDY,
            team=board,
            jobs=await self._actions.read(request, JOBS, FIRST_JOBS),
            statistics=statistics,
            charts=overview_charts(statistics, period),
            today=stamp(period.now)[:10],
            spent_today=sum(statistics.total.cost_usd[-hours_today:]),
            unpriced_today=sum(statistics.total.unpriced[-hours_today:]),
            causes_max=CAUSES_SHOWN_MAX,
            running=sorted(running, key=lambda held: held[1].claimed_at),
            latest=await self._changes.latest(request),
            bulk_change=await self._changes.find(request, request.fields.get("change")),
            now=attention.as_of,
        )


class QueuesPage(Handlers):
    """The handler for the table of queues."""

    async def show(self, request: PageRequest) -> Response:
        """Show the queues that the signed-in user can access, by default with the most dead tasks first."""
        check_query(request.fields, "change", "within", "sort")
        period = requested_period(request.fields, self._actions.runtime.now_us()).coarse()
        sorting = Sorting(request.fields, *_PRESENT)
        attention = await self._attention.summary(request, refresh=True)
        statistics = await read_table(
            self._actions, request, period, by="queue", order=sorting.order, limit=ROWS_MAX
        )
        health = attention.health.queues
        series = {item.name: item for item in statistics.series}
        pauses = await self._actions.read(request, PAUSED_UNTIL, None)

        names = sorted(health, key=lambda name: (-health[name].dead, name not in pauses, name))
        if sorting.column == "name":
            names = sorting.apply(names, str)
        elif sorting.column in _PRESENT:
            names = sorting.apply(names, lambda name: getattr(health[name], _PRESENT[sorting.column]))
        elif sorting.column:
            names = sorting.apply(names, lambda name: sorting.figure(series.get(name)))
        return await self._attention.page(
            request,
            "queues.html",
            queues={name: health[name] for name in names},
            pauses=pauses,
            series=series,
            found=statistics,
            period=period,
            sorting=sorting,
        )


class QueuePage(Handlers):
    """Handlers for a queue's page and its forms."""

    async def show(self, request: PageRequest) -> Response:
        """Show a queue's task counts, charts, failures, workers, settings, instructions and notes."""
        check_query(request.fields, "within")
        period = requested_period(request.fields, self._actions.runtime.now_us())
        params = models.convert(request.path_params, models.AskInstructions)
        stored: models.QueueInstructions = await self._actions.read(request, "instructions", params)
        notes: list[models.Note] = await self._actions.read(request, _NOTES, params)
        attention = await self._attention.summary(request, refresh=True)
        view = {"queue": params.queue}
        statistics = await read_statistics(self._actions, request, period, **view)
        workers = await read_table(
            self._actions, request, period.coarse(), by="worker", limit=ROWS_MAX, **view
        )
        failures: models.FailureGroups = await self._actions.read(
            request, "failures", models.AskFailures(queue=params.queue)
        )
        configs: list[models.QueueConfig] = await self._actions.read(request, QUEUES, Nothing())
        config = next(config for config in configs if config.name == params.queue)
        return await self._attention.page(
            request,
            "queue.html",
            name=params.queue,
            queue=attention.health.queues[params.queue],
            pauses=await self._actions.read(request, PAUSED_UNTIL, None),
            instructions=stored.instructions,
            notes=notes,
            period=period,
            charts=charts(statistics, period, view, self._palette),
            workers=workers,
            high_rate=high_failure_rate(workers.series),
            slow={item.worker: item for item in slow_workers(params.queue, workers.series)},
            failures=failures,
            causes=await self._actions.read(request, ROOT_CAUSES, failures.failures),
            config=config,
            other_settings=queue_settings.for_display(config),
            this=path_of("admin", "queues", params.queue),
        )

    async def note(self, request: PageRequest) -> Response:
        """Add a note for all of the queue's workers."""
        fields = {**request.path_params, "text": request.required_text("text"), "worker": request.user_name}
        await self._actions.write(request, "note", models.convert(fields, models.AddNote))
        return done(request, path_of("admin", "queues", request.path_params["queue"]), "Note added.")

    async def instruct(self, request: PageRequest) -> Response:
        """Add or edit the instructions for a queue, or for one kind of task in it."""
        is_edit = bool(request.form_value("edit"))
        page = path_of("admin", "queues", request.path_params["queue"])
        if is_edit and request.is_untouched("text"):
            return done(request, page, "Nothing was changed.")
        text = request.form_text("text") if is_edit else request.required_text("text")
        fields = {**request.path_params, "text": text}
        if kind := request.form_value("kind").strip():
            fields["kind"] = kind
        params = models.convert(fields, models.SetInstructions)
        await self._actions.save(request, "set_instructions", params, _new_instructions)
        return done(request, page, "Instructions saved." if text else "Instructions removed.")


def _new_instructions(
    tx: Transaction, runtime: Runtime, caller: Caller, new: models.SetInstructions
) -> models.SetInstructions:
    stored = instructions(tx, runtime, caller, models.AskInstructions(new.queue)).instructions
    if any((item.kind or None) == new.kind for item in stored):
        raise InvalidState(
            f"{new.kind or 'the whole queue'} already has instructions; use Edit to change them"
        )
    return new
