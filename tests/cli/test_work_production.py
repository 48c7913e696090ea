"""`tessera work` in production: supervised processes, the grace period, logs and the probe."""

from __future__ import annotations

import json
import os
import re
import signal
import socket
import subprocess
import sys
from pathlib import Path

import httpx
import psutil
import pytest

from tests.support.waiting import until

JOBS = """
import asyncio, os, time
from pathlib import Path
import tessera

app = tessera.App(queue="q")

def held():
    Path("started").touch()
    while not Path("go").exists():
        time.sleep(0.02)

@app.task
def steps(context):
    context.step("held", held)
    context.step("next", lambda: None)

@app.task
def crash():
    if not Path("crashed").exists():
        Path("crashed").touch()
        os._exit(1)

@app.task
async def block():
    held()
"""
WORK = ("work", "jobs:app")


@pytest.fixture(autouse=True)
def _jobs(tmp_path: Path) -> None:
    (tmp_path / "jobs.py").write_text(JOBS)


def logged(worker, words: str) -> str:
    return next(line for line in worker.stderr if words in line)


def get(url: str, **headers: str) -> httpx.Response:
    return httpx.get(url, headers=headers, trust_env=False, verify=False, timeout=120)


@pytest.mark.costly
def test_a_crashed_process_is_replaced(cli, store, enqueue) -> None:
    task_id = enqueue(kind="crash")
    cli.env["TESSERA_LOG"] = "json"
    with cli.process(*WORK, "--processes", "1", "--drain") as worker:
        lines = [json.loads(line) for line in worker.communicate(timeout=120)[1].splitlines()]

    assert worker.returncode == 0
    assert any("process 1 exited with code 1; restarting" in line["message"] for line in lines)
    assert (lines[-1]["task_id"], lines[-1]["outcome"]) == (task_id, "done")


@pytest.mark.costly
def test_a_permanent_error_stops_the_supervisor(cli) -> None:
    with cli.process("work", "jobs:other", "--processes", "1") as worker:
        assert "Did you mean jobs:app?" in worker.communicate(timeout=60)[1]
    assert worker.returncode == 2
    assert "cannot be used with --once" in cli(*WORK, "--processes", "2", "--once", code=2).stderr


@pytest.mark.costly
def test_a_supervisor_serves_metrics_and_leaves_no_orphans(cli, enqueue, tmp_path) -> None:
    cli.env |= {"TESSERA_METRICS_PORT": "0", "TMPDIR": str(tmp_path)}
    Path("go").touch()
    enqueue(kind="steps")
    with cli.process(*WORK, "--processes", "2") as worker:
        url = logged(worker, "serving /metrics").split()[-1]
        expected = ('stuck{process="1"} 0', 'stuck{process="2"} 0', 'count{kind="steps",outcome="done"')
        until(lambda: all(each in get(f"{url}/metrics").text for each in expected))
        assert get(f"{url}/healthz").text == "ok\n"
        assert get(f"{url}/metrics", host="other.example").status_code == 404
        (file,) = tmp_path.glob("tessera-work.*/2")
        next(each for each in psutil.Process(worker.pid).children() if str(file) in each.cmdline()).suspend()
        until(lambda: os.utime(file, (0, 0)) or get(f"{url}/healthz").status_code == 503)
        worker.kill()
        worker.communicate(timeout=60)  # ends when no process has the pipes open


@pytest.mark.costly
def test_the_probe_fails_until_a_process_has_loaded_the_app(cli) -> None:
    Path("jobs.py").write_text(f"{JOBS}\nheld()")
    cli.env["TESSERA_METRICS_PORT"] = "0"
    with cli.process(*WORK, "--processes", "2") as worker:
        url = logged(worker, "serving /metrics").split()[-1]
        until(Path("started").exists)
        assert get(f"{url}/healthz").status_code == 503
        Path("go").touch()
        until(lambda: get(f"{url}/healthz").status_code == 200)
        worker.terminate()
        worker.communicate(timeout=60)


