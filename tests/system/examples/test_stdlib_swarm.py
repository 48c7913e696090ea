"""The `stdlib_swarm` example, run as a user would run it. It must never leave child processes behind."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

import tessera

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[3]
TIMEOUT_SECONDS = 240  # generous, for busy machines


def command(out: Path, *args: str) -> list[str]:
    return [sys.executable, "-m", "examples.stdlib_swarm", "--workers", "2", "--out", str(out), *args]


@contextmanager
def started(out: Path) -> Iterator[subprocess.Popen[str]]:
    """Start the demo and yield it once workers hold leases. Kill it on exit if it is still running."""
    process = subprocess.Popen(
        command(out), cwd=ROOT, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, bufsize=1
    )
    try:
        assert process.stdout is not None
        assert any("leased" in line for line in process.stdout)
        yield process
    finally:
        process.kill()
        process.communicate()


def workers_of(out: Path) -> list[int]:
    """Return the pids of the running workers of the demo in `out`."""
    return processes(f"stdlib_swarm.worker --store {(out / 'url').read_text()} ")


def processes_of(out: Path) -> list[int]:
    """Return the pids of the running workers and service of the demo in `out`."""
    return workers_of(out) + processes(f"examples.serving {out / 'store.db'}")


def processes(text: str) -> list[int]:
    """Return the pids of the processes whose command line contains `text`."""
    listing = subprocess.run(
        ["ps", "-axww", "-o", "pid=,stat=,args="], capture_output=True, text=True, check=True
    ).stdout
    found = (line.split(maxsplit=2) for line in listing.splitlines())
    return [int(pid) for pid, state, args in found if text in f"{args} " and not state.startswith("Z")]


def all_exited(out: Path) -> bool:
    """Return True if all workers and the service exit before the timeout."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while processes_of(out) and time.monotonic() < deadline:
        time.sleep(0.05)
    return not processes_of(out)


def test_demo(tmp_path: Path) -> None:
    """A run on three small packages passes every check, prints no warnings and leaves no processes.

    The checks cover a killed worker, a retry, an approval, every receipt and the report.
    """
    out = tmp_path / "demo"
    result = subprocess.run(
        command(Path("demo"), "--packages", "json,html,tomllib", "--pace", "0.4"),
        cwd=tmp_path,
        env={**os.environ, "PYTHONPATH": str(ROOT), "PYTHONWARNINGS": "error"},
        capture_output=True,
        text=True,
        check=False,
    )

    assert (result.returncode, result.stderr) == (0, ""), result.stdout
    assert processes_of(out) == []
    simulated = r"Traceback .*\n(  .*\n)+OSError: .*simulated failure.*\n"
    worker_log = re.sub(simulated, "", (out / "workers.log").read_text()).splitlines()
    assert [line for line in worker_log if not re.match(r"failed: |lost: |worker \S+ started ", line)] == []
    assert "Traceback" not in (out / "service.log").read_text()
    for expected in (
        "receipts verify",
        "was killed with token",
        "parked by one key",
        "of 1 tasks with a failed",
    ):
        assert expected in result.stdout
    assert (out / "report.md").read_text().startswith("# ")
    with tessera.open(str(out / "store.db")) as store:
        assert store.task("report").state == "done"
        assert store.counts(recount=True).agree
    shown = [line for line in result.stdout.splitlines() if "--store" in line]
    assert len(shown) == 4
    for line in shown:  # each must work in a shell without an activated virtualenv
        subprocess.run(
            ["sh", "-c", line],
            cwd=tmp_path,
            check=True,
            stdout=subprocess.DEVNULL,
            env={"PATH": "/usr/bin:/bin"}
            | {name: os.environ.get(name, "") for name in ("PYTHONPATH", "XDG_STATE_HOME")},
        )


@pytest.mark.usefixtures("default_signals")
def test_interrupted_and_run_again(tmp_path: Path) -> None:
    """Ctrl-C stops the demo and its workers and releases the directory, so a second run starts cleanly."""
    for _ in range(2):
        with started(tmp_path) as process:
            assert len(workers_of(tmp_path)) >= 1
            process.send_signal(signal.SIGINT)
            _, errors = process.communicate(timeout=TIMEOUT_SECONDS)

        assert (process.returncode, errors) == (130, "interrupted: all workers were stopped\n")
        assert processes_of(tmp_path) == []


def test_terminated(tmp_path: Path) -> None:
    """SIGTERM stops the demo and its workers."""
    with started(tmp_path) as process:
        process.terminate()
        process.communicate(timeout=TIMEOUT_SECONDS)

    assert process.returncode == 130
    assert processes_of(tmp_path) == []


def test_killed(tmp_path: Path) -> None:
    """The workers and the service exit on their own when the parent is killed."""
    with started(tmp_path) as process:
        process.kill()

    assert all_exited(tmp_path)


def test_worker_that_dies(tmp_path: Path) -> None:
    """An unexpected worker exit stops the demo and leaves no processes behind."""
    with started(tmp_path) as process:
        os.kill(workers_of(tmp_path)[0], signal.SIGKILL)
        _, errors = process.communicate(timeout=TIMEOUT_SECONDS)

    assert process.returncode == 1
    assert errors.startswith("error: worker-")
    assert processes_of(tmp_path) == []


@pytest.mark.parametrize(
    "arguments",
    [
        ["--workers", "0"],
        ["--pace", "0"],
        ["--pace", "nan"],
        ["--packages", "no_such"],
        ["--packages", "../x"],
    ],
)
def test_wrong_usage(arguments: list[str], tmp_path: Path) -> None:
    """Invalid arguments are rejected before anything is created."""
    out = tmp_path / "demo"
    result = subprocess.run(command(out, *arguments), cwd=ROOT, capture_output=True, text=True, check=False)

    assert result.returncode == 2
    assert not out.exists()


def test_an_unrelated_directory_is_rejected(tmp_path: Path) -> None:
    """A directory that the demo did not create is rejected with a one-line error and left unchanged."""
    (tmp_path / "thesis.txt").write_text("years")
    result = subprocess.run(command(tmp_path), cwd=ROOT, capture_output=True, text=True, check=False)

    assert result.returncode == 1
    assert (
        result.stderr
        == f"error: {tmp_path} was not created by this demo: choose another directory with --out\n"
    )
    assert [entry.name for entry in tmp_path.iterdir()] == ["thesis.txt"]
