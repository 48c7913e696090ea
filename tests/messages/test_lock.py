"""The ledger lock: one writer or many readers, released on exit, with a bounded wait."""

from __future__ import annotations

import fcntl
import os
import signal
import subprocess
import sys
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from tessera import messages
from tessera.core.errors import Unavailable
from tessera.core.runtime import real_runtime
from tessera.messages import Mail, directories
from tessera.messages.json_rows import Since
from tessera.testing import World
from tests.messages.catalog_helpers import ALICE, BOB, AgentFiles
from tests.messages.fake_os import RecordingOs

HOLDER = """
import fcntl, os, sys, signal
fd = os.open(sys.argv[1], os.O_RDWR)
fcntl.flock(fd, int(sys.argv[2]))
sys.stdout.write("held\\n"); sys.stdout.flush()
sys.stdin.read()
"""


@pytest.fixture
def hold():
    """Start a process that holds a lock until it is killed."""
    started = []

    def start(path: Path, mode: int) -> subprocess.Popen[str]:
        process = subprocess.Popen(
            [sys.executable, "-c", HOLDER, str(path), str(mode)],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        started.append(process)
        assert process.stdout is not None
        assert process.stdout.readline() == "held\n"
        return process

    yield start
    for process in started:
        process.kill()
        process.communicate()


def test_lock_timeout_names_the_holder(mail: Mail, alice: AgentFiles, bob: AgentFiles, hold) -> None:
    """Reads and sends time out with the holder's pid and change nothing."""
    mail.send(ALICE, BOB, "one")
    holder = hold(alice.path / ".lock", fcntl.LOCK_EX)
    for operation in (
        lambda: mail.sent(ALICE),
        lambda: mail.send(ALICE, BOB, "two"),
        lambda: mail.abandon(ALICE),
    ):
        with pytest.raises(Unavailable, match=rf"process {holder.pid} holds the lock .*\.lock") as raised:
            operation()
        assert raised.value.definite
    assert len(bob.inbox()) == 1


def test_readers_share_the_lock_and_block_writers(mail: Mail, alice: AgentFiles, hold) -> None:
    """A shared lock admits another reader but not a writer."""
    mail.send(ALICE, BOB, "one")
    hold(alice.path / ".lock", fcntl.LOCK_SH)

    assert isinstance(mail.sent(ALICE).coverage, Since)
    with pytest.raises(Unavailable):
        mail.send(ALICE, BOB, "two")


def test_lock_is_released_when_its_holder_dies(mail: Mail, alice: AgentFiles, hold) -> None:
    """A send succeeds after the holder is killed."""
    mail.send(ALICE, BOB, "one")
    holder = hold(alice.path / ".lock", fcntl.LOCK_EX)
    holder.send_signal(signal.SIGKILL)
    holder.wait()

    assert mail.send(ALICE, BOB, "two")


def test_signals_do_not_end_the_wait(mail: Mail, catalog: Path, alice: AgentFiles, hold) -> None:
    """A send that is interrupted by signals keeps waiting and succeeds once the lock is free."""
    mail.send(ALICE, BOB, "one")
    holder = hold(alice.path / ".lock", fcntl.LOCK_EX)
    alarms = []

    def on_alarm(*_: object) -> None:
        alarms.append(1)
        if len(alarms) == 5:
            holder.kill()

    before = signal.signal(signal.SIGALRM, on_alarm)
    signal.setitimer(signal.ITIMER_REAL, 0.01, 0.01)
    try:
        with messages.open(catalog, runtime=real_runtime()) as waiting:
            assert waiting.send(ALICE, BOB, "two")
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, before)
    assert len(alarms) >= 5


def test_deleted_lock_file_is_recreated(mail: Mail, alice: AgentFiles, hold) -> None:
    """If a held lock file is deleted, the next sender creates and locks a new one."""
    mail.send(ALICE, BOB, "one")
    hold(alice.path / ".lock", fcntl.LOCK_EX)
    os.unlink(alice.path / ".lock")

    assert mail.send(ALICE, BOB, "two")
    assert (alice.path / ".lock").exists()


def test_waiter_follows_a_replaced_lock_file(
    mail: Mail, alice: AgentFiles, catalog: Path, world: World, hold
) -> None:
    """If the lock file is replaced during the wait, the sender waits for the new file's holder."""
    mail.send(ALICE, BOB, "one")
    path = alice.path / ".lock"
    first = hold(path, fcntl.LOCK_EX)
    second = []

    def sleep(seconds: float) -> None:
        if not second:
            path.unlink()
            path.touch()
            second.append(hold(path, fcntl.LOCK_EX))
            first.kill()
            first.wait()
        world.pass_seconds(seconds)

    runtime = replace(world.runtime(), sleep=sleep)
    with messages.open(catalog, runtime=runtime) as waiting, pytest.raises(Unavailable) as raised:
        waiting.send(ALICE, BOB, "two")

    assert f"process {second[0].pid} holds" in raised.value.detail


class AfterHeadOpened(RecordingOs):
    """An `os` replacement that runs a callback after a ledger's head is first opened."""

    def __init__(self, callback: Callable[[], object]) -> None:
        super().__init__()
        self.callback: Callable[[], object] | None = callback

    def open(self, name: str, flags: int, mode: int = 0o777, *, dir_fd: int | None = None) -> int:
        fd = super().open(name, flags, mode, dir_fd=dir_fd)
        if name == "index.json" and self.callback is not None:
            callback, self.callback = self.callback, None
            callback()
        return fd


def test_unlocked_reader_retries_after_a_concurrent_write(
    mail: Mail, alice: AgentFiles, catalog: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A reader that started without a lock file and sees a new row reads again under the lock."""
    mail.send(ALICE, BOB, "one")
    os.unlink(alice.path / ".lock")

    def second() -> None:
        with messages.open(catalog) as writer:
            writer.send(ALICE, BOB, "two")

    monkeypatch.setattr(directories, "os", AfterHeadOpened(second))
    with messages.open(catalog) as reader:
        result = reader.sent(ALICE)

    assert isinstance(result.coverage, Since)
    assert len(result.messages) == 2


def test_a_ledger_without_lock_is_read_without_one(mail: Mail, alice: AgentFiles) -> None:
    """A ledger without a lock file can be read, and reading does not create one."""
    mail.send(ALICE, BOB, "one")
    os.unlink(alice.path / ".lock")

    assert len(mail.sent(ALICE).messages) == 1
    assert not (alice.path / ".lock").exists()
