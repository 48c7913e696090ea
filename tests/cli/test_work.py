"""`tessera work`: the command's input, the submitted result, and when the worker exits."""

from __future__ import annotations

import errno
import json
import shlex
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tessera.cli.workers.reporter import TerminalReporter
from tessera.library import Tessera
from tessera.worker import Worker, command_handler
from tessera.worker.circuit_breaker import CircuitBreaker
from tests.cli.scripts import script

WORK = ("work", "q", "--worker", "w1", "--poll", "0.01")
TESSERA = f"{shlex.quote(sys.executable)} -m tessera.cli.main"


def test_brief_is_stdin_and_stdout_is_the_output(cli, store, enqueue) -> None:
    """The brief is the command's stdin, its JSON is the output, and one line reports it."""
    task_id = enqueue(brief={"n": 1})

    stderr = cli(*WORK, "--drain", "--", "cat").stderr

    [result] = store.results(task_id)
    assert (result.ok, result.output, result.worker) == (True, {"n": 1}, "w1")
    assert result.idempotency_key == f"{task_id}:1"
    assert f"tessera.worker: done: {task_id} (k, attempt 1, " in stderr
    assert len(stderr.splitlines()) == 1


def test_a_drain_explains_that_its_queue_is_paused(cli, store, enqueue) -> None:
    enqueue()
    store.pause_queue("q")

    with cli.process(*WORK, "--drain", "--", "cat") as process:
        assert "tessera queues resume q" in process.stderr.readline()
        store.resume_queue("q")
        assert process.wait(120) == 0


def test_a_drain_says_once_until_when_it_waits(cli, store, enqueue) -> None:
    enqueue(task_id="later", delay_seconds=7_200)
    until = store.task("later").not_before[11:19]

    with cli.process(*WORK, "--drain", "--", "cat") as process:
        line = process.stderr.readline()
        assert "later, which is delayed until" in line
        assert until in line
        enqueue(task_id="now")
        assert "now" in process.stderr.readline()
        store.cancel("later", "unwanted")
        assert "delayed" not in process.stderr.read()
        assert process.wait(120) == 0


def test_quiet_omits_successful_tasks(cli, enqueue) -> None:
    """`--quiet` omits the line for a successful task."""
    enqueue()

    assert cli(*WORK, "--drain", "--quiet", "--", "true").stderr == ""


def test_environment_and_lease_file(cli, store, enqueue, url) -> None:
    """The command finds its lease in the environment and in a private file."""
    child = enqueue()
    store.claim("q", "other")
    store.submit(child, 1, {"n": 1}, "key")
    task_id = enqueue(depends_on=[child])
    show = """
import json, os, stat
path = os.environ.pop("TESSERA_LEASE_FILE")
print(json.dumps({
    "env": {name: value for name, value in os.environ.items() if name.startswith("TESSERA_")},
    "mode": oct(stat.S_IMODE(os.stat(path).st_mode)), "lease": json.load(open(path)), "path": path,
}))
"""

    cli(*WORK, "--store", "store.db", "--once", "--", sys.executable, "-c", show)

    seen = store.results(task_id)[0].output
    assert seen["env"] == {
        "TESSERA_STORE": url,
        "TESSERA_TASK_ID": task_id,
        "TESSERA_FENCING_TOKEN": "1",
        "TESSERA_QUEUE": "q",
        "TESSERA_KIND": "k",
        "TESSERA_WORKER": "w1",
        "TESSERA_ATTEMPT": "1",
        "TESSERA_LABELS": "",
    }
    assert seen["mode"] == "0o600"
    assert seen["lease"]["dependencies"][0]["output"] == {"n": 1}
    with pytest.raises(FileNotFoundError):
        Path(seen["path"]).stat()


def test_a_failure_is_retried(cli, store, enqueue) -> None:
    """A failing command fails the attempt with its stderr, and the task is retried."""
    task_id = enqueue()

    stderr = cli(
        *WORK, "--drain", "--", "sh", "-c", 'test "$TESSERA_ATTEMPT" = 2 || { echo boom >&2; exit 3; }'
    )

    results = store.results(task_id)
    assert [(result.ok, result.error) for result in results] == [(False, "boom\n"), (True, None)]
    assert "the task is now queued; boom" in stderr.stderr


def test_text_for_a_json_task_is_kept_after_one_run(cli, store, enqueue) -> None:
    tasks = [enqueue() for _ in range(4)]

    stderr = cli(*WORK, "--drain", "--", "sh", "-c", "echo >> runs; echo Uploaded 4 files").stderr

    assert [store.result(task_id) for task_id in tasks] == ["Uploaded 4 files"] * 4
    assert Path("runs").read_text() == "\n" * 4
    assert stderr.count("stdout is not JSON") == 1


