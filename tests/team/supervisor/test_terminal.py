"""What `tessera up` shows in a terminal, and what it leaves to its log."""

from __future__ import annotations

import logging
import re
from pathlib import Path
from unittest.mock import Mock

import pytest

from tessera.changes.failures import failure_line
from tessera.core.errors import Unavailable
from tessera.core.runtime import real_runtime
from tessera.repository.message_levels import Detail, step
from tessera.team.supervisor import console, progress
from tessera.team.supervisor.run_reporter import STILL_RUNNING, WAITING
from tessera.worker import Report, Worker, reports, watchdog
from tessera.worker.worker import survive_pauses
from tests.support.team.cli_runner import advice_in
from tests.support.team.terminal_job import shell_in
from tests.support.waiting import until

# Only a busy machine prints these.
SLOW = re.compile("before any agent starts|still running|has not responded|retrying|waiting for the store")
NPM = "\n> http-errors@2.0.3 pretest\n> npm run build\n\nbuilt\n\n> http-errors@2.0.3 test\n> run\n\n"


@pytest.fixture
def shown(monkeypatch):
    """The lines that a console prints, in a terminal."""
    lines = []
    monkeypatch.setattr(console, "sys", Mock(stderr=Mock(isatty=lambda: True)))
    monkeypatch.setattr(progress, "say", lines.append)
    return lines


def say_in(directory):
    terminal = console.Console(real_runtime())
    terminal.open_log(directory)
    return terminal.say


@pytest.mark.costly
def test_a_terminal_gets_few_lines_and_the_report_while_it_waits(project, cli):
    agent = "if [ $TESSERA_TASK_ID = a ] || grep -q mauve; then touch $TESSERA_TASK_ID;"
    agent += " else echo NEED INPUT: Which colour; fi"
    project.write_config(
        {"command": f"sh -c '{agent}'"},
        sandbox={"enabled": False},
        workspace={"setup": "true"},
        landing={"check": "exit 0", "gates": True},
        provenance={"publish": False},
    )
    project.task("a")
    project.task("b")
    project.env["NO_COLOR"] = "1"
    with shell_in(project) as shell:
        shell.start("up --drain")
        shell.read_until("--drain")
        lines = [line for line in shell.read_until(WAITING).splitlines() if line and not SLOW.search(line)]
        (command,) = advice_in(shell.read_until(STILL_RUNNING))
        cli.paste(command.replace("ANSWER", "mauve"))
        assert "fixes: 2 landed" in shell.read_until()
    assert [line.split(":")[0] for line in lines if "Do a" in line] == ["started", "finished", "landed"]
    start = [line for line in lines if "Do " not in line and "sign-in" not in line]  # the link may come later
    assert len(start) == 5  # with the evidence of the landing
    (log,) = (Path(line.split()[-1]) for line in lines if "full log" in line)
    assert (log.parent, log.stat().st_mode & 0o777) == (project.state, 0o600)
    for text in ("a private clone", "preflight: passed", "checking: Do a: running the check", "2 landed"):
        assert text in log.read_text()
    assert "sign-in" not in log.read_text()
    cli.run("down", "--undo")
    assert not log.exists()


def test_redirected_output_is_the_full_log(tmp_path, capsys):
    say_in(tmp_path)(Detail("long", "short"))
    assert capsys.readouterr().err == "long\n"
    assert not (tmp_path / console.LOG).exists()


def test_only_slow_steps_are_shown(tmp_path, shown):
    say = say_in(tmp_path)
    with step(say, "quick", seconds=3_600):
        say(Detail("routine"))
        say(Detail("long", "short"))
    with step(say, "slow", seconds=0):
        until(lambda: "slow" in shown)
    assert shown == ["short", "slow"]


def test_the_log_is_bounded_and_redacted(tmp_path, shown, monkeypatch):
    monkeypatch.setattr(console, "LOG_BYTES_MAX", 200)
    monkeypatch.setenv("DEPLOY_TOKEN", "x7Kq92mZp41LwB8d")
    say = say_in(tmp_path)
    for number in range(30):
        say(Detail(f"line {number} has x7Kq92mZp41LwB8d"))
    logged = "".join(file.read_text() for file in tmp_path.glob("up.log*"))
    assert ("line 29" in logged, "x7Kq" in logged, len(logged) < 600) == (True, False, True)


def test_what_cannot_be_logged_is_shown(tmp_path, shown):
    say_in(tmp_path / "deleted")(Detail("routine"))
    assert shown == ["routine"]


def test_workers_print_no_error_codes_or_internal_ids():
    lines = []
    store = Mock(find_tasks=Mock(return_value=Mock(tasks=[])))
    listener = progress.TaskProgress(store, Mock(), lines.append)
    listener.settled(Report(Mock(task_id="a"), reports.LOST, 1, "stale_lease: the task was cancelled"))
    listener.cannot_claim(Unavailable("no connection"))
    console.WorkerWarnings(lines.append).handle(logging.makeLogRecord({"msg": "a: retrying"}))
    assert lines == [
        "stopped: a: the task was cancelled",
        "could not claim a task (no connection); retrying",
        "a: retrying",
    ]


@pytest.mark.parametrize(
    ("output", "failure"),
    [
        ('• ✘   (1 / 2)\n\n   FAIL  "adds"\n    Expected values to be equal\n  Total: 2', 'FAIL "adds"'),
        ("  ✔ handles an error\n  1 failing\n  1) adds:\n     TypeError: no sum", "TypeError: no sum"),
        ("# Subtest: an error\nok 1 - an error\n# Subtest: adds\nnot ok 2 - adds", "not ok 2 - adds"),
        ("✔ handles an error (2ms)\n✖ adds (1ms)\n✖ failing tests:", "✖ adds (1ms)"),
        ("FAIL ./a.test.js\n  ✓ handles an error\n  \x1b[31m✕\x1b[0m adds", "✕ adds"),
        ("a.js\n  1:1  error  'f' is not defined\n✖ 1 problem", "1:1 error 'f' is not defined"),
        ("a.ts(1,5): error TS2322: wrong type", "a.ts(1,5): error TS2322: wrong type"),
        ("sh: 1: uvu: not found\nnpm ERR! Test failed.", "sh: 1: uvu: not found"),
        (
            "E   assert 0\nFAILED test_a.py::test_a - assert 0\n1 failed",
            "FAILED test_a.py::test_a - assert 0",
        ),
    ],
    ids=["uvu", "mocha", "tap", "node", "jest", "eslint", "tsc", "missing", "pytest"],
)
def test_a_branch_is_sent_back_with_the_real_failure(output, failure):
    assert failure_line(f"it fails:\n{NPM}{output}\n(exit code 1)") == f"it fails: {failure}"


@pytest.mark.costly
def test_a_slow_worker_gives_no_advice_about_python(project, monkeypatch, caplog):
    monkeypatch.setattr(watchdog, "WARN_SECONDS", 0.01)
    project.task("a")
    worker = Worker("fixes", project.store)
    survive_pauses(worker)

    @worker.handles()
    async def block(lease, context):
        until(lambda: "may be overloaded" in caplog.text)

    assert worker.run_once().word == reports.DONE
    assert not re.search("asyncio|event loop", caplog.text)
