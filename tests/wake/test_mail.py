"""`tessera message send --wake`: sending a message and waking its recipient."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.preloaded import fork_python  # noqa: F401 - a fixture
from tests.wake.conftest import Daemon, until


@pytest.fixture
def mail(daemon: Daemon, tmp_path: Path) -> Daemon:
    """Add a catalog with two agents to the daemon's environment."""
    daemon.env = daemon.env | {"TESSERA_CATALOG": str(tmp_path / "catalog"), "TESSERA_AGENT": "dev3.builder"}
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
    first, again = message(mail, *words), message(mail, *words)

    assert (first.returncode, first.stderr) == (0, "")
    assert again.stdout == first.stdout
    filename = first.stdout.strip()
    text = until(lambda: out.exists() and out.read_text(), "the wake")
    read = f"tessera message read dev4.reviewer {filename}"
    assert f"Mail from dev3.builder: pull 7. Read it with: {read}" in text
    assert len(mail.client.call("history")["messages"]) == 1
    assert "please" in message(mail, "read", "dev4.reviewer", filename).stdout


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
    assert "one live agent session named dev4.reviewer, but found none" in sent.stderr
    assert message(mail, "ls", "dev4.reviewer", "--count").stdout == "2\n"
