"""Delay reasons: every reason code has an explanation, and the commands display it."""

from __future__ import annotations

import ast
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tessera.wake import delay_reasons, states
from tests.wake.conftest import Daemon, until
from tests.wake.tmux_panes import until_deferred

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[2]
WAKE = ROOT / "src" / "tessera" / "wake"
# function name -> index of its reason argument
REASON_ARGUMENTS = {"Result": 1, "Liveness": 1, "refused": 0, "_fail": 3}
RETURNS_REASON = {"ready", "why_not", "_why_not", "_closed", "_run"}  # functions that return a reason
LINES = "import sys\nwhile True: print('got:', input('> '))"


def _texts(node: ast.AST | None) -> Iterator[str]:
    """Yield the strings that an expression can produce, using the constant prefix of f-strings."""
    match node:
        case ast.Constant(value=str(text)):
            yield text
        case ast.JoinedStr(values=[ast.Constant(value=str(text)), *_]):
            yield text.rstrip("_: ")
        case ast.Attribute(value=ast.Name(id="states"), attr=name):
            yield getattr(states, name)
        case ast.IfExp():
            yield from _texts(node.body)
            yield from _texts(node.orelse)


def _reasons_in_source() -> set[str]:
    found: set[str] = set()
    for path in WAKE.rglob("*.py"):
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.Call):
                place = REASON_ARGUMENTS.get(getattr(node.func, "id", getattr(node.func, "attr", "")))
                found.update(_texts(node.args[place]) if place and len(node.args) > place else ())
            if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) and node.name in RETURNS_REASON:
                for part in ast.walk(node):
                    found.update(_texts(part.value) if isinstance(part, ast.Return) else ())
    return found


def test_every_reason_has_a_sentence() -> None:
    """Every reason found in the source, including f-string prefixes, is in `SENTENCES`."""
    given = _reasons_in_source()

    assert {"line_mode", "draft", "pane_in_mode", "command_exit", "cannot append", "lease_lost"} <= given
    ended = {f"endpoint_{state}" for state in states.ENDED}
    assert (given - {"endpoint"} | ended) <= set(delay_reasons.SENTENCES)


def test_guide_lists_only_real_reasons() -> None:
    """Every reason in the guide's troubleshooting table is in `SENTENCES`."""
    guide = (ROOT / "docs" / "reference" / "wakes.md").read_text()
    table = guide.split("| Reason | What to do |", 1)[1].split("\n\n", 1)[0]
    named = {word for row in table.splitlines() for word in re.findall(r"`([^`]+)`", row.split(" | ")[0])}

    assert {"draft", "shell_in_front"} <= named <= set(delay_reasons.SENTENCES)


@pytest.mark.parametrize(
    ("reason", "sentence"),
    [
        ("draft", "draft. The input box contains an unsent draft"),
        ("command_exit_-9: out of memory", "command_exit_-9: out of memory. The endpoint's command failed"),
        ("no server running on /t", "no server running on /t"),
    ],
)
def test_explanation_follows_the_reason(reason: str, sentence: str) -> None:
    """A known reason is followed by its explanation, and unknown text is returned as is."""
    assert delay_reasons.explained(reason).startswith(sentence)


@pytest.fixture
def line_reader(daemon: Daemon) -> Iterator[Any]:
    """Provide a function that runs a line-reading program under `tessera wake run` with given options."""
    made: list[subprocess.Popen[bytes]] = []

    def end() -> None:
        while made:
            with made.pop() as process:
                process.terminate()

    def make(*options: str) -> None:
        end()
        until(
            lambda: not daemon.client.call("endpoints", live=True)["endpoints"],
            "the previous endpoint to detach",
        )
        options = ("run", "--repo", "api", "--ack-mode", "injected", *options)
        made.append(
            subprocess.Popen(
                daemon.command(*options, "--", sys.executable, "-c", LINES),
                env=daemon.env,
                stdin=subprocess.PIPE,
                stdout=subprocess.DEVNULL,
            )
        )
        until(lambda: daemon.client.call("endpoints", live=True)["endpoints"], "the endpoint")

    yield make
    end()


