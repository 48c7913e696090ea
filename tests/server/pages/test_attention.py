"""`status`, `top` and the web UI list the same problems."""

import json
import re
import time

import pytest
from click.testing import CliRunner

import tessera
from tessera.cli.main import main
from tessera.testing import World
from tests.server.running import serving

pytestmark = pytest.mark.costly

# The overview's section for each of the store's problems, and a text that all surfaces show for it.
PROBLEMS = [
    ("question", "questions", "Which port?"),
    ("dead", "failed", "gateway timeout"),
    ("agent", "hindered", "cannot be woken"),
    ("stalled", "stalled", "forgotten"),
    ("worker", "unresponsive", "crashed-worker"),
    ("paused", "paused", "halted"),
    ("paused", "paused", "throttled"),
]


@pytest.fixture(scope="module")
def service(tmp_path_factory):
    directory = tmp_path_factory.mktemp("service")
    world = World(now_us=time.time_ns() // 1_000)
    world.pass_seconds(-900)
    with tessera.open(str(directory / "store.db"), runtime=world.runtime()) as store:
        for queue in ("asking", "failing", "forgotten", "crashing", "halted", "throttled", "team", "calm"):
            store.define_queue(queue, max_attempts=1 if queue == "failing" else 3, heartbeat_seconds=10)
        for queue in ("asking", "failing", "forgotten", "crashing", "throttled"):
            store.enqueue(queue, "Work", task_id=queue)
        store.park("asking", store.claim("asking", "w").fencing_token, "Which port?")
        token = store.claim("failing", "w").fencing_token
        store.submit("failing", token, None, "once", ok=False, error="gateway timeout")
        store.claim("crashing", "crashed-worker")
        store.pause_queue("halted")
        world.pass_seconds(890)
        store.reap()
        store.cancel("crashing")
        store.pause_starts("throttled", 3_600)
        store.announce_agent("bob", ["team"], "claude", "idle", "far", problem="cannot be woken")
    with serving(directory) as running:
        yield running


def run(service, *arguments):
    environment = {"TESSERA_STORE": str(service.store), "COLUMNS": "200"}
    result = CliRunner().invoke(main, arguments, env=environment, catch_exceptions=False)
    assert result.exit_code == 0, result.output
    return result.stdout


def badge(html):
    return sum(map(int, re.findall(r'<span>Overview</span> <b class="badge">(\d+)', html)))


def test_every_surface_lists_the_same_problems(service, ui_client):
    status = json.loads(run(service, "status", "--json"))
    listed = status["attention"]
    listed[4:4] = status["unresponsive"]
    top = run(service, "top").partition("Needs attention")[2].partition("Running")[0].strip().splitlines()[1:]
    html = ui_client(service.admin, "/admin").http.get("/admin").text
    sections = dict(re.findall(r'<section aria-labelledby="(\w+)">(.*?)</section>', html, re.DOTALL))

    for (type, section, text), problem, row in zip(PROBLEMS, listed, top, strict=True):
        assert problem["type"] == type
        assert text in f"{problem['summary']} {problem['queue']}"
        assert text in row
        assert text in sections[section]
    assert badge(html) == len(PROBLEMS)
    counts = (re.search(r'class="count">(\d+)', sections[name])[1] for name in {each[1] for each in PROBLEMS})
    assert sum(map(int, counts)) == len(PROBLEMS)
    assert re.findall(r'action="/admin/queues/(\w+)/resume"', html) == ["halted"]


def test_entries_have_only_the_released_keys_and_types(service):
    listed = json.loads(run(service, "status", "--json"))["attention"]

    assert "worker" not in {each["type"] for each in listed}
    assert {tuple(each) for each in listed} == {
        ("type", "summary", "command", "queue", "task_id", "count", "title")
    }


@pytest.mark.parametrize("scope", ["admin", "view"])
@pytest.mark.parametrize(("queue", "own"), [("calm", []), ("halted", ["halted"])])
def test_a_key_sees_only_the_problems_of_its_queues(service, ui_client, scope, queue, own):
    html = ui_client(service.key(queues=[queue], scopes=[scope]), "/admin").http.get("/admin").text

    assert [text for _, _, text in PROBLEMS if text in html] == own
    assert badge(html) == len(own)
