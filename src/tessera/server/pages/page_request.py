"""A request to the web UI, and how a page reads its form, runs operations and responds.

`PageRequest` holds the parsed request. `PageActions` runs the store's operations with the permissions of the
signed-in user. A browser's session needs both a cookie and a secret *prefix* in the URL path (see
`sessions.py`). `forms.py` describes how a form reports its result or its error.
"""

from __future__ import annotations

import asyncio
import gzip
import hashlib
import re
from collections.abc import Callable, Mapping
from functools import wraps
from http import HTTPStatus
from types import SimpleNamespace
from typing import Any, Final, TypeVar, cast
from urllib.parse import parse_qsl, quote, urlencode

from tessera import models
from tessera.access.api_keys import digest
from tessera.access.grants import Caller, sees_workspace
from tessera.access.guard import Guarded
from tessera.access.rows import KeyRow
from tessera.api.operations import OPERATIONS
from tessera.api.tessera import Door, Tessera
from tessera.changes.git_history.reader import Reader, reader_near
from tessera.core.errors import Forbidden, InvalidRequest, NotFound, UnsupportedMedia
from tessera.core.limits import BODY_SECONDS_MAX, WORKER_CHARS_MAX
from tessera.core.locations import repository_store
from tessera.core.runtime import Runtime
from tessera.server.authentication import KeyCache
from tessera.server.http.request import Pairs, Request
from tessera.server.http.request_bodies import BodyReader
from tessera.server.http.responses import NO_STORE, NOSNIFF, Response
from tessera.server.pages import forms
from tessera.server.pages.rendering import page
from tessera.server.pages.sessions import Cookies, Session, Sessions, form_token, split_prefix, tokens_equal
from tessera.storage.operations_async import run_steps_async
from tessera.storage.port import AsyncEngine, Transaction

ANONYMOUS_BODY_SECONDS_MAX: Final = 10  # for the body of a visitor who is not signed in
HTML: Final = (b"content-type", b"text/html; charset=utf-8")
_POLICY: Final = (
    "default-src 'none'; style-src 'self'; img-src 'self'; {more}form-action 'self'; base-uri 'none'; "
    "frame-ancestors 'none'"
)
SECURITY_HEADERS: Final[Pairs] = [
    NOSNIFF,
    (b"referrer-policy", b"no-referrer"),
    (b"x-dns-prefetch-control", b"off"),  # agents write links
    (b"x-frame-options", b"DENY"),
    (b"cross-origin-opener-policy", b"same-origin"),
    (b"cross-origin-resource-policy", b"same-origin"),
]
POLICY: Final = (b"content-security-policy", _POLICY.format(more="").encode())
POLICY_LIVE: Final = (  # for pages that refresh themselves
    b"content-security-policy",
    _POLICY.format(more="script-src 'self'; connect-src 'self'; ").encode(),
)
FORM: Final = b"application/x-www-form-urlencoded"
FORM_FIELDS_MAX: Final = 2_000
RESULT_CHARS_MAX: Final = 200
_VIEW_FIELDS: Final = ("after", "within", "sort")
_KEY = re.compile(r"tessera_[A-Za-z0-9_-]{16,}")
T = TypeVar("T")


