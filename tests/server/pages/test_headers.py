"""Security headers, escaping and HTTP behaviour common to all pages."""

from __future__ import annotations

import re
from collections.abc import Callable

import pytest

from tests.server.pages.ui_client import Page, UiClient, parked
from tests.server.running import RunningService

UiClientFactory = Callable[..., UiClient]
PAGES = (
    "/board",
    "/docs",
    "/docs/models",
    "/work",
    "/work/tasks/nothing",
    "/admin",
    "/admin/tasks",
    "/admin/keys",
    "/admin/workers",
    "/admin/tasks/nothing",
)


@pytest.mark.parametrize("signed_in", [True, False])
@pytest.mark.parametrize("path", PAGES)
def test_pages_have_security_headers(
    service: RunningService, ui_client: UiClientFactory, path: str, signed_in: bool
) -> None:
    """Every page, including errors, forbids external content, framing, sniffing, referrers and caching."""
    response = ui_client(service.admin if signed_in else None).http.get(path)
    policy = dict(part.split(" ", 1) for part in response.headers["content-security-policy"].split("; "))

    assert policy.pop("default-src") == policy.pop("frame-ancestors") == policy.pop("base-uri") == "'none'"
    assert set(policy.values()) == {"'self'"}
    assert ("script-src" in policy) == (path == "/board" or (signed_in and not path.startswith("/docs")))
    assert response.headers["x-content-type-options"] == "nosniff"
    assert response.headers["referrer-policy"] == "no-referrer"
    assert response.headers["cache-control"] == "no-store"
    assert response.headers["content-type"] == "text/html; charset=utf-8"


@pytest.mark.costly
@pytest.mark.parametrize("path", PAGES)
def test_pages_have_no_inline_or_external_code(
    service: RunningService, ui_client: UiClientFactory, path: str
) -> None:
    """No page has inline scripts, styles or event handlers, or loads anything from another origin."""
    response = ui_client(service.admin).http.get(path)
    page = Page(response.text)

    assert all(given.get("src") for given in page.named("script"))
    assert page.named("style") == []
    assert [
        name for _, given in page.tags for name in given if name == "style" or name.startswith("on")
    ] == []
    loaded = [given.get("src") or "" for given in page.named("script")]
    loaded += [given.get("href") or "" for given in page.named("link")]
    for address in loaded:
        assert address.startswith("/pages/")
        assert ui_client().http.get(address).status_code == 200


def test_html_in_a_brief_is_escaped(service: RunningService, queue: str, ui_client: UiClientFactory) -> None:
    """Text from workers is shown verbatim and never adds an element to a page."""
    evil = "</pre></textarea><script>alert(1)</script><img src=x onerror=alert(1)>\"'><a href=javascript:1>"
    schema = {"type": "object", "properties": {evil: {"enum": [evil], "title": evil, "description": evil}}}
    task_id = parked(service, queue, evil, brief={evil: evil}, input_schema=schema)
    other = service.enqueue(queue, brief={"x": evil})
    lease = service.claim(queue, worker=evil).json
    service.post(
        "/v1/tasks/submit",
        {"task_id": other, "fencing_token": lease["fencing_token"], "ok": False, "error": evil},
        headers={"idempotency-key": f"{other}-1"},
    )
    ui = ui_client(service.admin)
    paths = (
        "/work",
        f"/work/tasks/{task_id}",
        f"/work/tasks/{task_id}?as=json",
        f"/admin/tasks/{task_id}",
        f"/admin/tasks/{other}",
        "/admin/tasks",
        "/work?resumed=%3Cscript%3E",
    )
    for path in paths:
        page = ui.get(path)
        assert page.named("img") == []
        assert [
            given for given in page.named("script") if not (given["src"] or "").startswith("/pages/")
        ] == []
        links = [given.get("href") or "" for given in page.named("a")]
        assert [link for link in links if not re.match(r"/|#|\?", link)] == []
    assert evil in ui.get(f"/work/tasks/{task_id}").text
    assert evil in ui.get(f"/admin/tasks/{other}").text


def test_the_root_url_redirects_to_the_board(ui_client: UiClientFactory) -> None:
    """The root URL redirects to the board, which needs no key."""
    response = ui_client().http.get("/", follow_redirects=False)
    assert (response.status_code, response.headers["location"]) == (303, "/board")


@pytest.mark.parametrize("path", ["/work/tasks/a/b", "/admin/nothing", "/board/", "/docs/a"])
def test_an_unknown_ui_path_gets_an_html_404(ui_client: UiClientFactory, path: str) -> None:
    """An unknown path under a UI area gets an HTML 404 with a link back. Other paths get JSON."""
    response = ui_client().http.get(path)
    assert (response.status_code, response.headers["content-type"]) == (404, "text/html; charset=utf-8")
    assert "this page does not exist" in response.text
    assert f'href="/{path.split("/")[1]}"' in response.text
    assert ui_client().http.get("/nothing/else").headers["content-type"] == "application/problem+json"


def test_unsupported_methods_are_rejected(ui_client: UiClientFactory) -> None:
    """An unsupported method gives 405 with `Allow`. OPTIONS lists the methods, and HEAD has no body."""
    ui = ui_client()
    for path, allow in (("/board", "GET, HEAD, OPTIONS"), ("/work/sign-in", "POST, OPTIONS")):
        response = ui.http.request("DELETE", path)
        assert (response.status_code, response.headers["allow"]) == (405, allow)
        assert ui.http.options(path).headers["allow"] == allow
    assert ui.http.post("/board").status_code == 405
    assert ui.http.get("/work/sign-in").status_code == 405
    assert ui.http.head("/board").content == b""


def test_a_key_in_the_url_is_rejected(service: RunningService, ui_client: UiClientFactory) -> None:
    """An API key in the query string gives 401 and is not echoed."""
    for path in ("/board", "/work", "/admin/tasks"):
        response = ui_client(service.admin).http.get(f"{path}?queue={service.admin}")
        assert response.status_code == 401
        assert service.admin not in response.text
    assert service.admin[:24] not in service.log.read_text()
