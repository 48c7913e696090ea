"""Web UI sessions: what they grant and when they end."""

from __future__ import annotations

import sqlite3
from collections.abc import Callable
from pathlib import Path

import pytest

import tessera
from tessera.access.grants import OWNER
from tessera.core.limits import SESSION_SECONDS, SESSIONS_PER_KEY_MAX, WRONG_KEYS_BURST
from tessera.service.pages.sessions import Sessions
from tessera.testing import World
from tests.service.pages.browsing import Visitor, parked
from tests.service.running import Running, serving

Visit = Callable[..., Visitor]
PLACES = ("/work", "/work/tasks/t", "/admin", "/admin/tasks", "/admin/tasks/t", "/admin/keys")
ACTS = (
    "/work/tasks/t", "/work/sign-out", "/admin/tasks/t/cancel", "/admin/tasks/t/requeue",
    "/admin/queues/q/pause", "/admin/queues/q/resume", "/admin/keys/k/revoke", "/admin/sign-out",
)  # fmt: skip


@pytest.mark.parametrize("path", PLACES)
def test_asks_to_sign_in(visit: Visit, path: str) -> None:
    """Without a session, every protected page returns 401 with only the sign-in form."""
    page = visit().get(path, status=401)

    assert [form["action"] for form in page.forms] == [f"/{path.split('/')[1]}/sign-in"]


@pytest.mark.parametrize("path", ACTS)
def test_no_act_without_a_session(visit: Visit, path: str) -> None:
    """Without a session, forms change nothing."""
    answer = visit().post(path, {"form": "x", "park": "1"}, status=401)

    assert "nothing was changed" in answer.text


def test_the_cookie_is_out_of_reach(service: Running, visit: Visit) -> None:
    """The session cookie is HttpOnly, SameSite=Strict, lasts eight hours and does not contain the key."""
    visitor = visit()
    answer = visitor.sign_in(service.admin)
    (cookie,) = [one for one in answer.headers.get_list("set-cookie") if "tessera-session=" in one]

    assert {"HttpOnly", "SameSite=Strict", "Path=/", f"Max-Age={SESSION_SECONDS}"} <= set(cookie.split("; "))
    assert service.admin not in str(answer.headers) + visitor.http.get("/work").text
    assert list(visitor.http.cookies) == [cookie.partition("=")[0]]


def test_the_cookie_is_secure_off_loopback(tmp_path: Path) -> None:
    """Behind an edge proxy, cookies are `Secure` and use the `__Host-` prefix."""
    with serving(tmp_path, TESSERA_EDGE_SECRET="an edge secret") as own:
        visitor = Visitor(own)
        assert visitor.http.get("/work").status_code == 403
        answer = visitor.http.get("/work", headers={"x-edge-auth": "an edge secret"})
        visitor.close()

    (cookie,) = answer.headers.get_list("set-cookie")
    assert cookie.startswith("__Host-tessera-sign-in=")
    assert cookie.endswith("; Secure")


def test_a_session_opens_pages_alone(service: Running, visit: Visit) -> None:
    """A session cookie is not valid for the API, and an `Authorization` header is not valid for the UI."""
    visitor = visit(service.admin)

    assert visitor.http.get("/v1/queues").status_code == 401
    assert visitor.http.post("/v1/tasks/claim", json={"queue": "q", "worker": "w"}).status_code == 401
    assert service.get("/work").status == 401
    assert service.get("/admin").status == 401


def test_a_wrong_key_is_refused_and_throttled(own: Running) -> None:
    """An invalid key gives 401, and many give 429. A valid key is still accepted."""
    visitor = Visitor(own)
    form = visitor.get("/work", status=401).form("/work/sign-in")
    for number in range(WRONG_KEYS_BURST):
        wrong = {**form, "key": f"tessera_{number:04d}{'x' * 39}"}
        assert "unknown" in visitor.post("/work/sign-in", wrong, status=401).text
    refused = visitor.post("/work/sign-in", {**form, "key": "tessera_9999"}, status=429)

    assert int(refused.headers["retry-after"]) >= 1
    assert visitor.sign_in(own.admin).headers["location"] == "/work"
    visitor.close()


