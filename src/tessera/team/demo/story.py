"""The demo's story: three delegated changes are merged despite a crash, a bug and a conflict.

The story takes the place of the model of the *lead*, the agent that the user talks to. It kills one agent,
and lets the agents finish one at a time. Tessera does the rest. Each line shown comes from the supervisor's
log, the store, an agent, or a *wake*: a prompt that Tessera sends to the idle lead. Everything that the demo
writes is in one directory, its `Scratch`.
"""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import textwrap
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from threading import Event
from typing import Any, Final, TextIO

import tessera
from tessera.agent_programs import marker_in
from tessera.changes.reviews.verdicts import review_in
from tessera.changes.usage import Used, used_by
from tessera.core.errors import InvalidRequest, TesseraError
from tessera.core.locations.private_state import state_home
from tessera.core.system.child_process import ChildProcess
from tessera.core.system.disk_writes import atomic_write
from tessera.core.system.file_lock import locked
from tessera.core.system.socket_paths import socket_address
from tessera.queue.models import Question
from tessera.repository import blockers, config
from tessera.repository.git.state_directory import KEEPS_WORKTREES, remove_tree
from tessera.team.agents.launching.programs import TESSERA
from tessera.team.demo import agent
from tessera.team.demo.agent import LABEL, POLL_SECONDS, SCRIPT

WAIT_SECONDS_MAX: Final = 240
LINE_COLUMNS: Final = 100
LABEL_COLUMNS: Final = 10
# The pattern of a line in the supervisor's log, its label, and the text to show.
_EVENTS: Final = (
    (
        r"sent back to an agent: (.*): Conflicts in (.*)\.",
        "conflict",
        '"{0}" goes back to an agent, to resolve {1}',
    ),
    (r"sent back to an agent: (.*): The reviewer .*", "review", '"{0}" goes back to an agent: "{finding}"'),
    (r"approved by .*: (.*)", "review", '"{0}" is approved'),
    (r"landed: (.*) \(\d+ files?.*", "landed", '"{0}"'),
)
# A change in a wake: its title, its commit and its evidence.
_RESULT: Final = re.compile(
    r"\| (.*) \| done by .*\n(?:>.*\n)*It has .* commit (\w{7}).*\n.*\nIt passed .*\nEvidence: (.*?)[.,]"
)
# Relative to the repository, because a socket's path must be short.
WAKE_HOME: Final = "../state/run"
_INBOX: Final = "../state/lead.sock"
_SESSION: Final = "scripted-lead"
_META: Final = {  # this revision of MCP needs no handshake
    "io.modelcontextprotocol/protocolVersion": "2026-07-28",
    "io.modelcontextprotocol/clientCapabilities": {},
}
_MARKER: Final = ".tessera-swarm-demo"
_GIT_SETTINGS: Final = {
    "user.name": "Scripted demo",
    "user.email": "demo@example.invalid",
    "core.excludesFile": os.devnull,  # git reads the user's files for these two even without a setting
    "core.attributesFile": os.devnull,
}
_TEAM: Final = f"""\
[[agents]]
name = "coder"
program = "scripted-coder"  # in a real project: "claude", "codex" or "opencode"
count = 3

[[agents]]
name = "reviewer"
program = "scripted-reviewer"

[landing]
check = "{agent.CHECK}"
strategy = "squash"
gates = true

[sandbox]
enabled = false  # scripts need none; in a real project, `tessera team` turns it on
"""


def labelled(label: str, text: str) -> str:
    """Format an event in the demo's two columns."""
    return textwrap.fill(
        label.ljust(LABEL_COLUMNS) + text, LINE_COLUMNS, subsequent_indent=" " * LABEL_COLUMNS
    )


