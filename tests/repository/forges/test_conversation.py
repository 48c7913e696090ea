"""Questions and failures are posted on the issue, and trusted replies answer them."""

from __future__ import annotations

from tessera.changes import acceptance
from tessera.repository.permissions.rules import ANSWER_SCHEMA
from tests.repository.forges.issue_source import LABEL, QUEUE


def test_a_trusted_reply_answers_the_question_that_precedes_it(thread):
    thread.team.comment(thread.number, "An earlier remark.")
    token = thread.team.tokens["bot"]
    task_id = thread.park(f"CSV or TSV, @maintainer? <img src=x> {token}")
    question = thread.last_post()
    assert "> CSV or TSV" in question
    assert [text for text in (token, "<img", "@maintainer") if text in question] == []
    assert thread.reply("EVIL", by="outsider") == thread.reply("@coderabbitai summary") == question
    assert "has your answer" in thread.reply("> CSV or TSV?\n\nTSV, please.")
    assert thread.answer(task_id) == ("TSV, please.", "maintainer (on the forge)")

    thread.park("Which quoting?", {"enum": ["Minimal", "All"]})
    assert "`/tessera Minimal` or `/tessera All`" in thread.last_post()
    hint = thread.reply("Let me think.")
    assert ("Which" in hint, thread.reply("Still thinking.")) == (False, hint)
    thread.reply("/tessera all")
    assert thread.answer(task_id)[0] == "All"

    thread.park("How many columns?", {"type": "integer"})
    thread.poll()
    assert "could not be used" in thread.reply("/tessera many")
    thread.reply("12")
    assert thread.answer(task_id)[0] == 12
    thread.park("A header?", {"type": "boolean"})
    thread.poll()
    thread.reply("No.")
    assert thread.answer(task_id)[0] is False


def test_no_reply_gives_an_approval(thread, store):
    def is_refused(task_id):
        posts = thread.last_post(), thread.reply("allow"), thread.reply("/tessera allow")
        assert all("only be given in Tessera" in post and "private" not in post for post in posts)
        (asked,) = store.questions(task_id, open=True).questions
        return store.answer(asked.question_id, "allow")

    assert is_refused(thread.park("May the agent run `cat private`?", ANSWER_SCHEMA, purpose="permission"))
    assert is_refused(
        thread.park("May the agent spend 5 USD more on private?", ANSWER_SCHEMA, purpose="budget")
    )
    thread.finish(thread.number)
    assert is_refused(thread.park("May it land despite private findings?", ANSWER_SCHEMA, is_landing=True))


def test_a_failure_is_explained_and_can_be_retried_with_advice(thread, store):
    error = f"API_KEY is missing. password=hunter2 {thread.team.tokens['bot']}\n{'noise ' * 1000}"
    thread.submit(store.claim(QUEUE, "agent"), ok=False, error=error)
    post = thread.last_post()
    assert "> API_KEY is missing. password=[redacted] [redacted]" in post
    assert len(post) < 1000
    thread.reply("Retry when the key is there.")
    assert store.claim(QUEUE, "agent") is None
    assert "runs again" in thread.reply("/tessera retry Use the test key.")
    lease = store.claim(QUEUE, "agent")
    thread.poll()
    messages = {note.text.splitlines()[-1]: note for note in store.handover(lease.task_id).notes}
    assert messages.keys() == {"Retry when the key is there.", "Use the test key."}


def test_a_task_without_changes_is_explained_and_accepted(thread):
    thread.finish(thread.number)
    meaning = {"purpose": "acceptance", "subject": {"task": thread.id(thread.number)}}
    landing = thread.park(
        "It changed nothing. The parser exists.", acceptance.ANSWER_SCHEMA, is_landing=True, **meaning
    )
    assert "The parser exists." in thread.last_post()
    thread.reply("accept")
    assert thread.answer(landing)[0] == "accept"


def test_a_subtask_asks_on_the_issue_and_its_answer_is_no_new_description(thread, store):
    team = thread.team
    team.close(thread.number)
    thread.number = team.open_issue("EVIL", label=LABEL, by="outsider")
    team.comment(thread.number, "/tessera Fix the crash")
    thread.settle()
    lease = store.claim(QUEUE, "agent")
    (child,) = store.split(lease.task_id, lease.fencing_token, [{"brief": {}}])
    thread.park("Which crash?")
    thread.poll()
    thread.reply("/tessera The first one")
    assert thread.answer(child)[0] == "The first one"
    team.unlabel(thread.number, LABEL)
    thread.settle()
    team.label(thread.number, LABEL)
    thread.settle()
    assert thread.task(thread.number, ".2").brief["do"] == "Fix the crash"
