"""Sessions that have joined a queue: their wakes, leases, names and mail. All durations are simulated."""

import pytest

from tessera.team.joined.task_wakes import JOINED_WAKES_MAX
from tests.team.joined.joined_agents import (  # noqa: F401
    HOUR,
    coarse,
    enqueue,
    holder,
    ignores,
    machine,
    outcome,
    store,
    works,
)

# ruff: noqa: F811 - the imported fixture is an argument of the tests

pytestmark = pytest.mark.costly


BOTH = pytest.mark.parametrize("joins", [True, False], ids=["joined", "by hand"])


def declines(agent, prompt):
    while lease := agent.claim():
        agent.call("release", **lease, **({"reason": "No access."} if agent.holder.has_joined else {}))


@BOTH
def test_a_long_task_stays_with_its_agent(cluster, store, machine, joins):
    agents = [machine.start(works(25 * 60), joins=joins) for _ in range(2)]
    if not joins:
        machine.start_listed_bridge()
    enqueue(store)
    cluster.sleep(26 * 60)

    assert outcome(store) == ("done", 1, 0)
    assert sorted(len(agent.prompts) for agent in agents) == [0, 1]


def test_each_task_wakes_one_of_many_agents(cluster, store, machine):
    agents = [machine.start(works(100)) for _ in range(5)]
    cluster.sleep(5)
    for number in range(3):
        enqueue(store, f"t{number}")
    cluster.sleep(20)

    assert sorted(len(agent.prompts) for agent in agents) == [0, 0, 1, 1, 1]


def test_a_large_backlog_wakes_each_agent_once(cluster, store, machine):
    for _ in range(10):
        store.enqueue_batch([{"queue": "q", "kind": "k", "brief": {}}] * 1_000)
    agents = [machine.start(works(5)) for _ in range(2)]
    cluster.sleep(60)

    assert [len(agent.prompts) for agent in agents] == [1, 1]


def test_only_joined_sessions_are_woken(cluster, store, machine):
    own = machine.add_agent()
    machine.start(works())
    enqueue(store)
    cluster.sleep(10)

    assert (own.woken_at, outcome(store)) == ([], ("done", 1, 0))


@pytest.mark.parametrize("status", ["busy", "blocked"])
def test_renewals_end_after_eight_hours(coarse, cluster, store, machine, status):
    holder(cluster, machine).status = status
    cluster.sleep(8 * HOUR - 60)
    assert outcome(store) == ("leased", 1, 0)
    cluster.sleep(700)

    assert outcome(store) == ("ready", 1, 1)


@pytest.mark.parametrize("is_wake_service_down", [False, True])
def test_an_idle_holder_is_reminded_once_and_then_loses_its_task(
    cluster, store, machine, is_wake_service_down
):
    agent = holder(cluster, machine)
    machine.down_until = 1_000 * is_wake_service_down
    agent.status = "idle"
    cluster.until(lambda: outcome(store)[0] != "leased", 310)

    assert cluster.now == pytest.approx(300 if is_wake_service_down else 122, abs=6)
    assert ["You still hold" in prompt for prompt in agent.prompts] == [True] * (not is_wake_service_down)
    assert outcome(store) == ("ready", 1, 0)


def test_an_idle_holder_gets_no_other_task(cluster, store, machine):
    agent = holder(cluster, machine)
    enqueue(store, "next")
    agent.status = "idle"
    cluster.sleep(50)

    assert agent.prompts == []


def test_progress_reports_keep_an_idle_holder_with_ever_fewer_reminders(coarse, cluster, store, machine):
    agent = holder(
        cluster, machine, lambda agent, _: agent.call("heartbeat", **agent.lease, progress="CI runs")
    )
    agent.status = "idle"
    cluster.sleep(7 * HOUR)

    assert (outcome(store), len(agent.prompts)) == (("leased", 1, 0), 5)


def test_a_background_command_counts_as_work(coarse, cluster, store, machine):
    agent = holder(cluster, machine)
    agent.status = "background"
    cluster.sleep(25 * 60)

    assert (agent.call("submit", **agent.lease)["state"], machine.wakes()) == ("done", [])


def test_a_cleared_conversation_returns_its_task_and_keeps_its_name(cluster, store, machine):
    agent = holder(cluster, machine, works())
    name = agent.holder.name
    agent.clear()
    agent.status = "idle"
    cluster.sleep(5)
    assert outcome(store) == ("ready", 1, 0)
    cluster.until(lambda: outcome(store)[0] == "done", 90)

    assert store.overview().tasks[0].worker == name


