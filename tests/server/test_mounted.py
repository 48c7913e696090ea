"""The service in a FastAPI application on uvicorn. `make suite BACKEND=asgi` tests its operations."""

import signal

import httpx
import pytest

import tessera
from tests.monitoring.alerts.receiver import SECRET, Receiver
from tests.server.mounted import MOUNTED
from tests.server.pages.ui_client import parked
from tests.server.raw_requests import head, request
from tests.server.running import BackgroundCall, read_reply, serving
from tests.support.waiting import until

PREFIX = "/tools/tessera"


@pytest.fixture(scope="module")
def service(tmp_path_factory):
    with serving(tmp_path_factory.mktemp("mounted"), program=MOUNTED) as running:
        yield running
        assert "Traceback" not in running.log.read_text()


@pytest.mark.costly
def test_requests_pass_the_middleware_and_need_a_key(service):
    for path in ("/v1/queues", "/metrics", "/admin"):
        reply = service.get(PREFIX + path, key=None)
        assert (reply.status, reply.headers["x-host"]) == (401, "seen")
    assert service.post(f"{PREFIX}/mcp", {}, key=None).status == 401


@pytest.mark.costly
def test_documents_know_the_prefix(service):
    assert service.get(f"{PREFIX}/openapi.json").json["servers"][0]["url"] == PREFIX
    assert service.get(f"{PREFIX}/").headers["location"] == f"{PREFIX}/board"
    behind_proxy = service.get("/openapi.json", headers={"x-forwarded-prefix": "/proxy"})
    assert behind_proxy.json["servers"][0]["url"] == "/proxy"


@pytest.mark.costly
def test_the_applications_own_tasks_share_the_store(service):
    assert service.post("/double?number=21").json == 42
    assert service.get(f"{PREFIX}/v1/counts").json["queues"]["doubling"]["done"] == 1


@pytest.mark.costly
def test_the_largest_blob_arrives_unchanged(service):
    content = bytes(range(256)) * 65_536
    path = f"{PREFIX}/v1/blobs/" + service.post(f"{PREFIX}/v1/blobs", content).json["sha256"]

    assert service.get(path).body == content
    assert service.get(path, headers={"range": "bytes=1-2"}).body == content[1:3]
    assert service.call("HEAD", path).headers["content-length"] == str(len(content))


def test_an_oversize_body_is_refused_before_it_is_sent(service):
    with service.raw(head(service, f"{PREFIX}/v1/tasks", f"content-length: {1 << 30}")) as sock:
        assert read_reply(sock).code == "invalid_request"


@pytest.mark.parametrize("chunked", [False, True])
def test_a_body_that_the_server_has_dropped_is_never_taken_as_empty(service, chunked):
    """With httptools, uvicorn drops the body of a request that offers an upgrade."""
    offer = "connection: upgrade", "upgrade: h2c"
    name = f"offered-{chunked}"
    body = b'{"name": "%b", "queues": ["only"]}' % name.encode()
    before = service.get("/v1/admin/keys").json["keys"]
    data = request(service, f"{PREFIX}/v1/admin/keys", body, *offer, chunked=chunked)
    with service.raw(data) as sock:
        reply = read_reply(sock)

    added = [key["name"] for key in service.get("/v1/admin/keys").json["keys"] if key not in before]
    assert (reply.status, added) in [(201, [name]), (400, [])]
    assert added or "--http h11" in reply.json["detail"]


@pytest.mark.costly
def test_a_vanished_long_poll_takes_no_task(service):
    queue = service.queue("vanished")
    body = b'{"queue": "vanished", "worker": "w", "wait_seconds": 30}'
    with service.raw(request(service, f"{PREFIX}/v1/tasks/claim", body)):
        service.until_waiting(1)
    until(lambda: " POST /v1/tasks/claim 0 " in service.log.read_text())
    service.enqueue(queue)

    assert service.claim(queue).json["fencing_token"] == 1


@pytest.mark.costly
def test_timers_alerts_and_a_shutdown_with_an_open_stream(tmp_path, request):
    receiver = Receiver()
    request.addfinalizer(receiver.close)
    rules = tmp_path / "alerts.toml"
    rules.write_text(
        f'[channels.desk]\nwebhook = "{receiver.url}"\nsecret = "{SECRET}"\n'
        '[[rules]]\nwhen = "question"\ntell = ["desk"]\n'
    )
    with serving(tmp_path, program=MOUNTED, TESSERA_ALERTS=str(rules)) as service:
        url = f"http://127.0.0.1:{service.port}{PREFIX}"
        parked(service, service.queue("asking"), "Ship it?")
        receiver.wait(lambda message: "asking" in str(message.data))

        headers = {"authorization": f"Bearer {service.admin}"}
        with httpx.stream("GET", f"{url}/v1/events?follow=true", headers=headers, timeout=120) as stream:
            lines = stream.iter_lines()
            with tessera.Client(url, service.admin) as client:
                client.define_schedule(
                    "tick", task=dict(queue=service.queue("timed"), kind="k", brief={}), every_seconds=1
                )
            assert any('"enqueued"' in line and '"timed"' in line for line in lines)
            poll = BackgroundCall(service.claim, service.queue("idle"), wait_seconds=30)
            service.until_waiting(1)

            assert service.stop() == -signal.SIGTERM  # uvicorn raises the signal again after its shutdown
            list(lines)  # raises unless the stream ends properly

        assert poll.result().code == "unavailable"
        assert "Application shutdown complete" in service.log.read_text()
        assert "Traceback" not in service.log.read_text()