def test_a_model_answers_a_sheet_that_was_added_without_a_column(cli, store) -> None:
    Path("prompts.csv").write_text("prompt\nCapital of Peru?\nCapital of Chile?\n")
    cli("enqueue", "q", "--file", "prompts.csv")

    cli(*WORK, "--drain", "--", script("claude", "grep -q Peru && echo Lima || echo Santiago"))

    assert [store.result(task.task_id) for task in store.tasks("q").tasks] == ["Lima", "Santiago"]


def test_text_is_submitted_as_a_string(cli, store, enqueue) -> None:
    """With `--text`, stdout is submitted as a string, which dependents receive unchanged."""
    child = enqueue()
    enqueue(depends_on=[child])

    cli(*WORK, "--once", "--text", "--", "printf", r"Looks fine.\n\0\nShip it.\n")

    assert store.results(child)[0].output == "Looks fine.\n\0\nShip it."
    assert store.claim("q", "w").dependencies[0].output == "Looks fine.\n\0\nShip it."


def test_invalid_utf8_fails_the_task_and_is_kept_in_its_log(cli, store, enqueue) -> None:
    task_id = enqueue()

    cli(*WORK, "--drain", "--quiet", "--text", "--", "printf", r"gr\374n")

    task = store.task(task_id)
    assert (task.state, task.attempts) == ("dead", 1)
    assert r"gr\xfcn" in cli("logs", task_id).stdout


@pytest.mark.parametrize("options", [(), ("--text",)])
def test_an_output_over_the_limit_fails_without_a_retry(cli, store, enqueue, options) -> None:
    task_id = enqueue()
    big = "import json; print(json.dumps('Start' + ' x' * (1 << 20)))"

    cli(*WORK, "--drain", *options, "--", sys.executable, "-c", big)

    task = store.task(task_id)
    assert (task.state, task.attempts) == ("dead", 1)
    assert "its output exceeds 1 MiB" in task.last_error
    assert "Start x x" in cli("logs", task_id).stdout


def test_kind_option_filters_claims(cli, store, enqueue) -> None:
    """`--kind` narrows what is claimed, and `--once` ends after one task."""
    enqueue(kind="a")
    first = enqueue(kind="b")
    second = enqueue(kind="b")

    cli(*WORK, "--once", "--kind", "b", "--", "true")

    assert store.task(first).state == "done"
    assert store.counts().queues["q"].ready == 2
    assert store.task(second).state == "ready"


def test_parallel_commands_run_concurrently(cli, store, enqueue, pipe) -> None:
    """With `--parallel 2`, two commands that wait for each other both finish."""
    first = enqueue()
    second = enqueue()
    meet = f"mkfifo {pipe.path}.2 2>/dev/null && exec cat {pipe.path}.2; echo 2 > {pipe.path}.2"

    cli(*WORK, "--parallel", "2", "--drain", "--", "sh", "-c", meet)

    outputs = [store.results(task_id)[0].output for task_id in (first, second)]
    assert sorted(outputs, key=str) == [2, None]


@pytest.mark.costly
@pytest.mark.parametrize(
    ("subcommand", "state"),
    [
        ('park "$TESSERA_TASK_ID" "$TESSERA_FENCING_TOKEN" why', "waiting"),
        (
            'split "$TESSERA_TASK_ID" "$TESSERA_FENCING_TOKEN" \'[{"brief": {}, "queue": "later"}]\'',
            "waiting",
        ),
        ('submit "$TESSERA_TASK_ID" "$TESSERA_FENCING_TOKEN" 7', "done"),
        ('submit "$TESSERA_TASK_ID" "$TESSERA_FENCING_TOKEN" --failed', "ready"),
        ('release "$TESSERA_TASK_ID" "$TESSERA_FENCING_TOKEN"', "ready"),
    ],
)
def test_command_can_end_its_own_lease(cli, store, enqueue, subcommand, state) -> None:
    """A command can park, split, submit or release its own lease, and the worker adds nothing."""
    store.define_queue("later")
    task_id = enqueue()

    stderr = cli(*WORK, "--once", "--", "sh", "-c", f"{TESSERA} {subcommand} > /dev/null").stderr

    assert f"handed back by the command: {task_id} " in stderr
    assert store.task(task_id).state == state
    assert [result.idempotency_key for result in store.results(task_id)] in ([], [f"{task_id}:1"])


def test_missing_program_claims_nothing(cli, store, enqueue) -> None:
    """A command that cannot be found is a usage error, and nothing is claimed."""
    task_id = enqueue()

    assert "program 'absent' was not found" in cli(*WORK, "--", "absent", code=2).stderr
    assert store.task(task_id).attempts == 0


