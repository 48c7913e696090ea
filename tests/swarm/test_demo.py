"""`tessera demo`, run as a user runs it."""

from __future__ import annotations

import io
import os
import pty
import re
import select
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from threading import Event
from unittest.mock import Mock, patch

import click
import pytest
from click.testing import CliRunner

import tessera
from tessera.cli.main import main
from tessera.cli.review import lookup
from tessera.cli.workers.demo_console import Console
from tessera.core.runtime import real_runtime
from tessera.features.user_tasks.reviews.verdicts import REQUEST_CHANGES, Verdict
from tessera.swarm import config
from tessera.swarm.demo import scratch
from tessera.swarm.demo.team_scene import TeamScene
from tessera.swarm.supervisor.processes import Signals
from tests.support.platforms import simulating
from tests.support.waiting import until
from tests.system.pages.comparison import matches
from tests.system.pages.examples import transcripts_in
from tests.system.pages.terminal import ROOT

DEMO = (sys.executable, "-m", "tessera", "demo", "--fast")
TIMEOUT_SECONDS = 300  # generous, for busy machines
LINES_MAX = 68
COLUMNS_MAX = 100
TEAM_STORY = """\
you       "Have the others check cart.py, login.py and tax.py for bugs, then report to me."
lead      delegates 3 tasks, and goes idle
worker-1  is woken, and takes "Check cart.py for bugs"
worker-2  is woken, and takes "Check login.py for bugs"
worker-3  is woken, and takes "Check tax.py for bugs"
worker-1  submits its result, and gets the receipt HASH

worker-3  leaves a note on its task
worker-3  is killed with kill -9, so its lease (its hold on the task) runs out
worker-1  is woken, and takes over "Check tax.py for bugs"
worker-1  is warned: "The lease expired: its worker stopped or ran out of time, and may have left
          partial work."
worker-1  gets the note: "Do not trust the tests of tax.py: they skip rounding."
worker-3  is restarted and submits late, but is refused: it has lost the task
worker-2  submits its result, and gets the receipt HASH
worker-1  submits its result, and gets the receipt HASH

lead      is woken with 3 results, and reports to you:
          - cart.py accepts a negative quantity.
          - login.py has no bugs.
          - tax.py rounds twice, so a total can be a cent off.

Verified: each task has one result, and all 3 match their receipts (SHA-256 hashes).
"""


@pytest.fixture
def home(tmp_path: Path) -> Path:
    """A home directory whose git settings have no identity, and would break every commit."""
    home = tmp_path / "home"
    (home / ".config/git").mkdir(parents=True)
    (home / ".config/git/ignore").write_text("*.py\n")
    (home / "pre-commit").write_text("#!/bin/sh\nexit 1\n")
    (home / "pre-commit").chmod(0o755)
    settings = f"[commit]\ngpgsign = true\n[gpg]\nprogram = false\n[core]\nhooksPath = {home}\n"
    (home / ".gitconfig").write_text(f"{settings}[user]\nuseConfigOnly = true\n")
    return home


def environment(home: Path) -> dict[str, str]:
    """Return an environment that names another store, key and repository."""
    others = {"TESSERA_STORE": f"{home}/own.db", "TESSERA_KEY": "not-a-key", "GIT_DIR": f"{home}/own.git"}
    return {"PATH": os.environ["PATH"], "HOME": str(home), "TMPDIR": str(home.parent), **others}


def processes_in(directory: Path) -> list[str]:
    """Return the ids of the processes that a demo in `directory` has started."""
    found = []
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if Path(os.readlink(process / "cwd")).is_relative_to(directory):
                found.append(process.name)
    return found


def without_hashes(text: str) -> str:
    return re.sub(r"\b[0-9a-f]{12}\b", "HASH", text)


def assert_is_short(output: str, directory: Path) -> None:
    """Check the size of the output, apart from colors, the sign-in token and this machine's paths."""
    output = re.sub(r"(?<=/admin/swarm#)\S+", "", click.unstyle(output))
    lines = output.replace(str(directory), "").replace(str(Path(sys.executable).parent), "").splitlines()
    assert len(lines) <= LINES_MAX, output
    assert [line for line in lines if len(line) > COLUMNS_MAX] == []


@pytest.mark.costly
def test_the_team_scene_can_be_interrupted(tmp_path: Path) -> None:
    """It stops after its current line, and leaves no processes."""
    stop = Event()
    with (
        patch.dict(os.environ),
        scratch.created(tmp_path, 0) as place,
        TeamScene(place, stop, lambda _: stop.set(), 0) as scene,
        pytest.raises(KeyboardInterrupt),
    ):
        scene.play()
    until(lambda: not processes_in(tmp_path))