def test_plain_lines_are_explained_and_then_typed(daemon: Daemon, line_reader: Any) -> None:
    """`send --wait`, `show` and `history` explain `line_mode` and suggest `--plain`, which works."""
    daemon.start()
    line_reader()
    words = ("--wait", "written", "--within")
    first = ("send", "api", "-m", "x", "--key", "first")
    until_deferred(daemon, daemon.run(*first).stdout.split()[0], "line_mode")
    stdout = daemon.run(*first, *words, "0", code=1).stdout
    assert (match := re.match(r"(m_\w+) pending: line_mode\. .*`wake run --plain`", stdout))
    stdout = daemon.run("send", "api", "-m", "y", *words, "0", code=1).stdout
    assert re.match(rf"m_\w+ pending: behind {match[1]}: line_mode\. .*`wake run --plain`", stdout)
    assert "`wake run --plain`" in daemon.run("show", match[1]).stdout
    listed = daemon.run("history").stdout
    assert listed.count("line_mode: The program reads plain lines") == 1
    line_reader("--plain")
    daemon.until_state(daemon.send("k2")["message_id"], "injected")


def test_failed_wake_shows_its_reason(daemon: Daemon) -> None:
    """`send --wait` prints the failure reason and its explanation."""
    daemon.start()
    daemon.run("attach", "--repo", "api", "--attempts", "1", "--command", "false")
    stdout = daemon.run("send", "api", "-m", "x", "--wait", "acked", code=1).stdout
    assert re.match(r"m_\w+ failed: command_exit_1\. The endpoint's command failed", stdout)


def test_delivered_wake_hides_earlier_failures(daemon: Daemon) -> None:
    """`history` stops showing a failure reason once the wake has been written."""
    daemon.start()
    old = daemon.run("attach", "--repo", "api", "--attempts", "1", "--command", "false").stdout.strip()
    failed = daemon.run("send", "api", "-m", "x", "--wait", "written", code=1).stdout.split()[0]
    assert "command_exit: The endpoint's command failed" in daemon.run("history").stdout
    daemon.run("detach", old)
    daemon.run("attach", "--repo", "api", "--file", str(daemon.directory / "new"))
    daemon.run("retry", failed)
    daemon.until_state(failed, "awaiting_ack")
    assert "command" not in daemon.run("history").stdout


def test_unknown_repository_suggests_gita_add(daemon: Daemon) -> None:
    """`run` only warns about an unknown repository, while `send` and `attach` reject it."""
    daemon.start()
    warned = daemon.run("run", "--repo", "nowhere", "--", "true").stderr
    assert warned.startswith("warning: ")
    place = ("--file", str(daemon.directory / "o"))
    for stderr in (
        warned,
        daemon.run("send", "nowhere", "-m", "x", code=1).stderr,
        daemon.run("attach", "--repo", "nowhere", *place, code=1).stderr,
    ):
        assert "no repository 'nowhere': add it with `gita add PATH`" in stderr
    assert daemon.run("run", "--repo", "api", "--", "true").stderr == ""
    assert daemon.run("attach", "--repo", "api", "--file", str(daemon.directory / "p")).stderr == ""


def test_tmux_example_works(directory: Path) -> None:
    """The example, run in an empty directory, types one wake into a tmux pane."""
    block = Path(__file__).with_name("tmux_example.sh").read_text()
    home = directory / "work"
    home.mkdir()
    own = {name: str(directory) for name in ("HOME", "TMUX_TMPDIR", "GITA_PROJECT_HOME")} | {
        "TESSERA_WAKE_HOME": str(directory / "run"),
        "TESSERA_WAKE_STATE": str(directory / "state"),
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
    }
    excluded = ("TMUX", "TMUX_PANE", "TESSERA_WAKE_GITA_DIR", "TESSERA_WAKE_SOCKET")
    env = {name: value for name, value in os.environ.items() if name not in excluded} | own
    ran = subprocess.run(
        ["bash", "-euo", "pipefail", "-c", f"trap 'kill $!; tmux kill-server' EXIT\n{block}"],
        cwd=home,
        env=env,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )

    assert ran.returncode == 0, (ran.stdout, ran.stderr)
    assert ran.stdout.count("got: [Tessera wake m_") == 1
    assert re.search(r"^1 +m_\w+ +api +cli +acknowledged +1/3", ran.stdout, re.MULTILINE)
    assert "LOOK" not in ran.stdout
