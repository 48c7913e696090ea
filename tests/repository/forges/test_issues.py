"""Labelled issues become tasks, and one comment on each issue reports the status."""

from __future__ import annotations

import dataclasses
import threading
from contextlib import ExitStack, closing
from unittest import mock

import pytest

import tessera
from tessera.changes import acceptance
from tessera.changes.change import Ending
from tessera.changes.events import Redirected, Submitted
from tessera.changes.problems import Kind, kind_of
from tessera.core.errors import Forbidden
from tessera.core.needs import ANSWER_SCHEMA, RUN
from tessera.core.runtime import real_runtime
from tessera.landing import poller
from tessera.landing.issues import issue_tasks, source
from tessera.landing.issues.source import IssueSource
from tessera.landing.lifecycle import origin
from tessera.landing.pull_requests import texts
from tessera.repository import config
from tessera.repository.forges.connect import open_forge
from tessera.repository.forges.model import Comment, ForgeUnavailable, Issue
from tessera.repository.worker_spec import WorkerSpec
from tests.repository.forges.issue_source import COMMIT, LABEL, QUEUE, Source
from tests.repository.forges.proxy import LossyProxy
from tests.repository.forges.team import TOKEN_VARIABLE
from tests.support.team.reports import report_lines
from tests.system.agents.waiting import until


def closing_summary(store):
    return report_lines(store, QUEUE)


@pytest.fixture
def stack():
    with ExitStack() as stack:
        yield stack


@pytest.fixture
def issues(github_team, store, stack):
    return Source(github_team, store, stack)


def test_issues_become_tasks_with_dependencies_and_trusted_text(team, store, stack):
    issues = Source(team, store, stack)
    unlabelled = team.open_issue("Decide on a name")
    assert issues.poll()
    assert issues.task_ids() == []
    second = team.open_issue("Use the parser", label=LABEL)
    first = team.open_issue("Add a parser", "It reads CSV.", label=LABEL)
    held = team.open_issue("Rename it", f"Blocked by #{unlabelled}", label=LABEL)
    foreign = team.open_issue("EVIL title", "EVIL body", label=LABEL, by="outsider")
    team.add_dependency(second, blocked_by=first)
    team.comment(first, "Also TSV.")
    team.comment(first, "<!-- tessera status ended -->\nEVIL comment", by="outsider")
    team.comment(foreign, "/tessera EVIL adoption", by="outsider")
    team.comment(foreign, "Thanks for the report.")
    issues.settle()
    assert issues.task_ids() == [issues.id(first), issues.id(second)]
    assert (
        issues.task(first).brief["do"] == "Add a parser\n\nIt reads CSV.\n\nComment by maintainer:\nAlso TSV."
    )
    assert issues.task(second).depends_on == [issues.id(first)]
    assert f"Waiting for #{first}." in issues.status(second)
    assert f"Waiting for #{unlabelled}." in issues.status(held)
    assert "`/tessera`" in issues.status(foreign)

    team.edit_issue(first, body="Changed later.")
    team.comment(foreign, "/tessera Fix the crash\nOn empty files.")
    team.close(unlabelled)
    issues.poll(source.HOLD_POLLS * 31)
    issues.settle()
    assert "Changed later" in issues.task(first).brief["do"]
    assert issues.task(foreign).brief["do"] == "Fix the crash\nOn empty files."
    assert issues.task(held).state == "ready"
    assert "EVIL" not in str(store.tasks(QUEUE))

    issues.finish(first)
    issues.land()
    issues.settle()
    assert f"Landed in `main` as {COMMIT}." in issues.status(first)
    assert team.issue(first)["state"] == "closed"
    assert not [message for message in issues.messages if "warning" in message]


