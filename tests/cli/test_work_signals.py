"""`tessera work` as a process: signals, lost leases, and commands that outlive their lease."""

from __future__ import annotations

import json
import os
import shlex
import signal
import subprocess
import sys

import pytest

from tessera.testing import serving

WORK = ("work", "q", "--worker", "w1", "--poll", "0.01")
TESSERA = f"{shlex.quote(sys.executable)} -m tessera.cli.main"
EXIT_TIMEOUT_SECONDS = 120


def wait_for_exit(process: subprocess.Popen[str]) -> str:
    """Wait for the process to exit successfully and return its stderr."""
    _, stderr = process.communicate(timeout=EXIT_TIMEOUT_SECONDS)
    assert process.returncode == 0, stderr
    return stderr


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_signal_releases_running_tasks(cli, store, enqueue, pipe, number) -> None:
    """SIGTERM and Ctrl-C end the command, release its lease without a failure, and exit 0."""
    task_id = enqueue()
    with cli.process(*WORK, "--", "sh", "-c", f"exec 3>{pipe.path}; echo on >&3; sleep 60") as worker:
        assert pipe.line() == "on"
        worker.send_signal(number)
        stderr = wait_for_exit(worker)

    pipe.wait_for_end()
    task = store.task(task_id)
    assert (task.state, task.failures, task.attempts) == ("ready", 0, 1)
    assert f"tessera.worker: released: {task_id} " in stderr


def test_killing_the_worker_kills_its_commands(cli, enqueue, pipe, tmp_path) -> None:
    """SIGKILL of the worker kills each command's process group, and the next worker removes their files."""
    temporary = tmp_path / "temporary"
    temporary.mkdir()
    cli.env["TMPDIR"] = str(temporary)
    tasks = {enqueue(), enqueue()}
    written = tmp_path / "written"
    later = f"exec 3>{pipe.path}; trap '' TERM; (sleep 15; echo 1 > {written}) & echo on >&3; wait"
    with cli.process(*WORK, "--parallel", "2", "--", "sh", "-c", later) as worker:
        assert [pipe.line(), pipe.line()] == ["on", "on"]
        with cli.process("events", "--follow", "--json") as log:
            while tasks:  # a heartbeat shows that the command has started
                event = json.loads(log.stdout.readline())
                if event["type"] == "heartbeat":
                    tasks.discard(event["task_id"])
        worker.kill()
        worker.wait(EXIT_TIMEOUT_SECONDS)

    pipe.wait_for_end()
    assert not written.exists()
    assert len(list(temporary.iterdir())) == 2
    cli("queues", "define", "idle")
    with cli.process("work", "idle", "--worker", "w2", "--drain", "--", "true") as worker:
        wait_for_exit(worker)
    assert list(temporary.iterdir()) == []


def test_a_signal_wakes_an_idle_worker(cli, enqueue) -> None:
    """An idle worker exits immediately on SIGTERM."""
    enqueue()
    with cli.process("work", "q", "--worker", "w1", "--poll", "600", "--", "true") as worker:
        assert "tessera.worker: done: " in worker.stderr.readline()
        worker.terminate()
        wait_for_exit(worker)


def test_second_signal_kills_running_commands(cli, store, enqueue, pipe) -> None:
    """A second signal kills a command that ignores SIGTERM and releases its task."""
    task_id = enqueue()
    ignore_sigterm = f"trap '' TERM; exec 3>{pipe.path}; echo on >&3; while :; do sleep 60; done"
    with cli.process(*WORK, "--", "sh", "-c", ignore_sigterm) as worker:
        assert pipe.line() == "on"
        worker.send_signal(signal.SIGTERM)
        worker.send_signal(signal.SIGINT)
        stderr = wait_for_exit(worker)

    pipe.wait_for_end()
    assert f"tessera.worker: released: {task_id} " in stderr
    assert store.task(task_id).failures == 0


