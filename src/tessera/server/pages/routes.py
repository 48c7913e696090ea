"""The web UI's routes, and the sign-in and CSRF checks that run before each page.

A signed-in browser's paths start with a secret prefix (see `sessions.py`). It is removed before routing, and
added to the links of each response.
"""

from __future__ import annotations

import gzip
import re
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from http import HTTPStatus
from typing import TYPE_CHECKING, Final

from msgspec import Struct

from tessera.access import grants
from tessera.changes.acceptance import ACCEPT, REFUSE
from tessera.core.errors import (
    InvalidRequest,
    MethodNotAllowed,
    NotFound,
    RateLimited,
    TesseraError,
    Unauthorized,
    Unavailable,
)
from tessera.core.runtime import Runtime
from tessera.core.settings import Settings
from tessera.server.authentication import KeyCache
from tessera.server.http.request import Pairs, Request
from tessera.server.http.request_bodies import BodyReader
from tessera.server.http.request_parsing import check_no_key_in_query, query_fields
from tessera.server.http.responses import NOSNIFF, Response, no_content
from tessera.server.http.routes import matched
from tessera.server.pages import forms
from tessera.server.pages.admin import Admin
from tessera.server.pages.api_docs import Docs
from tessera.server.pages.live import LiveUpdates
from tessera.server.pages.local_user import MailReader
from tessera.server.pages.monitoring.alerts import AlertPages
from tessera.server.pages.monitoring.attention import AttentionCache, StallReader
from tessera.server.pages.monitoring.board import Board
from tessera.server.pages.monitoring.chart_data import Palette
from tessera.server.pages.monitoring.charts import ChartsPage, CostsPage
from tessera.server.pages.monitoring.doubts import Doubts
from tessera.server.pages.monitoring.queues import Overview, QueuePage, QueuesPage
from tessera.server.pages.monitoring.workers import WorkersPage
from tessera.server.pages.page_request import HTML, PageActions, PageRequest, redirect, render
from tessera.server.pages.questions.inbox import Work
from tessera.server.pages.questions.mail import MailActions
from tessera.server.pages.questions.reviews import ReviewPage
from tessera.server.pages.rendering import static, static_names
from tessera.server.pages.sessions import Cookies, form_token, split_prefix
from tessera.server.pages.sign_in import SignIn
from tessera.server.pages.store_settings import LimitPages, RetentionPage, SchedulePages
from tessera.server.pages.stored_data import StorePages
from tessera.server.pages.task_pages.adding import AddTask
from tessera.server.pages.task_pages.bulk_changes import Changes
from tessera.server.pages.task_pages.job_list import JobList
from tessera.server.pages.task_pages.task_page import StepPages, TaskPage
from tessera.server.pages.task_pages.tasks import Tasks
from tessera.server.pages.task_pages.team_board import TeamPages
from tessera.server.pages.task_pages.transcripts import Transcripts
from tessera.server.pages.task_pages.workflow import WorkflowPage
from tessera.storage.port import AsyncEngine

if TYPE_CHECKING:
    from tessera.monitoring.alerts.notifier import Notifier

Handler = Callable[[PageRequest], Awaitable[Response]]
_AREAS: Final = ("/admin", "/board", "/docs", "/work")
_MEDIA_TYPES: Final = {
    "css": b"text/css; charset=utf-8",
    "js": b"text/javascript; charset=utf-8",
    "svg": b"image/svg+xml",
}
_IMMUTABLE: Final = (b"cache-control", b"public, max-age=31536000, immutable")  # URLs include a content hash
_LINK: Final = re.compile(rb'\s(?:href|src|action)="(?=/(?!/))')


