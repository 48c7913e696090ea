"""`tessera enqueue --wait`."""

import json
import signal

import pytest

from tessera.library import Tessera
from tests.cli.hints import suggested

WAIT = ("enqueue", "q", "hello", "--id", "t", "--wait")


@pytest.fixture
def lease(cli, store):
    """The lease of the task that `WAIT` names."""
    cli(*WAIT[:-1])
    return store.claim(["q"], "ada")


def submit(store, lease, output=None, **result):
    store.submit(lease.task_id, lease.fencing_token, output=output, idempotency_key=lease.task_id, **result)


def reason(cli, *flags):
    stopped = cli(*WAIT, "--timeout", "0", *flags, code=1)
    assert stopped.stdout == ""
    return stopped.stderr


def test_stdout_is_the_whole_answer_without_control_sequences(any_cli, store, lease):
    answer = "Ответ\n" + "long " * 500
    submit(store, lease, output=answer + "\x1b]0;title\x07")
    assert any_cli(*WAIT).stdout == answer + "\\x1b]0;title\\x07\n"
    assert any_cli.json(*WAIT) == any_cli.json("results", "q")


def test_a_failure_is_redacted_and_its_retry_is_followed(cli, store, lease):
    store.define_queue("q", max_attempts=1)
    submit(store, lease, ok=False, error="denied with password=hunter2hunter2")
    failed = cli(*WAIT, code=1)
    assert "t failed: denied" in failed.stderr
    assert "hunter2" not in failed.output
    cli(*suggested(failed.stderr)[0])
    submit(store, store.claim(["q"], "ada"), output="second")
    assert cli(*WAIT).stdout == "second\n"


def test_a_cancellation_is_a_failure(cli, store, lease):
    store.cancel("t", "not needed")
    assert "t was cancelled: not needed" in cli(*WAIT, code=1).stderr


def test_without_a_worker_it_says_how_to_start_one(cli, fake_claude):
    work, later = suggested(reason(cli))
    cli(work[0], "--drain", *work[1:])
    assert "HELLO" in cli(*later).output


def test_it_names_the_worker_and_then_its_error(cli, store, lease):
    assert "ada is working on it" in reason(cli)
    submit(store, lease, ok=False, error="no paper")
    assert "an attempt failed (no paper)" in reason(cli)


def test_it_shows_a_question(cli, store, lease):
    store.park("t", lease.fencing_token, "In French?")
    shown = reason(cli)
    assert "it asks: In French?" in shown
    cli(*suggested(shown)[0])
    assert store.task("t").state == "ready"


def test_it_reports_a_pause_and_a_delay(cli, store):
    store.pause_queue("q")
    cli(*suggested(reason(cli, "--delay", "1h"))[0])
    assert "it is delayed until" in reason(cli)


def test_it_reports_dependencies(cli, enqueue):
    assert "its dependencies have not ended" in reason(cli, "--depends-on", enqueue())


def test_it_reports_other_tasks_and_limits(cli, store, enqueue):
    enqueue()
    store.claim(["q"], "ada")
    assert "other tasks of its queue are running" in reason(cli)
    store.define_limit("q", at_once=1)
    shown = reason(cli)
    assert "a limit holds back" in shown
    cli(*suggested(shown)[0])


def test_a_task_that_has_just_started_does_not_wait_for_itself(cli, store, monkeypatch):
    backlog = Tessera.backlog

    def after_a_claim(*arguments, **options):
        store.claim("q", "ada")
        return backlog(*arguments, **options)

    monkeypatch.setattr(Tessera, "backlog", after_a_claim)
    assert "a worker has just taken it" in reason(cli)


@pytest.mark.costly
def test_ctrl_c_leaves_the_task_queued(cli, store):
    with cli.process(*WAIT) as waiting:
        assert waiting.stderr.readline() == "Added t.\n"
        assert "no worker has taken it" in waiting.stderr.readline()
        waiting.send_signal(signal.SIGINT)
        assert "Nothing was cancelled" in waiting.stderr.read()
        assert waiting.wait() == 130
    assert store.task("t").state == "ready"


@pytest.mark.costly
def test_the_answers_for_a_file_are_printed_in_order(cli):
    with cli.process("work", "q", "--parallel", "2", "--", "tr", "a-z", "A-Z"):
        answered = cli("enqueue", "q", "--file", "-", "--wait", input=json.dumps(["one", "two"]))
    assert answered.stdout == "== one\nONE\n\n== two\nTWO\n\n"
