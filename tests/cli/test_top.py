"""`tessera top`: a snapshot in a pipe, the live view in a terminal, and its keys."""

from __future__ import annotations

import fcntl
import json
import os
import pty
import re
import select
import struct
import subprocess
import sys
import termios
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tessera.changes.problems import Kind
from tessera.cli.monitoring.rows import ROWS_MAX
from tessera.library import Tessera
from tessera.queue.models import Lease
from tessera.repository import blockers
from tessera.wake.terminals.keyboard import Display
from tessera.worker import Context, Release, Worker
from tests.cli.conftest import TIMEOUT_SECONDS
from tests.server.running import serving
from tests.support.reviews import COMMIT, SECOND_ROUND, park_for_review

IN_TERMINAL = """
import os
from tessera.cli.main import main

os.login_tty(0)
main(prog_name="tessera")
"""


class Terminal:
    """A pseudo-terminal that runs `tessera top`."""

    def __init__(self, url: str, **env: str) -> None:
        self._display = Display(100, 30)
        self.written = b""
        self._master, self._slave = pty.openpty()
        self.resize(100, 30)
        self.settings = termios.tcgetattr(self._slave)
        self.process = subprocess.Popen(
            [sys.executable, "-c", IN_TERMINAL, "top", "--store", url],
            env={**os.environ, "TERM": "xterm-256color", "COLUMNS": "100", "LINES": "30", **env},
            stdin=self._slave,
            stdout=self._slave,
            stderr=self._slave,
        )

    def resize(self, columns: int, rows: int) -> None:
        fcntl.ioctl(self._slave, termios.TIOCSWINSZ, struct.pack("HHHH", rows, columns, 0, 0))
        self._display.resize(columns, rows)

    def press(self, keys: str) -> None:
        os.write(self._master, keys.encode())

    def until(self, *shown: str, without: str = "\0") -> list[str]:
        """Wait until the screen shows all of `shown` and not `without`, and return its lines."""
        end = time.monotonic() + TIMEOUT_SECONDS
        while time.monotonic() < end:
            if select.select([self._master], [], [], 0.1)[0]:
                data = os.read(self._master, 65_536)
                self.written += data
                self._display.feed(data)
            lines = ["".join(cell.char for cell in row).rstrip() for row in self._display.screen().rows]
            text = "\n".join(lines)
            if all(part in text for part in shown) and without not in text:
                return lines
        raise AssertionError(f"not shown: {shown}\n{text}")

    def end(self) -> int:
        """Quit, assert that the terminal is restored, and return the exit code."""
        self.press("q")
        code = self.process.wait(TIMEOUT_SECONDS)
        assert termios.tcgetattr(self._slave) == self.settings
        return code

    def close(self) -> None:
        self.process.kill()
        self.process.wait()
        os.close(self._master)
        os.close(self._slave)


@pytest.fixture
def start_top(default_signals: None) -> Iterator[Callable[..., Terminal]]:
    terminals: list[Terminal] = []

    def start(url: str, **env: str) -> Terminal:
        terminals.append(Terminal(url, **env))
        return terminals[-1]

    yield start
    for terminal in terminals:
        terminal.close()


@pytest.fixture
def workers(store: Tessera) -> Tessera:
    """A store with one running task that has an open question, and one dead task."""
    store.define_queue("code", max_attempts=1)
    store.enqueue(queue="code", kind="k", brief={"do": "Fix the build"}, task_id="bad")
    lease = store.claim("code", "claude-2")
    assert lease is not None
    error = "ImportError: no module named yaml"
    store.submit("bad", lease.fencing_token, None, "1", ok=False, error=error)
    store.enqueue(queue="code", kind="k", brief={"do": "Write the server"}, task_id="good")
    lease = store.claim("code", "claude-1")
    assert lease is not None
    token = lease.fencing_token
    store.heartbeat("good", token, progress="running tests", fraction=0.4)
    store.register_job("good", token, "job", model="m")
    store.update_job("job", status="completed", cost_usd=1.25)
    store.ask("good", token, "Which port?")
    return store


def test_a_pipe_gets_one_snapshot(cli, workers: Tessera) -> None:
    """Without a terminal, problems, running tasks and queues are printed once, with task ids."""
    lines = [re.sub(r"\d+ s\b", "N s", " ".join(line.split())) for line in cli("top").stdout.splitlines()]

    assert "1 running, 0 queued, 1 failed, 1 to answer, 1.25 USD in 24 h" in lines[0]
    assert "asks Which port? N s claude-1 code good" in lines
    assert "failed Fix the build: ImportError: no module named yaml N s claude-2 code bad" in lines
    assert "claude-1 Write the server N s 40% running tests 1.25 code good" in lines
    assert "code 1 0 0 1 0 1.25" in lines


