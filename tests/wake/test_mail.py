"""`tessera message send --wake`: sending a message and waking its recipient."""

from __future__ import annotations

import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from tests.wake.conftest import Daemon, until


@pytest.fixture
def mail(daemon: Daemon, tmp_path: Path) -> Daemon:
    """Add a catalog with two agents to the daemon's environment."""
    daemon.env = daemon.env | {
        "TESSERA_CATALOG": str(tmp_path / "the catalog"),
        "TESSERA_AGENT": "dev3.builder",
    }
    for agent in ("dev3.builder", "dev4.reviewer"):
        assert message(daemon, "agents", "add", agent).returncode == 0
    return daemon


def message(daemon: Daemon, *words: str) -> subprocess.CompletedProcess[str]:
    """Run a `tessera message` command."""
    return subprocess.run(
        [sys.executable, "-m", "tessera.cli.main", "message", *words],
        env=daemon.env,
        text=True,
        capture_output=True,
        timeout=60,
        check=False,
    )


def test_message_wakes_the_recipient_once(mail: Daemon) -> None:
    """The wake contains the sender, the subject and the command to read the message."""
    mail.start()
    out = mail.directory / "out.txt"
    mail.register("file", {"path": str(out)}, name="dev4.reviewer")
    words = (
        "send",
        "dev4.reviewer",
        "--subject",
        "pull 7",
        "-m",
        "please",
        "--wake",
        "--idempotency-key",
        "k",
    )
    first = message(mail, *words)
    again = message(mail, *words)

    assert (first.returncode, first.stderr) == (0, "")
    assert again.stdout == first.stdout
    filename = first.stdout.strip()
    text = until(lambda: out.exists() and out.read_text(), "the wake")
    read = f"tessera message read dev4.reviewer {filename}"
    assert f"Mail from dev3.builder: pull 7. Read it with: {read}" in text
    assert len(mail.client.call("history")["messages"]) == 1
    assert "please" in message(mail, "read", "dev4.reviewer", filename).stdout


@pytest.mark.costly
def test_message_is_sent_even_if_the_wake_fails(mail: Daemon) -> None:
    """Without a service or a matching endpoint, the message is sent and stderr explains the failure."""
    sent = message(mail, "send", "dev4.reviewer", "-m", "one", "--wake")
    assert sent.returncode == 0
    assert sent.stderr.startswith("message sent, but the wake failed: ")
    assert "tessera wake serve" in sent.stderr
    mail.start()
    mail.register("file", {"path": str(mail.directory / "out.txt")}, name="another")
    sent = message(mail, "send", "dev4.reviewer", "-m", "two", "--wake")
    assert sent.returncode == 0
    assert "run `tessera wake alias dev4.reviewer`" in sent.stderr
    assert message(mail, "ls", "dev4.reviewer", "--count").stdout == "2\n"


@pytest.mark.costly
def test_the_commands_in_a_wake_work_elsewhere_and_the_reply_wakes_the_author(mail: Daemon) -> None:
    """The recipient's environment names no catalog or agent, and the author has moved."""
    mail.start()
    mail.register("file", {"path": str(mail.directory / "reviewer")}, name="dev4.reviewer")
    mail.register("file", {"path": str(mail.directory / "builder")}, name="dev3.moved")
    message(mail, "send", "dev4.reviewer", "-m", "please", "--wake")
    message(mail, "agents", "move", "dev3.builder", "dev3.moved")
    del mail.env["TESSERA_CATALOG"], mail.env["TESSERA_AGENT"]

    def commands() -> list[list[str]]:
        body = mail.client.call("history", include_body=True)["messages"][-1]["body"]
        return [shlex.split(line.partition("tessera message ")[2]) for line in body.splitlines()]

    read, reply = commands()
    assert "please" in message(mail, *read).stdout
    assert message(mail, *reply[:-1], "gladly").stderr == ""
    assert "gladly" in message(mail, *commands()[0]).stdout
    until((mail.directory / "builder").exists, "the author's wake")


def test_archiving_withdraws_an_unacknowledged_wake(mail: Daemon) -> None:
    mail.start()
    mail.register(
        "file", {"path": str(mail.directory / "out.txt")}, name="dev4.reviewer", ack_timeout_s=3_600
    )
    filename = message(mail, "send", "dev4.reviewer", "-m", "please", "--wake").stdout.strip()
    (wake,) = mail.client.call("history")["messages"]
    mail.until_state(wake["message_id"], "awaiting_ack")  # it would be delivered again

    message(mail, "archive", "dev4.reviewer", filename)

    assert mail.message(wake["message_id"])["last_failure_reason"] == "withdrawn"