class Story(ExitStack):
    """A context manager that owns the story's store and processes.

    Its methods raise `KeyboardInterrupt` once `stop` is set, and `TesseraError` if the team cannot continue.
    """

    def __init__(
        self, place: Scratch, stop: Event, show: Callable[[str], object], pause_seconds: float
    ) -> None:
        super().__init__()
        self.task_ids: dict[str, str] = {}  # by title
        self.wakes: list[str] = []  # the lead's
        self._place = place
        self._stop = stop
        self._show = show
        self._pause_seconds = pause_seconds
        self._log = self.enter_context(place.log.open("w", buffering=1, encoding="utf-8"))
        self._lines_seen = 0  # of the supervisor's log
        self._required: dict[str, ChildProcess] = {}  # by description

    def set_up(self) -> None:
        """Run `tessera team`, and start the lead."""
        summary = self._place.run(*TESSERA, "team", "claude", "--yes").stdout
        self._log.write(summary)
        agents = re.findall(r"\d+ x [\w-]+", summary)
        self._say("set-up", f"`tessera team` lets a lead start {' and '.join(agents)}")
        self.store = self.enter_context(tessera.open(self._place.store))
        wakes = self._start("wake", "serve", ready="listening", TESSERA_WAKE_HOME=WAKE_HOME)
        self._required["the wake service"] = wakes
        self.wait(0)
        self._lead = self.enter_context(ScriptedLead(self._place, self._log))
        self._required["the lead's MCP server"] = self._lead.server

    def start_web_ui(self) -> None:
        """Serve the web UI on a free port. The story continues without it if that fails."""
        self._start("serve", "--port", "0", ready="http://")

    def delegate(self, *, asks_user: bool) -> None:
        """Have the lead delegate the changes. With `asks_user`, the last needs the user's approval."""
        self._say("you", f'"{SCRIPT["request"]}"')
        for task in SCRIPT["tasks"]:
            response = self._lead.call(
                "delegate",
                text=f"{task['title']}\n{task['text']}",
                worktree="change",
                to="coder",
                ask_user=asks_user and task is SCRIPT["tasks"][-1],
            )
            self.task_ids[task["title"]] = re.findall(r"Delegated as (\S+)\.", response)[0]
        self._lead.end_turn()
        self._say("lead", f"delegates {len(self.task_ids)} changes, and goes idle")
        if asks_user:
            self._say("", "The last one will also need your approval.")

    def crash(self) -> None:
        """Wait until all agents are working. Kill the last one, and wait for its successor."""
        self._until(lambda: all(map(self._agent_of, self.task_ids)))
        self._say("agents", f"{len(self.task_ids)} start in parallel, each in its own git worktree")
        *_, title = self.task_ids
        killed = self._agent_of(title)
        os.kill(killed["pid"], signal.SIGKILL)
        self._say("crash", f'"{title}" loses its agent to kill -9')
        self._until(lambda: self._agent_of(title) != killed)
        files = self._agent_of(title)["taken_over"]
        self._say("retry", f'"{title}" gets a new agent, which takes over {len(files)} unfinished files')

    def finish(self, title: str, decide: Callable[[Question], None] | None) -> None:
        """Let a change's agent finish, and follow the change to its end. `decide` asks the user, if any."""

        def has_ended() -> bool:
            return self.store.code_change(self.task_ids[title]).has_ended

        (self._place.cues / f"{title}.go").touch()
        while decide and not has_ended():
            self._until(lambda: has_ended() or self._relayed_reviews())
            for asked in self._relayed_reviews():
                self._say("lead", f'is woken, because "{title}" needs your approval:')
                decide(asked)
        self._until(has_ended)

    def report(self) -> bool:
        """Wait until the lead is woken with the results, and show them. Return True if all have landed."""
        self._until(lambda: "All your delegated tasks have ended" in self._woken_with())
        results = {title: rest for title, *rest in _RESULT.findall(self._woken_with())}
        self._say("lead", "is woken with the results, and reports:")
        for title in self.task_ids:
            outcome = (
                "passed as commit {}, and {}".format(*results[title])
                if title in results
                else "has not landed"
            )
            self._say("", f'- "{title}" {outcome}')
        return results.keys() == self.task_ids.keys()

    def cost(self) -> Used:
        """Return what all the agents and reviewers have reported."""
        return used_by(self.store, *self.task_ids.values())

    def questions(self) -> list[Question]:
        """Return the reviews that wait for the user."""
        return [
            question
            for question in blockers.all_open_questions(self.store, None)
            if question.purpose == "review"
        ]

    def _until(self, condition: Callable[[], object]) -> None:
        """Show the supervisor's events until `condition` is met."""
        for _ in range(round(WAIT_SECONDS_MAX / POLL_SECONDS)):
            is_met = condition()
            self._show_events()
            if is_met:
                return
            self.wait(POLL_SECONDS)
        logs = f"{self._place.supervisor_log} and {self._place.log}"
        raise TesseraError(f"the demo cannot continue, because its team makes no progress: see {logs}")

    def wait(self, seconds: float) -> None:
        """Sleep, and check that the story can continue."""
        if self._stop.wait(seconds):
            raise KeyboardInterrupt
        for name, process in self._required.items():
            if process.has_exited():
                raise TesseraError(
                    f"the demo cannot continue, because {name} has exited: see {self._log.name}"
                )

    def _start(self, *arguments: str, ready: str, **variables: str) -> ChildProcess:
        """Start a Tessera command that ends with the story. Wait until it prints `ready`, or exits."""
        argv = (*TESSERA, *arguments)
        env = os.environ | variables
        process = ChildProcess(argv, env=env, cwd=self._place.repository, stdout=self._log, stderr=self._log)
        self.enter_context(process)
        self._until(lambda: process.has_exited() or ready.encode() in self._place.log.read_bytes())
        return process

    def _relayed_reviews(self) -> list[Question]:
        """Return the open reviews that a wake has mentioned to the lead."""
        return [question for question in self.questions() if question.question_id in self._woken_with()]

    def _woken_with(self) -> str:
        """Receive any new wake, and return the text of all the lead's wakes so far."""
        if wake := self._lead.receive():
            self.wakes.append(wake)
        return "\n".join(self.wakes)

    def _agent_of(self, title: str) -> Any:
        """Return what the agent of a change has written to its cue file, or None if it has not yet."""
        path = self._place.cues / f"{title}.json"
        return json.loads(path.read_bytes()) if path.exists() else None

    def _show_events(self) -> None:
        log = self._place.supervisor_log
        lines = log.read_text(encoding="utf-8", errors="replace").split("\n")[:-1] if log.exists() else []
        for line in lines[self._lines_seen :]:
            for pattern, label, text in _EVENTS:
                if match := re.fullmatch(pattern, line):
                    self._say(label, text.format(*match.groups(), finding=self._finding(match[1])))
        self._lines_seen = len(lines)

    def _finding(self, title: str) -> str:
        """Return the reviewer's comment on the first version of a change."""
        found = self.store.code_change(self.task_ids[title])
        review = review_in(found.rounds[0].landing if found.change.round else found.checkpoint)
        return review.verdict.comment.removeprefix(f"{LABEL} ") if review and review.verdict else ""

    def _say(self, label: str, text: str) -> None:
        self._show(labelled(label, text))
        self.wait(self._pause_seconds)


