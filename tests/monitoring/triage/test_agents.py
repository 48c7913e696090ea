"""The store's list of joined agents, and the names and reasons that are derived from it."""

import pytest
from msgspec.structs import replace

import tessera
from tessera.core.errors import InvalidRequest
from tessera.models import AgentView, RunningWorker
from tessera.monitoring.triage.agent_list import AgentList
from tests.erasure.conftest import url  # noqa: F401
from tests.support.engines import ENGINES
from tests.support.refusals import refused


def listed(store):
    return [(agent.name, agent.state, agent.queues) for agent in store.joined_agents()]


@pytest.mark.costly
@pytest.mark.parametrize("url", ENGINES, indirect=True)
def test_reports_are_listed_until_they_expire(url, world):  # noqa: F811
    with tessera.open(url, runtime=world.runtime()) as store:
        store.define_queue("q")
        store.define_queue("r")
        worker = store.as_key(store.issue_key(queues=["q"]).key)
        store.announce_agent("a", ["q", "r"], "codex", "idle", "m")
        store.announce_agent("b", ["r"], "codex", "idle", "m", takes_tasks=False, problem="cannot be woken")
        assert listed(store) == [("a", "idle", ["q", "r"]), ("b", "idle", ["r"])]
        assert listed(worker) == [("a", "idle", ["q"])]

        world.pass_seconds(300)
        worker.announce_agent("a", ["q"], "codex", "busy", "m")
        assert listed(store) == [("a", "busy", ["q"]), ("b", "gone", ["r"])]
        assert store.remove_queue("r").contents == {"agents": 2}

        world.pass_seconds(8 * 86_400)
        store.announce_agent("c", ["q"], "codex", "idle", "m")
        assert store.remove_queue("q").contents == {"agents": 1}
        assert listed(store) == []


@pytest.mark.costly
@pytest.mark.parametrize("url", ENGINES, indirect=True)
def test_workers_are_listed_for_a_minute(url, world):  # noqa: F811
    with tessera.open(url, runtime=world.runtime()) as store:
        store.define_queue("q")
        store.define_queue("r")
        limited = store.as_key(store.issue_key(queues=["q"]).key)
        store.announce_worker("a", ["q", "r"], 1, addresses=["codex"])
        store.announce_worker("b", ["r"], 1)
        assert store.agents_and_workers().workers == [
            RunningWorker("a", ["q", "r"], ["codex"]),
            RunningWorker("b", ["r"], []),
        ]
        assert limited.agents_and_workers().workers == [RunningWorker("a", ["q"], ["codex"])]
        assert listed(store) == []

        world.pass_seconds(60)
        store.announce_worker("a", ["q"], 1)
        assert store.agents_and_workers().workers == [RunningWorker("a", ["q"], [])]


def test_refusals(harness, store):
    outsider = harness.key(queues=["other"])
    refused(harness, "forbidden", outsider.announce_agent, "a", ["q"], "codex", "idle", "m")
    refused(harness, "not_found", store.announce_agent, "a", ["q", "absent"], "codex", "idle", "m")
    refused(harness, "invalid_request", store.announce_agent, "", ["q"], "codex", "idle", "m")


def agent(name, **fields):
    return replace(AgentView(name, ["q"], name.split("-")[-2], "idle", "", 0, "/", True, None), **fields)


AGENTS = AgentList(
    [
        agent("pc.api-claude-1"),
        agent("pc.api-claude-2", state="gone"),
        agent("my-pc.api-claude-2", queues=["r"]),
        agent("pc.api-codex-1", takes_tasks=False),
        agent("pc.web-codex-1", problem="cannot be woken"),
        agent("pc.api-codex-11", state="gone"),
    ]
)


@pytest.mark.parametrize(
    ("to", "address"),
    [
        ("Claude Code", "claude"),
        ("@OpenCode", "opencode"),
        ("Claude Code 1", "pc.api-claude-1"),
        ("claude-2", "my-pc.api-claude-2"),
        ("PC.api-claude-2", "pc.api-claude-2"),
        ("web-codex-1", "pc.web-codex-1"),
        ("codex-11", "pc.api-codex-11"),
        ("11", "11"),
        ("Reviewer", "Reviewer"),
    ],
)
def test_short_names(to, address):
    assert AGENTS.resolve(to) == address


def test_an_ambiguous_name_is_refused():
    with pytest.raises(InvalidRequest, match=r"pc\.api-codex-1, pc\.web-codex-1"):
        AGENTS.resolve("codex-1")


@pytest.mark.parametrize(
    ("recipient", "reason"),
    [
        (None, "pc.web-codex-1 cannot be woken"),
        ("opencode", "no opencode agent is running"),
        ("claude", "my-pc.api-claude-2 has not joined the queue q"),
        ("pc.api-claude-1", "pc.api-claude-1 does not take the tasks that it sends"),
        ("pc.api-claude-2", "pc.api-claude-2 is not running"),
        ("pc.api-codex-1", "pc.api-codex-1 takes no tasks"),
        ("codx", "codx is not running, and no agent or program of that name has joined so far"),
    ],
)
def test_why_no_agent_takes_a_task(recipient, reason):
    assert AGENTS.absence("q", recipient, "pc.api-claude-1") == reason


def test_namesakes_are_reported():
    twins = AgentList([agent("pc.api-codex-1"), agent("pc.api-codex-1", machine="other")])
    assert "shares its name" in twins.remark(twins.running[0])
