"""What trusted accounts write on an issue becomes a message to its task, exactly once."""

from __future__ import annotations

from contextlib import ExitStack, closing
from unittest import mock

import pytest

from tessera.landing.lifecycle import issue_messages
from tessera.repository.forges.model import ForgeUnavailable
from tests.repository.forges.issue_source import LABEL, QUEUE
from tests.repository.forges.issue_threads import Thread
from tests.repository.forges.proxy import LossyProxy

pytestmark = pytest.mark.costly


def messages(thread, task_id=None):
    """Poll after a restart, and return the last line of each message from the issue."""
    thread.restart()
    thread.settle()
    found = thread.store.code_change(task_id or thread.id(thread.number))
    return [note.text.splitlines()[-1] for note in issue_messages.received(thread.store, found)]


def test_only_new_and_trusted_text_is_sent(thread, store):
    team = thread.team
    stranger = team.comment(thread.number, "EVIL one", by="outsider")
    for text in ("Use 90", "> EVIL one\r\n\r\nNo.\r\n\r\nComment by me"):
        team.comment(thread.number, text)
    assert messages(thread) == []  # they are in the task's text
    store.claim(QUEUE, "agent")
    team.delete_comment(stranger)
    team.comment(thread.number, "EVIL two", by="outsider")
    team.comment(thread.number, "EVIL coverage", by="bot")
    for text in ("LGTM", "cc @ada", "@mergifyio queue", "/tessera Use 60", "Use 90", "> EVIL two\n\nNever."):
        team.comment(thread.number, text)
    team.comment(thread.number, "@ada use days")
    assert messages(thread) == messages(thread) == ["Use 60", "Use 90", "Never.", "@ada use days"]
    assert "EVIL" not in str(store.notes(thread.id(thread.number)))


def test_edits_and_deletions_are_sent(thread, store):
    team = thread.team
    early = team.comment(thread.number, "Use tabs")
    messages(thread)
    store.claim(QUEUE, "agent")
    comment = team.comment(thread.number, "Use 30")
    for text in ("Use 90", "Use 30"):
        messages(thread)
        team.edit_comment(comment, text)
    assert messages(thread) == ["Use 30", "Use 90", "Use 30"]
    team.delete_comment(comment)
    team.delete_comment(early)
    deleted = f"Comment {comment} on the issue was deleted. It no longer applies."
    assert messages(thread)[3:] == messages(thread)[3:] == [deleted, "maintainer: Use tabs"]


def test_a_hidden_comment_counts_as_deleted(thread, store):
    team = thread.team
    team.hide_comment(team.comment(thread.number, "Use tabs"))
    messages(thread)
    assert "tabs" not in store.claim(QUEUE, "agent").brief["do"]
    sent = team.comment(thread.number, "Use 30")
    messages(thread)

    team.hide_comment(sent)
    team.hide_comment(team.comment(thread.number, "Use 60"))
    team.hide_comment(team.comment(thread.number, "EVIL spam", by="outsider"))
    team.comment(thread.number, "> EVIL spam\n\nNever.")

    deleted = f"Comment {sent} on the issue was deleted. It no longer applies."
    assert messages(thread) == ["Use 30", "Never.", deleted]
    assert "EVIL" not in str(store.notes(thread.id(thread.number)))


def test_a_hidden_question_is_not_posted_again(thread, store):
    task_id = thread.park("Which format?")
    thread.poll()
    posted = thread.team.comments(thread.number)
    for comment in posted:
        thread.team.hide_comment(comment["id"])
    thread.restart()
    thread.poll()
    assert len(thread.team.comments(thread.number)) == len(posted)
    thread.reply("CSV")
    assert thread.answer(task_id)[0] == "CSV"


def test_a_long_comment_arrives_whole_although_two_processes_store_it(thread, store):
    task_id = store.claim(QUEUE, "agent").task_id
    thread.team.comment(thread.number, "ü" * 20_000)
    messages(thread)
    note = store.notes(task_id).notes[0]
    store.note(note.text, task_id, kind="message", subject=note.subject)
    assert "".join(messages(thread)) == "ü" * 20_000


@pytest.mark.parametrize("has_failed", [False, True])
def test_an_answer_is_no_message_even_if_it_is_never_acknowledged(thread, store, has_failed):
    if has_failed:
        thread.submit(store.claim(QUEUE, "agent"), ok=False, error="it broke")
    else:
        thread.park("Which format?")
    thread.poll()
    answer = thread.team.comment(thread.number, "/tessera retry with TSV" if has_failed else "TSV")
    thread.team.comment(thread.number, "And quote it")
    outage = mock.patch.object(thread.forge, "add_comment", side_effect=ForgeUnavailable("down"))
    with outage, pytest.raises(ForgeUnavailable):
        thread.poll()
    assert messages(thread) == ["And quote it"]
    thread.team.edit_comment(answer, "CSV")
    assert messages(thread) == ["And quote it", "CSV"]


def test_a_strangers_issue_keeps_its_adoption_and_subtasks_get_later_comments(thread, store):
    team = thread.team
    team.close(thread.number)
    thread.number = team.open_issue("EVIL", label=LABEL, by="outsider")
    team.comment(thread.number, "Can you say more?")
    team.comment(thread.number, "/tessera Fix the crash")
    thread.settle()
    lease = store.claim(QUEUE, "agent")
    (child,) = store.split(lease.task_id, lease.fencing_token, [{"brief": {}}])
    team.edit_issue(thread.number, body="EVIL edit")
    team.comment(thread.number, "/tessera Add a test")
    assert messages(thread) == messages(thread, child) == ["Add a test"]


@pytest.mark.parametrize("ending", ["landed", "stopped"])
def test_a_comment_that_comes_too_late_is_refused_once(thread, store, ending):
    thread.finish(thread.number)
    if ending == "landed":
        thread.land()
        thread.team.close(thread.number)
    else:
        store.cancel(thread.id(thread.number), "Not now.")
    assert f"has {ending}" in thread.reply("Use 90")
    messages(thread)
    assert (len(thread.team.comments(thread.number)), len(thread.task_ids())) == (3, 1)


def test_idle_issues_cost_no_requests(github_team, store):
    github_team.server.clock = lambda: 1_000_000_000
    with closing(LossyProxy(github_team)) as proxy, ExitStack() as stack:
        for title in "abc":
            github_team.open_issue(title, label=LABEL)
        idle = Thread(github_team, store, stack, proxy.url)
        for _ in range(4):
            proxy.requests.clear()
            idle.poll()
        assert len(proxy.requests) == 1
        with mock.patch.object(store, "_call", wraps=store._call) as calls:
            idle.poll()
        assert calls.call_count <= 6  # of the store, for any number of issues