class PageRequest:
    """A request to the web UI, with its query, form and session."""

    __slots__ = (
        "address",
        "area",
        "cookies",
        "fields",
        "form",
        "form_origin",
        "has_public_board",
        "http",
        "lacks_prefix",
        "path",
        "path_params",
        "prefix",
        "refusal",
        "result",
        "secret",
        "session",
        "version",
    )

    def __init__(
        self, http: Request, area: str, path_params: dict[str, str], address: str, cookies: Cookies
    ) -> None:
        self.http = http
        self.cookies = cookies
        self.area = area  # the section of the web UI, such as `/admin`
        self.prefix, self.path = split_prefix(http.path)
        self.lacks_prefix = False  # the cookie is valid, but the path does not have the session's prefix
        self.has_public_board = False
        self.path_params = path_params
        self.address = address
        self.fields: dict[str, str] = {}  # the query parameters
        self.form: dict[str, list[str]] = {}
        self.form_origin: dict[str, list[str]] = {}  # the fields that `forms.py` has added to the form
        self.refusal: forms.Refusal | None = None  # why a form was not accepted, for the page to show
        self.result = ""  # what the form that led to this page has done
        self.secret: str | None = None  # the value of the session's cookie
        self.session: Session | None = None
        self.version = ""  # the live update version, taken before the page reads the store

    def form_value(self, name: str) -> str:
        """Return a form field's value, or an empty string if it is missing or repeated."""
        values = self.form.get(name, [])
        return values[0] if len(values) == 1 else ""

    def form_text(self, name: str) -> str:
        """Return the text of a multi-line field, stripped and with plain line breaks."""
        return self.form_value(name).replace("\r\n", "\n").strip()

    def required_text(self, name: str) -> str:
        """Return the text of a field, as `form_text` does. Raise `InvalidRequest` if it is blank."""
        if text := self.form_text(name):
            return text
        raise InvalidRequest(f"{name}: must not be blank")

    def cancel_reason(self) -> str:
        """Return the form's optional reason for cancelling, or a default."""
        return self.form_text("reason") or "Cancelled in the web UI"

    def is_untouched(self, name: str) -> bool:
        """Return True if a text field has the value with which its form was shown."""
        return forms.fingerprint(name, self.form_value(name)) in self.form_origin.get(forms.SHOWN, [""])[0]

    def page_address(self) -> str:
        """Return the path and query of the requested page, or of the page that has the submitted form."""
        if self.http.method == "POST":
            return self.form_origin.get(forms.PAGE, [""])[0]
        return f"{self.path}?{urlencode(self.fields, quote_via=quote)}".removesuffix("?")

    def refuse(self, message: str) -> None:
        """Make the page that is rendered next show an error in the submitted form, with what was typed."""
        query = {name: [value] for name, value in self.fields.items() if name not in forms.OWN_FIELDS}
        self.refusal = forms.Refusal(message, self.form | self.form_origin or query)

    def task_id(self) -> str:
        """Return the task id in the URL path. Raise `NotFound` if it is longer than any valid task id."""
        task_id = self.path_params["task_id"]
        if len(task_id) > 128:
            raise NotFound("this task does not exist")
        return task_id

    @property
    def caller(self) -> Caller:
        """The signed-in caller."""
        assert self.session is not None
        return self.session.caller

    @property
    def user_name(self) -> str:
        """The name under which the user writes notes and messages."""
        name = (self.session.key_name if self.session else None) or "a user of the web UI"
        return name[:WORKER_CHARS_MAX]


