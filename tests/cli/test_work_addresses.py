"""`tessera work --address`, and how commands report the tasks that workers will take."""

import pytest

from tessera.core.names import TEAM_QUEUE
from tessera.wake.paths import state_directory
from tests.cli.team_commands import LEAD, attention
from tests.server.running import serving
from tests.support.agent_homes import Home
from tests.support.waiting import until

pytestmark = pytest.mark.costly

VERSION_0_6 = "03a7432c"
WORK = ("work", "q", "--worker", "w", "--address", "codex")
APP = """
import tessera

app = tessera.App(queue="q")

@app.task
def review():
    pass
"""


@pytest.mark.parametrize(
    "form",
    [
        ("q", "--once", "--text", "--", "cat"),
        ("q", "--drain", "--parallel", "2", "--text", "--", "cat"),
        ("q", "--drain", "--processes", "2", "--text", "--", "cat"),
        ("jobs:app", "--drain"),
    ],
)
def test_each_form_takes_only_its_own_addressed_tasks(cli, store, tmp_path, form):
    (tmp_path / "jobs.py").write_text(APP)
    other, own = (store.enqueue(queue="q", kind="review", brief={}, recipient=to) for to in ("a", "codex"))
    with cli.process("work", "--address", "b", "--address", "codex", *form) as worker:
        log = worker.communicate(timeout=120)[1]

    assert (store.task(own).state, store.task(other).state) == ("done", "ready"), log
    assert {(*each.addresses,) for each in store.agents_and_workers().workers} == {("b", "codex")}


@pytest.mark.parametrize(
    ("names", "problem"),
    [(["worktree:codex"], "reserved"), (["a,b"], "no commas"), ([""], "1 to 128"), (range(33), "32")],
)
def test_unusable_addresses(cli, store, names, problem):
    flags = [f"--address={name}" for name in names]
    code = 2 if problem == "reserved" else 1
    assert problem in cli("work", "q", *flags, "--drain", "--", "cat", code=code).stderr


def test_a_worker_counts_only_for_its_addresses(cli, store, url, tmp_path, monkeypatch):
    cli.env["XDG_STATE_HOME"] = str(tmp_path / "state")
    monkeypatch.setenv("XDG_STATE_HOME", cli.env["XDG_STATE_HOME"])
    Home(state_directory(), url, store).join(LEAD)
    store.enqueue("q", "Anyone", sender=LEAD)
    store.announce_worker("codex", ["q"], 1)
    assert "no codex agent is running" in cli("enqueue", "q", "Review it", "--to", "codex").stderr
    assert [each["summary"] for each in attention(cli)] == [
        "1 task waits for codex: no codex agent is running"
    ]

    store.announce_worker("w", ["q"], 1, addresses=["codex", "worktree:codex"])
    store.define_queue(TEAM_QUEUE, coding_agents=True)
    hidden = store.enqueue(TEAM_QUEUE, "Hidden", recipient="worktree:codex")
    assert "worktree:" not in cli("tasks", "wait", hidden, "--timeout", "0", code=1).stderr
    waited = cli("enqueue", "q", "Next", "--to", "Codex", "--wait", "--timeout", "0", code=1)
    assert "it is for codex, which has not claimed it yet" in waited.stderr
    assert not attention(cli)
    assert [agent["name"] for agent in cli.json("status")["agents"]] == [LEAD]
    assert "worktree:" not in cli("status").stdout


def test_an_idle_worker_of_a_service_gets_a_new_task(cli, store, tmp_path):
    key = store.issue_key(queues=["q"]).key
    with serving(tmp_path) as service:
        cli.env |= {"TESSERA_STORE": f"http://127.0.0.1:{service.port}", "TESSERA_KEY": key}
        with cli.process(*WORK, "--once", "--", "cat"):
            until(lambda: store.agents_and_workers().workers)
            added = cli("enqueue", "q", "Review it", "--to", "codex", "--wait", "--timeout", "60")

    assert added.stdout.strip() == "Review it"
    assert "will wait" not in added.stderr


def test_a_workers_name_is_not_an_address(cli, store):
    store.announce_worker("box1", ["q"], 1)
    assert "box1 was started without --address box1" in cli("enqueue", "q", "Go", "--to", "box1").stderr


def test_draining_waits_for_another_kind_that_may_add_its_own(cli, store):
    store.enqueue("q", "Prepare", kind="cpu", task_id="prepare")
    with cli.process("work", "q", "--kind", "gpu", "--drain", "--", "cat") as worker:
        until(lambda: store.agents_and_workers().workers)
        assert worker.poll() is None
        lease = store.claim("q", "other")
        produced = store.enqueue("q", "Train", kind="gpu")
        store.submit("prepare", lease.fencing_token, output=None, idempotency_key="k")
        assert worker.wait(120) == 0
    assert store.result(produced) == "Train"