# One run takes a minute, and the other swarm tests cover the Linux code paths.
@pytest.mark.costly
@pytest.mark.parametrize(
    "platform", [pytest.param({}, marks=pytest.mark.slow), simulating("darwin")], ids=["linux", "macos"]
)
def test_the_demo_lands_everything_in_hostile_surroundings(
    tmp_path: Path, home: Path, platform: dict[str, str]
) -> None:
    """Without a terminal, the question, the conflict and the review happen, and nothing else is touched."""
    subprocess.run(["git", "init", "--quiet", tmp_path], check=True)
    before = sorted(home.rglob("*"))
    env = environment(home) | platform
    with ExitStack() as stack:
        with suppress(OSError):  # it is taken already
            stack.enter_context(socket.create_server(("127.0.0.1", 8787)))
        result = subprocess.run(
            DEMO, cwd=tmp_path, env=env, capture_output=True, text=True, timeout=TIMEOUT_SECONDS
        )

    assert (result.returncode, result.stderr) == (0, ""), result.stdout
    (directory,) = tmp_path.glob("tessera-demo-*")
    assert TEAM_STORY in without_hashes(result.stdout)
    (excerpt,) = transcripts_in((ROOT / "README.md").read_text(encoding="utf-8"))
    assert matches(excerpt.output, result.stdout)
    assert_is_short(result.stdout, directory)
    assert result.stdout.count("\nmerged ") == 6
    for expected in (
        "count as the same word? [yes/no] yes (scripted answer)",
        "conflict  in README.md",
        "- def wc(text):",
        "Every task has landed in main, and the tests pass.",
        "tessera mcp install claude --queue jobs",
        f"rm -rf {directory}\n",
    ):
        assert expected in result.stdout
    assert "http://" not in result.stdout  # a log gets no sign-in link
    full_log = (directory / "up.log").read_text()
    assert "approved by the scripted user: Remove the deprecated wc function" in full_log
    assert "tasks: 6 landed; $0.00, 0 tokens" in full_log
    repository = directory / "wordstats"
    assert "Ran 5 tests" in subprocess.check_output(
        ["scripts/check"], cwd=repository, stderr=subprocess.STDOUT, text=True
    )
    log = subprocess.check_output(["git", "log", "-z", "--format=%B"], cwd=repository, text=True)
    assert ["[scripted, no model]" in message for message in log.split("\0")[:-2]] == [True] * 6
    readme = (repository / "README.md").read_text()
    assert (readme.count("- Counts sentences."), readme.count("- Estimates"), readme.count("<<<")) == (
        1,
        1,
        0,
    )
    report = subprocess.check_output(
        [sys.executable, "-m", "wordstats", "PLAN.md"], cwd=repository, text=True
    )
    assert "reading time: 1 min" in report
    assert sorted(home.rglob("*")) == before
    assert {path.name for path in tmp_path.iterdir()} == {".git", "home", directory.name}
    assert processes_in(directory) == []


