"""How agents on several machines see each other, and how often they write to the store."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from tessera.core.errors import InvalidRequest, Unavailable
from tessera.library import Tessera
from tessera.wake.presence import Problem
from tests.support.agent_homes import Home


@pytest.fixture
def link(store):
    """A connection that records its operations. Those for agents raise `error` if it is set."""
    link = SimpleNamespace(calls=[], error=None)

    def call(operation, *request):
        link.calls.append(operation)
        if link.error and "agent" in operation:
            raise link.error
        return store.door.call(operation, *request)

    link.call = call
    return link


@pytest.fixture
def here(tmp_path, link, world):
    return Home(tmp_path / "here", "store.db", Tessera(link), world.runtime())


@pytest.fixture
def there(tmp_path, store):
    return Home(tmp_path / "there", "store.db", store)


def test_peers_have_their_tasks_and_reasons(here, there, store):
    own = here.join("pc.api-claude-1")
    here.join("pc.api-claude-2", problem=Problem("cannot be woken: it has no inbox"))
    there.join("mac.api-codex-1", activity="busy")
    store.enqueue("q", "Review tax.py")
    store.claim("q", "mac.api-codex-1")

    listed = here.roster().peers(own)
    assert listed.text.splitlines() == [
        "You are pc.api-claude-1.",
        "mac.api-codex-1 | busy | queues: q | /api",
        "pc.api-claude-2 | idle | queues: q | /api",
    ]
    assert listed.further_text.splitlines() == [
        "mac.api-codex-1 has the task: Review tax.py",
        "mac.api-codex-1 is on another machine, so it gets tasks but no mail.",
        "pc.api-claude-2 cannot be woken: it has no inbox.",
        "The user is operator, and takes mail but no tasks.",
    ]
    assert here.roster().resolve("codex-1") == "mac.api-codex-1"
    with pytest.raises(InvalidRequest, match="takes no tasks"):
        here.roster().resolve("user")


def test_a_dead_agent_drops_out_immediately_on_its_own_machine(here, there, world):
    here.kill(here.join("pc.api-codex-1"))
    assert here.roster().absence("q", "codex", "lead") == "The task waits, because no codex agent is running."
    assert there.roster().absence("q", "codex", "lead") is None
    world.pass_seconds(300)
    assert there.roster().absence("q", "codex", "lead")


@pytest.mark.parametrize(("error", "writes"), [(None, 5), (Unavailable(definite=True), 20)])
def test_only_changes_and_keep_alives_are_written(here, link, world, error, writes):
    link.error = error
    own = here.join("pc.api-codex-1")
    roster = here.roster()
    link.calls.clear()
    for _ in range(600):
        world.pass_seconds(1)
        roster.publish(own)
    assert link.calls == ["announce_agent"] * writes

    roster.publish(replace(own, activity="busy"))
    assert len(link.calls) == writes + 1
    assert [agent.name for agent in roster.agents().running] == [own.name]


def test_a_renamed_agent_is_listed_once(here, there):
    roster = here.roster()
    roster.publish(here.join("pc.api-codex-1"))
    roster.publish(here.join("pc.api-codex-2"))
    assert [agent.name for agent in there.roster().agents().running] == ["pc.api-codex-2"]


def test_an_agent_that_uses_another_url_of_the_store_is_local(here, store, tmp_path):
    Home(tmp_path / "here", "http://127.0.0.1:1", store).join("pc.api-codex-1")
    agents = here.roster().agents()
    assert list(map(agents.is_local, agents.running)) == [True]


def test_workers_are_listed_after_the_released_columns(here, store, world):
    own = here.join("pc.api-claude-1")
    store.define_queue("other")
    store.announce_worker("plain", ["q"], 1)
    store.announce_worker("unrelated", ["other"], 1)
    store.announce_worker("named", ["other"], 1, addresses=["codex", "worktree:codex"])
    store.enqueue("q", "Review tax.py")
    store.claim("q", "plain")

    listed = here.roster().peers(own)
    assert listed.text.splitlines() == ["You are pc.api-claude-1.", "No other agent has joined."]
    assert listed.further_text.splitlines()[:-1] == [
        "named is a worker (idle; queues: other), so it takes tasks but no mail.",
        "named also takes the tasks for: codex",
        "plain is a worker (busy; queues: q), so it takes tasks but no mail.",
        "plain has the task: Review tax.py",
    ]
    assert here.roster().absence("q", "codex", own.name)
    assert here.roster().absence("other", "codex", "codex")
    assert here.roster().absence("other", "worktree:codex", own.name) is None

    world.pass_seconds(60)
    assert "worker" not in here.roster().peers(own).further_text
