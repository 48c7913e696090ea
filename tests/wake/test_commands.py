"""The `tessera wake` commands, the service unit files and their error output."""

from __future__ import annotations

import configparser
import json
import os
import plistlib
import pty
import re
import sqlite3
import subprocess
from pathlib import Path

import pytest

from tessera.wake.errors import BodyTooLarge, Storage
from tessera.wake.paths import run_directory, state_directory
from tests.support.raw_sql import open_sqlite
from tests.wake.conftest import Daemon, Tmux, WakeHarness, until
from tests.wake.tmux_panes import attach, until_deferred

ROOT = Path(__file__).parents[2]


def test_attach_send_show_and_ack(daemon: Daemon) -> None:
    """The basic commands report the service's state as text and as JSON."""
    daemon.start()
    out = daemon.directory / "out.txt"
    endpoint = daemon.run("attach", "--repo", "api", "--file", str(out)).stdout.strip()
    assert endpoint in daemon.run("endpoints").stdout
    assert daemon.run("endpoints", "--repo", "web").stdout.startswith("No endpoints.")
    sent = json.loads(daemon.run("send", "api", "-m", "look \x1b[31m", "--key", "k", "--json").stdout)
    again = daemon.run("send", "api", "-f", "-", "--key", "k", given="look \x1b[31m").stdout
    assert again.split()[0] == sent["message_id"]
    written = json.loads(daemon.run("send", "api", "-m", "and", "--wait", "written", "--json").stdout)
    assert written["state"] == "awaiting_ack"
    shown = daemon.run("show", sent["message_id"]).stdout
    assert "look \\x1b[31m" in shown
    assert "attempt 1: written" in shown
    assert (
        daemon.run("ack", sent["message_id"], "--note", "yes").stdout
        == f"{sent['message_id']} acknowledged\n"
    )
    assert len(daemon.run("history", "--state", "acknowledged").stdout.splitlines()) == 2
    listed = json.loads(daemon.run("history", "--oldest-first", "--json").stdout)["messages"]
    assert [message["message_id"] for message in listed] == [sent["message_id"], written["message_id"]]
    assert daemon.run("detach", endpoint).stdout.startswith("detached")


@pytest.mark.costly
def test_command_errors_have_exit_codes_and_hints(daemon: Daemon) -> None:
    """A missing service or rejected request exits with 1, and a usage error exits with 2."""
    stderr = daemon.run("send", "api", "-m", "x", code=1).stderr
    assert stderr.startswith("error: no_service: ")
    assert "tessera wake serve" in stderr
    daemon.start()
    assert "unavailable" in daemon.run("send", "api", "-m", "x", code=1).stderr
    assert "unknown_repo" in daemon.run("send", "nowhere", "-m", "x", code=1).stderr
    assert "exactly one of -m TEXT and -f FILE" in daemon.run("send", "api", code=2).stderr
    assert "not running inside tmux" in daemon.run("attach", "--repo", "api", code=2).stderr.replace(
        "is in ", ""
    )
    assert "not_found" in daemon.run("show", "m_0", code=1).stderr


def test_send_reads_the_body_from_a_file(daemon: Daemon) -> None:
    """A byte order mark is stripped. An oversized body fails with `body_too_large` at any size."""
    daemon.start()
    daemon.register("file", {"path": str(daemon.directory / "out.txt")})
    path = daemon.directory / "text"
    path.write_bytes(b"\xef\xbb\xbfhello\r\n")
    sent = daemon.run("send", "api", "-f", str(path)).stdout.split()[0]
    assert daemon.message(sent)["body"] == "hello\r\n"
    for size in (9_000, 300_000, 3_000_000):
        path.write_bytes(b"x" * size)
        assert "error: body_too_large: " in daemon.run("send", "api", "-f", str(path), code=1).stderr
        with pytest.raises(BodyTooLarge):
            daemon.send("k", "x" * size)


@pytest.mark.costly
def test_failed_wake_is_reported_and_retried(daemon: Daemon) -> None:
    """`--wait` exits with 1 when a wake fails. `retry` accepts only failed wakes."""
    daemon.start()
    words = ("attach", "--repo", "api", "--attempts", "1", "--command", "false", "--name", "n")
    daemon.run(*words)
    failed = json.loads(daemon.run("send", "api", "-m", "x", "--wait", "acked", "--json", code=1).stdout)
    assert (failed["state"], failed["last_failure_reason"][:14]) == ("failed", "command_exit_1")
    assert daemon.run("retry", failed["message_id"], "--reason", "mended").stdout.split()[1] == "pending"
    daemon.until_state(failed["message_id"], "failed")
    assert daemon.message(failed["message_id"])["total_attempts"] == 2
    daemon.run("ack", failed["message_id"])
    assert "invalid_state" in daemon.run("retry", failed["message_id"], code=1).stderr


def test_attach_infers_pane_and_repository(daemon: Daemon, tmux: Tmux) -> None:
    """`attach` needs no arguments when run in a tmux pane inside a repository."""
    daemon.start()
    pane, _ = tmux.composer()
    daemon.env |= {"TMUX": f"{tmux.socket},1,0", "TMUX_PANE": pane}
    before = Path.cwd()
    os.chdir(daemon.directory / "repos" / "web")
    try:
        daemon.run("attach")
    finally:
        os.chdir(before)
    (endpoint,) = daemon.client.call("endpoints", live=True)["endpoints"]
    assert (endpoint["kind"], endpoint["repos"], endpoint["target"]["pane"]) == ("tmux", ["web"], pane)


