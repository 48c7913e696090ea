"""The list of all jobs at `/admin/jobs`, and its beginning, which the overview and the team board show.

A *job* is everything that an agent has delegated in one conversation or for one task.
"""

from __future__ import annotations

from typing import Final

from tessera.access.guard import Guarded
from tessera.core.errors import InvalidRequest
from tessera.monitoring.workflows.job_list import AskJobs, Jobs, list_jobs
from tessera.server.http.responses import Response
from tessera.server.pages.handlers import Handlers
from tessera.server.pages.page_request import PageRequest, check_query, query_number

PAGE_JOBS_MAX: Final = 20
JOBS: Final = Guarded(list_jobs, None)
FIRST_JOBS: Final = AskJobs(waiting=PAGE_JOBS_MAX, latest=5)


class JobList(Handlers):
    """The handler for `/admin/jobs`."""

    async def show(self, request: PageRequest) -> Response:
        """Show the jobs that need the user, and then the others, newest first.

        `skip` continues the first of these lists, and `before` the second.
        """
        check_query(request.fields, "skip", "before")
        skip = query_number(request.fields, "skip")
        before = query_number(request.fields, "before")
        if skip and before:
            raise InvalidRequest("skip and before belong to different lists: use only one of them")
        params = AskJobs(
            waiting=0 if before else PAGE_JOBS_MAX,
            latest=0 if skip else PAGE_JOBS_MAX,
            skip=skip or 0,
            before=before,
        )
        jobs: Jobs = await self._actions.read(request, JOBS, params)
        return await self._attention.page(request, "jobs.html", jobs=jobs, is_first=not (skip or before))
