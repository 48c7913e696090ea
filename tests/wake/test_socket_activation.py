"""The wake service on a socket that a service manager owns, and passes to it as systemd does."""

from __future__ import annotations

import json
import socket
import subprocess
import sys
from collections.abc import Iterator

import pytest

from tests.wake.conftest import TIMEOUT_SECONDS, Daemon

STARTER = (
    "import os, sys; os.dup2(int(sys.argv[1]), 3); os.set_inheritable(3, True); "
    "os.environ.update(LISTEN_PID=str(os.getpid()), LISTEN_FDS='1'); "
    "os.execv(sys.executable, [sys.executable, '-m', 'tessera.cli.main', 'wake', 'serve'])"
)


@pytest.fixture
def managed(daemon: Daemon) -> Iterator[socket.socket]:
    """The manager's listening socket."""
    daemon.socket.parent.mkdir(mode=0o700)
    with socket.socket(socket.AF_UNIX) as listening:
        listening.bind(str(daemon.socket))
        listening.listen(8)
        yield listening


def activate(daemon: Daemon, managed: socket.socket) -> subprocess.Popen[str]:
    daemon.process = subprocess.Popen(
        [sys.executable, "-c", STARTER, str(managed.fileno())],
        env=daemon.env,
        pass_fds=[managed.fileno()],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )
    return daemon.process


@pytest.mark.costly
def test_the_service_can_be_activated_again_after_it_stops(daemon: Daemon, managed: socket.socket) -> None:
    """Each time, it serves the client that connected before it started."""
    for _ in range(2):
        with daemon.client.connect() as early, early.makefile("rb") as lines:
            early.sendall(b'{"op":"ping"}\n')
            process = activate(daemon, managed)
            assert json.loads(lines.readline())["pid"] == process.pid
        assert daemon.stop()[0] == 0
        assert daemon.socket.exists()


def test_a_service_started_by_hand_leaves_the_socket_alone(daemon: Daemon, managed: socket.socket) -> None:
    inode = daemon.socket.stat().st_ino
    daemon.process = process = daemon.popen()
    assert process.stdout is not None
    assert process.stdout.readline() == ""
    assert "systemctl --user stop tessera-wake.socket" in process.communicate(timeout=TIMEOUT_SECONDS)[1]
    assert daemon.socket.stat().st_ino == inode
    daemon.process = None


def test_a_deleted_socket_is_reported_with_its_remedy(daemon: Daemon, managed: socket.socket) -> None:
    daemon.socket.unlink()
    _, stderr = activate(daemon, managed).communicate(timeout=TIMEOUT_SECONDS)
    daemon.process = None
    assert "systemctl --user restart tessera-wake.socket" in stderr
