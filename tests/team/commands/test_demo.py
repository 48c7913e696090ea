"""`tessera demo`, run as a user runs it."""

from __future__ import annotations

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
from unittest.mock import patch

import click
import httpx
import pytest
from click.testing import CliRunner

import tessera
from tessera.changes.reviews.verdicts import REQUEST_CHANGES, Verdict
from tessera.cli import pending_reviews
from tessera.cli.main import main
from tessera.repository.git.checkout import GIT_VERSION_MIN
from tessera.team.demo.story import Story, scratch_directory
from tests.support.platforms import simulating
from tests.support.waiting import until
from tests.system.pages.comparison import matches
from tests.system.pages.examples import transcripts_in
from tests.system.pages.terminal import ROOT

DEMO = (sys.executable, "-m", "tessera", "demo", "--fast")
OLDEST_GIT = ROOT / ".venv/oldest-git/bin"
TIMEOUT_SECONDS = 300  # generous, for busy machines
LINES_MAX = 55  # with the diff
COLUMNS_MAX = 100
PROMPT = "Land this change? [yes/no]"
STORY = """\
Scripts take the place of the models. Everything else is real. Ctrl-C stops the demo.

set-up    `tessera team` lets a lead start 3 x scripted-coder and 1 x scripted-reviewer
you       "Add a sentence count, reading time and top words in parallel, and have each reviewed."
lead      delegates 3 changes, and goes idle
agents    3 start in parallel, each in its own git worktree
crash     "List top words" loses its agent to kill -9
retry     "List top words" gets a new agent, which takes over 2 unfinished files
review    "Count sentences" goes back to an agent: "3.14 counts as two sentences."
review    "Count sentences" is approved
landed    "Count sentences"
conflict  "Estimate reading time" goes back to an agent, to resolve README.md
review    "Estimate reading time" is approved
landed    "Estimate reading time"
review    "List top words" is approved
landed    "List top words"
lead      is woken with the results, and reports:
          - "Count sentences" passed as commit {2}, and 2 new tests cannot load without it
          - "Estimate reading time" passed as commit {1}, and 1 new test cannot load without it
          - "List top words" passed as commit {0}, and 1 new test cannot load without it

$ git log --oneline
{0} List top words
{1} Estimate reading time
{2} Count sentences
{3} Start the project

The tests pass. The lead was woken once, and the job cost $0.00 and 0 tokens.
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
    """Return the environment of an agent's shell, which names another store, key and repository."""
    others = {"TESSERA_STORE": f"{home}/own.db", "TESSERA_KEY": "not-a-key", "GIT_DIR": f"{home}/own.git"}
    agents = {"CLAUDECODE": "1", "CODEX_THREAD_ID": "1", "CLAUDE_CONFIG_DIR": f"{home}/claude"}
    return {"PATH": os.environ["PATH"], "HOME": str(home), "TMPDIR": str(home.parent), **others, **agents}


def processes_in(directory: Path) -> list[str]:
    """Return the ids of the processes that a demo in `directory` has started."""
    found = []
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if Path(os.readlink(process / "cwd")).is_relative_to(directory):
                found.append(process.name)
    return found


def output_of(repository: Path, *command: str) -> str:
    return subprocess.check_output(command, cwd=repository, stderr=subprocess.STDOUT, text=True)


def assert_is_as_in_the_readme(output: str, directory: Path) -> None:
    """Check the excerpt, and the output's size apart from the sign-in link and this machine's paths."""
    examples = transcripts_in((ROOT / "README.md").read_text(encoding="utf-8"))
    (excerpt,) = (each for each in examples if each.code == "tessera demo")
    assert matches(excerpt.output, output), output
    output = re.sub(r"http://\S+", "", output)
    lines = output.replace(str(directory), "").replace(str(Path(sys.executable).parent), "").splitlines()
    assert len(lines) <= LINES_MAX, output
    assert [line for line in lines if len(line) > COLUMNS_MAX] == []


@pytest.mark.costly
def test_an_interrupted_story_leaves_nothing_outside_its_directory(tmp_path: Path) -> None:
    """The working agents are stopped. Their worktrees stay in the directory, although it is hidden."""
    stop = Event()
    with (
        patch.dict(os.environ),
        scratch_directory(tmp_path / ".hidden") as place,
        Story(place, stop, lambda line: line.startswith("agents") and stop.set(), 0) as story,
    ):
        story.set_up()
        story.delegate(asks_user=False)
        with pytest.raises(KeyboardInterrupt):
            story.crash()
    until(lambda: not processes_in(tmp_path))
    assert [path.name for path in tmp_path.iterdir()] == [".hidden"]


@pytest.mark.external
def test_the_oldest_git_is_the_one_that_the_manual_promises() -> None:
    version = ".".join(map(str, GIT_VERSION_MIN))
    assert output_of(ROOT, str(OLDEST_GIT / "git"), "version") == f"git version {version}.0\n"
    assert f"git {version} or newer" in (ROOT / "docs/tutorials/team.md").read_text(encoding="utf-8")


