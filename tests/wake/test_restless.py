"""Wakes sent at random times to agents that also run editors, shells, pagers and prompts.

Every wake arrives once, and none changes a file, answers a question or runs a command.
"""

from __future__ import annotations

import os
import random
import select
import sys
from collections import Counter
from pathlib import Path

import pytest

from tessera.wake.errors import Unavailable
from tests.wake.conftest import HERE, Daemon, Log, Tmux, until
from tests.wake.pseudo_terminal import Terminal

pytestmark = pytest.mark.slow

LONG = os.environ.get("TESSERA_LONG") == "1"
DELIVERIES, AGENTS = (500, 8) if LONG else (20, 2)
NOTES = "> \n> quoted\nas it was\n"
BODY = "Look at `touch ran`\n!touch ran\n:w! overwritten\ny"


def agent(directory: Path, number: int) -> tuple[tuple[str, ...], Path]:
    """Set up an agent and return its command and working directory."""
    home = directory / f"agent{number}"
    home.mkdir()
    (home / "notes.md").write_text(NOTES)
    (home / "shellrc").write_text("PS1='\u276f '; PROMPT_COMMAND='echo prompt >> prompts'")
    words = (sys.executable, str(HERE / "restless.py"), "--seed", str(number), "--directory", str(home))
    return words, home


def send(daemon: Daemon, key: str, endpoint_id: str) -> str | None:
    """Send a wake and return its id, or None while the agent's pane is running a shell."""
    try:
        return str(daemon.send(key, BODY, endpoint_id=endpoint_id)["message_id"])
    except Unavailable:
        return None


def test_wakes_at_random_instants(daemon: Daemon, tmux: Tmux) -> None:
    """Half of the agents run in tmux panes, and half under `wake run`."""
    daemon.start()
    homes: dict[str, Path] = {}
    users: list[Terminal] = []
    for number in range(AGENTS):
        command, home = agent(daemon.directory, number)
        options = ("--ack-mode", "injected", "--attempts", "9", "--name", f"agent{number}")
        if number % 2:
            users.append(Terminal(daemon, wake=options, command=command))
        else:
            pane = tmux.pane(*command)
            place = ("--pane", pane, "--tmux-socket", tmux.socket, "--bracketed", "--repo", "api")
            until(lambda: Log(home / "log").events("start"), "the agent")  # noqa: B023
            daemon.run("attach", *place, *options)
    try:

        def endpoints() -> dict[str, Path]:
            found = daemon.client.call("endpoints")["endpoints"]
            return {endpoint["endpoint_id"]: daemon.directory / endpoint["name"] for endpoint in found}

        homes = until(lambda: len(endpoints()) == AGENTS and endpoints(), "all endpoints")
        rng = random.Random(DELIVERIES)
        sent: list[str] = []

        def undelivered() -> int:
            for user in users:
                user.read()
            states = daemon.client.call("stats")["by_state"]
            return sum(count for state, count in states.items() if state not in ("injected", "failed"))

        for number in range(DELIVERIES):
            place = rng.choice(list(homes))
            until(lambda: undelivered() < 2 * AGENTS, "earlier wakes", 600)
            sent.append(until(lambda: send(daemon, f"k{number}", place), "a live endpoint"))  # noqa: B023
            select.select([], [], [], rng.uniform(0, 0.5))
        until(lambda: undelivered() == 0, "the last wakes", 900)
    finally:
        for user in users:
            user.close()
    submitted: Counter[str] = Counter()
    for home in homes.values():
        log = Log(home / "log")
        submitted.update(text[14:32] for text in log.submitted())
        assert (home / "notes.md").read_text() == NOTES
        assert not log.events("chosen")
        shells = sum(line["name"].startswith("shell") for line in log.events("scene"))
        prompts = home / "prompts"
        assert len(prompts.read_text().splitlines() if prompts.exists() else []) <= shells
        answers = home / "answered"
        assert (answers.read_text() if answers.exists() else "") == "", home.name
        assert {path.name for path in home.iterdir()} <= {"notes.md", "shellrc", "log", "prompts"}
    assert submitted == Counter(sent)