def test_status_suggests_one_command_for_all_questions(cli, workers: Tessera) -> None:
    workers.define_queue("docs")
    workers.enqueue(queue="docs", kind="report", brief={}, task_id="report-1")
    workers.claim("docs", "w")
    workers.park("report-1", 1, reason="Publish?", input_schema={"type": "boolean"})

    shown = " ".join(cli("status").stdout.split())

    assert shown.count("tessera answer q_") == 2
    cli(*re.findall(r"tessera (answer \S+ true) # or false", shown)[0].split())
    assert workers.task("report-1").state == "ready"


def test_the_agents_of_one_worker_have_distinct_names(cli, workers: Tessera) -> None:
    workers.enqueue(queue="code", kind="code", brief={})
    workers.claim("code", "claude-1")

    assert re.findall(r"claude-1 #\d", cli("status").stdout) == ["claude-1 #1", "claude-1 #2"]


@pytest.mark.costly
def test_blocked_tasks_share_a_row_and_hide_no_question(cli, workers: Tessera) -> None:
    """Tasks that one problem blocks are counted separately, and their question's schema is not shown."""
    workers.define_queue("landing")
    for number in range(ROWS_MAX + 1):
        workers.enqueue(queue="landing", kind="k", brief={}, task_id=f"t{number:02}")

    def block(lease: Lease, context: Context) -> Release:
        kind = Kind.CHECKOUT if lease.task_id != "t00" else Kind.REMOTE
        return blockers.report(context, blockers.Blocked(kind, f"fix the {kind}", 600), "cannot land", str)

    worker = Worker("landing", workers, name="lander")
    worker.handles()(block)
    for _ in range(ROWS_MAX + 1):
        worker.run(once=True)
    workers.ask("good", workers.task("good").fencing_token, "Which host?")

    assert f"1 failed, {ROWS_MAX + 1} blocked, 2 to answer" in cli("top").stdout
    problems = json.loads(cli("status", "--json").stdout)["attention"]
    assert [(problem["type"], problem["summary"], problem["count"]) for problem in problems[:4]] == [
        ("question", "Which port?", 1),
        ("question", "Which host?", 1),
        ("blocked", "cannot land: fix the remote", 1),
        ("blocked", f"{ROWS_MAX} tasks: fix the checkout", ROWS_MAX),
    ]
    details = cli(*problems[2]["command"].split()[1:]).stdout
    assert "fix the remote" in details
    assert "schema" not in details


@pytest.mark.costly
def test_new_question_is_selected_automatically(store: Tessera, enqueue, url: str, start_top) -> None:
    """A new question is selected, so that `a` answers it immediately."""
    store.define_queue("q", heartbeat_seconds=60)
    enqueue()
    lease = store.claim("q", "claude-1")
    top = start_top(url)
    top.until("> claude-1")
    store.ask(lease.task_id, lease.fencing_token, "Which port?")
    top.until("> asks", "a answer")


@pytest.mark.costly
def test_agent_limits_queue_cannot_be_paused(store: Tessera, url: str, start_top) -> None:
    """The `agent-limits` queue is listed only while it is paused, so that it can be resumed."""
    store.define_queue("agent-limits", paused=True)
    top = start_top(url)
    top.until("> paused", "p resume agent-limits")
    top.press("\x1b[B")
    top.until("> q", "p pause q")
    top.press("\x1b[B")
    top.until("> agent-limits", "p resume agent-limits")
    top.press("p")
    top.until("agent-limits is resumed", "> q", "p pause q")
    assert top.end() == 0
    assert not any(queue.paused for queue in store.queues())


@pytest.mark.costly
def test_keys_answer_requeue_and_pause(workers: Tessera, tmp_path: Path, start_top) -> None:
    """Keys answer, requeue, pause and open a task, on a service that restarts."""
    with serving(tmp_path) as service:
        top = start_top(f"http://127.0.0.1:{service.port}", TESSERA_KEY=service.admin, NO_COLOR="1")
        top.until("> asks", "40% running tests", "a answer")
        top.press("a")
        top.until("Your answer")
        top.press("8080\r")
        top.until("Answered: 8080", "> failed", "r retry")
        top.press("\r")
        top.until("bad: failed", "ImportError", "r retry")
        top.press("r")
        top.until("Retried bad. Undo: tessera tasks undo c_", "bad: failed", without="r retry")
        top.press("\r")
        top.until("> claude-1", "p pause code")
        top.press("p")
        top.until("code is paused", "p resume code")
        top.press("\r")
        top.until("good: running", "Which port? -> 8080", "Enter back")
        top.press("\x1b")
        top.resize(40, 12)
        lines = top.until("> claude-1", "q quit", without="Enter back")
        assert max(map(len, lines)) <= 40
    top.until("No response since")
    with serving(tmp_path, port=service.port):
        top.until("> claude-1", without="No response")
        assert top.end() == 0

    assert b"\x1b[33m" not in top.written
    assert workers.questions().questions[0].answer == 8080
    assert [queue.paused for queue in workers.queues()] == [True, False]
    assert workers.counts().queues["code"].ready == 1


