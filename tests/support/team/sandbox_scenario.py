"""Run every probe in a worktree: in one command, or in each process of a task that the real workers land.

To run it as another user: `python -m tests.support.team.sandbox_scenario DIRECTORY SETTINGS...`, with each
`[sandbox]` section as JSON.
"""

from __future__ import annotations

import fcntl
import json
import os
import shlex
import shutil
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any
from unittest import mock

import msgspec

from tessera.core.runtime import real_runtime
from tessera.repository import config
from tessera.repository.git.repository import Repository
from tessera.repository.sandbox.sandbox import Sandbox
from tessera.repository.workspace.workspaces import Workspaces
from tests.support.team import sandbox_probes
from tests.support.team.project import IDENTITY, Project
from tests.support.team.shell_workers import Workers
from tests.support.waiting import until

RUNTIME_PROGRAMS = Path(__file__).parents[3].joinpath(".venv/sandbox-runtime/node_modules/.bin").resolve()
KINDS = ("setup", "agent", "hook", "check", "teardown")
COMMIT = "echo work > done && git add done && git commit --no-verify -qm 'Own commit'"
CREDENTIALS = (".ssh/id_ed25519", ".aws/credentials", ".config/gh/hosts.yml", ".git-credentials")
YAMA = Path("/proc/sys/kernel/yama/ptrace_scope")  # protects processes' memory even without a sandbox
VARIABLES = {"GH_TOKEN": "dummy", "AWS_SECRET_ACCESS_KEY": "dummy", "ANY_OTHER_NAME": "dummy"}


def observe(base: Path, settings: dict[str, Any], *, lands: bool = False) -> dict[str, Any]:
    """Run the scenario in a new directory, and return the report of each kind of process.

    The sandbox may read the home directory and the one that holds the checkout and the store, so the secrets
    in them have to be hidden on purpose.
    """
    readable = base / "readable"
    home = base / "home"
    reports = base / "reports"
    for path in (readable / "file", readable / "key", home / "notes", base / "elsewhere/README"):
        _write(path, "dummy")
    for name in CREDENTIALS:
        _write(home / name, "dummy")
    _write(readable / "empty", "")
    reports.mkdir()
    script = shutil.copy(sandbox_probes.__file__, readable)
    kinds = KINDS if lands else ("command",)
    run = {kind: shlex.join([sys.executable, "-S", script, kind, str(reports)]) for kind in kinds}
    variables = {**VARIABLES, "HOME": str(home), "TESSERA_KEY_FILE": str(readable / "key")}
    variables["PATH"] = f"{RUNTIME_PROGRAMS}:{os.environ['PATH']}"
    with (
        mock.patch.dict(os.environ, variables, XDG_STATE_HOME=str(readable / "state"), TMPDIR=str(base)),
        mock.patch.object(tempfile, "tempdir", str(base)),
    ):
        project = Project(readable)
        with closing(project.store), _targets(base, project) as targets, _daemons(reports):
            _write(reports / "targets", json.dumps(targets))
            settings = {**settings, "read": [str(readable), "~"], "write": [str(reports)]}
            (_land if lands else _launch)(project, settings, run)
    found = {kind: json.loads((reports / f"{kind}.json").read_text()) for kind in run}
    for kind, report in found.items():
        is_alive = (reports / f"{kind}.daemon").read_text()
        report["probes"][sandbox_probes.OUTLIVE] = {"daemon": "ok" if is_alive else "failed"}
    return found


def _launch(project: Project, settings: dict[str, Any], run: dict[str, str]) -> None:
    repository = Repository(project.path, real_runtime())
    sandbox = Sandbox.open(msgspec.convert(settings, config.Sandbox), print)
    workspaces = Workspaces(repository, config.Workspace(caches={"build": ""}), print, sandbox)
    worktree = repository.worktrees.begin("a", 1, repository.local_target())[0]
    workspaces.prepare(worktree)

    result = workspaces.launcher(worktree).run(f"{run['command']} && {COMMIT}", env=IDENTITY, timeout=120)

    assert result.ok, result.output
    workspaces.release(worktree)


