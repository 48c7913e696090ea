"""A call on an expired lease succeeds if, and only if, no other worker has had the task."""

import pytest

from tests.mcp.agent import ENDINGS, FORMS, LEASE, Agent


@pytest.fixture(autouse=True)
def claimed(store):
    store.define_queue("defaults")
    store.enqueue(queue="defaults", kind="k", brief={}, task_id="t")
    store.claim("defaults", "w")


@pytest.fixture
def agent(store):
    return Agent(store, stateless=True)


def reach_hard_deadline(store, world):
    for _ in range(4):
        store.heartbeat("t", 1)
        world.pass_seconds(170)


@pytest.mark.parametrize("form", ["all", "short"])
@pytest.mark.parametrize("tool", ENDINGS)
@pytest.mark.parametrize("capped", [False, True])
def test_every_ending_is_saved_once(store, world, form, tool, capped):
    if capped:
        reach_hard_deadline(store, world)
    world.pass_seconds(3_600)
    agent = Agent(store, form, stateless=True)
    (arguments, state) = ENDINGS[tool]

    assert "code" not in agent(tool, **LEASE, **arguments)
    task = store.task("t")
    repeated = agent(tool, **LEASE, **arguments)
    assert repeated["replayed"] if tool == "submit" else repeated["code"] == "stale_lease"
    assert (task.state, task) == (state, store.task("t"))
    assert store.verify().ok


@pytest.mark.parametrize("form", FORMS)
def test_the_agent_keeps_its_token(store, world, form):
    agent = Agent(store, form, stateless=True)
    for _ in range(2):
        world.pass_seconds(200)
        assert "expires_at" in agent("heartbeat", **LEASE)

    assert agent("submit", **LEASE, **ENDINGS["submit"][0])["state"] == "done"


def test_a_late_heartbeat_returns_the_answers_that_it_missed(store, world, agent):
    store.answer(agent("ask", **LEASE, question="Licence?")["question_id"], "MIT")
    world.pass_seconds(200)

    assert agent("heartbeat", **LEASE)["answers"] == [{"question": "Licence?", "answer": "MIT"}]


def test_only_a_renewal_continues_after_the_hard_deadline(store, world, agent):
    reach_hard_deadline(store, world)

    assert agent("heartbeat", **LEASE)["code"] == "stale_lease"
    assert agent("heartbeat", **LEASE, renew=True)["fencing_token"] == store.task("t").fencing_token


@pytest.mark.parametrize("event", ["claimed", "lapsed again", "cancelled", "edited", "dead", "another key"])
def test_a_stale_call_changes_nothing(harness, store, world, event):
    store.define_queue("defaults", max_attempts=1 if event == "dead" else 3, backoff_base_seconds=0)
    world.pass_seconds(200)
    store.reap()
    if event in ("claimed", "lapsed again"):
        store.claim("defaults", "w")
        world.pass_seconds(0 if event == "claimed" else 200)
        store.reap()
    elif event == "cancelled":
        store.cancel("t", "not needed")
    elif event == "edited":
        store.edit_tasks(["t"], brief={"other": "input"})
    agent = Agent(harness.key() if event == "another key" else store, stateless=True)
    before = store.task("t")

    for tool, (arguments, _) in ENDINGS.items():
        assert agent(tool, **LEASE, **arguments)["code"] == "stale_lease"
    assert store.task("t") == before