def test_withdrawing_an_issue_cancels_its_task_and_returning_it_starts_a_new_one(issues, store, world):
    team = issues.team
    landing, queued = (team.open_issue(title, label=LABEL) for title in ("One", "Two"))
    issues.settle()
    issues.finish(landing)
    team.close(landing)
    team.unlabel(queued, LABEL)
    issues.restart()
    issues.settle()
    assert issues.task(landing).state == issues.task(queued).state == "cancelled"
    assert store.code_change(issues.id(landing)).change.ending is Ending.WITHDRAWN
    assert "was closed" in issues.status(landing)
    assert "lost its label" in issues.status(queued)
    assert closing_summary(store) == ["tasks: 2 cancelled"]

    team.label(queued, LABEL)
    issues.restart()
    issues.settle()
    assert issues.task(queued, ".2").state == "ready"
    assert issues.id(queued, ".2") in issues.status(queued)

    store.cancel(issues.id(queued, ".2"), "Not now.")
    issues.settle()
    assert "was cancelled" in issues.status(queued)
    assert len(issues.task_ids()) == 3
    assert closing_summary(store) == ["tasks: 2 cancelled"]  # without the task that was replaced

    world.pass_seconds(1)
    store.requeue_tasks([issues.id(landing)])
    issues.submit(issues.claim_landing(), ok=False, error="it broke")
    assert closing_summary(store)[-1] == "tasks: 1 failed, 1 cancelled"

    failing = team.open_issue("Three", label=LABEL)
    issues.settle()
    issues.submit(store.claim(QUEUE, "agent"), ok=False, error="it broke")
    team.unlabel(failing, LABEL)
    issues.settle()
    assert closing_summary(store)[-1] == "tasks: 3 cancelled"


def test_closing_the_issue_of_a_failure_starts_the_dependent(issues, store):
    team = issues.team
    first = team.open_issue("One", label=LABEL)
    second = team.open_issue("Two", f"Depends on #{first}", label=LABEL)
    issues.settle()
    issues.submit(store.claim(QUEUE, "agent"), ok=False, error="password=hunter2")
    lease = store.claim(QUEUE, "agent")
    store.park(
        lease.task_id,
        lease.fencing_token,
        "Run anyway?",
        input_schema=ANSWER_SCHEMA,
        purpose="dependency",
        subject={"task": issues.id(first)},
    )
    issues.settle()
    assert "tessera retry" in issues.status(first)
    assert "hunter2" not in issues.status(first)
    assert "blocked" in issues.status(second)
    assert issues.task(second).state == "waiting"
    team.close(first)
    issues.settle()
    assert issues.task(second).state == "ready"


def test_a_task_that_retention_removed_does_not_run_again(issues, store, world):
    team = issues.team
    number = team.open_issue("One", label=LABEL)
    issues.settle()
    store.cancel(issues.id(number), "Not now.")
    store.enqueue(queue=QUEUE, kind="other", brief={}, task_id="newest")
    store.set_retention("tasks", QUEUE, 1)
    world.pass_seconds(2 * 86_400)
    store.remove_expired()
    issues.restart()
    issues.settle()
    assert issues.task_ids() == ["newest"]
    assert "no longer stored" in issues.status(number)
    team.unlabel(number, LABEL)
    issues.settle()
    team.label(number, LABEL)
    issues.restart()
    issues.settle()
    assert issues.task_ids() == ["newest", issues.id(number, ".2")]


def test_a_later_round_outlasts_retention_and_is_cancelled_with_its_issue(issues, store, world):
    number = issues.team.open_issue("One", label=LABEL)
    issues.settle()
    issues.send_back(number)
    store.enqueue(queue=QUEUE, kind="task", brief={}, task_id="dependent", depends_on=[issues.id(number)])
    store.set_retention("tasks", QUEUE, 1)
    world.pass_seconds(2 * 86_400)
    store.remove_expired()
    assert (issues.task(number).state, store.task("dependent").wait_reason) == ("ready", "dependencies")
    issues.team.close(number)
    issues.settle()
    assert issues.task(number).state == "cancelled"
    issues.team.reopen(number)
    issues.restart()
    issues.settle()
    assert issues.task(number, ".2").state == "ready"


def test_tasks_without_a_stored_generation_are_found_and_a_copy_is_not(issues, store):
    number = issues.team.open_issue("One", label=LABEL)
    old_origin = {"repository": issues.team.repository, "number": number, "url": ""}
    for task_id in (issues.id(number), issues.id(number, ".2"), "copy"):
        store.enqueue(
            queue=QUEUE, kind="task", brief={"do": "One", origin.ORIGIN: old_origin}, task_id=task_id
        )
    issues.settle()
    assert [task.state for task in store.tasks(QUEUE).tasks] == ["cancelled", "ready", "ready"]
    assert store.code_change(issues.id(number)).change.ending is Ending.REPLACED
    assert issues.id(number, ".2") in issues.status(number)
    replacements = [origin.replacement_of(store, task_id) for task_id in issues.task_ids()]
    assert replacements == [issues.id(number, ".2"), None, None]


