"""Without `tessera team`, the names that it uses are ordinary ones."""

import pytest

from tests.team.joined.joined_agents import ignores, machine, store  # noqa: F401

# ruff: noqa: F811

pytestmark = pytest.mark.costly


@pytest.fixture
def lead(store, machine):
    store.define_queue("team-agents")
    return machine.start(ignores, tools="joined-all")


def test_a_sender_treats_a_queue_of_the_same_name_like_any_other(store, lead):
    store.enqueue("team-agents", "Review", sender=lead.holder.name, task_id="t")
    assert "waits for a free agent" in lead.call("status")
    lease = store.claim("team-agents", "w@host")
    store.submit("t", lease.fencing_token, "Fine.", "key")

    assert "already ended" in lead.call("tell", task_id="t", text="More")["detail"]
    assert "done by w@host" in lead.call("status")


def test_an_agent_may_add_to_a_queue_of_the_same_name(store, lead):
    lead.result("enqueue", queue="team-agents", kind="k", brief={}, effect_class="read")

    assert store.backlog("team-agents").ready == 1