@pytest.mark.costly
def test_a_step_finishes_even_if_every_process_gets_sigterm(cli, store, enqueue) -> None:
    task_id = enqueue(kind="steps")
    with cli.process(*WORK, "--processes", "1", "--worker", "w") as worker:
        until(Path("started").exists)
        assert store.task(task_id).worker == "w-1"
        worker.terminate()
        logged(worker, "running steps get up to 60 s")
        for child in psutil.Process(worker.pid).children():
            child.terminate()
        Path("go").touch()
        assert worker.wait(60) == 0

    assert (store.task(task_id).state, store.task(task_id).failures) == ("ready", 0)
    assert [step.name for step in store.steps(task_id).steps if step.kind == "step"] == ["held"]


@pytest.mark.costly
@pytest.mark.parametrize("flags", [("--grace", "0"), ("--grace", "1h", "--processes", "1")])
def test_the_grace_period_or_a_second_signal_cuts_off_a_step(cli, store, enqueue, flags) -> None:
    task_id = enqueue(kind="steps")
    with cli.process(*WORK, *flags) as worker:
        until(Path("started").exists)
        worker.terminate()
        if "1h" in flags:
            logged(worker, "stopping")
            worker.terminate()
        assert worker.wait(120) == 0
    assert (store.task(task_id).state, store.task(task_id).failures) == ("ready", 0)


def test_sigterm_ends_a_worker_whose_loop_is_blocked(cli, store, enqueue) -> None:
    task_id = enqueue(kind="block")
    with cli.process(*WORK, "--grace", "0") as worker:
        until(Path("started").exists)
        worker.terminate()
        assert task_id in logged(worker, "exiting because the worker is stuck")
        assert worker.wait(60) == os.EX_SOFTWARE


def test_a_stuck_worker_in_another_program_fails_the_probe(cli, enqueue) -> None:
    enqueue(kind="block")
    command = [sys.executable, "-c", "import jobs; jobs.app.work(grace_seconds=0)"]
    cli.env |= {"TESSERA_METRICS_PORT": "0", "TESSERA_LOG": "json"}
    with subprocess.Popen(command, env=cli.env, stderr=subprocess.PIPE, text=True) as worker:
        try:
            url = json.loads(logged(worker, "serving /metrics"))["message"].split()[-1]
            until(Path("started").exists)
            worker.terminate()
            logged(worker, "the worker is stuck")
            assert get(f"{url}/healthz").status_code == 503
        finally:
            worker.kill()


def test_a_command_gets_the_grace_period(cli, store, enqueue) -> None:
    task_id = enqueue()
    script = "kill $PPID; sleep 0.5; echo 1"
    with cli.process("work", "q", "--worker", "w", "--grace", "60", "--", "sh", "-c", script) as worker:
        assert worker.wait(60) == 0
    assert store.result(task_id) == 1


def test_the_apps_logging_applies_and_a_taken_port_is_not_fatal(cli) -> None:
    Path("jobs.py").write_text(f"{JOBS}\nimport logging\nlogging.basicConfig(format='own %(message)s')")
    with socket.create_server(("127.0.0.1", 0)) as taken:
        cli.env |= {"TESSERA_LOG": "json", "TESSERA_METRICS_PORT": str(taken.getsockname()[1])}
        with cli.process(*WORK, "--drain") as worker:
            (line,) = worker.communicate(timeout=60)[1].splitlines()
    assert line.startswith("own no metrics or probe on port")
    assert worker.returncode == 0


@pytest.mark.costly
@pytest.mark.parametrize("command", [WORK, ("work", "q", "--worker", "w", "true")])
def test_a_worker_that_waits_for_its_store_is_alive(cli, tmp_path, command) -> None:
    cli.env |= {"TESSERA_STORE": f"postgresql:///none?host={tmp_path}", "TESSERA_METRICS_PORT": "0"}
    with cli.process(*command) as worker:
        log = ""
        while "serving /metrics" not in log or "waiting for the store" not in log:  # in either order
            log += next(worker.stderr)
        url = re.search(r"serving /metrics.* (\S+)", log)[1]
        assert get(f"{url}/healthz").status_code == 200
        worker.send_signal(signal.SIGTERM)
        assert worker.wait(60) == 0


@pytest.mark.usefixtures("new_interpreters")
def test_sigterm_during_the_import_is_a_clean_exit(cli) -> None:
    Path("jobs.py").write_text(f"{JOBS}\nheld()")
    with cli.process(*WORK) as worker:
        until(Path("started").exists)
        worker.terminate()
        assert (worker.communicate(timeout=60)[1], worker.returncode) == ("", 0)