def test_program_that_cannot_start_counts_no_failure(cli, store, enqueue, tmp_path) -> None:
    """A command that this machine cannot run ends the worker; its lease is released without a failure."""
    broken = tmp_path / "broken"
    broken.write_bytes(b"\x7fELF")
    broken.chmod(0o755)
    task_id = enqueue()

    failed = cli(*WORK, "--", str(broken), code=1)

    assert f"error: invalid_request: cannot run {broken}: Exec format error" in failed.stderr
    assert (store.task(task_id).state, store.task(task_id).failures) == ("ready", 0)


@pytest.mark.parametrize(
    ("text", "hint"),
    [
        ("echo 1\n", "starts with a #! line such as #!/bin/sh"),
        ("#!/absent\n", "the interpreter in its #! line is installed"),
    ],
)
def test_script_that_cannot_start_gets_a_hint(cli, enqueue, tmp_path, text, hint) -> None:
    """A script with a missing or broken #! line gets a hint on how to fix it."""
    script = tmp_path / "script"
    script.write_text(text)
    script.chmod(0o755)
    enqueue()

    failed = cli(*WORK, "--", str(script), code=1)

    assert failed.stderr.splitlines()[-1].startswith(f"error: invalid_request: cannot run {script}: ")
    assert hint in failed.stderr


def test_system_error_is_not_blamed_on_the_command() -> None:
    """An error that does not name the program, such as a failed fork, is an internal error."""
    error = command_handler.cannot_run(
        "true", BlockingIOError(errno.EAGAIN, "Resource temporarily unavailable")
    )

    assert error.code == "internal"


def test_failure_shows_the_retry_time(cli, store, enqueue) -> None:
    """The line for a failed attempt shows when the task will be retried."""
    store.define_queue("q", backoff_base_seconds=600, backoff_cap_seconds=600)
    task_id = enqueue()

    stderr = cli(*WORK, "--once", "--", "false").stderr

    assert (
        f"the task is now queued and will be retried at {store.task(task_id).not_before[11:19]} UTC; "
        in stderr
    )


def test_an_unknown_queue_ends_the_worker(cli) -> None:
    """A rejected claim stops the worker with the error's code."""
    rejected = cli("work", "absent", "--worker", "w", "--parallel", "2", "--", "true", code=1)

    assert rejected.stderr.startswith("error: not_found: ")


def test_missing_command_is_a_usage_error(cli) -> None:
    """A worker needs a command, and options of the command need `--` before them."""
    cli("work", "q", "--worker", "w", code=2)
    cli("work", "q", "--worker", "w", "sh", "-c", "true", code=2)


def test_background_processes_are_killed_when_the_command_exits(cli, store, enqueue, pipe) -> None:
    """A background process started by the command is killed when the command exits."""
    task_id = enqueue()

    cli(*WORK, "--once", "--", "sh", "-c", f"exec 3>{pipe.path}; sleep 60 & echo 1")

    pipe.wait_for_end()
    assert store.results(task_id)[0].output == 1


def test_an_outage_does_not_end_the_worker(store, enqueue, outage, capsys) -> None:
    """During an outage the worker reports it and retries. A lost response costs no attempt."""
    task_id = enqueue()
    worker = Worker(
        "q", Tessera(outage), name="w1", listener=TerminalReporter(quiet=False), poll_seconds=0.01
    )
    worker.handles()(command_handler.CommandHandler(("true",), {}))
    outage.only = "claim"
    outage.times = 1
    outage.lose_responses = True

    worker.run(drain=True)

    stderr = capsys.readouterr().err
    assert stderr.startswith(
        "could not claim a task (unavailable: The store is temporarily unavailable.); retrying\ndone: "
    )
    assert (store.task(task_id).state, store.task(task_id).attempts) == ("done", 1)


@pytest.mark.costly
def test_lost_lease_kills_a_command_that_ignores_sigterm(cli, store, enqueue, pipe, monkeypatch) -> None:
    """A command that ignores SIGTERM after losing its lease is killed after the grace period."""
    monkeypatch.setattr(command_handler, "GRACE_SECONDS", 0.1)
    task_id = enqueue()
    cancel = f"{TESSERA} cancel $TESSERA_TASK_ID gone > /dev/null"
    ignore_sigterm = f"trap '' TERM; exec 3>{pipe.path}; {cancel}; while :; do sleep 60; done"

    stderr = cli(*WORK, "--drain", "--", "sh", "-c", ignore_sigterm).stderr

    pipe.wait_for_end()
    assert f"tessera.worker: lost: {task_id} " in stderr
    assert store.results(task_id) == []


