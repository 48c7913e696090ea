"""The daemon process: socket lifecycle, access control, slow clients and shutdown."""

from __future__ import annotations

import json
import os
import select
import shutil
import socket
import subprocess
import sys
from contextlib import ExitStack, suppress

import pytest

from tessera.wake.errors import Unavailable
from tests.wake.conftest import Daemon, Tmux, until
from tests.wake.tmux_panes import attach


def send_raw(daemon: Daemon, data: bytes) -> list[dict]:
    """Send bytes on one connection and return all responses."""
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(str(daemon.socket))
        with suppress(BrokenPipeError):  # the service may reject the connection first
            connection.sendall(data)
        connection.shutdown(socket.SHUT_WR)
        responses = b""
        with suppress(ConnectionResetError):  # a rejection with unread input resets the connection
            while more := connection.recv(65_536):
                responses += more
        return [json.loads(line) for line in responses.splitlines()]


def test_run_directory_must_be_private(daemon: Daemon) -> None:
    """The service does not start unless its run directory has mode 0700."""
    (daemon.directory / "run").mkdir(mode=0o755)
    process = daemon.popen()
    _, stderr = process.communicate()
    assert (process.returncode, "0700" in stderr) == (1, True)


@pytest.mark.parametrize("way", ["removed", "replaced"])
def test_lost_socket_ends_the_service(daemon: Daemon, way: str) -> None:
    """A daemon whose socket is removed or replaced exits with code 3 and keeps the replacement."""
    daemon.start()
    daemon.register("file", {"path": str(daemon.directory / "out.txt")})
    sent = daemon.send("k")
    if way == "replaced":
        (daemon.directory / "other").touch()
        (daemon.directory / "other").replace(daemon.socket)
    else:
        daemon.socket.unlink()
    assert daemon.process.wait() == 3
    daemon.process.communicate()
    assert daemon.socket.exists() == (way == "replaced")
    daemon.socket.unlink(missing_ok=True)
    daemon.start()
    assert daemon.message(sent["message_id"])["message_id"] == sent["message_id"]


def test_other_users_are_rejected(daemon: Daemon) -> None:
    """Another user cannot connect, and is rejected by uid even if the permissions allow it."""
    if os.geteuid() != 0:
        assert daemon.directory.stat().st_mode & 0o077 == 0
        return
    daemon.start()
    os.chmod(daemon.directory, 0o755)
    code = f"""
import os, socket, sys
own = socket.socket(socket.AF_UNIX)
if sys.argv[1] == "late":
    os.chmod({str(daemon.socket.parent)!r}, 0o711); os.chmod({str(daemon.socket)!r}, 0o666)
os.setgid(65534); os.setuid(65534)
try:
    own.connect({str(daemon.socket)!r})
except PermissionError:
    print("no way in"); sys.exit()
try:
    own.sendall(b'{{"op": "ping", "protocol": "0.1"}}\\n')
except BrokenPipeError:
    pass
print(own.makefile().readline())
"""
    outputs = [
        subprocess.run([sys.executable, "-c", code, when], capture_output=True, text=True, check=True).stdout
        for when in ("now", "late")
    ]
    assert outputs[0] == "no way in\n"
    assert json.loads(outputs[1])["error"]["code"] == "forbidden"


def test_pipelined_requests_are_answered_in_order(daemon: Daemon) -> None:
    """Each response carries its request's id, and errors do not close the connection."""
    daemon.start()
    responses = send_raw(
        daemon,
        b'{"op":"ping","id":1}\nnonsense\n{"op":"nope","protocol":"0.1","id":"x"}\n'
        b'{"op":"stats","protocol":"0.1","id":4}\n',
    )
    assert [response.get("id") for response in responses] == [1, None, "x", 4]
    assert [response["ok"] for response in responses] == [True, False, False, True]
    assert [response["error"]["code"] for response in responses[1:3]] == ["invalid_json", "unknown_op"]


def test_oversized_line_is_rejected(daemon: Daemon) -> None:
    """A line over the limit closes its connection, and the service keeps running."""
    daemon.start()
    assert send_raw(daemon, b"x" * 140_000)[0]["error"]["code"] == "line_too_long"
    assert send_raw(daemon, b'{"op":"ping"}\n')[0]["ok"]


def test_idle_clients_do_not_block_others(daemon: Daemon) -> None:
    """A client is served while 30 others are idle. Beyond 64 connections, the service returns `busy`."""
    daemon.start()
    with ExitStack() as silent:
        waiting = [silent.enter_context(daemon.client.connect()) for _ in range(30)]
        daemon.client.ping()
        assert select.select(waiting, [], [], 0)[0] == []
        for _ in range(34):
            silent.enter_context(daemon.client.connect())
        response = until(lambda: send_raw(daemon, b'{"op":"ping"}\n'), "an answer")[0]
        assert (response["error"]["code"], response["error"]["retryable"]) == ("busy", True)
    until(lambda: send_raw(daemon, b'{"op":"ping"}\n')[0]["ok"], "a free connection slot")


def test_sigterm_ends_cleanly(daemon: Daemon) -> None:
    """SIGTERM exits with code 0, logs no traceback and removes the socket."""
    daemon.start()
    code, stderr = daemon.stop()
    assert (code, daemon.socket.exists()) == (0, False)
    assert "Traceback" not in stderr


def test_missing_tmux_affects_only_tmux_endpoints(daemon: Daemon, tmux: Tmux) -> None:
    """A pane is unavailable, with a reason, while tmux is missing, and recovers once tmux is back."""
    directory = daemon.directory / "bin"
    directory.mkdir()
    daemon.start(PATH=str(directory))
    pane, log = tmux.composer()
    endpoint = attach(daemon, tmux, pane, "--harness", "codex", "--ack-mode", "injected")
    daemon.register("file", {"path": str(daemon.directory / "out.txt")}, name="other", repos=["web"])
    with pytest.raises(Unavailable, match="tmux_missing"):
        daemon.send("k")
    assert "tmux_missing. The wake service cannot run tmux" in daemon.run("doctor", code=1).stdout
    for key in ("one", "two"):
        daemon.until_state(daemon.send(key, target_repo="web")["message_id"], "awaiting_ack")
    (directory / "tmux").symlink_to(str(shutil.which("tmux")))
    sent = daemon.send("k")
    assert sent["endpoint_id"] == endpoint
    daemon.until_state(sent["message_id"], "injected")
    assert len(log.submitted()) == 1