@pytest.mark.costly
def test_doctor_reports_problems(daemon: Daemon) -> None:
    """`doctor` reports a missing service, missing endpoints and duplicate repositories."""
    assert "LOOK service" in daemon.run("doctor", code=1).stdout
    daemon.start()
    assert "LOOK endpoints: none live" in daemon.run("doctor", code=1).stdout
    daemon.register("file", {"path": str(daemon.directory / "out.txt")})
    assert "LOOK" not in daemon.run("doctor").stdout
    path = daemon.registry
    path.write_text(path.read_text() + f"{daemon.directory},api,,\n")
    assert "'api' is registered more than once" in daemon.run("doctor", code=1).stdout


def test_recent_keystroke_defers_a_wake(daemon: Daemon, tmux: Tmux) -> None:
    """A keystroke from an attached tmux client defers a wake even if the input box is empty."""
    daemon.start()
    pane, log = tmux.composer()
    attach(daemon, tmux, pane, "--bracketed", "--ack-mode", "injected")
    master, slave = pty.openpty()
    client = subprocess.Popen(
        ["tmux", "-u", "-S", tmux.socket, "attach", "-t", pane],
        stdin=slave,
        stdout=slave,
        stderr=slave,
        env=os.environ | {"TERM": "xterm"},
        start_new_session=True,
    )
    os.close(slave)
    try:
        until(lambda: os.read(master, 65_536) and tmux("list-clients"), "the client")
        os.write(master, b"\x15")
        until(lambda: log.events("key"), "the key")
        sent = daemon.send("k")
        assert until_deferred(daemon, sent["message_id"], "user_typing")["attempt_count"] == 0
        os.set_blocking(master, False)
        message = daemon.until_state(sent["message_id"], "injected")
        assert message["total_attempts"] == 1
    finally:
        client.kill()
        client.wait()
        os.close(master)


@pytest.mark.costly
def test_locked_store_returns_a_retryable_error(wake_harness: WakeHarness) -> None:
    """A send fails without storing anything while the message store is locked."""
    wake_harness.file_endpoint()
    # In-process locks only work within one SQLite library.
    other = open_sqlite(wake_harness.service.store.path)
    other.execute("begin immediate")
    with pytest.raises(Storage) as raised:
        wake_harness.send()
    assert raised.value.wire()["retryable"] is True
    other.execute("rollback")
    other.close()
    assert wake_harness.send()["deduplicated"] is False


def test_unrelated_database_is_rejected(directory: Path, wake_harness: WakeHarness) -> None:
    """Another application's database is rejected and left unchanged."""
    path = directory / "other.db"
    with sqlite3.connect(path) as other:
        other.execute("create table mine (a)")
    other.close()
    before = path.read_bytes()
    with pytest.raises(Storage, match="not a wake message store"):
        type(wake_harness.service.store)(str(path), wake_harness.world.runtime())
    with sqlite3.connect(path) as other:
        assert other.execute("select count(*) from sqlite_schema").fetchone() == (1,)
    other.close()
    assert path.read_bytes()[:18] == before[:18]


@pytest.mark.costly
def test_slow_subscriber_gets_a_resume_cursor(daemon: Daemon) -> None:
    """A subscriber that falls too far behind gets a `lagged` event and does not block senders."""
    daemon.start()
    daemon.register("file", {"path": str(daemon.directory / "out.txt")}, delivery_ack_mode="injected")
    events = daemon.client.follow()
    next(events)
    for number in range(800):
        daemon.send(f"k{number}")
    seen = list(events)
    assert seen[-1]["event"] == "lagged"
    assert seen[-1]["resume_after"] == seen[-2]["seq"]
    rest = daemon.client.follow(after=seen[-1]["resume_after"], types=["admitted"])
    next(rest)
    assert next(rest)["seq"] > seen[-2]["seq"]


def test_service_units_match_the_client_paths() -> None:
    """The unit files start the service on the default socket, with owner-only permissions."""
    socket = configparser.ConfigParser(interpolation=None)
    socket.read(ROOT / "deploy" / "systemd" / "tessera-wake.socket")
    runtime = run_directory({"XDG_RUNTIME_DIR": "%t"}) / "wake.sock"
    assert socket["Socket"]["ListenStream"] == str(runtime)
    assert (socket["Socket"]["SocketMode"], socket["Socket"]["DirectoryMode"]) == ("0600", "0700")
    service = (ROOT / "deploy" / "systemd" / "tessera-wake.service").read_text()
    assert re.search(r"^ExecStart=\S+/tessera wake serve$", service, re.MULTILINE)
    assert "Restart=on-failure" in service
    plist = plistlib.loads((ROOT / "deploy" / "launchd" / "dev.tessera.wake.plist").read_bytes())
    assert re.search(r'exec \S+/tessera" wake serve\b', plist["ProgramArguments"][-1])
    assert plist["Umask"] == 0o077


def test_directories_follow_the_environment() -> None:
    """Environment variables select the directories in the documented order."""
    home = {"HOME": "/h"}
    assert str(run_directory(home)) == "/h/.local/state/tessera/wake-run"
    assert str(run_directory(home | {"XDG_RUNTIME_DIR": "/r"})) == "/r/tessera-wake"
    assert str(run_directory({"XDG_RUNTIME_DIR": "/r", "TESSERA_WAKE_HOME": "/w"})) == "/w"
    assert str(state_directory(home)) == "/h/.local/state/tessera/wake"
    assert str(state_directory({"XDG_STATE_HOME": "/s"})) == "/s/tessera/wake"
    assert str(state_directory({"XDG_STATE_HOME": "/s", "TESSERA_WAKE_STATE": "/t"})) == "/t"