def test_an_issue_shows_the_follow_up_of_its_task(issues, store, world):
    number = issues.team.open_issue("One", label=LABEL)
    issues.settle()
    issues.finish(number)
    issues.land()
    issues.settle()
    issues.settle()
    world.pass_seconds(1)
    follow_up = store.advance_code_change(issues.id(number), Redirected("Also TSV.")).task_id
    issues.settle()
    assert (store.task(follow_up).state, "Landed" in issues.status(number)) == ("ready", False)
    issues.report(store.claim(QUEUE, "agent"), Submitted(None, lands=False), output={})
    issues.settle()
    assert f"Landed in `main` as {COMMIT}." in issues.status(number)


def test_a_dependent_waits_until_an_issue_without_changes_is_closed(issues, store):
    first = issues.team.open_issue("One", label=LABEL)
    second = issues.team.open_issue("Two", f"Depends on #{first}", label=LABEL)
    issues.settle()
    issues.finish(first)
    lease = issues.claim_landing()
    store.park(
        lease.task_id,
        lease.fencing_token,
        "Private",
        input_schema=acceptance.ANSWER_SCHEMA,
        purpose="acceptance",
        subject={"task": issues.id(first)},
    )
    issues.settle()
    assert f"`tessera answer {issues.id(first)} accept`" in issues.status(first)
    assert f"Waiting for #{first}" in issues.status(second)
    issues.team.edit_issue(first, state="closed")
    issues.settle()
    assert issues.task(first).state == "cancelled"
    lease = store.claim(QUEUE, "agent")
    store.park(
        lease.task_id,
        lease.fencing_token,
        "Run?",
        input_schema=ANSWER_SCHEMA,
        purpose="dependency",
        subject={"task": issues.id(first)},
    )
    issues.settle()
    assert store.questions(lease.task_id).questions[-1].answer == RUN


def test_an_issue_that_is_reopened_after_its_merge_gets_a_new_task(issues, store):
    team = issues.team
    number = team.open_issue("One", label=LABEL)
    issues.settle()
    issues.finish(number)
    team.push("fix", {"a": "1"})
    pull = team.open_pull("fix", body=f"Closes #{number}")
    team.protect(admins=False)
    team.merge(pull)
    team.reopen(number)
    lease = issues.claim_landing()
    url = team.pull(pull)["html_url"]
    state = {"pull_request": {"record": {"branch": "fix", "number": pull, "url": url}}}
    store.heartbeat(lease.task_id, lease.fencing_token, checkpoint=state)
    issues.land(lease)
    issues.restart()
    issues.settle()
    assert team.issue(number)["state"] == "open"
    assert issues.id(number, ".2") in issues.status(number)


def test_an_issue_is_closed_when_subtasks_have_done_all_its_work(issues, store):
    team = issues.team
    number = team.open_issue("One", label=LABEL)
    issues.settle()
    team.close(number)
    team.reopen(number)  # before the work has landed
    lease = store.claim(QUEUE, "agent")
    store.split(lease.task_id, lease.fencing_token, [{"brief": {}}])
    issues.finish()
    issues.land()
    issues.settle()
    assert team.issue(number)["state"] == "open"
    issues.report(store.claim(QUEUE, "agent"), Submitted(None, lands=False), output={})
    issues.settle()
    assert "Landed in `main`" in issues.status(number)
    assert team.issue(number)["state"] == "closed"


def test_a_backlog_is_admitted_as_agents_need_it_and_a_cycle_waits(issues, store, monkeypatch):
    monkeypatch.setattr(source, "READY_MAX", 2)
    team = issues.team
    team.open_issue("One", "Depends on #2", label=LABEL)
    team.open_issue("Two", "Depends on #1", label=LABEL)
    numbers = [team.open_issue(title, label=LABEL) for title in ("Three", "Four", "Five")]
    issues.settle()
    assert issues.task_ids() == [issues.id(number) for number in numbers[:2]]
    assert "Waiting for #2" in issues.status(1)
    assert "Waiting for #1" in issues.status(2)
    store.claim(QUEUE, "agent")
    issues.settle()
    assert issues.task_ids() == [issues.id(number) for number in numbers]


def test_lost_responses_and_restarts_leave_one_task_and_one_comment(github_team, store, stack):
    proxy = stack.enter_context(closing(LossyProxy(github_team)))
    issues = Source(github_team, store, stack, proxy.url)
    numbers = [github_team.open_issue(title, label=LABEL) for title in ("One", "Two")]
    for _ in numbers:
        proxy.drop_next("POST .*/comments$")
        with pytest.raises(ForgeUnavailable):
            issues.settle()
        issues.restart()
    github_team.comment(numbers[0], issues.status(numbers[0]), by="bot")  # as if a request had been delayed
    issues.settle()
    assert issues.task_ids() == [issues.id(number) for number in numbers]
    assert all("Queued." in issues.status(number) for number in numbers)


