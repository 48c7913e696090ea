"""After Esc, a task waits for the user. All durations are simulated."""

import pytest

from tessera.worker import Worker
from tests.team.joined.joined_agents import (  # noqa: F401
    HOUR,
    coarse,
    delegate,
    enqueue,
    holder,
    ignores,
    machine,
    needs_attention,
    outcome,
    reads,
    store,
    works,
)

# ruff: noqa: F811

pytestmark = pytest.mark.usefixtures("coarse")


def interrupted(cluster, machine, turn=ignores, **options):
    agent = holder(cluster, machine, turn, **options)
    cluster.sleep(1)
    agent.press_escape()
    cluster.sleep(60)
    return agent


@pytest.mark.parametrize("program", ["claude", pytest.param("codex", marks=pytest.mark.costly)])
def test_the_agent_keeps_its_task_is_not_prompted_and_can_submit(cluster, store, machine, program):
    agent = interrupted(cluster, machine, program=program)
    other = machine.start(works())
    agent.chat()
    store.note("Use decimals.", "t", worker="lead")
    other.call("send_mail", to=agent.holder.name, body="Hello")
    store.enqueue(queue="q", kind="k", brief={}, recipient=agent.holder.name)
    cluster.sleep(HOUR / 2)

    assert (agent.prompts, other.prompts) == ([], [])
    assert f"{agent.holder.name} was interrupted in its terminal" in needs_attention(machine)
    assert "Use decimals." in str(agent.call("heartbeat", **agent.lease))
    assert agent.call("submit", **agent.lease, output="done")["state"] == "done"
    assert outcome(store) == ("done", 1, 0)
    assert store.questions(open=True).questions == []


def test_an_interruption_counts_even_if_the_user_has_already_changed_the_subject(cluster, store, machine):
    agent = holder(cluster, machine)
    cluster.sleep(1)
    agent.press_escape()
    agent.chat()
    cluster.sleep(600)

    assert (agent.prompts, store.task("t").state) == ([], "leased")


def test_an_interruption_before_the_claim_does_not_count(cluster, store, machine):
    agent = machine.start(ignores)
    agent.press_escape()
    cluster.sleep(1)
    agent.chat()
    enqueue(store)
    agent.claim()
    cluster.sleep(120)

    assert "You still hold" in agent.prompts[0]


def test_the_users_answer_wakes_the_agent_and_a_second_interruption_asks_again(cluster, store, machine):
    agent = interrupted(cluster, machine)
    (question,) = store.questions(open=True).questions
    store.answer(question.question_id, "Continue.")
    cluster.sleep(40)
    assert ["new note or answer" in prompt for prompt in agent.prompts] == [True]

    agent.press_escape()
    cluster.sleep(600)
    assert len(agent.prompts) == 1
    assert len(store.questions(open=True).questions) == 1


def test_an_agent_that_the_user_has_told_to_continue_is_woken_as_usual(cluster, store, machine):
    agent = interrupted(cluster, machine, reads)
    machine.start(works())
    agent.chat("I will delegate a part.")
    delegate(agent, part_of="t")
    cluster.sleep(120)

    assert "> done" in agent.reports[0]
    assert store.questions(open=True).questions == []


@pytest.mark.costly
def test_other_work_can_be_delegated_while_the_task_waits(cluster, store, machine):
    agent = interrupted(cluster, machine, reads)
    machine.start(works())
    agent.chat("I will ask about something else.")
    delegate(agent)
    cluster.sleep(900)

    assert ["> done" in report for report in agent.reports] == [True]
    assert (store.task("t").state, len(store.questions(open=True).questions)) == ("leased", 1)


@pytest.mark.costly
def test_a_correction_holds_the_task_without_waking_the_sender(cluster, store, machine):
    lead = machine.start(reads)
    agent = machine.start(ignores)
    agent.status = "busy"
    task_id = delegate(lead)
    agent.claim()
    cluster.sleep(1)
    agent.transcript.interrupt()
    agent.transcript.prompt("No, wait.")
    cluster.sleep(300)
    assert lead.reports == []

    agent.kill()
    machine.start(works())
    cluster.sleep(900)
    store.reap()
    cluster.sleep(900)
    assert (store.task(task_id).wait_reason, len(lead.reports)) == ("input", 1)


