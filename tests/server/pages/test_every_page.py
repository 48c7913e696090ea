"""What holds for every route of the web UI: isolation between keys, escaping and form protection.

The routes come from the router, so a new one fails here until `every_page.fill` has data that it shows.
"""

from __future__ import annotations

import re
from collections.abc import Callable

import pytest

import tessera
from tests.server.pages.every_page import Values, fill, paths, read_all, routes, unrendered
from tests.server.pages.ui_client import UiClient
from tests.server.running import RunningService

pytestmark = pytest.mark.costly


# The count, costs and tokens of the queue `secret`, alone or in a sum. No other amount has these digits.
AMOUNTS = r"[>\s]6[4-6]\d(?:<| (?!ms)[a-z])|\$7,?7\d\d|[,[]77\d\d\.|[>,[]9,?87\d,?\d{3}[]<,]|>9\.[89]\d? ?M"
TEXTS = r"secret \w+(?:&#34;|\\)"
OWN = {"queues": ["own", "own.landing"], "scopes": ["store"]}


@pytest.fixture(scope="module")
def values(service: RunningService) -> Values:
    """Fill the service's store, and return values for path parameters."""
    with tessera.open(str(service.store)) as store:
        store.define_workspace("ws_1", "Tenant")
        store.define_queue("tenant")
        store.assign_queue("ws_1", "tenant")
        store.define_role("ws_1", "role_1", "Writer")
        lite = {"title": "Write", "brief": "secret until claimed", "required_role_id": "role_1"}
        store.define_lite_task(workspace_id="ws_1", queue_id="tenant", task_id="tenant-1", **lite)
        filled = fill(store)
    return {**filled, "task_id": [*filled["task_id"], "tenant-1"]}


def test_every_page_renders_and_markup_stays_text(
    service: RunningService, values: Values, ui_client: Callable[..., UiClient]
) -> None:
    responses = read_all(ui_client(service.admin), values)
    assert unrendered(responses) == set()
    texts = {path: response.text for path, response in responses.items()}
    everything = "".join(texts.values())
    shown = set(re.findall(r"own (\w+)&#34;&#39;&gt;&lt;x-y&gt;", everything))
    assert shown >= {"title", "worker", "model", "step", "error", "progress", "label", "question", "message"}
    for form in re.findall(r'<form [^>]*method="post".*?</form>', everything, re.DOTALL):
        assert re.search(r'name="form" value="[\w-]{20,}"', form), form
    assert not re.search(r"x-y|\$|own-", texts["/board"])

    # The patterns with which the next test looks for leaks do match.
    for path in ("/admin", "/admin/costs", "/admin/queues", "/admin/tasks", "/admin/charts?by=queue"):
        assert re.search(AMOUNTS, texts[path]), path
    for path in ("/admin/workers", "/admin/team", "/work", "/admin/charts?by=model&within=30d"):
        assert re.search(TEXTS, texts[path]), path


def test_every_link_stays_under_a_proxys_base_path(service, values, ui_client):
    client = ui_client()
    client.http.headers["x-forwarded-prefix"] = "/tools/tessera/"
    form = client.get("/work", status=401).form("/tools/tessera/work/sign-in")
    client.post("/work/sign-in", {**form, "key": service.admin})
    pages = [
        each for each in read_all(client, values).values() if "html" in each.headers.get("content-type", "")
    ]
    links = {
        link for page in pages for link in re.findall(r'(?<!value)(?<!data-question)="(/[^"]*)"', page.text)
    }
    assert len(links) > 100
    assert [link for link in links if link.count("/tools/tessera/") != 1] == []
    assert client.http.get("/").headers["location"] == "/tools/tessera/admin/team"
    for forged in ("//example.org", '/"><b'):
        assert (
            client.http.get("/", headers={"x-forwarded-prefix": forged}).headers["location"] == "/admin/team"
        )


@pytest.mark.parametrize(
    "grant", [OWN, {"scopes": ["agent:runtime"], "workspace_id": "ws_1"}], ids=["queue", "workspace"]
)
def test_a_key_sees_nothing_of_other_queues(
    service: RunningService,
    values: Values,
    ui_client: Callable[..., UiClient],
    grant: dict[str, object],
) -> None:
    responses = read_all(ui_client(service.key(**grant)), values)
    del responses["/board"]  # the names and counts of queues are public
    leaks = {}
    for path, response in responses.items():
        assert "/secret-" not in path or response.status_code in (403, 404), path
        pattern = TEXTS if "secret" in path else "secret"  # a page may repeat a name from its own address
        if found := re.search(pattern, response.text) or re.search(AMOUNTS, response.text):
            leaks[path] = response.text[found.start() - 60 : found.end() + 20]
    assert leaks == {}


def test_every_form_needs_its_token_and_permission(
    service: RunningService, values: Values, ui_client: Callable[..., UiClient]
) -> None:
    admin = ui_client(service.admin)
    reader = ui_client(service.key(**OWN))
    guest = ui_client()
    token = reader.get("/work").form("/work/sign-out")["form"]
    with tessera.open(str(service.store)) as store:
        asked = [each.question_id for each in store.questions().questions if each.queue.startswith("secret")]
        targets = {
            name: ["secret"] for name in ("queue", "name", "alert_id", "key_id", "change_id", "filename")
        }
        targets |= {"task_id": ["secret-parked"], "question_id": asked}
        before = len(list(store.events()))
        for route in routes():
            for path in paths(route, targets) if route.post else ():
                admin.post(path, {"form": token}, 403)
                admin.post(path, {"input": "yes"}, 403)
                guest.post(path, {"form": token}, 403 if route.open else 401)
                if "/sign-" not in path:
                    fields = {"form": token, "input": "yes", "text": "yes", "queue": "secret"}
                    refused = reader.http.post(path, data=fields)
                    assert refused.status_code in (403, 404), path
        assert len(list(store.events())) == before