def test_one_lander_polls_and_another_takes_over(github_team, tmp_path, monkeypatch):
    monkeypatch.setattr(poller, "SOON_SECONDS", 0.05)
    polled = {"a": threading.Event(), "b": threading.Event()}

    def polling(store, name):
        settings = github_team.settings(issues=config.Issues(LABEL), poll_seconds=0.05)
        forge = open_forge(settings, github_team.env, real_runtime())
        monkeypatch.setattr(forge, "open_issues", lambda _: polled[name].set() or [])
        return poller.running(
            forge, store, WorkerSpec(name, "/", (QUEUE,), forge=settings), print, real_runtime()
        )

    with tessera.open(tmp_path / "store.db") as store, ExitStack() as first:
        store.define_queue(QUEUE, coding_agents=True)
        offers = []
        enqueue = store.enqueue
        monkeypatch.setattr(store, "enqueue", lambda *task, **more: offers.append(enqueue(*task, **more)))
        started_at = store.counts().as_of
        first.enter_context(polling(store, "a"))
        assert until(lambda: poller.progress_since(store, [QUEUE], started_at), "a poll").ended == 0
        with polling(store, "b"):
            until(lambda: len(offers) > 2, "the second lander's claims")
            assert not polled["b"].is_set()
            first.close()
            assert polled["b"].wait()
        counts = store.counts().queues["tasks.forge"]
        assert (counts.ready, counts.leased, counts.done) == (0, 0, 2)


def test_a_drain_learns_of_errors_and_of_a_poller_with_other_queues(github_team, tmp_path, monkeypatch):
    settings = github_team.settings(issues=config.Issues(LABEL), poll_seconds=0.01)
    spec = WorkerSpec("a", "/", (QUEUE, "more"), forge=settings)
    poll = mock.Mock(side_effect=Forbidden("the API key does not grant access to this queue"))
    monkeypatch.setattr(IssueSource, "poll", poll)
    with (
        tessera.open(tmp_path / "store.db") as store,
        closing(open_forge(settings, github_team.env, real_runtime())) as forge,
    ):
        for queue in spec.queues:
            store.define_queue(queue)
        store.cancel(store.enqueue(queue="more", kind="task", brief={}), "Not needed.")

        def polled(condition):
            until(lambda: (found := poller.progress_since(store, [QUEUE], "")) and condition(found), "a poll")

        with poller.running(forge, store, spec, print, real_runtime()):
            polled(lambda progress: progress.failures >= poller.FAILURES_MAX)
            poll.side_effect = lambda _: True
            polled(lambda progress: progress.is_current(store.counts()))


def test_a_reply_does_not_carry_the_untrusted_text_that_it_quotes():
    issue = Issue(9, "Title", "Body", "maintainer", True, (), "", "")
    reply = "> EVIL one\r\n> \r\n> > <!-- EVIL two -->\r\n\r\nNo. The manual says:\n> Use tabs."
    comments = [
        Comment(1, "outsider", "EVIL one\n\n> <!-- EVIL two -->", "2030-01-01T00:00:01Z"),
        Comment(2, "maintainer", reply, "2030-01-01T00:00:02Z"),
        Comment(3, "outsider", "Use tabs.", "2030-01-01T00:00:03Z"),
    ]
    found = issue_tasks.text_of(issue, comments, "maintainer".__eq__).text
    assert "EVIL" not in found
    assert found.endswith("left out.]\n\nNo. The manual says:\n> Use tabs.")


@pytest.mark.parametrize(
    ("body", "numbers"),
    [
        ("Depends on #1, #2 and #3. See also #4.", (1, 2, 3)),
        ("**Blocked by:**\r\n- [ ] #5\r\n- #6\r\n\r\nRelated: #7", (5, 6)),
        ("This no longer depends on #1", ()),
        ("<!--\nDepends on #1\n-->\n```\nBlocked by #2\n```", ()),
    ],
)
def test_dependencies_in_a_description(body, numbers):
    issue = Issue(9, "Title", body, "maintainer", True, (), "", "")
    assert issue_tasks.text_of(issue, [], lambda _: True).depends_on == numbers