class PageActions:
    """Gives page handlers access to the store's operations, and to forms and sessions."""

    def __init__(
        self, engine: AsyncEngine, keys: KeyCache, bodies: BodyReader, runtime: Runtime, store: str
    ) -> None:
        self._git = reader_near(store)  # of the repository in which work lands, if the service can reach it
        self.repository = repository_store.using(store)  # whose team takes the changes of the team's queue
        self.engine = engine
        self.keys = keys
        self.runtime = runtime
        self.sessions = Sessions(engine, runtime)
        self.bodies = bodies
        self.key_name_query = Guarded(_key_name, None)  # checks that the key is valid, and returns its name
        self._operations = {name: OPERATIONS[name].run() for name in OPERATIONS}

    def git_for(self, request: PageRequest) -> Reader | None:
        """Return the service's repository, unless the caller is limited to some of the store's tasks.

        Any worker can name any commit in an output or a checkpoint, so access to a task proves nothing.
        """
        caller = request.caller
        sees_all = caller.queues is None and caller.kinds is None and sees_workspace(caller, None)
        return self._git if sees_all else None

    async def read(self, request: PageRequest, operation: str | Guarded, params: Any) -> Any:
        """Run a read-only operation as the signed-in caller."""
        if isinstance(operation, str) and (row := OPERATIONS[operation]).is_multi_transaction:
            return await run_steps_async(row.start(request.caller, params), self.engine, request.caller)
        run = self._operations[operation] if isinstance(operation, str) else operation
        return await self.engine.read(run, request.caller, params)

    async def write(self, request: PageRequest, verb: str, params: Any) -> Any:
        """Run a write operation as the signed-in caller."""
        return await self.engine.submit(self._operations[verb], request.caller, params)

    async def save(self, request: PageRequest, verb: str, params: T, as_new: Callable[..., T]) -> Any:
        """Run an operation that creates or replaces something. Only a form with the field `edit` replaces.

        For any other form, `as_new` returns parameters that replace nothing, as in `write_prepared`.
        """
        if request.form_value("edit"):
            return await self.write(request, verb, params)
        return await self.write_prepared(request, verb, params, as_new)

    async def write_prepared(
        self, request: PageRequest, verb: str, params: T, prepare: Callable[..., T]
    ) -> Any:
        """Run a write operation with the parameters that `prepare` returns, unless that raises an error.

        `prepare` is called like the operation, in the same transaction.
        """
        row = OPERATIONS[verb]

        @wraps(row.function)  # engines choose their locks by the operation's name
        def prepared(tx: Transaction, runtime: Runtime, caller: Caller, wanted: T) -> Any:
            return row.function(tx, runtime, caller, prepare(tx, runtime, caller, wanted))

        return await self.engine.submit(Guarded(prepared, authorize=row.authorize), request.caller, params)

    async def load_session(self, request: PageRequest) -> None:
        """Load the session named by the request's cookie and path prefix, if any."""
        sessions = await self.sessions.find(request.cookies.from_any_node("session"))
        request.session = next((session for session in sessions if session.has_prefix(request.prefix)), None)
        request.lacks_prefix = bool(sessions) and request.session is None
        if request.session is not None:
            request.secret = request.session.secret
            request.http.caller = request.session.caller
            request.result = request.cookies.verified("result", request.secret, request.prefix + request.path)

    async def read_form(self, request: PageRequest) -> None:
        """Read a POST's form. Raise `Forbidden` if the browser marks the request as cross-site."""
        headers = request.http.headers
        if headers.single(b"sec-fetch-site") not in (None, b"same-origin", b"none"):
            raise Forbidden("forms submitted from another site are not accepted")
        seconds_max = ANONYMOUS_BODY_SECONDS_MAX if request.session is None else BODY_SECONDS_MAX
        body = await self.bodies.read(headers, request.http.exchange, seconds_max)
        kind, _, _ = (headers.get(b"content-type") or b"").partition(b";")
        if kind.strip().lower() != FORM:
            raise UnsupportedMedia("the body must be a URL-encoded form")
        try:
            pairs = parse_qsl(
                body.decode("ascii"), keep_blank_values=True, errors="strict", max_num_fields=FORM_FIELDS_MAX
            )
        except ValueError as error:
            raise InvalidRequest("the form data is malformed") from error
        for name, value in pairs:
            fields = request.form_origin if name in forms.OWN_FIELDS else request.form
            fields.setdefault(name, []).append(value)

    def check_form(self, request: PageRequest, *tokens: str) -> None:
        """Reject a form that has none of the CSRF `tokens`, or that would leak the user's API key.

        A key that was pasted into a field by mistake would otherwise be stored where others can read it.
        """
        if not any(tokens_equal(request.form_value("form"), token) for token in tokens):
            raise Forbidden("the form has expired or came from another page; reload and try again")
        if request.session is None:
            return
        for values in request.form.values():
            if any(
                digest(key) == request.session.key_sha256 for text in values for key in _KEY.findall(text)
            ):
                raise InvalidRequest("the form contains your API key; remove it and try again")


async def with_store(actions: PageActions, request: PageRequest, action: Callable[[Tessera, str], T]) -> T:
    """Run code that is written for the Python API, with the signed-in user's permissions.

    `action` is called in a thread, with a store and the user's name. Its operations run on the event loop.
    """
    loop = asyncio.get_running_loop()

    def call(verb: str, ask: bytes, body: object = b"") -> Any:
        row = OPERATIONS[verb]
        run = actions.read if row.reads else actions.write
        return asyncio.run_coroutine_threadsafe(
            run(request, verb, models.decode(ask, row.request)), loop
        ).result()

    # `Door` is the transport of a `Tessera`. This one has only `call`.
    return await asyncio.to_thread(action, Tessera(cast(Door, SimpleNamespace(call=call))), request.user_name)


def _key_name(tx: Transaction, runtime: Runtime, caller: Caller, params: None) -> str | None:
    """Return the name of the caller's API key, if it has one."""
    key: KeyRow | None = None if caller.key_id is None else tx.one("key_named", key_id=caller.key_id)
    return None if key is None else key.name


