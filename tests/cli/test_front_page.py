"""The everyday commands: `status`, `retry`, `pause`, `search` and `costs`."""

from __future__ import annotations

import re
import shlex
from datetime import datetime

import pytest

import tessera
from tessera.library import Tessera
from tessera.testing import World
from tests.cli.conftest import Cli

pytestmark = pytest.mark.costly


def fail(store: Tessera, task_id: str, error: str, queue: str = "code") -> None:
    """Enqueue a task and fail its only attempt."""
    store.define_queue(queue, max_attempts=1)
    store.enqueue(queue=queue, kind="k", brief={"do": f"Build {task_id}"}, task_id=task_id)
    lease = store.claim(queue, "ann")
    store.submit(task_id, lease.fencing_token, None, task_id, ok=False, error=error)


@pytest.fixture
def failed(store: Tessera) -> Tessera:
    """A store with three tasks that timed out in `code`, and one with another error in `docs`."""
    for number in range(3):
        fail(store, f"code-{number}", f"TimeoutError: after {number} s")
    fail(store, "manual", "KeyError: 'zeppelin'", "docs")
    return store


def test_the_commands_that_status_suggests_resolve_everything(any_cli: Cli, failed: Tessera) -> None:
    """Running each suggested command leaves nothing that needs attention."""
    failed.enqueue(queue="q", kind="k", brief={"do": "Write the server"}, task_id="server")
    failed.define_queue("q", heartbeat_seconds=60)
    failed.ask("server", failed.claim("q", "bob").fencing_token, "Which port?")
    paused = any_cli("pause", "docs")
    assert paused.stdout == "Paused queue docs.\n"
    assert "tessera queues resume docs" in paused.stderr

    text = any_cli("status").stdout
    status = any_cli.json("status")

    assert text.startswith("1 running, 0 queued, 4 failed, 1 to answer")
    assert "3 tasks: TimeoutError: after 2 s [code]" in text
    assert "Write the server" in text
    assert [(item["type"], item["count"]) for item in status["attention"]] == [
        ("question", 1),
        ("dead", 3),
        ("dead", 1),
        ("paused", 1),
    ]
    assert status["workers"][0]["worker"] == "bob"
    for problem in status["attention"]:
        assert f"$ {problem['command']}" in text
        any_cli(*shlex.split(problem["command"])[1:])
    after = any_cli.json("status")
    assert after["attention"] == []
    assert (after["queues"]["code"]["ready"], after["queues"]["code"]["dead"]) == (3, 0)


def test_many_failures_do_not_hide_a_paused_queue(cli: Cli, store: Tessera) -> None:
    """`status` limits each type of problem separately, and says so."""
    for letter in "abcdefghijkl":
        fail(store, letter, f"{letter} is broken")
    store.pause_queue("q")

    text = cli("status").stdout

    assert text.count("is broken") == 10
    assert "tessera queues resume q" in text
    assert "Only the first 10" in text


def test_failures_lead_to_logs_and_retry(cli: Cli, failed: Tessera) -> None:
    """Each command that `failures` suggests works. With `--json` there are no suggestions."""
    hints = [line.split(": tessera ")[1] for line in cli("failures").stderr.splitlines()]

    assert cli("failures", "--json").stderr == ""
    outputs = [cli(*hint.split()).stdout for hint in hints]
    assert "TimeoutError" in outputs[0]
    assert outputs[0].endswith("failed permanently\n")
    assert [output.splitlines()[0] for output in outputs[1:]] == ["3 retried.", "1 retried."]


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        ("retry manual", {"manual"}),
        ("retry manual code-1", {"manual", "code-1"}),
        ("retry code", {"code-0", "code-1", "code-2"}),
        ("retry code --error 1", {"code-1"}),
        ("tasks retry --queue docs --state failed", {"manual"}),
    ],
)
def test_retry_takes_tasks_or_a_queue(cli: Cli, failed: Tessera, words: str, expected: set[str]) -> None:
    """A queue's name wins over tasks whose ids merely start with it."""
    result = cli.json(*words.split())
    assert (set(result["requeued"]), result["passed_over"]) == (expected, {})


def test_retry_prints_the_new_ids(cli: Cli, failed: Tessera) -> None:
    """The user needs the new id to follow or cancel the task."""
    output = cli("retry", "manual").stdout
    assert f"manual is now {failed.task('manual', follow=True).task_id}\n" in output


def test_retry_prefers_a_task_to_a_queue_of_the_same_name(cli: Cli, failed: Tessera) -> None:
    """An exact id always wins, even if that task cannot be retried."""
    failed.enqueue(queue="q", kind="k", brief={}, task_id="code")
    assert (
        cli.json("retry", "code", code=1)["requeued"]
        == cli.json("tasks", "requeue", "code", code=1)["requeued"]
        == {}
    )
    assert "1 task to retry" in cli("retry", "docs", "--dry-run").stderr
    assert failed.count_tasks(state="dead", unresolved=True) == 4


def test_search_takes_bare_words_and_common_state_names(cli: Cli, failed: Tessera, enqueue) -> None:
    """`failed` means dead and `running` means leased, in every command that filters by state."""
    running = enqueue()
    failed.claim("q", "ann")

    def found(*words: str) -> list[str]:
        return [task["task_id"] for task in cli.json(*words)["tasks"]]

    assert found("search", "zeppelin") == found("tasks", "find", "Zeppelin", "--text", "build") == ["manual"]
    assert found("search", "zeppelin", "--text", "airship") == []
    assert found("tasks", "list", "--state", "running") == [running]
    assert found("tasks", "overview", "--state", "failed", "--queue", "docs") == ["manual"]
    assert "zeppelin" in cli("results", "docs", "--state", "failed").stdout


