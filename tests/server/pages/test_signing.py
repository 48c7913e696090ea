"""Web UI sessions: what they grant and when they end."""

from __future__ import annotations

import sqlite3
from collections.abc import Callable
from pathlib import Path

import pytest

import tessera
from tessera.core.limits import SESSION_SECONDS
from tessera.server.authentication import WRONG_KEYS_BURST
from tests.server.pages.ui_client import UiClient, parked
from tests.server.running import RunningService, serving

UiClientFactory = Callable[..., UiClient]
PROTECTED_PATHS = ("/work", "/work/tasks/t", "/admin", "/admin/tasks", "/admin/tasks/t", "/admin/keys")
ACTION_PATHS = (
    "/work/tasks/t", "/work/sign-out", "/admin/tasks/t/cancel", "/admin/tasks/t/requeue",
    "/admin/queues/q/pause", "/admin/queues/q/resume", "/admin/keys/k/revoke", "/admin/sign-out",
)  # fmt: skip


@pytest.mark.parametrize("path", PROTECTED_PATHS)
def test_protected_pages_require_a_session(ui_client: UiClientFactory, path: str) -> None:
    """Without a session, every protected page returns 401 with only the sign-in form."""
    page = ui_client().get(path, status=401)

    assert [form["action"] for form in page.forms] == [f"/{path.split('/')[1]}/sign-in"]


@pytest.mark.parametrize("path", ACTION_PATHS)
def test_actions_require_a_session(ui_client: UiClientFactory, path: str) -> None:
    """Without a session, forms change nothing."""
    response = ui_client().post(path, {"form": "x", "park": "1"}, status=401)

    assert "nothing was changed" in response.text


def test_the_session_cookie_is_protected(service: RunningService, ui_client: UiClientFactory) -> None:
    """The session cookie is HttpOnly, SameSite=Strict, lasts eight hours and does not contain the key."""
    ui = ui_client()
    response = ui.sign_in(service.admin)
    (cookie,) = [cookie for cookie in response.headers.get_list("set-cookie") if "tessera-session=" in cookie]

    assert {"HttpOnly", "SameSite=Strict", "Path=/", f"Max-Age={SESSION_SECONDS}"} <= set(cookie.split("; "))
    assert service.admin not in str(response.headers) + ui.http.get("/work").text
    assert list(ui.http.cookies) == [cookie.partition("=")[0]]


def test_cookies_are_secure_behind_an_edge_proxy(tmp_path: Path) -> None:
    """Behind an edge proxy, cookies are `Secure` and use the `__Host-` prefix."""
    with serving(tmp_path, TESSERA_EDGE_SECRET="an edge secret") as own_service:
        ui = UiClient(own_service)
        assert ui.http.get("/work").status_code == 403
        response = ui.http.get("/work", headers={"x-edge-auth": "an edge secret"})
        ui.close()

    (cookie,) = response.headers.get_list("set-cookie")
    assert cookie.startswith("__Host-")
    assert cookie.endswith("; Secure")


@pytest.mark.parametrize(
    ("headers", "is_secure"),
    [
        ({"host": "queue.test"}, False),
        ({"host": "localhost:8787", "sec-fetch-site": "none"}, False),
        ({"host": "queue.test", "sec-fetch-site": "none"}, True),
        ({"x-forwarded-proto": "https"}, True),
    ],
)
def test_cookies_are_secure_if_the_browser_uses_https(service, headers, is_secure) -> None:
    assert service.get("/work", headers=headers).headers["set-cookie"].endswith("; Secure") == is_secure


def test_sessions_and_bearer_keys_are_not_interchangeable(
    service: RunningService, ui_client: UiClientFactory
) -> None:
    """A session cookie is not valid for the API, and an `Authorization` header is not valid for the UI."""
    ui = ui_client(service.admin)

    assert ui.http.get("/v1/queues").status_code == 401
    assert ui.http.post("/v1/tasks/claim", json={"queue": "q", "worker": "w"}).status_code == 401
    assert service.get("/work").status == 401
    assert service.get("/admin").status == 401