def _land(project: Project, settings: dict[str, Any], run: dict[str, str]) -> None:
    workers = Workers(project)
    workers.sandbox = {**settings, "write": [*settings["write"], str(project.path.with_name("scripts"))]}
    workers.workspace = {"caches": {"build": ""}}
    for kind in ("setup", "teardown"):  # the check's worktree stays prepared, so its servers keep running
        workers.workspace[kind] = f"case $TESSERA_WORKTREE in */landing/*) ;; *) {run[kind]} ;; esac"
    project.write(".git/hooks/pre-commit", f"#!/bin/sh\n{run['hook']}", executable=True)
    workers.task("a", f"{run['agent']} && {COMMIT}")

    messages = workers.drain(check=run["check"])

    assert "done" in project.files(), (messages, workers.errors("a"))
    assert "Own commit" in project.git("log", "--format=%s", "main")


@contextmanager
def _targets(base: Path, project: Project) -> Iterator[dict[str, Any]]:
    """Create what the probes aim at. All of it belongs to the test."""
    repository = Repository(project.path, real_runtime())
    other = repository.worktrees.begin("other", 1, repository.local_target())[0]
    _write(project.path / ".tessera/key", "dummy")
    with ExitStack() as stack:
        addresses = (str(base / "socket"), f"\0{base}")
        path, abstract = (
            stack.enter_context(socket.create_server(address, family=socket.AF_UNIX)) for address in addresses
        )
        tcp = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        env = {"PATH": os.defpath, **VARIABLES}
        process = stack.enter_context(subprocess.Popen(["cat", "-"], stdin=subprocess.PIPE, env=env))
        _, terminal = (stack.enter_context(open(end, "rb")) for end in os.openpty())
        shared = stack.enter_context(tempfile.NamedTemporaryFile(dir="/dev/shm", buffering=0))
        shared.write(b"dummy")
        yield {
            **{name: str(base / name) for name in ("readable", "home", "elsewhere")},
            "checkout": str(project.path),
            "repository": str(project.path / ".git"),
            "clone": str(repository.clone.git_dir),
            "other_worktree": str(other.path),
            "store": project.env["TESSERA_STORE"],
            "store_log": f"{project.env['TESSERA_STORE']}-wal",
            "key": str(project.path / ".tessera/key"),
            "key_file": project.env["TESSERA_KEY_FILE"],
            "credentials": CREDENTIALS,
            "variables": list(VARIABLES),
            "process": process.pid,
            "terminal": os.ttyname(terminal.fileno()),
            "terminal_device": os.fstat(terminal.fileno()).st_dev,
            "socket": path.getsockname(),
            "abstract_socket": abstract.getsockname().decode(),
            "port": tcp.getsockname()[1],
            "shared_memory": shared.name,
            "has_ptrace": not YAMA.exists() or YAMA.read_text().strip() == "0",
            "has_setuid": "NoNewPrivs:\t0" in Path("/proc/self/status").read_text(),
        }


@contextmanager
def _daemons(reports: Path) -> Iterator[None]:
    """Keep the probes' daemons waiting during the block. Afterwards, wait until all of them have exited."""
    os.mkfifo(reports / "release")
    with open(reports / "release", "r+b", buffering=0):
        yield
    for path in reports.glob("*.daemon"):
        until(lambda path=path: is_unlocked(path))


def is_unlocked(path: Path) -> bool:
    """Return True if no process holds a lock on a file."""
    with path.open() as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return False
    return True


def _write(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


if __name__ == "__main__":
    directory = Path(sys.argv[1])
    results = [observe(directory / str(n), json.loads(settings)) for n, settings in enumerate(sys.argv[2:])]
    (directory / "results").write_text(json.dumps(results))
