"""A lead that delegates changes to a scripted agent, through `tessera team` and the MCP server."""

from __future__ import annotations

import json
import re
import shlex
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import psutil

from benchmarks.change.copies import TESSERA, Copy, Timing
from tessera.core.locations.repository_store import repository_of
from tessera.repository import config
from tessera.team.started.records import Records

LANDING_SECONDS_MAX = 1_200
_NOW = "date +%s.%N"
MCP_META = {  # this revision needs no handshake
    "io.modelcontextprotocol/protocolVersion": "2026-07-28",
    "io.modelcontextprotocol/clientCapabilities": {},
}


class Lead:
    """The client of one MCP server."""

    def __init__(self, copy: Copy, server: subprocess.Popen[str]) -> None:
        self._copy = copy
        self._server = server

    def call(self, tool: str, **arguments: object) -> str:
        """Call a tool, and return its text."""
        assert self._server.stdin
        assert self._server.stdout
        params = {"name": tool, "arguments": arguments, "_meta": MCP_META}
        request = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params}
        print(json.dumps(request), file=self._server.stdin, flush=True)
        response = next(each for each in map(json.loads, self._server.stdout) if "id" in each)
        if "error" in response or response["result"].get("isError"):
            sys.exit(f"{tool} failed: {response}")
        return str(response["result"]["content"][0]["text"])

    def delegate(self, number: int) -> str:
        """Delegate a change, and return its id."""
        text = self.call("delegate", text=f"chore: add a line\nnumber={number}", worktree="change")
        return str(re.findall(r"elegated as (\S+)\.", text)[0])

    def wait(self, task_id: str) -> str:
        """Return a change's report once it has landed. Exit if it does not."""
        deadline = time.monotonic() + LANDING_SECONDS_MAX
        while "It has landed" not in (text := self.call("status", task_id=task_id, wait_seconds=5)):
            is_stopped = re.search(
                r"\| (done by|ended|is still landed|failed|was rejected|is blocked|waits for the user)", text
            )
            if is_stopped or time.monotonic() > deadline:
                sys.exit(f"The change has not landed:\n{text}")
        return text

    def change(self, number: int) -> Timing:
        """Time one change, until the branch has moved."""
        branch = (self._copy.root / ".git/HEAD").read_text().split()[1]
        started = time.time()
        report = self.wait(self.delegate(number))
        began, ended = map(float, re.findall(r"worked from (\S+) to ([\d.]+)", report)[0])
        landed = (self._copy.root / ".git" / branch).stat().st_mtime
        return Timing(landed - started, began - started, ended - began)

    def processes(self) -> set[psutil.Process]:
        """Return the MCP server, the supervisor and their descendants."""
        repository = repository_of(self._copy.root)
        supervisor = repository and Records(repository).running()
        found = set()
        for pid in (self._server.pid, *([supervisor.process.pid] if supervisor else [])):
            found |= {psutil.Process(pid), *psutil.Process(pid).children(recursive=True)}
        return found

    def cpu_seconds(self) -> float:
        """Return the CPU time of `processes`, and of their children that have exited."""
        seconds = 0.0
        for process in self.processes():
            with suppress(psutil.Error):
                seconds += sum(process.cpu_times()[:4])
        return seconds

    def memory_bytes(self) -> int:
        """Return the proportional memory (PSS) of `processes`."""
        total = 0
        for process in self.processes():
            with suppress(psutil.Error):
                total += process.memory_full_info().pss
        return total


@contextmanager
def team(copy: Copy, settings: str, edit: str) -> Iterator[Lead]:
    """Set up a team whose agents run `edit`, and yield its lead."""
    agent = (
        f"number=$(sed -n 's/.*number=\\([0-9]*\\).*/\\1/p' | head -1); began=$({_NOW}); {edit};"
        f' echo "worked from $began to $({_NOW})"'
    )
    with team_of(copy, settings, agent, count=3) as lead:
        yield lead


@contextmanager
def team_of(copy: Copy, settings: str, agent: str, *, count: int) -> Iterator[Lead]:
    """Set up a team of `count` agents that are the shell command `agent`, and yield its lead."""
    block = f'name = "scripted"\ncount = {count}\ncommand = {json.dumps(agent)}'
    (copy.root / config.FILE).write_text(settings.replace('command = "true"', block))
    copy.add_program("claude", "exit 1")  # the set-up needs a program that could lead, but never runs it
    try:
        copy.run(*TESSERA, "team", "claude", "--yes", "--keep-settings", "--accept-failures")
        with subprocess.Popen(
            (*TESSERA, "mcp", "stdio", "--queue", "jobs"),
            cwd=copy.root,
            env=copy.env,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        ) as server:
            lead = Lead(copy, server)
            lead.call("status")
            yield lead
    finally:
        copy.run(*TESSERA, "team", "--remove", "--yes")


def log_git_calls(copy: Copy) -> Path:
    """Have each git command in a copy append a line to a file, and return that file."""
    log = copy.root.with_name("git-calls")
    real = shlex.quote(shutil.which("git") or "git")
    copy.add_program("git", f'{{ echo >> {shlex.quote(str(log))}; }} 2> /dev/null\nexec {real} "$@"')
    return log
