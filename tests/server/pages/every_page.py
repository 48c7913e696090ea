"""Fill a store with everything that the web UI shows, and read every page that its router knows."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from itertools import product
from pathlib import Path
from unittest.mock import Mock
from urllib.parse import quote

import httpx

import tessera
from tessera.changes.stored import Awaited
from tessera.core.runtime import real_runtime
from tessera.core.settings import from_environ
from tessera.server.pages.routes import PageRoute, Pages
from tests.server.pages.ui_client import UiClient
from tests.server.running import serving
from tests.support.team_store import SampleTeam

Values = Mapping[str, Sequence[str]]  # for each path parameter, and for each route's query
MARKUP = "\"'><x-y> https://agent.example/"
QUERIES: Values = {
    "/admin/charts": ("by=queue", "by=worker&within=1h", "by=model&within=30d", "queue=secret"),
    "/admin/store/search": ("text=error",),
    "/admin/team": ("stage=landed", "queue=secret"),
    "/admin/tasks": ("text=title", "state=dead", "history=1", "queue=secret"),
    "/work": ("queue=secret",),
}
WORKFLOW_QUERIES = ("state=done", "under=own-parent")
STORED: Values = {
    "store": ["shared", "negative.knowledge"],
    "bucket": ["shared"],
    "feed": ["shared"],
    "key": ["a.b:c"],
    "sha256": [hashlib.sha256(b"bytes").hexdigest()],
}
ABSENT: Values = {"task_id": ["none"], "question_id": ["none"], "queue": ["none"], "number": ["1"]}
_PARAMETER = re.compile(r"\{(\w+)\}")
_URL = re.compile(r'\s(?:href|src|action|formaction)="([^"]*)"')


def routes() -> list[PageRoute]:
    """Return every route except those of static files and the API reference, which read no data."""
    pages = Pages(Mock(), Mock(), Mock(), from_environ({}), real_runtime())
    found = [*pages._fixed.values(), *(route for _, route in pages._templated)]
    return [route for route in found if not route.template.startswith(("/pages/", "/docs"))]


def paths(route: PageRoute, values: Values) -> Iterator[str]:
    """Yield a route's path for each combination of its parameters' values."""
    names = _PARAMETER.findall(route.template)
    for chosen in product(*(values[name] for name in names)):
        yield route.template.format_map({n: quote(v, safe="") for n, v in zip(names, chosen, strict=True)})


def read_all(ui: UiClient, values: Values) -> dict[str, httpx.Response]:
    """Return every page by path. Check that none fails, and that none has markup or a URL from a task."""
    wanted = [path for route in routes() if route.get for path in paths(route, STORED | values)]
    wanted += [f"{path}?{query}" for path, queries in QUERIES.items() for query in queries]
    wanted += [f"/admin/tasks/own-parent/workflow?{query}" for query in WORKFLOW_QUERIES]
    responses = {path: ui.http.get(path) for path in wanted}
    for path, response in responses.items():
        assert response.status_code in (200, 303, 403, 404, 409), path
        if response.headers.get("content-disposition", "").startswith("attachment"):
            assert response.headers["content-type"] == "application/octet-stream", path
            continue
        assert "<x-y" not in response.text, path
        assert [url for url in _URL.findall(response.text) if not re.match(r"/(?!/)|[#?]", url)] == [], path
    return responses


def unrendered(responses: Mapping[str, httpx.Response]) -> set[str]:
    """Return the routes that rendered no page."""
    shown = " ".join(f"<{path}>" for path, response in responses.items() if response.status_code == 200)
    templates = {route.template for route in routes() if route.get} - {"/"}
    return {each for each in templates if not re.search(_PARAMETER.sub("[^/>]+", f"<{each}>"), shown)}


def fill(store: tessera.Tessera) -> Values:
    """Fill the queues `own` and `secret`, whose workflows are linked. Return values for path parameters.

    Only `secret` has about 640 tasks, $7,777 in costs and 9,870,000 tokens.
    """
    _fill_stored_data(store)
    _fill_queue(store, "secret", 7_777, 9_870_000, [])
    _fill_queue(store, "own", 1, 10, ["secret-1"])
    store.enqueue(queue="secret", kind="code", brief={"title": "secret"}, depends_on=["own-parent"])
    store.enqueue_batch([{"queue": "secret", "kind": "code", "brief": {}}] * 640)
    while store.update_statistics().more:
        pass
    own = (f"own-{name}" for name in ("1", "2", "parent", "running", "parked"))
    return {
        "task_id": [*own, "secret-1", "secret-running"],
        "question_id": [question.question_id for question in store.questions().questions],
        "queue": ["own", "secret"],
        "number": ["1"],
    }


@contextmanager
def signed_in(url: str, directory: Path) -> Iterator[UiClient]:
    """Serve a store, and sign in as an admin. Check afterwards that the service logged no traceback."""
    with tessera.open(url) as store:
        key = store.issue_key(scopes=["admin", "store"], effect_classes=["read", "write-repo"]).key
    with serving(directory, "--store", url) as service, closing(UiClient(service)) as ui:
        ui.sign_in(key)
        try:
            yield ui
        finally:
            assert "Traceback" not in service.log.read_text()


def check_lifetime(url: str, directory: Path) -> None:
    """Read every page of a new store while it is empty, when it is filled, and after retention."""
    with signed_in(url, directory) as ui, tessera.open(url) as store:
        empty = read_all(ui, ABSENT)
        assert {template for template in unrendered(empty) if "{" not in template} == set()
        values = fill(store)
        assert unrendered(read_all(ui, values)) == set()
        for removed in (("outputs", "transcripts", "events"), ("tasks",)):
            for what in removed:
                store.set_retention(what, "*", 0)
                assert store.remove_expired(), what
            read_all(ui, values)


def _fill_stored_data(store: tessera.Tessera) -> None:
    """Store what `STORED` names."""
    store.put_record("shared", "a.b:c", {"title": f"error{MARKUP}"})
    store.put_record("tessera.reflexes", "r", {"trigger": "error", "step": MARKUP})
    store.define_bucket("shared", MARKUP)
    store.put_object("shared", "a.b:c", b"bytes")
    store.publish_feed("shared", MARKUP)


def _fill_queue(store: tessera.Tessera, queue: str, usd: float, tokens: int, after: list[str]) -> None:
    """Fill a queue with tasks in which every text has the queue's name and markup."""

    def text(field: str) -> str:
        return f"{queue} {field}{MARKUP}"

    def begin(name: str, **fields: object) -> tuple[str, int]:
        brief = {"title": text("title"), text("field"): text("value"), "file": "a.b:c"}
        store.enqueue(queue=queue, kind="code", brief=brief, task_id=f"{queue}-{name}", **fields)
        return claim()

    def claim() -> tuple[str, int]:
        lease = store.claim(queue, text("worker"))
        assert lease is not None
        return lease.task_id, lease.fencing_token

    workers = SampleTeam(store, queue)
    workers.land(workers.start(workers.add(text("title"))), text("diff"))
    workers.publish(workers.start(workers.add(text("title"))), Awaited.REVIEW, f"javascript:{queue}{MARKUP}")
    workers.ask_for_review(workers.start(workers.add(text("title"))))
    store.split(*begin("parent", depends_on=after), [{"kind": "code", "brief": {"title": text("title")}}] * 2)
    store.submit(*claim(), {"summary": text("output")}, f"{queue}-done")
    store.submit(*claim(), None, f"{queue}-dead", ok=False, error=text("error"))
    lease = begin("running", depends_on=after)
    priced = {"model": text("model"), "input_tokens": tokens, "cost_usd": usd}
    store.record_steps(*lease, [{"key": "1", "name": text("step"), "output": text("output"), **priced}])
    store.heartbeat(*lease, progress=text("progress"), checkpoint={"program": text("program")})
    store.append_transcript(*lease, 1, [{"kind": "message", "text": text("message")}])
    field = {"title": text("label"), "description": text("help"), "enum": [text("choice"), "other"]}
    schema = {"type": "object", "properties": {text("name"): field}}
    store.ask(*lease, text("question"), answer_schema=schema)
    store.park(*begin("parked"), text("question"), input_schema=schema)
    store.define_limit(queue, kind="other", at_once=3)
    store.define_schedule(queue, task={"queue": queue, "kind": "code", "brief": {}}, cron="0 3 1 1 *")
