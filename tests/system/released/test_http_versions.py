"""Clients and services of different releases: an old client works, and an old service is refused."""

import asyncio
import os
import subprocess
import sys

import pytest

import tessera
from tessera.core.names import API_VERSION, VERSION
from tessera.errors import NotFound, Unavailable
from tests.server.running import HOST, serving
from tests.support.last_release import released_source

pytestmark = pytest.mark.costly

RELEASE_0_8 = "993a5b6ec256c1fabc20faff29c65e7307035980"
TOO_OLD = rf"too old: .*Tessera 0\.8 or earlier.*Tessera {VERSION}.*Upgrade the service"
OLD_CLIENT = """
import asyncio, sys, tessera
url, key, source = sys.argv[1:]
assert tessera.__file__.startswith(source)
with tessera.Client(url, key) as store:
    store.define_queue("q")
    task_ids = store.enqueue_batch({"queue": "q", "kind": "k", "brief": {"n": n}} for n in range(40))
    assert store.get_blob(store.put_blob(bytes(1 << 20))) == bytes(1 << 20)
    try:
        store.task("missing")
    except tessera.errors.NotFound:
        pass
worker = tessera.Worker("q", url, key=key, parallel=8)
worker.handles()(lambda lease, context: lease.brief["n"])
worker.run(drain=True)

async def states():
    async with tessera.AsyncClient(url, key) as store:
        return {(await store.task(task_id, wait_seconds=5)).state for task_id in task_ids}

assert asyncio.run(states()) == {"done"}
"""


def old_environment():
    return {**os.environ, "PYTHONPATH": str(released_source(RELEASE_0_8))}


@pytest.fixture(scope="module")
def old_service(tmp_path_factory):
    """The URL and key of a 0.8 service, and a function that runs a 0.8 command on its store."""
    store = tmp_path_factory.mktemp("old") / "store.db"
    env = old_environment()

    def run(code):
        program = f"import sys, tessera; store = tessera.open(sys.argv[1]); print({code})"
        return subprocess.check_output([sys.executable, "-c", program, store], env=env, text=True).split()[-1]

    key = run("store.define_queue('q'), store.issue_key(scopes=['admin', 'store']).key")
    command = [sys.executable, "-m", "tessera.cli.main", "serve", "--store", store, "--port", "0"]
    with subprocess.Popen(command, env=env, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process.stdout.readline().strip(), key, run
        finally:
            process.kill()


def test_an_old_service_is_refused_before_it_writes(old_service):
    url, key, run = old_service
    events = run("len(list(store.events()))")

    async def enqueue():
        async with tessera.AsyncClient(url, key) as client:
            await client.enqueue(queue="q", kind="k", brief={})

    with tessera.Client(url, key) as client:
        calls = [
            lambda: client.enqueue(queue="q", kind="k", brief={}),
            lambda: client.claim("q", "w"),
            lambda: client.put_blob(b"x"),
            lambda: client.put_record("s", "k", 1),
            lambda: client.pause_queue("q"),
            lambda: client.task("t"),
            client.counts,
            client.health,
            lambda: asyncio.run(enqueue()),
        ]
        for call in calls:
            with pytest.raises(Unavailable, match=TOO_OLD) as raised:
                call()
            assert raised.value.definite
            assert raised.value.permanent

    assert run("len(list(store.events()))") == events


@pytest.mark.parametrize("command", [["counts"], ["work", "q", "--", "true"]], ids=["counts", "work"])
def test_a_command_stops_with_the_reason(old_service, command):
    url, key, _ = old_service
    env = {**os.environ, "TESSERA_STORE": url, "TESSERA_KEY": key}
    program = [sys.executable, "-m", "tessera.cli.main", *command]
    done = subprocess.run(program, env=env, capture_output=True, text=True, timeout=60)

    assert done.returncode != 0
    assert done.stderr.count("Upgrade the service") == 1, done.stderr


def test_an_old_client_works_with_this_service(tmp_path):
    with serving(tmp_path) as service:
        arguments = [f"http://{HOST}:{service.port}", service.admin, released_source(RELEASE_0_8)]
        subprocess.run([sys.executable, "-c", OLD_CLIENT, *arguments], env=old_environment(), check=True)


def test_this_service_is_too_old_only_for_a_later_client(tmp_path):
    with serving(tmp_path) as service:
        refused = service.post(f"/v1/queues/define?api_version={API_VERSION + 1}", {"name": "q"})
        assert f"API version {API_VERSION} (Tessera {VERSION})" in refused.json["detail"]
        assert service.get("/v1/queues").json["queues"] == []

        wrong_url = f"http://{HOST}:{service.port}/wrong"
        with tessera.Client(wrong_url, service.admin) as client, pytest.raises(NotFound, match="its URL"):
            client.counts()
