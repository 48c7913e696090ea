"""`Handle.stream_response` on real servers, and with a browser's `EventSource`."""

import os
import signal
import socket
import subprocess
import sys

import httpx
import pytest

import tessera
from tessera.durable.stream_reader import EventResponse
from tessera.errors import Unavailable
from tests.frameworks import stream_server
from tests.frameworks.stream_server import app, chat
from tests.server.browser.conftest import chromium
from tests.support.waiting import until

READ_UNTIL_CLOSED = """path => new Promise(resolve => {
  const source = new EventSource(path), seen = [];
  for (const type of ["chunk", "step_end", "end"]) source.addEventListener(type, () => seen.push(type));
  source.onerror = () => source.readyState === EventSource.CLOSED && resolve(seen);
  source.onopen = () => seen.length && resolve("opened again");
})"""


@pytest.fixture
def server(framework, tmp_path):
    """Yield the server's process and a client."""
    path = str(tmp_path / "store.db")
    with tessera.open(path) as store, app.using(store), socket.create_server(("127.0.0.1", 0)) as listener:
        command = [sys.executable, stream_server.__file__, framework, str(listener.fileno())]
        env, url = os.environ | {"TESSERA_STORE": path}, f"http://127.0.0.1:{listener.getsockname()[1]}"
        with (
            subprocess.Popen(command, env=env, pass_fds=[listener.fileno()]) as process,
            httpx.Client(base_url=url, timeout=60, trust_env=False) as client,
        ):
            yield process, client
            process.kill()


def finish(handle):
    handle.send("hello")
    handle.send("")
    while app.worker().run_once():
        pass


@pytest.mark.parametrize(
    ("framework", "stop"),
    [("fastapi", signal.SIGTERM), ("django-asgi", signal.SIGINT), ("django-wsgi", signal.SIGTERM)],
)
def test_a_view_serves_a_stream(server, stop):
    process, client = server
    for view in ("blocking", "asynchronous"):
        path = f"/{view}/{(handle := chat.enqueue()).task_id}"
        with client.stream("GET", path) as response:
            lines = filter(None, response.iter_lines())
            assert [next(lines), next(lines)] == [": still here"] * 2
            finish(handle)
            ids = [line.removeprefix("id: ") for line in lines if line.startswith("id: ")]
        assert (response.headers["x-accel-buffering"], response.headers["cache-control"]) == (
            "no",
            "no-store",
        )
        again = [client.get(path, headers={"last-event-id": each}) for each in (*ids, "x")]
        assert [(each.status_code, each.text.count("event: ")) for each in again] == [
            (200, 2), (200, 1), (204, 0), (400, 0),
        ]  # fmt: skip
        app.store.define_queue("other")
        for unknown in (
            "none",
            "x" * 300,
            app.store.enqueue(queue="other", kind="k", brief={}),
        ):
            assert client.get(f"/{view}/{unknown}").status_code == 404

    path = f"/asynchronous/{chat.enqueue().task_id}"
    with client.stream("GET", path):
        until(lambda: client.get("/").json()["readers"] == 1)
    until(lambda: client.get("/").json() == {"readers": 0, "frameworks": 1})
    with client.stream("GET", path):
        process.send_signal(stop)
        process.wait(60)


@pytest.mark.parametrize("framework", ["fastapi"])
def test_a_browser_stops_reconnecting(server):
    finish(handle := chat.enqueue())
    with chromium() as browser:
        (page := browser.new_page()).goto(str(server[1].base_url))
        assert page.evaluate(READ_UNTIL_CLOSED, f"/blocking/{handle.task_id}") == ["chunk", "step_end", "end"]


def test_an_outage_does_not_make_a_browser_give_up():
    def read():
        raise Unavailable("the store is down", definite=True)

    response = EventResponse(app._streams, read, {})

    assert (response.open()[0], [*response.body()]) == (200, [b": still here\n\n"])