def test_an_invalid_key_is_rejected_and_throttled(own_service: RunningService) -> None:
    """An invalid key gives 401, and many give 429. A valid key is still accepted."""
    ui = UiClient(own_service)
    form = ui.get("/work", status=401).form("/work/sign-in")
    for number in range(WRONG_KEYS_BURST):
        wrong = {**form, "key": f"tessera_{number:04d}{'x' * 39}"}
        assert "unknown" in ui.post("/work/sign-in", wrong, status=401).text
    refused = ui.post("/work/sign-in", {**form, "key": "tessera_9999"}, status=429)

    assert int(refused.headers["retry-after"]) >= 1
    assert ui.sign_in(own_service.admin).headers["location"] == "/work"
    ui.close()


def test_signing_in_returns_to_the_requested_page(
    service: RunningService, ui_client: UiClientFactory
) -> None:
    """Signing in returns to the requested page, and never redirects to another site."""
    ui = ui_client()
    form = ui.get("/work/tasks/some%20task", status=401).form("/work/sign-in")
    location = ui.post("/work/sign-in", {**form, "key": service.admin})
    assert location.headers["location"] == "/work/tasks/some%20task"
    for target in ("//evil.example", "https://evil.example", "/admin//evil", "/v1/queues", "/work\r\nx: y"):
        ui = ui_client()
        form = ui.get("/work", status=401).form("/work/sign-in")
        location = ui.post("/work/sign-in", {**form, "key": service.admin, "next": target})
        assert location.headers["location"] == "/work"


def test_forms_require_a_csrf_token(service: RunningService, queue: str, ui_client: UiClientFactory) -> None:
    """A missing or wrong CSRF token, or a cross-site request, gives 403. This also applies to signing in."""
    task_id = parked(service, queue)
    ui = ui_client(service.admin)
    other = ui_client(service.admin)
    path = f"/work/tasks/{task_id}"
    form = ui.get(path).form(path)
    theirs = other.get(path).form(path)["form"]
    for token in ("", "x", theirs):
        ui.post(path, {**form, "form": token, "input": "yes"}, status=403)
    ui.post(path, {"park": "1", "mode": "text", "input": "yes"}, status=403)
    ui.post(path, {**form, "input": "yes"}, status=403, **{"sec-fetch-site": "cross-site"})
    sign_in = {"key": service.admin, "form": "0" * 64}
    ui_client().post("/work/sign-in", sign_in, status=403)

    assert service.get(f"/v1/tasks/{task_id}").json["state"] == "waiting"
    ui.post(path, {**form, "input": "yes"}, **{"sec-fetch-site": "same-origin"})


def test_signing_out_ends_the_session(service: RunningService, ui_client: UiClientFactory) -> None:
    """The old cookie is invalid after signing out."""
    ui = ui_client(service.admin)
    kept = dict(ui.http.cookies)
    ui.send("/work", "/work/sign-out")
    assert list(ui.http.cookies) == []
    ui.http.cookies.update(kept)

    ui.get("/work", status=401)


def test_a_revoked_key_ends_its_sessions(
    service: RunningService, queue: str, ui_client: UiClientFactory
) -> None:
    """A key revoked by another process fails on the next read or write."""
    task_id = parked(service, queue)
    path = f"/work/tasks/{task_id}"
    with tessera.open(str(service.store)) as store:
        issued = store.issue_key(name="brief")
        reader = ui_client(issued.key)
        writer = ui_client(issued.key)
        form = writer.get(path).form(path)
        store.revoke_key(issued.grant.key_id)
    assert "expired or been revoked" in reader.get("/work", status=401).text
    writer.post(path, {**form, "input": "yes"}, status=401)

    assert service.get(f"/v1/tasks/{task_id}").json["state"] == "waiting"
    assert reader.http.get("/work").status_code == 401


def test_an_expired_key_ends_its_sessions(service: RunningService, ui_client: UiClientFactory) -> None:
    """An expired key ends its session and cannot sign in again."""
    key = service.key(name="until now")
    ui = ui_client(key)
    ui.get("/work")
    connection = sqlite3.connect(service.store)
    with connection:
        connection.execute("update keys set expires_at = 1 where name = 'until now'")
    connection.close()

    ui.get("/work", status=401)
    form = ui.get("/work", status=401).form("/work/sign-in")
    ui.post("/work/sign-in", {**form, "key": key}, status=401)