def test_signing_in_leads_where_one_was_going(service: Running, visit: Visit) -> None:
    """Signing in returns to the requested page, and never redirects to another site."""
    visitor = visit()
    form = visitor.get("/work/tasks/some%20task", status=401).form("/work/sign-in")
    there = visitor.post("/work/sign-in", {**form, "key": service.admin})
    assert there.headers["location"] == "/work/tasks/some%20task"
    for place in ("//evil.example", "https://evil.example", "/admin//evil", "/v1/queues", "/work\r\nx: y"):
        visitor = visit()
        form = visitor.get("/work", status=401).form("/work/sign-in")
        there = visitor.post("/work/sign-in", {**form, "key": service.admin, "next": place})
        assert there.headers["location"] == "/work"


def test_forms_carry_a_token(service: Running, queue: str, visit: Visit) -> None:
    """A missing or wrong CSRF token, or a cross-site request, gives 403. This also applies to signing in."""
    task_id = parked(service, queue)
    visitor, other = visit(service.admin), visit(service.admin)
    path = f"/work/tasks/{task_id}"
    form = visitor.get(path).form(path)
    theirs = other.get(path).form(path)["form"]
    for token in ("", "x", theirs):
        visitor.post(path, {**form, "form": token, "input": "yes"}, status=403)
    visitor.post(path, {"park": "1", "mode": "text", "input": "yes"}, status=403)
    visitor.post(path, {**form, "input": "yes"}, status=403, **{"sec-fetch-site": "cross-site"})
    sign_in = {"key": service.admin, "form": "0" * 64}
    visit().post("/work/sign-in", sign_in, status=403)

    assert service.get(f"/v1/tasks/{task_id}").json["state"] == "waiting"
    visitor.post(path, {**form, "input": "yes"}, **{"sec-fetch-site": "same-origin"})


def test_signing_out_ends_the_session(service: Running, visit: Visit) -> None:
    """The old cookie is invalid after signing out."""
    visitor = visit(service.admin)
    kept = dict(visitor.http.cookies)
    visitor.send("/work", "/work/sign-out")
    assert list(visitor.http.cookies) == []
    visitor.http.cookies.update(kept)

    visitor.get("/work", status=401)


def test_a_revoked_key_ends_its_sessions(service: Running, queue: str, visit: Visit) -> None:
    """A key revoked by another process fails on the next read or write."""
    task_id = parked(service, queue)
    path = f"/work/tasks/{task_id}"
    with tessera.open(str(service.store)) as store:
        issued = store.issue_key(name="brief")
        looking, acting = visit(issued.key), visit(issued.key)
        form = acting.get(path).form(path)
        store.revoke_key(issued.grant.key_id)
    assert "expired or been revoked" in looking.get("/work", status=401).text
    acting.post(path, {**form, "input": "yes"}, status=401)

    assert service.get(f"/v1/tasks/{task_id}").json["state"] == "waiting"
    assert looking.http.get("/work").status_code == 401


def test_an_expired_key_ends_its_sessions(service: Running, visit: Visit) -> None:
    """An expired key ends its session and cannot sign in again."""
    key = service.key(name="until now")
    visitor = visit(key)
    visitor.get("/work")
    beside = sqlite3.connect(service.store)
    with beside:
        beside.execute("update keys set expires_at = 1 where name = 'until now'")
    beside.close()

    visitor.get("/work", status=401)
    form = visitor.get("/work", status=401).form("/work/sign-in")
    visitor.post("/work/sign-in", {**form, "key": key}, status=401)


def test_a_session_lasts_eight_hours() -> None:
    """A session expires after exactly eight hours, and its secret is stored as a hash."""
    world = World()
    sessions = Sessions(world.runtime())
    secret = sessions.start(OWNER, "hash")
    world.pass_seconds(SESSION_SECONDS - 1)
    assert sessions.find(secret) is not None
    assert secret not in repr(vars(sessions))
    world.pass_seconds(1)

    assert sessions.find(secret) is None


def test_one_key_has_so_many_sessions() -> None:
    """Exceeding the session limit for a key ends only that key's oldest session."""
    sessions = Sessions(World().runtime())
    other = sessions.start(OWNER, "other")
    secrets = [sessions.start(OWNER, "one") for _ in range(SESSIONS_PER_KEY_MAX + 1)]

    assert [sessions.find(secret) is None for secret in secrets] == [True] + [False] * SESSIONS_PER_KEY_MAX
    assert sessions.find(other) is not None
