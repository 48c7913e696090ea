"""Concurrent senders and readers: each message has exactly one row and one delivered copy."""

from __future__ import annotations

import os
import subprocess
import sys
import threading
import time
from collections.abc import Sequence
from pathlib import Path

import pytest

from tessera import messages
from tessera.messages import Mail
from tessera.messages.json_rows import Partial, Since, Unavailable
from tests.messages.catalog_helpers import ALICE, BOB, AgentFiles
from tests.messages.senders import (
    PROCESSES,
    SENDER,
    SENDS,
    collect_output,
    release_together,
    start,
    start_senders,
)


def start_many(command: Sequence[str], times: int) -> list[subprocess.Popen[str]]:
    """Start `times` processes of one command and release them together."""
    return release_together([start(command) for _ in range(times)])


def test_many_senders_to_one_recipient(mail: Mail, catalog: Path) -> None:
    """Each ledger holds its sender's messages, and the inbox holds all of them."""
    senders = [f"h.sender-{number}" for number in range(PROCESSES)]
    for sender in senders:
        mail.add_agent(sender)
    processes = start_senders(catalog, senders)
    seen = 0
    while any(process.poll() is None for process in processes):
        rows = mail.ls(BOB)
        assert len(rows) >= seen
        seen = len(rows)
        time.sleep(0.01)
    printed = collect_output(processes)

    assert sorted(printed) == AgentFiles(catalog, BOB).inbox()
    assert len({*printed}) == PROCESSES * SENDS
    for sender in senders:
        result = mail.sent(sender)
        assert isinstance(result.coverage, Since)
        assert len(result.messages) == SENDS
    assert all(report.ok for report in mail.verify())


@pytest.mark.costly
def test_many_processes_as_one_sender(mail: Mail, catalog: Path) -> None:
    """A concurrent reader sees a history that only grows."""
    processes = start_senders(catalog, [ALICE] * PROCESSES)
    seen: set[str] = set()
    with messages.open(catalog) as reader:
        while any(process.poll() is None for process in processes):
            result = reader.sent(ALICE)
            now = {row.filename for row in result.messages}
            assert seen <= now
            assert isinstance(result.coverage, Since | Partial) or not now
            seen = now
            time.sleep(0.01)
    printed = collect_output(processes)
    result = mail.sent(ALICE)

    assert isinstance(result.coverage, Since)
    assert not isinstance(result.coverage, Unavailable)
    assert (
        sorted(printed) == sorted(row.filename for row in result.messages) == AgentFiles(catalog, BOB).inbox()
    )
    assert AgentFiles(catalog, ALICE).head()["count"] == PROCESSES * SENDS
    assert all(report.ok for report in mail.verify(ALICE))


def test_threads_of_one_process(mail: Mail, catalog: Path) -> None:
    """Threads can share an open catalog, and leak no file descriptors."""
    printed: list[str] = []
    with messages.open(catalog) as shared:
        before = len(os.listdir("/dev/fd"))

        def work() -> None:
            printed.extend(shared.send(ALICE, BOB, "x") for _ in range(SENDS))

        threads = [threading.Thread(target=work) for _ in range(PROCESSES)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        assert len(os.listdir("/dev/fd")) == before

    assert sorted(printed) == AgentFiles(catalog, BOB).inbox()
    assert len(mail.sent(ALICE).messages) == PROCESSES * SENDS


ADDER = """
import sys
from tessera import messages
from tessera.errors import InvalidState
sys.stdin.read()
with messages.open(sys.argv[1]) as mail:
    for number in range(5):
        try:
            sys.stdout.write(mail.add_agent(f"h.new-{number}").agent.id + "\\n")
        except InvalidState:
            pass
"""


def test_concurrent_adds_create_one_agent(mail: Mail, catalog: Path) -> None:
    """Exactly one of the processes that add the same address succeeds."""
    command = [sys.executable, "-c", ADDER, str(catalog)]
    printed = collect_output(start_many(command, PROCESSES))

    assert len(printed) == len({*printed}) == 5
    assert sorted(subject.agent.known_id for subject in mail.agents().subjects[3:]) == sorted(printed)
    assert mail.agents().faults == []


KEYED = SENDER.replace('f"{sender} {number}")', '"the same", idempotency_key=f"k{number}")')


def test_the_same_key_from_many_processes(mail: Mail, catalog: Path) -> None:
    """All processes get the same filename for a key, and the recipient gets one copy."""
    command = [sys.executable, "-c", KEYED, str(catalog), ALICE, str(SENDS)]
    printed = collect_output(start_many(command, 4))

    assert len(printed) == 4 * SENDS
    assert sorted({*printed}) == AgentFiles(catalog, BOB).inbox()
    assert len({*printed}) == SENDS