@pytest.mark.costly
@pytest.mark.parametrize(
    "platform",
    [
        pytest.param({"PATH": f"{OLDEST_GIT}:{os.environ['PATH']}"}, marks=pytest.mark.external),
        simulating("darwin"),
    ],
    ids=["oldest-git", "macos"],
)
def test_the_demo_lands_everything_in_hostile_surroundings(
    tmp_path: Path, home: Path, platform: dict[str, str]
) -> None:
    """Without a terminal, the crash, the finding and the conflict happen, and nothing else is touched."""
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
    repository = directory / "wordstats"
    story, _, next_steps = result.stdout.partition("\nTo see this job")
    assert story == STORY.format(*output_of(repository, "git", "log", "--format=%h").split())
    assert_is_as_in_the_readme(result.stdout, directory)
    assert f"rm -rf {directory}\n" in next_steps
    assert next_steps.endswith("tessera team\n")
    assert "http://" not in next_steps  # a log gets no sign-in link

    assert "killed by SIGKILL" in (repository / ".git/tessera/team.log").read_text()
    assert "Ran 5 tests" in output_of(repository, "scripts/check")  # one is for the reviewer's finding
    messages = output_of(repository, "git", "log", "-z", "--format=%B").split("\0")[:-2]
    assert ["[scripted, no model]" in message for message in messages] == [True] * 3
    readme = (repository / "README.md").read_text()
    assert sorted(readme.splitlines()[-2:]) == ["- Counts sentences.", "- Estimates the reading time."]
    assert "<<<" not in readme
    assert sorted(home.rglob("*")) == before
    assert {path.name for path in tmp_path.iterdir()} == {".git", "home", directory.name}
    until(lambda: not processes_in(directory))  # a process releases its lock just before it exits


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

    @property
    def text(self) -> str:
        """The output so far, without colors."""
        return click.unstyle(self.output.decode().replace("\r\n", "\n"))

    def close(self) -> None:
        """Close the terminal, as its window does."""
        with open(os.devnull) as nothing:
            os.dup2(nothing.fileno(), self._fd)
        self.process.send_signal(signal.SIGHUP)


@contextmanager
def in_terminal(directory: Path, home: Path, *options: str) -> Iterator[Terminal]:
    ours, theirs = pty.openpty()
    command = [*DEMO, *options, directory]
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
def test_a_user_approves_the_diff_in_the_terminal(tmp_path: Path, home: Path) -> None:
    """The README's excerpt holds there too, and the link leads to a running web UI."""
    with in_terminal(tmp_path / "demo", home) as terminal:
        terminal.expect("+ def top_words(")
        terminal.answer(PROMPT, "perhaps")
        terminal.answer(PROMPT, "Y")
        terminal.expect("Press Enter")
        (link,) = re.findall(r"http://127.0.0.1:\d+/sign-in\S+", terminal.text)
        assert httpx.get(link, trust_env=False).status_code == 200
        terminal.answer("to stop it.", "")
        terminal.expect("tessera team\r\n")
        assert terminal.process.wait(TIMEOUT_SECONDS) == 0
    assert "The lead was woken 2 times" in terminal.text
    assert_is_as_in_the_readme(terminal.text, tmp_path / "demo")
    until(lambda: not processes_in(tmp_path), 30)  # the web UI may just have asked for a supervisor


@pytest.mark.slow
def test_a_user_requests_changes_elsewhere_and_then_rejects(tmp_path: Path, home: Path) -> None:
    """A verdict from another interface ends the prompt. The other changes land, and the exit code is 1."""
    repository = tmp_path / "with space" / "wordstats"
    path = repository / ".git/tessera/tessera.db"
    with in_terminal(repository.parent, home) as terminal:
        terminal.expect(PROMPT)
        with tessera.open(path) as store:
            (entry,) = pending_reviews.waiting(store).reviews
            pending_reviews.of_task(store, entry.task_id).decide(
                store, Verdict(REQUEST_CHANGES, "Shorter.", ())
            )
        terminal.expect("(answered elsewhere)")
        terminal.answer(PROMPT, "no")
        terminal.expect('- "Estimate reading time" is commit')
        terminal.expect('- "List top words" has not landed')
        terminal.answer("Press Enter", "")
        terminal.expect(f"--store '{path}'")
        assert terminal.process.wait(TIMEOUT_SECONDS) == 1
    assert not (repository / "wordstats/top.py").exists()


@pytest.mark.slow
def test_an_interrupted_demo_leaves_no_processes_and_runs_again(tmp_path: Path, home: Path) -> None:
    """A running demo is not replaced. With --auto, the last run asks nothing."""
    directory = tmp_path / "demo"
    for number in (signal.SIGINT, signal.SIGHUP, signal.SIGKILL):
        with in_terminal(directory, home) as terminal:
            terminal.expect("gets a new agent")
            assert processes_in(directory)
            assert "a demo is running" in CliRunner().invoke(main, ["demo", str(directory)]).stderr
            terminal.close() if number == signal.SIGHUP else terminal.process.send_signal(number)
            assert terminal.process.wait(TIMEOUT_SECONDS) != 0
        until(lambda: not processes_in(directory))

    with in_terminal(directory, home, "--auto") as terminal:
        terminal.expect("was woken once")
        terminal.expect("tessera team\r\n")
        assert terminal.process.wait(TIMEOUT_SECONDS) == 0