def test_lists_show_titles_and_errors(cli: Cli, failed: Tessera) -> None:
    """`tasks list` adds titles and errors for people, and keeps its cursor and its JSON."""
    listed = cli("tasks", "list", "--state", "dead", "--limit", "1")

    assert "Build code-0" in listed.stdout
    assert "TimeoutError: after 0 s" in listed.stdout
    assert "More: --after code-0" in listed.stderr
    assert set(cli.json("tasks", "list")) == {"tasks", "next"}


def test_a_large_parent_is_shown_briefly_and_in_whole_seconds(cli: Cli, store: Tessera, enqueue) -> None:
    """Long lists of children and long briefs are cut, and no time has microseconds."""
    parent = enqueue(brief={"docs": [{"id": number} for number in range(60)]})
    claimed = cli("claim", "q", "--worker", "ann").stdout
    store.split(parent, 1, [{"brief": {}}] * 60)

    text = cli("tasks", "show", parent).stdout

    assert len(text.splitlines()) < 70
    assert "and 50 more" in text
    assert not re.search(r":\d\d\.\d", text + claimed + cli("health").stdout)


def test_conventional_flag_names(cli: Cli, store: Tessera) -> None:
    """`--lock`, `--concurrency` and the other aliases do what the original flags do."""
    limit = cli.json("limits", "define", "q", "--concurrency", "3", "--rate-limit", "30")
    cli("enqueue", "q", "k", "{}", "--id", "first", "--lock", "path:src", "--dedupe-key", "once")

    assert (limit["at_once"], limit["per_minute"]) == (3, 30)
    assert cli("enqueue", "q", "k", "{}", "--unique-key", "once").stdout == "first\n"
    store.claim("q", "ann")
    assert store.workers()[0].tasks[0].alone == ["path:src"]


def test_costs_of_one_day(cli: Cli, url: str) -> None:
    """A day runs from local midnight to local midnight, and the end of a period is exclusive."""
    world = World()
    world.now_us = int(datetime.fromisoformat("2099-03-01").astimezone().timestamp()) * 1_000_000
    with tessera.open(url, runtime=world.runtime()) as store:
        for cost in (1, 2, 4):
            task_id = store.enqueue(queue="q", kind="k", brief={})
            token = store.claim("q", "ann").fencing_token
            store.register_job(task_id, token, f"job-{cost}", "m")
            store.update_job(f"job-{cost}", "completed", cost_usd=cost)
            store.submit(task_id, token, None, task_id)
            world.pass_seconds(24 * 3_600)

    def total(*words: str) -> float:
        return cli.json("costs", *words)["total_usd"]

    assert total("--day", "2099-03-02") == total("--since", "2099-03-02", "--until", "2099-03-02") == 2
    assert total("--since", "2099-03-01", "--until", "2099-03-03") == 3
    assert total("--day", "yesterday") == 0
    assert total("--since", "yesterday") == 7
    cli("costs", "--day", "2099-03-02", "--since", "2d", code=2)


def test_retry_suggests_the_queue_for_a_typo(cli: Cli, failed: Tessera) -> None:
    """The error repeats the unknown name, and nothing is retried."""
    assert "no task or queue is named 'cdoe': did you mean code?" in cli("retry", "cdoe", code=1).stderr
    assert failed.count_tasks(state="dead", unresolved=True) == 4


def test_a_requeued_task_still_shows_its_error(cli: Cli, failed: Tessera) -> None:
    """`search` keeps the error that matched, and `logs` explains why the state is no longer `dead`."""
    successor = failed.requeue("manual")

    assert f"KeyError: 'zeppelin' (retried as {successor})" in cli("search", "zeppelin").stdout
    assert cli("logs", "manual").stdout.startswith("Build manual (retried, now queued, queue docs)")


def test_a_timed_pause_is_not_hidden(any_cli: Cli, store: Tessera) -> None:
    """`unpause` does not end it, so both that command and `status` name the one that does."""
    store.enqueue(queue="q", kind="k", brief={})
    store.pause_starts("q", 300)

    assert "To end that pause: tessera limits pause q 0" in any_cli("unpause", "q").stderr
    (problem,) = any_cli.json("status")["attention"]
    assert problem["summary"].startswith("queue q is paused until ")
    any_cli(*shlex.split(problem["command"])[1:])
    assert any_cli.json("status")["attention"] == []
    assert any_cli("unpause", "q").stderr == ""


def test_cancel_takes_its_reason_either_way(cli: Cli, store: Tessera) -> None:
    for task_id, reason in (("a", ["stale"]), ("b", ["--reason", "stale"])):
        store.enqueue(queue="q", kind="k", brief={}, task_id=task_id)
        assert "give one reason" in cli("cancel", task_id, "x", "--reason", "y", code=2).stderr
        assert "[OPTIONS] TASK [REASON]" in cli("cancel", "--help").stdout
        cli("cancel", task_id, *reason)
        assert store.task(task_id).cancel_reason == "stale"