def test_an_idle_holder_that_has_not_joined_keeps_its_first_lease(cluster, store, machine):
    agent = holder(cluster, machine, joins=False)
    agent.status = "idle"
    cluster.sleep(595)
    assert (outcome(store), len(agent.prompts)) == (("leased", 1, 0), 1)
    cluster.sleep(10)
    assert outcome(store) == ("ready", 1, 1)

    assert agent.call("submit", **agent.lease)["state"] == "done"


def test_a_renewed_lease_of_an_idle_holder_that_has_not_joined_expires(cluster, store, machine):
    store.define_queue("q", lease_seconds=HOUR)
    agent = holder(cluster, machine, joins=False)
    cluster.sleep(HOUR + 60)
    agent.status = "idle"
    cluster.sleep(320)

    assert outcome(store) == ("ready", 1, 1)


def test_the_first_token_works_outside_the_tools_until_shortly_before_the_hard_cap(cluster, store, machine):
    holder(cluster, machine, joins=False)
    cluster.sleep(565)

    assert store.submit("t", 1, None, "t").state == "done"


@BOTH
def test_an_answer_wakes_the_agent_that_asked(coarse, cluster, store, machine, joins):
    def turn(agent, prompt):
        answers = agent.call("heartbeat", **agent.lease)["answers"]
        agent.call("submit", **agent.lease, output=answers[0]["answer"])

    agent = holder(cluster, machine, turn, joins=joins)
    question = agent.call("ask", **agent.lease, question="Which licence?")["question_id"]
    agent.status = "idle"
    cluster.sleep(2 * HOUR)
    store.answer(question, "MIT")
    cluster.sleep(30)

    assert (store.result("t", 0), outcome(store), len(agent.prompts)) == ("MIT", ("done", 1, 0), 1)


def test_an_open_question_outlives_its_conversation(cluster, store, machine):
    agent = holder(cluster, machine)
    question = agent.call("ask", **agent.lease, question="Which licence?")["question_id"]
    agent.clear()
    agent.status = "idle"
    cluster.sleep(5)
    assert [each.question_id for each in store.questions(open=True).questions] == [question]
    assert outcome(store) == ("waiting", 1, 0)
    store.answer(question, "MIT")

    assert outcome(store) == ("ready", 1, 0)


@BOTH
def test_a_task_is_not_submitted_before_a_note_was_read(cluster, store, machine, joins):
    agent = holder(cluster, machine, joins=joins)
    cluster.sleep(1)
    agent.call("note", task_id="t", text="My own note.")
    store.note("Do not touch the parser.", "t")  # unsigned, so the store credits the holder

    assert "heartbeat" in agent.call("submit", **agent.lease)["next"]
    assert agent.call("heartbeat", **agent.lease)["notes"] == ["somebody: Do not touch the parser."]
    assert agent.call("submit", **agent.lease)["state"] == "done"


def test_a_note_wakes_an_idle_holder_once(cluster, store, machine):
    agent = holder(cluster, machine)
    agent.status = "idle"
    cluster.sleep(5)
    store.note("Use tabs.", "t", worker="ann")
    cluster.sleep(50)

    assert ["new note or answer" in prompt for prompt in agent.prompts] == [True]


@BOTH
def test_a_declined_task_backs_off_goes_to_a_peer_and_then_asks_the_user(cluster, store, machine, joins):
    agents = [machine.start(declines, joins=joins) for _ in range(2)]
    if not joins:
        machine.start_listed_bridge()
    enqueue(store)
    cluster.sleep(40)
    assert [len(agent.prompts) for agent in agents] == [1, 1]
    cluster.sleep(600)

    (question,) = store.questions(open=True).questions
    assert "3 times" in question.question
    assert ("No access." in question.question) == joins
    assert (outcome(store), len(machine.wakes())) == (("waiting", 3, 0), 3)
    store.answer(question.question_id, "Try again.")
    cluster.sleep(600)
    assert (outcome(store), len(machine.wakes())) == (("waiting", 6, 0), 6)


def test_a_release_is_immediate_for_an_agent_that_nothing_wakes(cluster, machine):
    agent = holder(cluster, machine, joins=False)
    agent.call("release", **agent.lease)

    assert agent.claim()["task_id"] == "t"


@pytest.mark.parametrize("setting", ["joined", "bridge", "neither"])
def test_only_an_agent_that_cannot_be_woken_is_told_to_poll(cluster, store, machine, setting):
    enqueue(store, delay_seconds=86_400)
    agent = machine.start(ignores, joins=setting == "joined")
    if setting == "bridge":
        machine.start_listed_bridge()
    cluster.sleep(600)
    result = agent.call("claim", queue="q", worker="w")

    assert agent.prompts == []
    assert result.get("waiting") == (1 if setting == "neither" else None)
    assert ("End your turn" in result.get("next", "")) == (setting == "joined")