def test_the_demo_needs_no_web_ui(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """It asks for no particular port, and puts its question in the terminal even if nothing is served."""
    monkeypatch.setattr(scratch.sandbox, "plan", lambda *_: Mock(backend=None))
    with (
        patch.dict(os.environ),
        scratch.created(tmp_path, 0) as place,
        tessera.open(place.store) as store,
    ):
        assert config.read(place.repository / config.FILE).port == 0
        store.define_queue("tasks")
        store.define_queue("tasks.landing")
        store.enqueue(queue="tasks", kind="code", brief={}, task_id="a")
        store.park("a", store.claim("tasks", "agent").fencing_token, "Which?", input_schema={"enum": ["b"]})
        up = Mock(has_exited=Mock(side_effect=[False, False, True]))
        log = io.StringIO()
        Console(place, up, log, Signals(), is_interactive=False, is_paced=False).follow(real_runtime())
        assert store.task("a").state == "ready"
    assert "Which? [b] b (scripted answer)" in capsys.readouterr().out


def test_a_directory_with_other_content_is_refused(tmp_path: Path) -> None:
    """The directory is left as it was."""
    (tmp_path / "wordstats").write_text("mine")

    result = CliRunner().invoke(main, ["demo", str(tmp_path)])

    assert result.exit_code == 1
    assert "is not empty and is not an earlier demo" in result.stderr
    assert [path.read_text() for path in tmp_path.iterdir()] == ["mine"]


class Terminal:
    """A demo that runs in a pseudo-terminal."""

    def __init__(self, process: subprocess.Popen[bytes], fd: int) -> None:
        self.process = process
        self._fd = fd
        self._unread = b""
        self.output = b""

    def expect(self, text: str) -> None:
        """Read the output up to the next occurrence of `text`."""
        while text.encode() not in self._unread:
            assert select.select([self._fd], [], [], TIMEOUT_SECONDS)[0], self._unread.decode()
            chunk = os.read(self._fd, 65_536)
            self._unread += chunk
            self.output += chunk
        self._unread = self._unread.partition(text.encode())[2]

    def answer(self, prompt: str, line: str) -> None:
        """Wait for a prompt, and type a line."""
        self.expect(prompt)
        os.write(self._fd, f"{line}\n".encode())


@contextmanager
def in_terminal(directory: Path, home: Path) -> Iterator[Terminal]:
    ours, theirs = pty.openpty()
    command = [*DEMO, directory]
    with subprocess.Popen(
        command, env=environment(home), stdin=theirs, stdout=theirs, stderr=theirs
    ) as process:
        os.close(theirs)
        try:
            yield Terminal(process, ours)
        finally:
            process.kill()
            os.close(ours)


@pytest.mark.slow
def test_a_user_answers_in_the_terminal_and_elsewhere(tmp_path: Path, home: Path) -> None:
    """The answer decides the code, and a verdict from another interface ends the prompt."""
    repository = tmp_path / "with space" / "wordstats"
    with in_terminal(repository.parent, home) as terminal:
        terminal.expect("/sign-in?next=/admin/swarm#")
        terminal.expect(f"top --store '{repository}/tessera.db'")
        terminal.answer("same word? [yes/no]", "perhaps")
        terminal.answer("same word? [yes/no]", "n")
        terminal.expect("Merge this change?")
        with tessera.open(str(repository / "tessera.db")) as store:
            (entry,) = lookup.waiting(store).reviews
            lookup.of_task(store, entry.task_id).decide(store, Verdict(REQUEST_CHANGES, "Keep it.", ()))
        terminal.expect("(answered elsewhere)")
        terminal.expect("A script cannot act on your comments")
        terminal.answer("Merge this change?", "Y")
        terminal.answer("Press Enter", "")
        terminal.expect("Every task has landed")
        assert terminal.process.wait(TIMEOUT_SECONDS) == 0
    assert "lower()" not in (repository / "wordstats/common.py").read_text()


@pytest.mark.slow
def test_the_demo_is_short_in_a_terminal_too(tmp_path: Path, home: Path) -> None:
    with in_terminal(tmp_path / "demo", home) as terminal:
        terminal.answer("same word? [yes/no]", "yes")
        terminal.answer("Merge this change?", "yes")
        terminal.answer("Press Enter", "")
        terminal.expect("ask one to delegate")
        assert terminal.process.wait(TIMEOUT_SECONDS) == 0
    output = terminal.output.decode().replace("\r\n", "\n")
    assert TEAM_STORY in without_hashes(output)
    assert_is_short(output, tmp_path / "demo")


@pytest.mark.slow
def test_a_rejected_change_does_not_land(tmp_path: Path, home: Path) -> None:
    """The other tasks land, and the exit code is 1."""
    with in_terminal(tmp_path / "demo", home) as terminal:
        terminal.answer("same word? [yes/no]", "yes")
        terminal.answer("Merge this change?", "no")
        terminal.answer("Press Enter", "")
        terminal.expect("5 landed")
        terminal.expect("Not every task has landed")
        assert terminal.process.wait(TIMEOUT_SECONDS) == 1
    assert "def wc(" in (tmp_path / "demo/wordstats/wordstats/text.py").read_text()


@pytest.mark.slow
def test_an_interrupted_demo_leaves_no_processes_and_runs_again(tmp_path: Path, home: Path) -> None:
    """A running demo is not replaced. The last run has no sandbox, because none works there."""
    directory = tmp_path / "demo"
    for number in (signal.SIGINT, signal.SIGKILL):
        with in_terminal(directory, home) as terminal:
            terminal.expect("same word?")
            assert processes_in(directory)
            assert "a demo is running" in CliRunner().invoke(main, ["demo", str(directory)]).stderr
            terminal.process.send_signal(number)
            assert terminal.process.wait(TIMEOUT_SECONDS) != 0
        until(lambda: not processes_in(directory))

    code = "import tessera.swarm.sandbox.sandbox as s, tessera.cli.main as m\n"
    code += "s._candidates = lambda _: (); m.main()"
    command = [sys.executable, "-c", code, "demo", directory]
    output = subprocess.check_output(command, env=environment(home), text=True, timeout=TIMEOUT_SECONDS)
    assert "no sandbox is enforced" in output
