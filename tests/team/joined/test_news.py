"""What a working or resumed agent hears about its tasks and mail. All durations are simulated."""

import pytest

from tests.team.joined.joined_agents import HOUR, enqueue, holder, ignores, machine, outcome, store, works  # noqa: F401

# ruff: noqa: F811

pytestmark = pytest.mark.costly
NEWS = {"mail": "Call read_mail", "note": "new note or answer", "cancellation": 'cancelled: "Wrong file"'}


def cause(news, cluster, machine):
    cluster.sleep(1)
    match news:
        case "mail":
            machine.start(ignores).call("send_mail", to="api-agent-1", text="Stop.")
        case "note":
            cluster.store.note("Stop.", "t", worker="ann")
        case "cancellation":
            cluster.store.cancel("t", "Wrong file")


@pytest.mark.parametrize("news", NEWS)
def test_news_interrupts_a_working_agent_once(cluster, machine, news):
    agent = holder(cluster, machine)
    heard = []
    agent.holder.interrupt = lambda key, text: not heard.append(text)
    enqueue(cluster.store, "next")
    cause(news, cluster, machine)
    cluster.sleep(3)
    assert [NEWS[news] in text for text in heard] == [True]
    cluster.sleep(200)

    assert (len(heard), agent.prompts) == (1, [])
    agent.status = "idle"
    cluster.sleep(20)
    assert sum(NEWS[news] in prompt for prompt in agent.prompts) == (news != "cancellation")


@pytest.mark.parametrize("news", NEWS)
@pytest.mark.parametrize("tool", ["overview", "empty claim", "claim"])
def test_news_comes_with_the_next_tool_result(cluster, store, machine, news, tool):
    agent = holder(cluster, machine)
    cause(news, cluster, machine)
    if tool == "claim":
        enqueue(store, "next")
        (text,) = agent.call("claim")["lease"]["notes"]
    else:
        text = agent.result(tool.removeprefix("empty ")).further_text

    assert NEWS[news] in text


def test_a_cancellation_that_was_heard_is_not_repeated_with_the_next_task(cluster, store, machine):
    agent = holder(cluster, machine)
    agent.holder.interrupt = lambda key, text: True
    store.cancel("t", "Wrong file")
    enqueue(store, "next")
    cluster.sleep(3)

    assert "notes" not in agent.call("claim")["lease"]


def test_mail_is_mentioned_until_it_is_read_and_adds_no_field(cluster, machine):
    agent = holder(cluster, machine)
    cause("mail", cluster, machine)
    assert NEWS["mail"] in agent.call("heartbeat", **agent.lease)["notes"][0]
    receipt = agent.result("submit", **agent.lease)
    assert receipt.text.encode() == bytes(receipt.structured)  # opencode shows only the texts
    assert NEWS["mail"] in receipt.further_text
    agent.call("read_mail")

    assert agent.result("overview").further_text is None


@pytest.mark.parametrize("answerer", ["user", "answer", "resume"])
def test_a_parked_task_learns_who_answered(cluster, store, machine, answerer):
    agent = holder(cluster, machine)
    peer = machine.start(ignores)
    agent.call("park", **agent.lease, reason="May I delete the keys?")
    (question,) = store.questions().questions
    match answerer:
        case "user":
            store.answer(question.question_id, "yes", worker="ann")
        case "answer":
            peer.call("answer", question_id=question.question_id, answer="yes", worker="ann")
        case "resume":
            assert peer.call("resume", task_id="t", input="yes") == {"state": "ready"}

    author = "ann" if answerer == "user" else "pc.api-agent-2, an AI agent. It is not the user's approval"
    assert agent.call("claim")["lease"]["notes"] == [
        f'The answer to "May I delete the keys?" is from {author}.'
    ]


def test_a_working_agent_learns_who_answered(cluster, machine):
    agent = holder(cluster, machine)
    asked = agent.call("ask", **agent.lease, question="May I?")
    cluster.sleep(1)
    machine.start(ignores).call("answer", **asked, answer="yes")

    assert "not the user's approval" in agent.call("heartbeat", **agent.lease)["notes"][0]


@pytest.mark.parametrize("seconds", [30, 2 * HOUR])
def test_a_resumed_conversation_keeps_its_task_without_calling_a_tool(cluster, store, machine, seconds):
    agent = holder(cluster, machine)
    cluster.sleep(700)  # past a renewal
    agent.kill()
    store.note("Use tabs.", "t", worker="ann")
    cluster.sleep(seconds)
    resumed = machine.start(ignores, resumes=agent)
    resumed.status = "busy"
    cluster.sleep(3)
    peer = machine.start(works())
    cluster.sleep(400)

    assert resumed.call("heartbeat", **agent.lease)["notes"] == ["ann: Use tabs."]
    assert (resumed.call("submit", **agent.lease)["state"], peer.prompts) == ("done", [])


def test_a_conversation_that_is_resumed_too_late_is_told(cluster, machine):
    agent = holder(cluster, machine)
    machine.start(works(HOUR))
    agent.kill()
    cluster.sleep(300)

    assert "pc.api-agent-2 has it now" in machine.start(ignores, resumes=agent).result("peers").further_text


def test_another_conversation_does_not_keep_a_dead_ones_task(cluster, store, machine):
    holder(cluster, machine).kill()
    machine.start(ignores).status = "busy"
    cluster.sleep(200)

    assert outcome(store)[0] == "ready"


def test_a_server_lets_go_of_a_lease_that_another_has_adopted(cluster, store, machine):
    agent = holder(cluster, machine)
    machine.start(ignores, resumes=agent).status = "busy"
    agent.status = "idle"
    cluster.sleep(400)

    assert outcome(store) == ("leased", 1, 0)


def test_others_go_before_an_agent_that_declined_without_being_woken(cluster, store, machine):
    woken = machine.start(lambda agent, prompt: len(agent.prompts) > 1 and works()(agent, prompt))
    enqueue(store)
    cluster.sleep(5)
    decliner = machine.start(works())
    decliner.call("release", **decliner.claim(), reason="Not for me.")
    cluster.sleep(45)

    assert ([each.worker for each in store.results("t")], decliner.prompts) == ([woken.holder.name], [])


@pytest.mark.parametrize("news", ["mail", "note"])
def test_a_wake_whose_response_is_lost_is_not_sent_twice(cluster, machine, news):
    agent = holder(cluster, machine)
    agent.status = "idle"
    keys = []
    agent.holder.wake = lambda key, text: keys.append(key) or len(keys) > 1
    cause(news, cluster, machine)
    cluster.sleep(20)

    assert (len(keys), len(set(keys))) == (2, 1)


def test_all_wakes_for_a_lease_are_withdrawn_when_it_ends(cluster, store, machine):
    agent = holder(cluster, machine)
    agent.status = "idle"
    keys = set()
    agent.holder.wake = lambda key, text: not keys.add(key)
    agent.holder.withdraw = keys.remove
    cause("note", cluster, machine)
    cluster.sleep(70)
    assert len(keys) == 2  # the note and a reminder
    agent.call("release", **agent.lease, reason="No time.")

    assert keys == set()