def test_wakes_for_an_unresponsive_agent_end_and_are_reported(coarse, cluster, store, machine):
    agent = machine.start(ignores)
    enqueue(store)
    cluster.sleep(10 * HOUR)

    assert len(agent.prompts) == JOINED_WAKES_MAX
    assert agent.woken_at[-1] > 5 * HOUR
    assert f"woken {JOINED_WAKES_MAX} times for task t" in machine.members()[0].problem.reason


def test_a_sleeping_laptop_costs_nothing(cluster, store, machine):
    store.define_queue("q", max_crashes=5)
    agent = holder(cluster, machine)
    peer = machine.start(works())
    for _ in range(8):
        cluster.sleep(100)
        machine.suspend(HOUR)
    cluster.sleep(100)

    assert agent.call("submit", **agent.lease)["state"] == "done"
    assert (store.task("t").failures, peer.prompts) == (0, [])


def test_a_restarted_agent_keeps_its_name_its_mail_and_its_renewed_lease(cluster, store, machine):
    agent = holder(cluster, machine)
    peer = machine.start(ignores)
    cluster.sleep(700)
    agent.kill()
    peer.call("send_mail", to="api-agent-1", text="Are you back?")
    resumed = machine.start(ignores)
    cluster.sleep(5)

    assert [member.name for member in machine.members()] == ["pc.api-agent-1", "pc.api-agent-2"]
    assert ["read_mail" in prompt for prompt in resumed.prompts] == [True]
    assert [resumed.call("submit", **agent.lease).get("replayed") for _ in range(2)] == [None, True]


def test_a_lost_response_to_a_renewal_loses_no_work(cluster, store, machine):
    agent = holder(cluster, machine)

    def lose_renewal(operation):
        if store.task("t").fencing_token == 2 and cluster.now < 600:
            agent.node.disconnect(300)

    agent.node.on_request = lose_renewal
    cluster.sleep(1_000)

    assert agent.call("submit", **agent.lease)["state"] == "done"


def test_a_lost_renewal_never_takes_over_another_workers_lease(cluster, store, machine):
    agent = holder(cluster, machine)
    cluster.sleep(565)
    agent.node.disconnect(300)
    cluster.sleep(200)
    cluster.until(lambda: store.claim("q", "other"), 60)
    cluster.sleep(110)

    assert agent.call("submit", **agent.lease)["code"] == "stale_lease"
    assert store.task("t").worker == "other"


def test_peers_share_records_and_mail_under_their_names(cluster, store, machine):
    read = []
    first = machine.start(ignores)
    second = machine.start(lambda agent, _: read.append(agent.call("read_mail")))
    cluster.sleep(2)
    assert first.call("peers") == "You are pc.api-agent-1.\npc.api-agent-2 | idle | queues: q | /api"
    assert first.call("put_record", key="plan", value=[1]) == {"version": 1}
    assert second.call("put_record", key="plan", value=[2])["code"] == "version_conflict"
    assert second.call("get_record", key="plan") == {"version": 1, "value": [1]}
    assert first.call("send_mail", to="nobody", text="?")["code"] == "not_found"
    first.call("send_mail", to="pc.api-agent-2", subject="Plan", text="a" * 6_000 + "end")
    cluster.sleep(30)

    (text,) = read
    assert text.startswith("From: pc.api-agent-1\nSubject: Plan\n\naaa")
    filename = text.rpartition("filename ")[2].split()[0]
    assert second.call("read_mail", filename=filename, first=6_000).endswith("\nend")
    assert second.call("read_mail") == "No unread mail."
    assert machine.handle("endpoints")["endpoints"][1]["aliases"] == ["pc.api-agent-2"]


def test_a_parent_gets_the_titles_of_its_children(cluster, machine):
    agent = holder(cluster, machine)
    agent.call("split", **agent.lease, children=[{"brief": {"text": "Test the parser"}}])
    agent.call("submit", **agent.claim(), output="passed")

    (child,) = agent.call("claim")["lease"]["children"]
    assert (child["title"], child["output"]) == ("Test the parser", "passed")


def test_outages_are_reported_and_outlasted(cluster, store, machine):
    agent = machine.start(works())
    agent.node.disconnect(60)
    enqueue(store)
    cluster.sleep(30)
    assert "cannot get tasks" in machine.members()[0].problem.reason
    machine.down_until = 120
    cluster.sleep(60)
    assert "wake service" in machine.members()[0].problem.reason
    cluster.sleep(50)

    assert (outcome(store), machine.members()[0].problem) == (("done", 1, 0), None)