def render(
    request: PageRequest,
    template: str,
    status: int = HTTPStatus.OK,
    extra_headers: Pairs | None = None,
    *,
    scripts: bool = False,
    **context: Any,
) -> Response:
    """Render a page as a response, with security headers and an ETag.

    The page may load scripts only if the user is signed in, or if `scripts` is set.
    """
    session = request.session
    body = page(
        template,
        area=request.area,
        live_version=request.version if status == HTTPStatus.OK and request.http.method != "POST" else "",
        admin=session is not None and session.caller.admin,
        viewer=session is not None and session.caller.is_viewer,
        sees_store=session is not None and "store" in session.caller.scopes,
        has_public_board=request.has_public_board,
        # The board names every queue, so a key for some queues is not led to it.
        links_to_board=request.has_public_board and (session is None or session.caller.queues is None),
        key_id=None if session is None else session.caller.key_id,
        key_name=None if session is None else session.key_name,
        form_token="" if session is None else form_token(session.secret, request.prefix),
        session_prefix="" if session is None else request.prefix,
        **context,
    )
    address = "" if session is None else request.page_address()
    finished = forms.finish(body.decode(), address, request.result, request.refusal)
    body = forms.without_keys(finished, request.form).encode(errors="replace")
    policy = POLICY if session is None and not scripts else POLICY_LIVE
    tag = b'"%s"' % hashlib.sha256(body).hexdigest()[:32].encode()
    headers = [HTML, NO_STORE, policy, *SECURITY_HEADERS, (b"etag", tag), *(extra_headers or [])]
    if request.result:
        headers.append(request.cookies.header("result", "", seconds=0))
    if status == HTTPStatus.OK and request.http.headers.single(b"if-none-match") == tag:
        return Response(HTTPStatus.NOT_MODIFIED, headers, b"")
    return Response(status, headers, body)


class PublicPage:
    """A page that is the same for every visitor, rendered once in plain and gzipped form."""

    def __init__(self, template: str, **context: Any) -> None:
        self._plain = page(template, **context)
        self._gzipped = gzip.compress(self._plain, compresslevel=6, mtime=0)

    def response(self, request: PageRequest, policy: tuple[bytes, bytes]) -> Response:
        """Return the page with a content security policy header.

        The body is gzipped if the browser accepts gzip.
        """
        headers = [HTML, NO_STORE, policy, *SECURITY_HEADERS, (b"vary", b"accept-encoding")]
        accepted = request.http.headers.single(b"accept-encoding") or b""
        parts = [part.strip().split(b";") for part in accepted.lower().split(b",")]
        if any(part[0].strip() == b"gzip" and b"q=0" not in b"".join(part[1:]).split() for part in parts):
            return Response(HTTPStatus.OK, [*headers, (b"content-encoding", b"gzip")], self._gzipped)
        return Response(HTTPStatus.OK, headers, self._plain)


def redirect(path: str, extra_headers: Pairs | None = None) -> Response:
    """Return a 303 redirect to another page."""
    headers = [(b"location", path.encode()), NO_STORE, POLICY, *SECURITY_HEADERS]
    return Response(HTTPStatus.SEE_OTHER, [*headers, *(extra_headers or [])])


def done(request: PageRequest, path: str, result: str) -> Response:
    """Redirect to a page that shows `result` once, to tell the user what their form has done.

    If that is the form's own page, it keeps its view, such as the period of its charts.
    """
    assert request.secret is not None
    origin, _, query = request.page_address().partition("?")
    if origin == path and (view := [pair for pair in parse_qsl(query) if pair[0] in _VIEW_FIELDS]):
        path += f"?{urlencode(view)}"
    scope = request.prefix + path.partition("?")[0].partition("#")[0]
    cookie = request.cookies.signed("result", result[:RESULT_CHARS_MAX], request.secret, scope)
    return redirect(path, [cookie])


def check_query(fields: Mapping[str, str], *known: str) -> None:
    """Raise `InvalidRequest` if the query has parameters that the page does not accept."""
    if not fields.keys() <= set(known):
        raise InvalidRequest(f"unknown query parameter; this page accepts {', '.join(known) or 'none'}")


def query_number(fields: Mapping[str, str], name: str) -> int | None:
    """Return a parameter as a whole number, or None if it is missing. Raise `InvalidRequest` if invalid."""
    text = fields.get(name)
    if text is not None and not (text.isascii() and text.isdigit() and len(text) <= 16):
        raise InvalidRequest(f"{name}: must be a whole number")
    return None if text is None else int(text)