def test_the_answer_wakes_the_only_agent_for_a_task_that_it_has_lost(cluster, store, machine):
    agent = interrupted(cluster, machine, works())
    store.park("t", store.task("t").fencing_token, "Continue?")
    cluster.sleep(600)
    for question in store.questions(open=True).questions:
        store.answer(question.question_id, "Continue.")
    cluster.sleep(300)

    assert store.results("t")[0].worker == agent.holder.name


@pytest.mark.costly
def test_the_sender_hears_of_it_once_and_cannot_decide(cluster, store, machine):
    lead = machine.start(reads)
    agent = machine.start(ignores, program="codex")
    agent.status = "busy"
    delegate(lead, to="codex")
    agent.claim()
    cluster.sleep(1)
    agent.press_escape()
    cluster.sleep(600)

    (report,) = lead.reports
    assert "waits for the user's answer:\n> pc.api-codex-1 was interrupted" in report
    (question,) = store.questions(open=True).questions
    assert lead.call("answer", question_id=question.question_id, answer="Continue.")["code"] == "forbidden"

    machine.start(works(), program="claude")
    delegate(lead, "Check cart.py", to="claude")
    cluster.sleep(120)
    assert "> done" in lead.reports[1]  # it holds back no other result


@pytest.mark.parametrize("ending", ["kill", "clear", pytest.param("night", marks=pytest.mark.costly)])
def test_nobody_else_gets_the_task_until_the_user_decides(cluster, store, machine, ending):
    agent = interrupted(cluster, machine)
    if ending == "night":
        cluster.sleep(8 * HOUR)
    else:
        getattr(agent, ending)()
    machine.start(works())
    cluster.sleep(HOUR / 4)
    store.reap()
    cluster.sleep(HOUR / 4)

    assert (store.task("t").state, store.results("t")) == ("waiting", [])
    (question,) = store.questions(open=True).questions
    store.answer(question.question_id, "Continue.")
    cluster.sleep(300)
    assert store.task("t").state == "done"


def test_a_resumed_conversation_still_has_its_interrupted_task(cluster, store, machine):
    agent = interrupted(cluster, machine)
    agent.kill()
    resumed = machine.start(ignores, resumes=agent)
    cluster.sleep(900)

    assert resumed.prompts == []
    assert len(store.questions(open=True).questions) == 1
    assert resumed.call("submit", **agent.lease, output="done")["state"] == "done"


@pytest.mark.costly
def test_a_worker_does_not_run_an_interrupted_task_in_words(cluster, store, machine):
    lead = machine.start(ignores)
    agent = machine.start(ignores)
    agent.status = "busy"
    task_id = delegate(lead)
    agent.claim()
    cluster.sleep(1)
    agent.press_escape()
    cluster.sleep(60)
    agent.kill()
    cluster.sleep(900)
    store.reap()
    cluster.sleep(900)
    runs = []

    node = cluster.node()
    worker = Worker("q", node.store, **node.settings)
    worker.handles()(lambda lease, context: runs.append(lease))
    node.run(lambda: worker)
    cluster.sleep(60)

    assert (runs, store.task(task_id).wait_reason) == ([], "input")


@pytest.mark.costly
def test_escape_on_a_wake_does_not_bring_it_back_but_a_new_task_does(cluster, store, machine):
    agent = machine.start(lambda agent, prompt: agent.transcript.interrupt())
    enqueue(store)
    cluster.sleep(HOUR)
    assert len(agent.prompts) == 1
    assert "was interrupted, and leaves the queued tasks" in needs_attention(machine)

    enqueue(store, "later")
    cluster.sleep(HOUR)
    assert len(agent.prompts) == 2

    agent.chat()
    cluster.sleep(120)
    assert len(agent.prompts) == 3