def test_lease_file_matches_claim_json(cli, store, enqueue) -> None:
    """The lease file holds the same model as `tessera claim --json`."""
    task_id = enqueue()
    cli(*WORK, "--once", "--no-context", "--", "sh", "-c", 'cat "$TESSERA_LEASE_FILE"')
    enqueue()

    assert (
        store.results(task_id)[0].output.keys()
        == json.loads(cli("claim", "q", "--worker", "w", "--json").stdout).keys()
    )


def test_setup_failures_stop_the_worker_without_failing_tasks(cli, store, enqueue) -> None:
    """Repeated setup failures stop the worker with advice, and no task has a failure counted."""
    tasks = [enqueue() for _ in range(5)]

    stderr = cli(*WORK, "--drain", "--quiet", "--", "sh", "-c", "absent-program", code=1).stderr

    assert stderr.splitlines()[-1].startswith("error: invalid_request: stopped after 3 failures")
    assert "absent-program" in stderr.splitlines()[-1]
    assert [(store.task(task_id).state, store.task(task_id).failures) for task_id in tasks] == [
        ("ready", 0)
    ] * 5


def test_a_missing_program_fails_the_task_after_a_success(cli, store, enqueue) -> None:
    """Once the command has succeeded, a missing program counts as the task's failure."""
    store.define_queue("q", max_attempts=1)
    bad = enqueue(brief={"print": "text"})
    good = enqueue(brief={"print": "json"})
    command = "grep -q json && echo 1 || absent-program"

    cli(*WORK, "--drain", "--", "sh", "-c", command)

    assert (store.task(bad).state, store.task(good).state) == ("dead", "done")


def test_keep_going_fails_the_tasks(cli, store, enqueue) -> None:
    """With `--keep-going`, every failure counts against the task."""
    store.define_queue("q", max_attempts=1)
    tasks = [enqueue() for _ in range(4)]

    cli(*WORK, "--drain", "--keep-going", "--", "sh", "-c", "absent-program")

    assert {store.task(task_id).state for task_id in tasks} == {"dead"}


@pytest.mark.costly
def test_a_command_that_hands_back_and_prints_text_does_not_stop_the_worker(cli, store, enqueue) -> None:
    """Text printed after the command ended its own lease is neither an output nor a setup failure."""
    tasks = [enqueue() for _ in range(3)]
    submit = f'{TESSERA} submit "$TESSERA_TASK_ID" "$TESSERA_FENCING_TOKEN" 7'

    cli(*WORK, "--drain", "--", "sh", "-c", submit)

    assert {store.task(task_id).state for task_id in tasks} == {"done"}


def test_ten_failures_in_a_row_stop_a_worker_that_has_done_tasks() -> None:
    """After a success, it takes ten consecutive similar setup failures to stop the worker."""
    breaker = CircuitBreaker()
    breaker.succeeded()
    for cause in ["not found"] * 5 + [None] + ["not found"] * 9:
        breaker.failed(cause)
        assert not breaker.spares_tasks

    breaker.failed("not found")

    assert breaker.is_open
    assert breaker.spares_tasks


@pytest.mark.costly
def test_a_command_outlasts_the_longest_lease(cli, store, enqueue) -> None:
    """A command that has printed something gets a renewed lease, and its original token still works in the
    commands that it runs.
    """
    store.define_queue("q", heartbeat_seconds=5, miss_limit=3, lease_seconds=10)
    task_id = enqueue()
    await_renewal = (
        'echo begun >&2; while grep -q \'"fencing_token":1,\' "$TESSERA_LEASE_FILE"; do sleep 0.1; done'
    )
    heartbeat = f'{TESSERA} heartbeat "$TESSERA_TASK_ID" "$TESSERA_FENCING_TOKEN" >&2'

    with ThreadPoolExecutor(1) as threads:
        worked = threads.submit(
            cli, *WORK, "--once", "--", "sh", "-c", f"{await_renewal}; {heartbeat} && echo 3"
        )
        while store.task(task_id).state == "ready" and not worked.done():
            time.sleep(0.05)
        store.define_queue("q", lease_seconds=600, heartbeat_seconds=60)  # for the second lease
        worked.result()

    [result] = store.results(task_id)
    assert (result.ok, result.output, result.fencing_token) == (True, 3, 2)
    assert store.task(task_id).attempts == 1


def test_help_is_a_short_reference(cli) -> None:
    """The help stays short, and still lists the environment variables that the guide refers to."""
    text = cli("work", "--help").stdout

    assert len(text.splitlines()) <= 75
    assert all(name in text for name in ("TESSERA_TASK_ID", "TESSERA_FENCING_TOKEN", "TESSERA_LEASE_FILE"))