class PageRoute(Struct, frozen=True):
    """A page's path and handlers. Unless `open` is set, the page requires a session."""

    template: str
    get: Handler | None = None
    post: Handler | None = None
    open: bool = False
    any_key: bool = False  # otherwise, a form under /admin needs an admin key

    @property
    def area(self) -> str:
        """The section of the web UI that the page belongs to, such as `/admin`.

        The root URL and static files count as part of `/board`.
        """
        if self.template == "/sign-in":
            return "/admin"
        return next((area for area in _AREAS if self.template.startswith(area)), "/board")

    @property
    def allow(self) -> str:
        """The page's methods, formatted for the `Allow` header."""
        methods = ["GET, HEAD"] if self.get else []
        return ", ".join([*methods, *(["POST"] if self.post else []), "OPTIONS"])


class Pages:
    """The router for the web UI."""

    def __init__(
        self,
        engine: AsyncEngine,
        keys: KeyCache,
        bodies: BodyReader,
        settings: Settings,
        runtime: Runtime,
        notifier: Notifier | None = None,
        *,
        public_status: bool = True,
        user_mail: MailReader | None = None,
        team_stalls: StallReader | None = None,
    ) -> None:
        actions = self._actions = PageActions(engine, keys, bodies, runtime, settings.store)
        self._public_status = public_status
        self._has_edge = bool(settings.edge_secret)
        self._sign_in = SignIn(actions, settings.store)
        # Behind a proxy, the connection does not reveal who is asking.
        self._attention = AttentionCache(actions, None if self._has_edge else user_mail, team_stalls)
        self.live = LiveUpdates(actions)
        board = Board(actions)
        docs = Docs(actions)
        shared = actions, self._attention, Changes(actions), Palette()
        work = Work(*shared)
        mail = MailActions(*shared)
        admin = Admin(*shared)
        overview = Overview(*shared)
        doubts = Doubts(*shared)
        tasks = Tasks(*shared)
        queue = QueuePage(*shared)
        limits = LimitPages(*shared)
        review = ReviewPage(*shared)
        schedules = SchedulePages(*shared)
        retention = RetentionPage(*shared)
        adding = AddTask(*shared)
        team = TeamPages(*shared)
        workflow = WorkflowPage(*shared)
        alerts = AlertPages(actions, self._attention, notifier)
        store = StorePages(*shared)
        routes = [
            PageRoute("/", get=self._home, open=True),
            PageRoute("/board", get=board.show if public_status else _to_overview, open=True),
            PageRoute("/board/live", get=self.live.wait if public_status else _not_found, open=True),
            PageRoute("/admin/live", get=self.live.wait),
            PageRoute("/docs", get=docs.operations, open=True),
            PageRoute("/docs/models", get=docs.models, open=True),
            PageRoute("/sign-in", get=self._sign_in.show_link, post=self._sign_in.sign_in, open=True),
            PageRoute("/work/sign-in", post=self._sign_in.sign_in, open=True),
            PageRoute("/work/sign-out", post=self._sign_in.sign_out),
            PageRoute("/admin/sign-in", post=self._sign_in.sign_in, open=True),
            PageRoute("/admin/sign-out", post=self._sign_in.sign_out, any_key=True),
            PageRoute("/work", get=work.tasks),
            PageRoute("/work/questions/{question_id}", get=work.question, post=work.answer),
            PageRoute("/work/reviews/{question_id}", get=review.show, post=review.submit),
            PageRoute("/work/tasks/{task_id}", get=work.task, post=work.resume),
            PageRoute("/work/mail/{filename}/reply", post=mail.reply),
            PageRoute("/work/mail/{filename}/read", post=mail.mark_read),
            PageRoute("/admin/jobs", get=JobList(*shared).show),
            PageRoute("/admin/tasks/{task_id}", get=TaskPage(*shared).show),
            PageRoute("/admin/tasks/{task_id}/workflow", get=workflow.show, post=workflow.retry),
            PageRoute("/admin/tasks/{task_id}/steps", get=StepPages(*shared).steps),
            PageRoute("/admin/tasks/{task_id}/steps/{number}", get=StepPages(*shared).step),
            PageRoute("/admin/tasks/{task_id}/transcript", get=Transcripts(*shared).show),
            PageRoute("/admin/tasks/{task_id}/cancel", post=admin.cancel),
            PageRoute("/admin/tasks/{task_id}/requeue", post=admin.requeue),
            PageRoute("/admin/tasks/{task_id}/rerun", post=admin.rerun),
            PageRoute("/admin/tasks/{task_id}/note", post=admin.note),
            PageRoute("/admin/queues/{queue}/pause", post=partial(admin.set_paused, paused=True)),
            PageRoute("/admin/queues/{queue}/resume", post=partial(admin.set_paused, paused=False)),
            PageRoute("/admin/team", get=team.board),
            PageRoute("/admin/team/tasks", post=adding.add),
            PageRoute("/admin/team/tasks/{task_id}", get=team.card),
            PageRoute("/admin/team/tasks/{task_id}/retry", post=team.retry),
            PageRoute("/admin/team/tasks/{task_id}/cancel", post=team.cancel),
            PageRoute("/admin/team/tasks/{task_id}/accept", post=partial(team.decide, ACCEPT)),
            PageRoute("/admin/team/tasks/{task_id}/refuse", post=partial(team.decide, REFUSE)),
            PageRoute("/admin/team/tasks/{task_id}/tell", post=team.tell),
            PageRoute("/admin/team/tasks/{task_id}/redo", post=team.redo),
            PageRoute("/admin/alerts", get=alerts.show),
            PageRoute("/admin/alerts/test", post=alerts.test),
            PageRoute("/admin/alerts/{alert_id}/dismiss", post=alerts.dismiss),
            PageRoute("/admin/keys", get=admin.keys),
            PageRoute("/admin/keys/{key_id}/revoke", post=admin.revoke),
            PageRoute("/admin/schedules", get=schedules.show, post=schedules.define),
            PageRoute("/admin/schedules/{name}/pause", post=partial(schedules.set_paused, paused=True)),
            PageRoute("/admin/schedules/{name}/resume", post=partial(schedules.set_paused, paused=False)),
            PageRoute("/admin/schedules/{name}/run", post=schedules.run),
            PageRoute("/admin/schedules/{name}/remove", post=schedules.remove),
            PageRoute("/admin/retention", get=retention.show),
            PageRoute("/admin/retention/set", post=retention.set),
            PageRoute("/admin/retention/drop", post=retention.drop),
            PageRoute("/admin/queues/{queue}", get=queue.show),
            PageRoute("/admin/queues/{queue}/note", post=queue.note),
            PageRoute("/admin/queues/{queue}/instructions", post=queue.instruct),
            PageRoute("/admin/queues/{queue}/limits", get=limits.show, post=limits.define),
            PageRoute("/admin/queues/{queue}/limits/remove", post=limits.define),
            PageRoute("/admin/queues/{queue}/limits/unshare", post=limits.unshare),
            PageRoute("/admin/queues/{queue}/limits/pause", post=limits.pause),
            PageRoute("/admin/doubts", get=doubts.show),
            PageRoute("/admin/doubts/dismiss", post=doubts.dismiss),
            PageRoute("/admin", get=overview.show),
            PageRoute("/admin/tasks", get=tasks.show),
            PageRoute("/admin/add-task", get=adding.show, post=adding.add, any_key=True),
            PageRoute("/admin/changes", post=tasks.change),
            PageRoute("/admin/changes/{change_id}/undo", post=tasks.undo),
            PageRoute("/admin/charts", get=ChartsPage(*shared).show),
            PageRoute("/admin/workers", get=WorkersPage(*shared).show),
            PageRoute("/admin/queues", get=QueuesPage(*shared).show),
            PageRoute("/admin/costs", get=CostsPage(*shared).show),
            PageRoute("/admin/store", get=store.stores),
            PageRoute("/admin/store/records/{store}", get=store.records),
            PageRoute("/admin/store/records/{store}/{key}", get=store.record),
            PageRoute("/admin/store/records/{store}/{key}/download", get=store.download_record),
            PageRoute("/admin/store/buckets", get=store.buckets),
            PageRoute("/admin/store/buckets/{bucket}", get=store.files),
            PageRoute("/admin/store/buckets/{bucket}/{key}", get=store.file),
            PageRoute("/admin/store/buckets/{bucket}/{key}/download", get=store.download_file),
            PageRoute("/admin/store/blobs/{sha256}/download", get=store.download_blob),
            PageRoute("/admin/store/feeds", get=store.feeds),
            PageRoute("/admin/store/feeds/{feed}", get=store.feed),
            PageRoute("/admin/store/search", get=store.search),
            *map(_static, static_names()),
        ]
        self._fixed = {route.template: route for route in routes if "{" not in route.template}
        self._templated = [(route.template.split("/"), route) for route in routes if "{" in route.template]
        self._fallbacks = {area: PageRoute(area + "/{nothing}", get=_not_found, open=True) for area in _AREAS}
        self.sample = board.sample

    def find(self, raw_path: str) -> tuple[PageRoute, dict[str, str]] | None:
        """Return the route and path parameters for a percent-encoded path, or None.

        An unknown path under a UI area, such as `/admin`, matches a route that shows a 404 page.
        """
        _, raw_path = split_prefix(raw_path)
        route = self._fixed.get(raw_path)
        if route is not None:
            return route, {}
        parts = raw_path.split("/")
        for names, route in self._templated:
            if len(names) == len(parts) and (path_params := matched(names, parts)) is not None:
                return route, path_params
        fallback = self._fallbacks.get("/" + parts[1]) if len(parts) > 2 else None
        return None if fallback is None else (fallback, {})

    async def handle(
        self, http: Request, route: PageRoute, path_params: dict[str, str], address: str
    ) -> Response:
        """Handle a page request, rendering any error as a page."""
        request = PageRequest(http, route.area, path_params, address, Cookies(http, has_edge=self._has_edge))
        request.has_public_board = self._public_status
        response = await self._respond(request, route)
        if response.status == HTTPStatus.SEE_OTHER and forms.SCRIPTED in request.form_origin:
            response = no_content(response.headers)
        return _with_base_path(http, response, request.prefix)

    async def _respond(self, request: PageRequest, route: PageRoute) -> Response:
        try:
            check_no_key_in_query(request.http.query)
            request.fields = query_fields(request.http.query)
            return await self._dispatch(request, route)
        except TesseraError as error:
            if isinstance(error, Unauthorized) and request.session is not None:
                return await self._sign_in.session_expired(request)
            return await self._form_with_error(request, error) or _error_page(request, error)

    async def _form_with_error(self, request: PageRequest, error: TesseraError) -> Response | None:
        """Show the page of the submitted form again, with the error. Return None if there is no such page."""
        is_post = request.http.method == "POST"
        is_filter = not is_post and request.fields and isinstance(error, InvalidRequest | NotFound)
        if request.session is None or not (request.form_origin or is_filter):
            return None
        path, _, query = request.page_address().partition("?")
        advice = error.extra.get("next")
        request.refuse(f"{error.detail.removesuffix('.')}. {advice}" if advice else error.detail)
        route, path_params = self.find(path) or (None, {})
        if route is None or route.get is None or route.open or isinstance(error, RateLimited | Unavailable):
            return None
        request.path_params = path_params
        request.area = route.area
        request.version = ""  # the address is not the page's own, so it cannot be refreshed
        self._attention.invalidate(request)  # the error may come from a change that the user has not seen
        with suppress(TesseraError):
            request.fields = query_fields(query.encode()) if is_post else {}
            page = await route.get(request)
            if (
                page.status == HTTPStatus.OK
                and HTML in page.headers
                and (is_post or forms.shows_refusal(page.body))
            ):
                return Response(error.status, page.headers, page.body, error.code)
        return None

    async def _home(self, request: PageRequest) -> Response:
        """Redirect the root URL to the user's start page.

        That is the coding agents' board (`/admin/team`) if there is a team, and otherwise the overview. A
        signed-out visitor gets the public status board.
        """
        await self._actions.load_session(request)
        if request.session is None:
            return self._sign_in.show_form(request) if request.lacks_prefix else redirect("/board")
        return redirect("/admin/team" if (await self._attention.summary(request)).teams else "/admin")

    async def _dispatch(self, request: PageRequest, route: PageRoute) -> Response:
        method = request.http.method
        if method == "OPTIONS":
            return no_content([(b"allow", route.allow.encode())])
        if method == "POST" and route.post is not None:
            return await self._post(request, route, route.post)
        if method not in ("GET", "HEAD") or route.get is None:
            raise MethodNotAllowed(allow=route.allow)
        if route.open:
            request.version = self.live.version(None)
            return await route.get(request)
        await self._actions.load_session(request)
        if request.session is None:
            return self._sign_in.show_form(request)
        request.version = self.live.version(request.caller)
        try:
            return await route.get(request)
        except NotFound as error:
            raise await self._attention.suggest_queue(request, error) from None

    async def _post(self, request: PageRequest, route: PageRoute, handler: Handler) -> Response:
        """Handle a form submission after checking its origin, session and CSRF token."""
        try:
            await self._actions.load_session(request)
        except Unavailable:
            if handler != self._sign_in.sign_out:
                raise
            return await self._sign_in.sign_out_without_store(request)
        await self._actions.read_form(request)
        if route.open:
            return await handler(request)
        if request.session is None:
            reason = "You are signed out, so nothing was changed. Sign in and try again."
            return self._sign_in.refuse(request, reason)
        self._actions.check_form(request, form_token(request.session.secret, request.prefix))
        if route.area == "/admin" and not route.any_key:
            grants.require_admin(request.caller)
        return await handler(request)