class ScriptedLead(ExitStack):
    """A lead without a model, as a context manager that owns its session and MCP server.

    It registers a session as Claude Code does, but in the demo's directory. The real MCP server and wake
    service therefore treat it like any lead. It is busy until `end_turn`.
    """

    def __init__(self, place: Scratch, log: TextIO) -> None:
        super().__init__()
        self._place = place
        self._log = log
        self._transcript = place.state / "projects" / "demo" / f"{_SESSION}.jsonl"
        self._transcript.parent.mkdir(parents=True)
        self._transcript.touch()
        with socket_address(os.path.normpath(place.repository / _INBOX)) as address:
            self._inbox = self.enter_context(socket.create_server(address, family=socket.AF_UNIX))
        self._inbox.setblocking(False)
        (place.state / "sessions").mkdir()
        self._report("busy")

        argv = (*TESSERA, "mcp", "stdio", "--short", "--queue", "jobs")
        env = os.environ | {"TESSERA_WAKE_SOCKET": f"{WAKE_HOME}/wake.sock"}
        stdin, requests = os.pipe()
        responses, stdout = os.pipe()
        self._requests = self.enter_context(os.fdopen(requests, "wb", buffering=0))
        self._responses = self.enter_context(os.fdopen(responses, "rb"))
        self.server = ChildProcess(
            argv, env=env, cwd=place.repository, stdin=stdin, stdout=stdout, stderr=log
        )
        self.enter_context(self.server)
        os.close(stdin)
        os.close(stdout)

    def call(self, tool: str, **arguments: Any) -> str:
        """Call an MCP tool, and return the text that a model would read. Raise `TesseraError` if it fails."""
        call = {"name": tool, "arguments": arguments, "_meta": _META}
        request = json.dumps({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": call})
        self._requests.write(f"{request}\n".encode())
        response = self._responses.readline().decode()
        self._log.write(f"{request}\n{response}")
        result = json.loads(response or "{}").get("result")
        if not result or result.get("isError"):
            raise TesseraError(f"the demo cannot continue, because `{tool}` failed: see {self._log.name}")
        return str(result["content"][0]["text"])

    def end_turn(self) -> None:
        """Report the lead as idle, so that it can be woken."""
        self._report("idle")

    def receive(self) -> str:
        """Return the prompt of the next wake, or "" if none has arrived. The transcript confirms it."""
        with suppress(BlockingIOError), self._inbox.accept()[0] as connection:
            connection.setblocking(True)
            with connection.makefile("rb") as wake, self._transcript.open("ab") as transcript:
                line = wake.readline()
                transcript.write(line)
            return str(json.loads(line)["message"]["content"])
        return ""

    def _report(self, status: str) -> None:
        record = {
            "pid": os.getpid(),
            "sessionId": _SESSION,
            "cwd": str(self._place.repository),
            "messagingSocketPath": _INBOX,
            "status": status,
        }
        with atomic_write(self._place.state / "sessions" / f"{os.getpid()}.json", sync=False) as file:
            file.write(json.dumps(record).encode())


class Scratch:
    """The demo's directory, with its repository, its state directory and its log."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.repository = directory / "wordstats"
        self.store = self.repository / ".git" / "tessera" / "tessera.db"
        self.supervisor_log = self.store.with_name("team.log")
        self.state = directory / "state"
        self.programs = self.state / "bin"
        self.cues = self.state / "cues"
        self.log = directory / "team.log"  # of the lead and the services

    def run(self, *command: str, check: bool = True) -> subprocess.CompletedProcess[str]:
        """Run a command in the repository, and capture its output. Ctrl-C does not reach it."""
        result = subprocess.run(  # noqa: S603 - git, Tessera and the project's tests
            command, cwd=self.repository, capture_output=True, text=True, check=False, start_new_session=True
        )
        if check and result.returncode:
            error = (result.stderr or result.stdout).strip()
            raise InvalidRequest(f"`{shlex.join(command)}` failed in {self.repository}: {error}")
        return result


@contextmanager
def scratch_directory(directory: Path | None) -> Iterator[Scratch]:
    """Context manager that creates the demo in `directory` (default: a temporary directory).

    It changes `os.environ`, so that the demo ignores the user's settings, and stops the demo's agents at the
    end. Raise `InvalidRequest` if a demo is running in the directory, or if the directory is neither empty
    nor left from an earlier demo.
    """
    if shutil.which("git") is None:
        raise InvalidRequest("the demo needs git, which is not in the PATH: install it and try again")
    scratch = Scratch(Path(directory or tempfile.mkdtemp(prefix="tessera-demo-")).resolve())
    scratch.directory.mkdir(parents=True, exist_ok=True)
    marker = scratch.directory / _MARKER
    if not marker.exists() and any(scratch.directory.iterdir()):
        raise InvalidRequest(
            f"{scratch.directory} is not empty and is not an earlier demo's directory: use an empty one"
        )
    busy = InvalidRequest(f"a demo is running in {scratch.directory}: stop it first")
    with locked(marker, busy=busy) as lock:
        remove_tree(scratch.repository)
        remove_tree(scratch.state)
        scratch.cues.mkdir(parents=True)
        _isolate_environment(scratch)
        state_home().mkdir(mode=0o700)
        (state_home() / KEEPS_WORKTREES).touch()  # even if the directory is hidden
        _create_repository(scratch)
        with _stopping_agents(scratch, lock):
            yield scratch


def _stopping_agents(scratch: Scratch, lock: int) -> subprocess.Popen[bytes]:
    """Start a process that runs `tessera down` once its input closes, which it does even on SIGKILL.

    The supervisor would otherwise outlive the demo, as it outlives a lead.
    """
    return subprocess.Popen(  # noqa: S603 - the script is a constant
        ["/bin/sh", "-c", 'read -r line; exec "$@" >/dev/null 2>&1', "sh", *TESSERA, "down"],
        cwd=scratch.repository,
        stdin=subprocess.PIPE,
        pass_fds=[lock],
        start_new_session=True,
    )


def _isolate_environment(scratch: Scratch) -> None:
    """Change `os.environ` so that the demo ignores the user's store, keys, agents and git settings."""
    for name in [name for name in os.environ if name.startswith(("TESSERA_", "GIT_"))]:
        del os.environ[name]
    while marker := marker_in(os.environ):  # an agent may run the demo, whose set-up allows only scripts
        del os.environ[marker]
    homes = ("XDG_STATE_HOME", "XDG_CONFIG_HOME", "CLAUDE_CONFIG_DIR", "CODEX_HOME", "TESSERA_WAKE_GITA_DIR")
    os.environ.update(
        dict.fromkeys(homes, str(scratch.state)),
        PATH=os.pathsep.join([str(scratch.programs), *os.get_exec_path()]),
        TESSERA_WAKE_HOME=str(scratch.state / "run"),
        TESSERA_WAKE_FIND="own",  # only the agents in these directories, so none of the user's
        GIT_CONFIG_NOSYSTEM="1",
    )


def _create_repository(scratch: Scratch) -> None:
    python = os.path.realpath(sys.executable)
    program = shlex.join([python, "-I", "-S", os.path.realpath(agent.__file__), str(scratch.cues)])
    # Git 2.31 has no GIT_CONFIG_GLOBAL, and other programs may need the user's home directory.
    git = shlex.join(["env", f"HOME={scratch.state}", shutil.which("git") or "git"])
    scripts = {
        scratch.programs / "git": f'{git} "$@"',
        scratch.repository / agent.CHECK: f"{shlex.quote(python)} -s -m unittest",
        scratch.programs / "scripted-coder": program,
        scratch.programs / "scripted-reviewer": program,
        scratch.programs / "claude": "false",  # `tessera team` requires a program that can lead
    }
    files = {
        **{scratch.repository / name: text for name, text in agent.SCRIPT["project"].items()},
        **{path: f"#!/bin/sh\nexec {command}\n" for path, command in scripts.items()},
        scratch.repository / config.FILE: _TEAM,
    }
    for path, text in files.items():
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch(0o777 if path in scripts else 0o666)
        path.write_text(text, encoding="utf-8")
    if not os.access(scratch.repository / agent.CHECK, os.X_OK):
        raise InvalidRequest(f"programs cannot run in {scratch.directory} (noexec): name another directory")
    scratch.run("git", "init", "--initial-branch=main")
    for setting in _GIT_SETTINGS.items():
        scratch.run("git", "config", *setting)
    scratch.run("git", "add", ".")
    scratch.run("git", "commit", "--message=Start the project")
