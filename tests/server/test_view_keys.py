"""A `view` key changes nothing and reads no recorded step, through any interface.

The cases come from the table of operations and the web UI's router, so new ones are covered.
"""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import Any

import msgspec
import pytest

import tessera
from tessera import models
from tessera.api.operations import OPERATIONS, Row
from tessera.core.errors import Forbidden, InvalidRequest
from tests.server.operation_data import ROWS, OperationData, path_and_fields, request_fields, send_operation
from tests.server.pages import every_page
from tests.server.pages.ui_client import Page, UiClient
from tests.server.running import RunningService, serving
from tests.support.operation_records import RECORDS
from tests.support.refusals import dump

WIDEST = {"scopes": ["view", "store"], "effect_classes": ["read", "write-internal", "write-repo"]}
REFUSAL = "the `view` scope cannot"
RECORDED = "recorded-by-a-step"
WITHOUT_TIMERS = """
from tessera.cli.main import main
from tessera.server import running
running._timers = lambda *_: ()
main()
"""


@pytest.fixture(scope="module")
def service(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningService]:
    """Run a service whose timers do not write, so that every change has a request as its cause."""
    directory = tmp_path_factory.mktemp("view")
    program = [sys.executable, "-P", "-c", WITHOUT_TIMERS, "serve"]
    with serving(directory, program=program, TESSERA_MCP_TOOLS="all") as running:
        yield running
        assert "Traceback" not in running.log.read_text()


@pytest.fixture(scope="module")
def key(service: RunningService) -> str:
    return service.key(**WIDEST)


@pytest.fixture(scope="module")
def values(service: RunningService) -> every_page.Values:
    with tessera.open(str(service.store)) as store:
        return every_page.fill(store)


@pytest.fixture
def ui(service: RunningService, key: str) -> Iterator[UiClient]:
    with closing(UiClient(service)) as client:
        client.sign_in(key)
        yield client


@contextmanager
def no_table_changes(service: RunningService) -> Iterator[None]:
    before = dump(service.store)
    yield
    assert dump(service.store) == before


def is_refused(row: Row) -> bool:
    return not row.reads or row.shows_steps


def mcp(service: RunningService, key: str, method: str, **params: Any) -> Any:
    message = {"jsonrpc": "2.0", "id": 1, "method": method, "params": params}
    return service.post("/mcp", message, key=key, headers={"content-type": "application/json"}).json["result"]


def test_every_route(service, key):
    requests = [(row, data := OperationData(service), *path_and_fields(data, row)) for row in ROWS.values()]
    ordinary = service.key(**WIDEST | {"scopes": ["store"]})
    with no_table_changes(service):
        for row, data, path, fields in requests:
            reply = send_operation(data, row, key, path, fields)
            if is_refused(row):
                assert (reply.status, REFUSAL in reply.body.decode()) == (403, True), row.name
            elif reply.status != 200:
                assert send_operation(data, row, ordinary, path, fields).status != 200, row.name


@pytest.mark.costly
def test_every_tool(service, key):
    tools = {name: request_fields(OperationData(service), row) for name, row in ROWS.items() if row.tool}
    assert {tool["name"] for tool in mcp(service, key, "tools/list")["tools"]} == tools.keys()
    with no_table_changes(service):
        for name, arguments in tools.items():
            result = mcp(service, key, "tools/call", name=name, arguments=arguments)
            assert bool(result.get("isError")) == (REFUSAL in str(result)) == is_refused(ROWS[name]), name


def test_every_operation_of_the_library(service, key):
    with tessera.open(str(service.store)) as store, no_table_changes(service):
        for row in filter(is_refused, OPERATIONS.values()):
            with pytest.raises(Forbidden, match=REFUSAL):
                store.as_key(key)._transport.call(row.name, json.dumps(RECORDS[row.name].example).encode())


@pytest.mark.costly
def test_every_form(service, values, ui):
    token = ui.get("/work").form("/work/sign-out")["form"]
    form = {"form": token, "mode": "json", "input": "{}", "park": "1", "decision": "approve", "text": "Hi"}
    with tessera.open(str(service.store)) as store:
        reviews = (each for each in store.questions(queue="own") if each.purpose == "review")
        form["commit"] = next(reviews).subject["commit"]
    targets = {
        **values,
        **{name: ["own"] for name in ("name", "alert_id", "key_id", "change_id", "filename")},
    }
    refused = set()
    with no_table_changes(service):
        for route in every_page.routes():
            if route.post is None or "/sign-" in route.template:
                continue
            for path in every_page.paths(route, targets):
                response = ui.http.post(path, data=form)
                assert response.is_client_error, path
                if response.status_code == 403:
                    refused.add(route.template)
            assert route.template in refused


@pytest.mark.costly
def test_pages_offer_only_what_the_key_can_do(service, values, ui):
    with no_table_changes(service):
        responses = every_page.read_all(ui, values)
    shown = "".join(response.text for response in responses.values())
    assert set(re.findall(r"<button(?! disabled hidden)[^>]*>([^<]*)", shown)) <= {
        "Pause updates",
        "Sign out",
        "Sign in",
        "Continue",
        "Search",
        "Apply",
        "Filter",
        "Show",
    }
    assert not re.search(r"<textarea|>(Answer|Review|Allow more)…?</a>", shown)
    links = {link["href"] for link in Page(shown).named("a")}
    assert [path for path in links & responses.keys() if responses[path].status_code == 403] == []
    assert "own question" in responses["/work"].text
    assert "(read-only)" in responses["/work"].text


@pytest.mark.costly
def test_only_a_view_key_is_called_read_only(service):
    with closing(UiClient(service)) as client:
        assert "view scope is read-only. Other keys can answer" in client.get("/admin", 401).text
        client.sign_in(service.key())
        assert "read-only" not in client.get("/admin").text


@pytest.mark.costly
def test_no_route_or_page_has_a_steps_values(service, key, ui):
    task_id = OperationData(service).leased()
    with tessera.open(str(service.store)) as store:
        sha256 = store.put_step_blob(task_id, 1, json.dumps(RECORDED).encode())
        steps = [{"input": RECORDED, "output": RECORDED}, {"error": RECORDED}, {"blobs": [sha256]}]
        store.record_steps(task_id, 1, [{"key": str(n), "name": "call", **s} for n, s in enumerate(steps)])
    named = {"task_id": task_id, "sha256": sha256, "number": "1"}

    def filled(template: str) -> str:
        return re.sub(r"{(\w+)}", lambda name: named.get(name[1], "none"), template)

    routes = [filled(row.path) for row in ROWS.values() if row.method == "GET"]
    pages = [filled(route.template) for route in every_page.routes() if route.get]
    assert sum(RECORDED.encode() in service.get(path).body for path in routes) == 2
    assert [path for path in routes if RECORDED.encode() in service.get(path, key=key).body] == []
    assert [path for path in pages if RECORDED in ui.http.get(path).text] == []
    assert "call" in ui.get(f"/admin/tasks/{task_id}/steps").text


@pytest.mark.costly
def test_every_response_with_a_step_is_marked():
    for row in OPERATIONS.values():
        if row.reads and repr(models.Step) in repr(msgspec.inspect.type_info(row.response)):
            assert row.shows_steps, row.name


@pytest.mark.costly
def test_an_admin_key_cannot_be_a_view_key(service):
    with pytest.raises(InvalidRequest, match="both admin and view"):
        service.key(scopes=["admin", "view"])
