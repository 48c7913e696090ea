"""Workers count as teammates that take tasks but no mail. All durations are simulated."""

import pytest

from tessera.core.limits import ANNOUNCE_SECONDS
from tests.team.joined.joined_agents import HOUR, enqueue, ignores, machine, store  # noqa: F401

# ruff: noqa: F811

pytestmark = pytest.mark.costly


def run_worker(cluster, store, seconds, addresses=None):
    for _ in range(seconds // ANNOUNCE_SECONDS):
        store.announce_worker("w", ["q"], 1, addresses=addresses)
        cluster.sleep(ANNOUNCE_SECONDS)


@pytest.mark.parametrize(("to", "addresses"), [(None, None), ("codex", ["codex"]), ("Review", ["review"])])
def test_a_sender_is_not_warned_until_the_worker_has_gone(cluster, store, machine, to, addresses):
    store.define_queue("q", lease_seconds=HOUR, heartbeat_seconds=600)
    enqueue(store)
    store.claim("q", "w")
    lead = machine.start(ignores)
    run_worker(cluster, store, 20, addresses)
    assert "waits, because" not in lead.call("delegate", text="Review", **({"to": to} if to else {}))
    run_worker(cluster, store, 300, addresses)
    assert lead.prompts == []
    assert "waits, because" not in lead.call("status")

    cluster.sleep(120)
    assert lead.prompts


def test_a_plain_worker_is_no_recipient(cluster, store, machine):
    lead = machine.start(ignores)
    run_worker(cluster, store, 20)
    assert "no codex agent is running" in lead.call("delegate", text="Review", to="codex")


def test_a_sender_is_warned_if_an_idle_worker_leaves_its_task(cluster, store, machine):
    lead = machine.start(ignores)
    run_worker(cluster, store, 20)
    lead.call("delegate", text="Review")
    run_worker(cluster, store, 160)

    assert "may accept only other tasks" in lead.prompts[0]
