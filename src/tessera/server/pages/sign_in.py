"""Signing in to the web UI with an API key or a link, and signing out.

A sign-in link comes from `tessera serve` or `tessera sign-in`, and works once. Before signing in, a visitor
gets a *guest* cookie, from which the form's CSRF token is derived.
"""

from __future__ import annotations

import os
from contextlib import suppress
from functools import partial
from http import HTTPStatus

from tessera.access import sign_in
from tessera.access.grants import Caller
from tessera.core.errors import InvalidRequest, TesseraError, Unauthorized
from tessera.core.limits import SESSION_SECONDS
from tessera.core.locations.store_paths import DEFAULT_STORE
from tessera.core.locations.store_urls import default_store_path
from tessera.server.http.request import Pairs
from tessera.server.http.responses import Response
from tessera.server.pages import local_user
from tessera.server.pages.page_request import PageActions, PageRequest, redirect, render
from tessera.server.pages.sessions import form_token

_BEARER = (b"www-authenticate", b"Bearer")
_GUEST = "sign-in"
_NO_COOKIE = (
    "Your browser did not send the sign-in cookie. Enable cookies and try again. "
    "Behind a proxy with an edge secret, signing in also requires HTTPS."
)


def _is_default(store: str) -> bool:
    """Return True if commands in the current directory find `store` without `--store`."""
    try:
        return os.path.realpath(store) == os.path.realpath(default_store_path(DEFAULT_STORE))
    except InvalidRequest:  # the repository's record of its store is damaged
        return False


class SignIn:
    """Handlers for signing in to `/admin` and `/work`."""

    def __init__(self, actions: PageActions, store: str) -> None:
        self._actions = actions
        # The form is public, so it says only whether the command needs `--store`, and never its value.
        self._needs_store = not _is_default(store)

    def show_form(
        self, request: PageRequest, form_error: str | None = None, status: int = HTTPStatus.UNAUTHORIZED
    ) -> Response:
        """Show the sign-in form, optionally with an error message."""
        secret = request.cookies.get(_GUEST) or self._actions.runtime.token()
        headers: Pairs = [request.cookies.header(_GUEST, secret, SESSION_SECONDS)]
        if status == HTTPStatus.UNAUTHORIZED:
            headers.append(_BEARER)
        request.session = None
        request.prefix = ""
        next_path = request.page_address() or request.form_value("next")
        from_link = status == HTTPStatus.OK  # only `show_link` passes this status
        if from_link:
            next_path = request.fields.get("next", "/")
        may_resume = request.lacks_prefix and request.http.method == "GET" and not from_link
        return render(
            request,
            "sign_in.html",
            status,
            headers,
            scripts=from_link or may_resume,
            resumed_path=request.path if may_resume else "",
            from_link=from_link,
            form_error=form_error,
            guest_token=form_token(secret),
            needs_store=self._needs_store,
            wanted=next_path if sign_in.is_page(next_path) else "",
        )

    async def show_link(self, request: PageRequest) -> Response:
        """Show the page that a sign-in link opens. Loading it does not use up the link."""
        await self._actions.load_session(request)
        return self.show_form(request, status=HTTPStatus.OK)

    async def session_expired(self, request: PageRequest) -> Response:
        """End a session whose API key is no longer valid, and show the sign-in form.

        A script's request is refused but leaves the session, so that the user's next page gives the reason.
        """
        if request.http.headers.get(b"sec-fetch-dest") != b"empty":
            with suppress(TesseraError):  # the session is useless without its key
                await self._actions.sessions.end(request.secret)
        if request.http.method == "POST":
            return self.refuse(request, "Your API key has expired or been revoked, so nothing was changed.")
        return self.show_form(request, "Your API key has expired or been revoked. Sign in with another one.")

    def refuse(self, request: PageRequest, reason: str) -> Response:
        """Show the sign-in form in response to a form without a valid session, with what was typed."""
        request.refuse(reason)
        return self.show_form(request, reason)

    async def sign_in(self, request: PageRequest) -> Response:
        """Handle the sign-in form and start a session, replacing the browser's current session.

        The form's `key` field holds either an API key or a sign-in link.
        """
        guests = request.cookies.from_any_node(_GUEST)
        request.session = None
        if not guests:
            return self.show_form(request, _NO_COOKIE, HTTPStatus.FORBIDDEN)
        self._actions.check_form(request, *map(form_token, guests))
        secret = request.form_value("key").strip()
        try:
            caller = await self._authenticate(request, secret)
        except Unauthorized as error:
            return self.show_form(request, error.detail)
        await self._actions.sessions.end(request.secret, request.cookies.get("session"))
        is_browser = request.http.headers.get(b"origin") is not None  # browsers send it with every POST
        prefix = self._actions.sessions.new_prefix() if is_browser else ""
        session = await self._actions.sessions.start(caller, prefix)
        request.prefix = prefix
        request.http.caller = caller
        next_path = request.form_value("next")
        return redirect(
            next_path if sign_in.is_page(next_path) else request.area,
            [
                request.cookies.header("session", session, SESSION_SECONDS),
                request.cookies.header(_GUEST, "", seconds=0),
            ],
        )

    async def _authenticate(self, request: PageRequest, secret: str) -> Caller:
        """Authenticate `secret`, which is an API key or a sign-in link."""
        engine = self._actions.engine
        token = secret.rpartition("#")[2]
        if not token.startswith(sign_in.LINK_PREFIX):
            caller = await self._actions.keys.caller(secret, request.address)
            await engine.read(self._actions.key_name_query, caller, None)  # the cache may be out of date
            return caller
        ends = request.http.exchange.endpoints
        uids = await engine.compute(partial(local_user.peer_uids, ends.client_port, ends.server_port))
        try:
            caller = await engine.submit(sign_in.redeem_link, sign_in.Redemption(token, uids))
        except Unauthorized:
            self._actions.keys.throttle(token, request.address)
            raise
        return caller

    async def sign_out_without_store(self, request: PageRequest) -> Response:
        """Sign out although the session cannot be read. The form's token must match the cookie."""
        await self._actions.read_form(request)
        secrets = request.cookies.from_any_node("session")
        self._actions.check_form(request, *(form_token(secret, request.prefix) for secret in secrets))
        return await self.sign_out(request)

    async def sign_out(self, request: PageRequest) -> Response:
        """End the browser's sessions on this store, and clear the cookie."""
        await self._actions.sessions.end(*request.cookies.from_any_node("session"))
        request.prefix = ""
        return redirect(request.area, [request.cookies.header("session", "", seconds=0)])
