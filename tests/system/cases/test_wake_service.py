"""The wake service: crashes, its socket, and slow or blocked endpoints."""

from __future__ import annotations

import os
import pty
import signal
import stat
import subprocess
import sys
from contextlib import closing

import pytest

from tessera.testing import DEATH
from tessera.wake.errors import NoService
from tessera.wake.limits import LEASE_MS
from tests.support.raw_sql import open_sqlite
from tests.system.cases.races import LONG
from tests.wake.conftest import Daemon, Tmux, WakeHarness, until
from tests.wake.tmux_panes import attach
from tests.wake.wrapped_terminal import WrappedTerminal

pytestmark = pytest.mark.slow

TMUX_POINTS = ["wake.tmux.pasted", "wake.tmux.entered"]


def shorten_lease(daemon: Daemon) -> None:
    """Make the lease that a crashed service left expire soon after a restart, except with TESSERA_LONG=1."""
    if not LONG:
        with closing(open_sqlite(daemon.directory / "state" / "wake.db")) as file:
            file.execute("update messages set lease_expires_at = lease_expires_at - ?", (LEASE_MS - 2_000,))


@pytest.mark.parametrize("point", TMUX_POINTS)
def test_w13_crash_while_typing(daemon: Daemon, tmux: Tmux, point: str) -> None:
    """W13: a crash while typing never makes the wake's text appear twice.

    After a crash between the text and Enter, the restarted service only presses Enter. After a crash
    following Enter, it may deliver the same id again, but without the text.
    """
    pane, log = tmux.composer()
    daemon.start(TESSERA_CRASH_AT=point)
    attach(daemon, tmux, pane, "--bracketed", "--ack-mode", "injected")
    sent = daemon.send("k", "the text")
    assert daemon.process.wait(timeout=20) == DEATH
    daemon.process.communicate()
    shorten_lease(daemon)
    daemon.start()
    until(lambda: daemon.message(sent["message_id"])["state"] == "injected", "the wake to arrive", 40)
    submitted = log.submitted()
    assert all(f"[end of {sent['message_id']}" in text for text in submitted)
    assert [text.count("the text") for text in submitted] == [1, 0][: len(submitted)]
    assert len(submitted) == (1 if point == "wake.tmux.pasted" else 2)


def test_w14_application_that_reads_nothing(daemon: Daemon) -> None:
    """W14: wakes to an application that has stopped reading fail with a reason and block no other
    endpoint.
    """
    daemon.start()
    daemon.register("file", {"path": str(daemon.directory / "out.txt")}, repos=["web"])
    master, slave = pty.openpty()
    stopped = (
        "import os, signal, tty; tty.setraw(0); os.write(1, b'\\x1b[?2004h> '); "
        "os.kill(os.getpid(), signal.SIGSTOP)"
    )
    arguments = ("run", "--repo", "api", "--attempts", "1", "--", sys.executable, "-c", stopped)
    process = subprocess.Popen(
        daemon.command(*arguments), env=daemon.env, stdin=slave, stdout=slave, stderr=slave
    )
    try:
        until(lambda: daemon.client.call("endpoints", repo="api", live=True)["endpoints"], "the endpoint")
        until(lambda: b"> " in os.read(master, 4_096), "the application")
        sent = daemon.send("k", "x" * 8_000)
        other = daemon.send("k2", target_repo="web")
        daemon.until_state(other["message_id"], "awaiting_ack")
        message = daemon.until_state(sent["message_id"], "failed")
        assert message["last_failure_reason"] in ("composer_not_proven", "write_timeout")
    finally:
        process.kill()
        process.wait()
        os.close(slave)
        os.close(master)


def test_w16_one_daemon_of_many(daemon: Daemon) -> None:
    """W16: of ten services started concurrently, one serves and the others report the lock holder and
    exit.
    """
    services = [daemon.popen() for _ in range(10)]
    try:
        until(lambda: sum(process.poll() is None for process in services) == 1, "nine to give up")
        losers = [process for process in services if process.poll() is not None]
        assert [process.returncode for process in losers] == [1] * 9
        assert all("another wake service holds" in process.stderr.read() for process in losers)
        until(daemon.socket.exists, "the winner's socket")
        assert daemon.client.ping()["pid"] in [process.pid for process in services]
    finally:
        for process in services:
            process.kill()
            process.communicate()


@pytest.mark.parametrize("kind", ["file", "directory", "link", "long"])
def test_w16_unusable_socket_path(daemon: Daemon, kind: str) -> None:
    """W16: the service exits if its socket path is too long or is a file, directory or link, which it
    keeps.
    """
    run = daemon.directory / "run"
    if kind == "long":
        daemon.env["TESSERA_WAKE_HOME"] = str(daemon.directory / ("x" * 110))
    else:
        run.mkdir(mode=0o700)
        {
            "file": lambda: daemon.socket.write_text("mine"),
            "directory": daemon.socket.mkdir,
            "link": lambda: daemon.socket.symlink_to("elsewhere"),
        }[kind]()
    process = daemon.popen()
    _, output = process.communicate(timeout=20)
    assert process.returncode == 1
    assert ("longer than" if kind == "long" else "is not a socket") in output
    if kind != "long":
        assert os.path.lexists(daemon.socket)


def test_w16_stale_socket_is_taken_over(daemon: Daemon) -> None:
    """W16: a socket left by a killed service does not stop a new one from starting."""
    daemon.start()
    daemon.stop(signal.SIGKILL)
    assert daemon.socket.exists()
    with pytest.raises(NoService):
        daemon.client.ping()
    daemon.start()
    assert daemon.client.ping()["service"] == "tessera-wake"


def test_w16_socket_is_private_with_any_umask(daemon: Daemon) -> None:
    """W16: even with umask 000, only the user can access the directories, socket, lock and capture file."""
    before = os.umask(0)
    try:
        daemon.start()
    finally:
        os.umask(before)
    daemon.register("file", {"path": str(daemon.directory / "out.txt")})
    daemon.send("k")
    modes = {
        path.name: stat.S_IMODE(path.lstat().st_mode)
        for path in (
            daemon.directory / "run",
            daemon.socket,
            daemon.socket.with_name("wake.lock"),
            daemon.directory / "state",
            daemon.directory / "state" / "capture.jsonl",
        )
    }
    assert modes == {
        "run": 0o700,
        "wake.sock": 0o600,
        "wake.lock": 0o600,
        "state": 0o700,
        "capture.jsonl": 0o600,
    }


@pytest.mark.parametrize("seconds", [60, 1_200])
def test_w17_flood_at_a_blocked_endpoint(wake_harness: WakeHarness, seconds: int) -> None:
    """W17: fifty wakes from five clients, held back while the user types, arrive in order in one attempt
    each.
    """
    terminal = WrappedTerminal(wake_harness)
    terminal.press(b"draft")
    sent = [wake_harness.send(f"k{n}", f"body {n}", client_id=f"c{n % 5}")["message_id"] for n in range(50)]
    for _ in range(seconds // 2):
        wake_harness.pass_seconds(2)
    assert not terminal.submitted
    terminal.press(b"\r")
    for _ in range(3):
        wake_harness.pass_seconds(2)
    assert [text[14:32] for text in terminal.submitted[1:]] == sent
    receipts = [wake_harness.message(message_id) for message_id in sent]
    assert {(receipt["state"], receipt["total_attempts"]) for receipt in receipts} == {("injected", 1)}