def test_signal_terminates_all_parallel_commands(cli, store, enqueue, pipe) -> None:
    """With `--parallel`, a signal terminates every command and releases every lease."""
    tasks = [enqueue() for _ in range(3)]
    with cli.process(
        *WORK, "--parallel", "3", "--", "sh", "-c", f"exec 3>{pipe.path}; echo on >&3; sleep 60"
    ) as worker:
        assert [pipe.line() for _ in tasks] == ["on"] * 3
        worker.terminate()
        stderr = wait_for_exit(worker)

    pipe.wait_for_end()
    assert stderr.count("released: ") == 3
    assert [store.task(task_id).state for task_id in tasks] == ["ready"] * 3


def test_a_lost_lease_ends_the_command(cli, store, enqueue, pipe) -> None:
    """When the task is cancelled, its command is terminated and the worker continues with the next."""
    lost = enqueue(brief={"wait": True})
    script = f'read brief; case "$brief" in *true*) exec 3>{pipe.path}; echo on >&3; sleep 60;; esac'
    with cli.process(*WORK, "--drain", "--", "sh", "-c", script) as worker:
        assert pipe.line() == "on"
        following = enqueue()
        store.cancel(lost, "no longer needed")
        stderr = wait_for_exit(worker).splitlines()

    pipe.wait_for_end()
    assert f"tessera.worker: lost: {lost} " in stderr[0]
    assert f"tessera.worker: done: {following} " in stderr[1]
    assert (store.results(lost), store.task(following).state) == ([], "done")


@pytest.mark.costly
def test_heartbeats_keep_the_lease_of_a_long_command(cli, store, enqueue, tmp_path) -> None:
    """Heartbeats keep the lease of a command that runs past the initial expiry."""
    store.define_queue("q", miss_limit=4)
    task_id = enqueue()
    heartbeats = 9  # half a second apart, so they outlast the four-second lease
    go = tmp_path / "go"
    os.mkfifo(go)
    with cli.process(*WORK, "--once", "--", "cat", str(go)) as worker:
        with cli.process("events", "--follow", "--json") as log:
            while heartbeats:
                heartbeats -= '"heartbeat"' in log.stdout.readline()
        assert store.claim("q", "thief") is None
        go.write_text("1")
        stderr = wait_for_exit(worker)

    assert f"tessera.worker: done: {task_id} " in stderr


@pytest.mark.costly
def test_a_command_may_finish_after_handing_back(cli, store, enqueue, pipe) -> None:
    """A command that parked its task is allowed to keep running."""
    task_id = enqueue()
    park = f'{TESSERA} park "$TESSERA_TASK_ID" "$TESSERA_FENCING_TOKEN" why > /dev/null'
    # outlasts the next heartbeat, whose rejection is not observable
    keep_running = f"sleep 1; echo end > {pipe.path}"
    with cli.process(*WORK, "--once", "--", "sh", "-c", f"{park}; {keep_running}") as worker:
        assert pipe.line() == "end"
        stderr = wait_for_exit(worker)

    assert f"handed back by the command: {task_id} " in stderr
    assert store.task(task_id).parks == 1


@pytest.mark.costly
def test_lost_result_is_reported_and_sets_the_exit_code(cli, store, enqueue, url, tmp_path) -> None:
    """A delayed submit is reported immediately. A second signal discards the result, with exit code 1."""
    task_id = enqueue()
    key = tmp_path / "key"
    key.write_text(store.issue_key(queues=["q"], effect_classes=["read"]).key)
    with serving(url) as service:
        stop = f"kill -STOP {service.process.pid}; echo 1"
        store_options = ("--store", service.url, "--key-file", str(key))
        with cli.process(*WORK, *store_options, "--", "sh", "-c", stop) as worker:
            stderr = worker.stderr.readline()
            worker.send_signal(signal.SIGTERM)
            worker.send_signal(signal.SIGINT)
            _, later_stderr = worker.communicate(timeout=EXIT_TIMEOUT_SECONDS)
        service.process.send_signal(signal.SIGCONT)

    assert f"could not submit task {task_id} (the store is not responding); retrying" in stderr
    assert "the store did not respond before the worker stopped" in later_stderr
    assert worker.returncode == 1
