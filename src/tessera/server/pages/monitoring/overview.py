"""The admin overview."""

from __future__ import annotations

from collections import Counter
from typing import Final

from tessera.access.key_expiry import REMEDY
from tessera.changes.names import POLLING_QUEUE_SUFFIX, helper_queues
from tessera.monitoring.workflows.models import ListTeamJobs
from tessera.server.http.responses import Response
from tessera.server.pages.handlers import Handlers
from tessera.server.pages.monitoring.attention import LABELS, ROOT_CAUSES, totals_by_state
from tessera.server.pages.monitoring.charts import overview_charts
from tessera.server.pages.page_request import PageRequest, check_query
from tessera.server.pages.statistics import DAY, read_statistics, requested_period, stamp
from tessera.server.pages.task_pages import team_board

CAUSES_SHOWN_MAX: Final = 20


class Overview(Handlers):
    """Handlers for the pages that summarise the whole store."""

    async def show(self, request: PageRequest) -> Response:
        """Show the overview page: what needs attention, running tasks and recent statistics."""
        check_query(request.fields, "change")
        attention = await self._attention.summary(request, refresh=True)
        period = requested_period({}, self._actions.runtime.now_us())
        found = await read_statistics(self._actions, request, period)
        hours_today = (period.until - period.now // DAY * DAY) // period.bucket
        polling = {name + POLLING_QUEUE_SUFFIX for name in attention.teams}
        running = [
            (worker.worker, task)
            for worker in attention.busy_workers
            for task in worker.tasks
            if task.queue not in polling
        ]
        board = await team_board.summary(self._actions, request) if attention.teams else None
        # A team counts as the user's tasks, without their landings and rework tasks.
        counted = board.states if board and board.is_complete else Counter[str]()
        hidden = helper_queues(attention.teams) | set(attention.teams if counted else ())
        plain = totals_by_state(
            {name: each for name, each in attention.health.queues.items() if name not in hidden}
        )
        asking = [task.task_id for task in attention.questions.tasks]
        asking += [question.task_id for question in attention.open_questions]
        return await self._attention.page(
            request,
            "overview.html",
            sums={state: count + counted[state] for state, count in plain.items()},
            plain=plain,
            labels=await self._actions.read(request, LABELS, asking),
            causes=await self._actions.read(request, ROOT_CAUSES, attention.failures),
            key_remedy=REMEDY,
            team=board,
            jobs=(await self._actions.read(request, "team_jobs", ListTeamJobs(limit=1))).jobs,
            statistics=found,
            charts=overview_charts(found, period),
            today=stamp(period.now)[:10],
            spent_today=sum(found.total.cost_usd[-hours_today:]),
            unpriced_today=sum(found.total.unpriced[-hours_today:]),
            causes_max=CAUSES_SHOWN_MAX,
            running=sorted(running, key=lambda held: held[1].claimed_at),
            latest=await self._changes.latest(request),
            bulk_change=await self._changes.find(request, request.fields.get("change")),
            now=attention.as_of,
        )
