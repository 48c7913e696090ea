"""`status` leads to the tasks with doubts, and `retry` says when it can only replay a failure."""

import json
import re
import shlex

import pytest

from tessera import App
from tests.support.doubts import doubted_task

pytestmark = pytest.mark.costly


def work(app):
    return list(iter(app.worker().run_once, None))


def follow(cli, text, start):
    return cli(*shlex.split(re.search(f"tessera ({start}.*)", text)[1]))


def test_status_leads_to_doubts_and_their_dismissal(any_cli, store):
    ids = [doubted_task(store, "q") for _ in range(3)]

    status = any_cli("status").stdout
    assert "3 tasks of flow: step 'take' changed argument 1" in status
    as_json = any_cli.json("status")
    assert (as_json["attention"], as_json["doubts"][0]["count"]) == ([], 3)
    listed = follow(any_cli, status, "tasks doubts")
    assert all(each in listed.stdout for each in ids)
    for command in ("logs", "steps", "tasks show"):
        assert any_cli(*command.split(), ids[0]).stdout.count("step 'take' changed") == 1, command
    assert json.loads(any_cli("tasks", "doubts", ids[0], "--dismiss", "--json").stdout)["task_id"] == ids[0]
    assert "2 tasks" in follow(any_cli, listed.stderr, "tasks doubts").stdout
    assert any_cli.json("status")["doubts"] == []
    assert "No doubts" in any_cli("tasks", "doubts").stderr


def parsing(context, ask):
    context.step("prepare", str)
    return json.loads(context.step("ask model", ask))


def reporting(context, ask):
    try:
        return parsing(context, ask)
    except ValueError:
        context.step("mark failed", str)
        raise


def collecting(context, ask):
    failed = []
    for number in range(3):
        try:
            context.step("item", lambda n: json.loads(ask()) if n == 1 else 1, number)
        except ValueError:
            failed.append(number)
    if failed:
        raise RuntimeError(f"failed items: {failed}")
    return 1


def failed_task(store, body):
    app = App(store, queue="q")
    replies = ["1", "not JSON"]

    @app.task(retries=0)
    def flow(context):
        return body(context, lambda: replies.pop())

    task_id = flow.enqueue().task_id
    work(app)
    return app, task_id


@pytest.mark.parametrize("body", [parsing, reporting, collecting])
@pytest.mark.parametrize("flags", [(), ("--from-failure",)])
def test_a_retry_that_replays_its_failure_names_the_step(cli, store, body, flags):
    app, task_id = failed_task(store, body)

    warning = cli("retry", task_id, *flags).stderr
    work(app)
    assert store.task(task_id, follow=True).last_error == store.task(task_id).last_error
    assert body is collecting or "--from-step 'ask model'" in warning
    follow(cli, warning, r"retry \S+ --from-step")

    assert [report.output for report in work(app)] == [1]


def test_the_traceback_of_a_replayed_failure_names_the_step(cli, store):
    app, task_id = failed_task(store, parsing)
    store.requeue(task_id)

    follow(cli, work(app)[0].traceback, r"retry \S+ --from-step")

    assert [report.output for report in work(app)] == [1]


def test_a_failed_step_needs_no_warning(cli, store):
    _, task_id = failed_task(store, lambda context, ask: context.step("parse", int, context.step("ask", ask)))

    assert "--from-step" not in cli("retry", task_id).stderr