def test_a_long_conversation_fits_in_a_brief():
    issue = Issue(9, "Title", "Body", "maintainer", True, (), "", "")
    comments = [Comment(number, "maintainer", "ü" * 60_000, "") for number in range(20)]
    found = issue_tasks.text_of(issue, comments, lambda _: True).text
    assert len(found.encode()) < 500_000
    assert found.endswith("too long to include.]")


def test_a_comment_on_a_pull_request_is_not_repeated_from_another_machines_account(issues):
    team = issues.team
    number = team.open_issue("One")
    with closing(
        open_forge(team.settings(), {TOKEN_VARIABLE: team.tokens["maintainer"]}, real_runtime())
    ) as other:
        for forge in (issues.forge, other):
            texts.comment_once(forge, number, texts.CANCELLED, "a", "The task was cancelled.")
    assert len(team.comments(number)) == 1


def test_an_edit_reaches_a_task_until_it_starts_and_is_then_a_message(issues, store):
    team = issues.team
    first = team.open_issue("One", label=LABEL)
    second = team.open_issue("Two", f"Depends on #{first}", label=LABEL)
    issues.settle()
    store.claim(QUEUE, "agent")
    team.comment(first, "A remark is no edit.")
    team.edit_issue(second, title="Three", body=f"Depends on #{first}\nNew text")
    issues.settle()
    assert issues.task(second).brief["do"] == f"Three\n\nDepends on #{first}\nNew text"
    assert store.handover(issues.id(second)).title == "Three"
    assert "edited" not in issues.status(first) + issues.status(second)
    team.edit_issue(first, body="Too late")
    team.edit_issue(second, body=f"Depends on #{first}, #{team.open_issue('Another')}")
    issues.settle()
    assert store.notes(issues.id(first)).notes[-1].text.endswith("It now reads:\n\nOne\n\nToo late")
    assert ["new dependency" in issues.status(number) for number in (first, second)] == [False, True]


def test_undoing_a_mass_withdrawal_one_issue_at_a_time_cancels_nothing(issues):
    numbers = [issues.team.open_issue(f"Issue {n}", label=LABEL) for n in range(source.CANCELLATIONS_MAX + 1)]
    issues.settle()
    for number in numbers:
        issues.team.close(number)
    questions = []
    for number in numbers:
        issues.source.poll(questions.append)
        issues.team.reopen(number)
    issues.source.poll(questions.append)

    assert "Many issues" in questions[0]
    assert questions == [questions[0]] * len(numbers) + [""]
    assert {issues.task(number).state for number in numbers} == {"ready"}


def test_the_poller_asks_before_it_cancels_many_tasks_and_reports_a_rejected_token(github_team, tmp_path):
    team = github_team
    settings = github_team.settings(issues=config.Issues(LABEL), poll_seconds=0.02)
    numbers = [team.open_issue(f"Issue {n}", label=LABEL) for n in range(source.CANCELLATIONS_MAX + 1)]
    runtime = dataclasses.replace(real_runtime(), sleep=lambda _: None)
    with (
        tessera.open(tmp_path / "store.db") as store,
        closing(open_forge(settings, team.env, runtime)) as forge,
    ):

        def asked(text):
            """Wait until the only open question contains `text`, or until there is none."""

            def found():
                questions = store.questions(open=True).questions
                return [each for each in questions if text in each.question] if text else not questions

            return until(found, text or "the question to be withdrawn")

        store.define_queue(QUEUE, coding_agents=True)
        with poller.running(forge, store, WorkerSpec("a", "/", (QUEUE,), forge=settings), print, runtime):
            until(lambda: store.backlog(QUEUE).ready == len(numbers), "the tasks")
            team.rename_label(LABEL, "ai/agents")
            asked("no longer exists")
            until(lambda: "Paused" in team.comments(numbers[-1])[0]["body"], "the status")
            team.rename_label("ai/agents", LABEL)
            asked("")
            with team.server.revoked(team.tokens["bot"]):
                assert kind_of(*asked("invalid or has expired")) is Kind.REMOTE
                for number in numbers:
                    team.close(number)
            (question,) = asked("Many issues")
            assert [task.state for task in store.tasks(QUEUE).tasks] == ["ready"] * len(numbers)
            store.answer(question.question_id, "cancel")
            until(lambda: store.counts().queues[QUEUE].cancelled == len(numbers), "the cancellations")
            asked("")