@pytest.mark.costly
@pytest.mark.parametrize("end", [lambda top: top.press("\x03"), lambda top: top.process.terminate()])
def test_signal_exits_and_restores_the_terminal(
    workers: Tessera, url: str, start_top, end: Callable[[Terminal], None]
) -> None:
    """Ctrl-C and SIGTERM exit 0 and restore the terminal, also with a file store."""
    top = start_top(url)
    top.until("> asks")
    end(top)
    assert top.process.wait(TIMEOUT_SECONDS) == 0
    assert termios.tcgetattr(top._slave) == top.settings
    top.until(without="Needs attention")


@pytest.mark.external
def test_tasks_with_the_same_cause_share_a_row(store: Tessera, enqueue, url: str, start_top) -> None:
    """Tasks with the same error share a row, `r` requeues them all, and the queue stops counting them."""
    store.define_queue("q", max_attempts=1)
    for number in range(9):
        task_id = enqueue()
        store.submit(
            task_id, store.claim("q", "ann").fencing_token, None, task_id, ok=False, error=f"E {number}"
        )
    top = start_top(url)
    top.until("> failed", "9 tasks: E 8", "r retry all")
    top.press("r")
    lines = top.until("Retried 9 tasks", "9 queued, 0 failed")
    assert ["q", "0", "9", "0", "0", "0"] in [line.removeprefix(">").split() for line in lines]


@pytest.mark.costly
@pytest.mark.parametrize(
    ("schema", "hint", "typed", "answer"),
    [
        ({"type": "boolean"}, "yes or no", "Yes", True),
        ({"type": "boolean"}, "yes or no", "n", False),
        ({"enum": ["always", "no"]}, "always, no", "no", "no"),
    ],
)
def test_yes_and_no_follow_the_answer_schema(
    store: Tessera, enqueue, url: str, start_top, schema: object, hint: str, typed: str, answer: object
) -> None:
    """Yes and no are booleans only if the question asks for one."""
    store.define_queue("q", heartbeat_seconds=60)
    store.ask(enqueue(), store.claim("q", "ann").fencing_token, "Publish?", answer_schema=schema)
    top = start_top(url)
    top.until("> asks")
    top.press("a")
    top.until(f"Your answer ({hint};")
    top.press(f"{typed}\r")
    top.until("Answered")
    assert store.questions().questions[0].answer == answer


@pytest.mark.costly
def test_a_review_is_read_commented_on_and_decided(store: Tessera, url: str, start_top) -> None:
    """The diff scrolls in a small terminal, and a line comment is sent with the verdict."""
    question_id = park_for_review(store, "code", "fix", **SECOND_ROUND)
    terminal = start_top(url)
    terminal.until("Needs review: Fix the parser", "Enter review")
    terminal.resize(60, 12)

    terminal.press("\r")
    terminal.until("The task:", "whole diff")
    terminal.press("w")
    terminal.until("Review of 5d1c0e7b9a3f", "changes  q back", without="lines[0]")
    terminal.press("njjj")
    terminal.until(">    11       -    header = lines[0]", "\\u202e\\x1b[2K", "c comment")
    terminal.press("c")
    terminal.until("src/parser.py:11 (removed line)")
    terminal.press("Keep it.\r")
    terminal.until("you: Keep it.")
    terminal.press("nnn")
    terminal.until("Press Enter here to show this file", "Enter show")
    terminal.press("\r")
    terminal.until("+pinned = 1")
    terminal.press("a")
    terminal.until("Approve?")
    terminal.press("\r")
    terminal.until("r request changes", without="Approve?")
    terminal.press("r")
    terminal.until("Comment on the whole change")
    terminal.press("Almost.\r")
    terminal.until("Requested changes: Fix the parser")

    assert store.question(question_id).answer == {
        "commit": COMMIT,
        "decision": "request-changes",
        "comment": "Almost.",
        "comments": [{"file": "src/parser.py", "line": -11, "text": "Keep it."}],
    }
    assert terminal.end() == 0


@pytest.mark.external
def test_a_message_is_sent_to_the_selected_agent(workers: Tessera, url: str, start_top) -> None:
    workers.define_queue("code", coding_agents=True)
    terminal = start_top(url)
    terminal.until("m message")
    terminal.press("m")
    terminal.until("Your message")
    terminal.press("Use tabs.\n")
    terminal.until("Sent.")
    (note,) = workers.notes("good").notes
    assert (note.text, str(note.worker).endswith("(person)")) == ("Use tabs.", True)
