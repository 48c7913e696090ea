"""A child process group ends with its owner, and its id stays reserved until it is reaped."""

from __future__ import annotations

import asyncio
import signal
import subprocess
import sys
from pathlib import Path

import psutil
import pytest

from tessera.core.system.child_process import ChildProcess
from tessera.wake.processes import started
from tests.support.waiting import until


def read_pid(file: Path) -> int:
    until(lambda: file.exists() and file.read_text().endswith("\n"))
    return int(file.read_text())


def test_waiting_leaves_the_group_alone_and_reaping_kills_it(tmp_path: Path) -> None:
    children = set(psutil.Process().children())
    with ChildProcess(["/bin/sh", "-c", "sleep 600 & echo $! > pid; exit 3"], cwd=tmp_path) as process:
        assert process.wait(60)
        assert process.has_exited()
        assert process.exit_code() == 3
        background = read_pid(tmp_path / "pid")
        assert started(background) is not None
        assert process.reap() == process.reap() == 3
    until(lambda: started(background) is None)
    process.signal(signal.SIGKILL)
    assert set(psutil.Process().children()) <= children


def test_a_program_that_cannot_start_leaves_no_watchdog(tmp_path: Path) -> None:
    children = set(psutil.Process().children())
    with pytest.raises(FileNotFoundError):
        ChildProcess([str(tmp_path / "missing")])
    assert set(psutil.Process().children()) <= children


def test_a_signal_can_go_to_the_leader_alone(tmp_path: Path) -> None:
    with ChildProcess(["/bin/sh", "-c", "sleep 600 & echo $! > pid; wait"], cwd=tmp_path) as process:
        background = read_pid(tmp_path / "pid")
        assert not process.wait(0)
        process.signal(signal.SIGUSR1, group=False)
        assert process.exit_code() == -signal.SIGUSR1
        assert started(background) is not None


@pytest.mark.parametrize(("trap", "grace", "code"), [("exit 7", 60, 7), ("", 0.01, -signal.SIGKILL)])
@pytest.mark.parametrize("is_async", [False, True])
def test_stopping_kills_only_after_the_grace_period(
    tmp_path: Path, trap: str, grace: float, code: int, is_async: bool
) -> None:
    script = f"trap '{trap}' TERM; echo $$ > pid; while :; do sleep 0.1; done"
    with ChildProcess(["/bin/sh", "-c", script], cwd=tmp_path, stderr=subprocess.DEVNULL) as process:
        read_pid(tmp_path / "pid")
        assert (asyncio.run(process.stop_async(grace)) if is_async else process.stop(grace)) == code


def test_the_group_ends_when_its_owner_is_killed(tmp_path: Path) -> None:
    script = (
        "from tessera.core.system.child_process import ChildProcess\n"
        "process = ChildProcess(['/bin/sh', '-c', 'read go < fifo; sleep 600 & echo $! > pid; wait'])\n"
        "open('fifo', 'w').close()\n"
        "process.wait()"
    )
    subprocess.run(["mkfifo", "fifo"], cwd=tmp_path, check=True)
    with ChildProcess([sys.executable, "-c", script], cwd=tmp_path):
        background = read_pid(tmp_path / "pid")
    until(lambda: started(background) is None)


def test_a_supervised_program_does_not_outlive_an_owner_that_is_killed_at_its_start(tmp_path: Path) -> None:
    script = (
        "import os\n"
        "from tessera.core.runtime import real_runtime\n"
        "from tessera.core.system import child_process\n"
        "def die(watchdog, group):\n"
        "    print(group, file=open('pid', 'w'), flush=True)\n"
        "    os.kill(os.getpid(), 9)\n"
        "child_process._Watchdog.watch = die\n"
        "argv = ['/bin/sh', '-c', 'touch ran; while test -e pid; do sleep 1; done']\n"
        "child_process.SupervisedProcess('one', argv, os.environ, real_runtime()).start_if_due()"
    )
    assert subprocess.run([sys.executable, "-c", script], cwd=tmp_path, check=False).returncode == -9
    child = read_pid(tmp_path / "pid")
    until(lambda: started(child) is None or (tmp_path / "ran").exists())
    (tmp_path / "pid").unlink()
    assert not (tmp_path / "ran").exists()


def test_streams_carry_long_lines_and_a_cancelled_wait_affects_no_other() -> None:
    async def converse(process: ChildProcess) -> None:
        reader, writer = await process.streams(limit=2**20)
        line = b"x" * 500_000 + b"\n"
        writer.write(line)
        assert (await asyncio.gather(reader.readline(), writer.drain()))[0] == line
        cancelled = asyncio.ensure_future(process.wait_async())
        assert not await process.wait_async(0.01)
        cancelled.cancel()
        writer.close()
        assert await process.wait_async(60)
        assert await reader.read() == b""
        process.close_streams()

    with ChildProcess(["cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        asyncio.run(converse(process))
        assert process.reap() == 0


def test_closing_streams_discards_what_the_process_never_read() -> None:
    async def flood(process: ChildProcess) -> None:
        _, writer = await process.streams()
        writer.write(b"x" * 1_000_000)
        writer.close()
        process.close_streams()
        await asyncio.wait_for(writer.wait_closed(), 60)

    with ChildProcess(["sleep", "600"], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        asyncio.run(flood(process))