async def _to_overview(request: PageRequest) -> Response:
    return redirect("/admin")


async def _not_found(request: PageRequest) -> Response:
    raise NotFound("this page does not exist")


def _error_page(request: PageRequest, error: TesseraError) -> Response:
    """Render an error as a page."""
    headers: Pairs = []
    problem = error.problem()
    if isinstance(error, RateLimited | Unavailable):
        headers.append((b"retry-after", str(problem.get("retry_after_seconds", 1)).encode()))
    if isinstance(error, MethodNotAllowed):
        headers.append((b"allow", str(problem["allow"]).encode()))
    response = render(request, "problem.html", error.status, headers, problem=problem)
    response.code = error.code
    return response


def _static(name: str) -> PageRoute:
    media_type = _MEDIA_TYPES.get(name.rpartition(".")[2], b"text/plain; charset=utf-8")

    async def serve(request: PageRequest) -> Response:
        return Response(HTTPStatus.OK, [(b"content-type", media_type), _IMMUTABLE, NOSNIFF], static(name))

    return PageRoute(f"/pages/{name}", get=serve, open=True)


def _with_base_path(request: Request, response: Response, session_prefix: str) -> Response:
    """Return `response` with the request's base path and `session_prefix` in its links and its redirect.

    The base path is the service's mount point, or what a reverse proxy has stripped. Pages are rendered with
    paths from the root, which get the prefix here. Templates escape quotes in all data, so only real
    attributes match.
    """
    prefix = (request.base_path + session_prefix).encode()
    by_name = dict(response.headers)
    body = response.body
    if not prefix or b"content-disposition" in by_name:  # a download has no links, and may be streamed
        return response
    if by_name.get(b"content-type", b"").startswith(b"text/html"):
        is_gzipped = b"content-encoding" in by_name
        body = _LINK.sub(lambda link: link[0] + prefix, gzip.decompress(body) if is_gzipped else body)
        body = gzip.compress(body, compresslevel=1) if is_gzipped else body
    headers = [(name, prefix + value if name == b"location" else value) for name, value in response.headers]
    return Response(response.status, headers, body, response.code)
