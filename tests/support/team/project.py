"""A git repository with a store beside it, and agents that follow a script."""

from __future__ import annotations

import json
import os
import shlex
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import cache
from pathlib import Path
from typing import Any

import psutil

import tessera
from tessera.team.agents.launching.programs import TESSERA
from tests.support.team import user_state
from tests.support.team.templates import Template

AGENT_SCRIPT = Path(__file__).with_name("scripted_agent.py")
AGENT = shlex.join([sys.executable, "-S", str(AGENT_SCRIPT)])
IDENTITY = {
    "GIT_AUTHOR_NAME": "Ann",
    "GIT_AUTHOR_EMAIL": "ann@example.org",
    "GIT_COMMITTER_NAME": "Ann",
    "GIT_COMMITTER_EMAIL": "ann@example.org",
    "GIT_CONFIG_GLOBAL": "/dev/null",
    "GIT_CONFIG_SYSTEM": "/dev/null",
}
NO_SANDBOX = {"enabled": False}  # `make test` needs none, and the scripted agent uses the test's files
LANDING: dict[str, Any] = {"gates": False, "check": "true"}
_READ_ONLY = frozenset(
    {
        "cat-file",
        "diff",
        "for-each-ref",
        "log",
        "ls-files",
        "ls-tree",
        "merge-base",
        "rev-list",
        "rev-parse",
        "show",
        "status",
    }
)
_TEMPLATES: dict[tuple[str, ...], Template] = {}  # by the options of `git init`


class Project:
    """A repository on the branch `main`, with a queue `fixes` and the user's work in progress.

    `files`, `status` and `branches` leave out that work, which `user.verify()` checks instead.
    """

    def __init__(self, directory: Path, *init_options: str) -> None:
        """Create the repository in `directory`. `init_options` are passed to `git init`."""
        self.path = directory / "project"
        self.path.mkdir(parents=True)
        sessions = directory / "sessions"
        sessions.mkdir()
        url = str(directory / "tessera.db")
        self.env = {
            **os.environ,
            **IDENTITY,
            "XDG_STATE_HOME": str(directory / "state"),
            "TESSERA_STORE": url,
            "SCRIPTED_SESSIONS": str(sessions),
            "TESSERA_PORT": "0",
        }
        self._create_repository(init_options)
        self.user = user_state.UserState(self.path, self._git)
        Path(url).touch(0o600)
        Path(url).write_bytes(_new_store())
        self.store = tessera.open(url)
        self.store.define_queue(
            "fixes", max_attempts=3, backoff_base_seconds=0, heartbeat_seconds=10, miss_limit=10
        )

    def git(self, *args: str) -> str:
        """Run a git command as the user, and return its output. Its changes become the expected state."""
        if args[0] in _READ_ONLY:
            return self._git(*args)
        self.user.verify()
        try:
            return self._git(*args)
        finally:
            self.user.record()

    def holds(self, name: str) -> bool:
        """Return True if the repository has an object with this name, such as `branch:file`."""
        try:
            self._git("cat-file", "-e", name)
        except subprocess.CalledProcessError:
            return False
        return True

    def write(self, name: str, text: str, *, executable: bool = False) -> Path:
        """Write `text` and a newline to a file in the checkout, and return the file's path."""
        file = self.path / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(f"{text}\n")
        if executable:
            file.chmod(0o755)
        return file

    def commit(self, name: str, text: str, *, executable: bool = False) -> None:
        """Write a file and commit it as the user. Other staged changes stay staged."""
        self.write(name, text, executable=executable)
        self._git("add", "--", name)
        self.git("commit", "--quiet", "-m", f"Change {name}", "--", name)

    def files(self, revision: str = "main") -> list[str]:
        """Return the sorted paths of a commit's files."""
        paths = self._git("ls-tree", "-r", "-z", "--name-only", revision).split("\0")[:-1]
        return [path for path in paths if path not in user_state.TRACKED]

    def status(self) -> list[str]:
        """Return the lines of `git status --porcelain`, without leading spaces."""
        output = self._git("--no-optional-locks", "status", "--porcelain", "--", f":!{user_state.DIRECTORY}")
        return [line.strip() for line in output.splitlines()]

    def branches(self) -> list[str]:
        """Return the sorted names of the repository's branches."""
        names = self._git("for-each-ref", "--format=%(refname:lstrip=2)", "refs/heads").splitlines()
        return [name for name in names if name not in user_state.BRANCHES]

    def write_config(self, *agents: Mapping[str, object], **settings: Any) -> None:
        """Write `swarm.toml`. Each mapping is an `[[agents]]` block, and each keyword a section or setting.

        The default is one scripted agent. The queue of a block defaults to `fixes`. The sandbox, the gates,
        the check and the default review are off unless the test turns them on.
        """
        blocks = [
            block if "queues" in block else {"queue": "fixes", **block}
            for block in agents or [{"program": AGENT}]
        ]
        settings = {"sandbox": NO_SANDBOX, **settings, "landing": LANDING | settings.get("landing", {})}
        settings["review"] = {"by_default": False, **settings.get("review", {})}
        lines = (f"{key} = {_toml(value)}" for key, value in {"agents": blocks, **settings}.items())
        self.write("swarm.toml", "\n".join(lines))

    def task(self, task_id: str, *steps: str, queue: str = "fixes", alone: Sequence[str] = ()) -> None:
        """Enqueue a task for which the scripted agent performs these steps."""
        brief = {"script": "\n".join(f"> {step}" for step in steps)}
        self.store.enqueue(
            queue=queue, kind="code", brief=brief, task_id=task_id, title=f"Do {task_id}", alone=list(alone)
        )

    def unconfined(self, args: Sequence[str]) -> list[str]:
        """Add `--no-sandbox` to a worker's arguments, and `--check true`, unless a flag or a file decides."""
        if args[0] == "land" and not (
            {"--check", "--config"} & set(args) or (self.path / "swarm.toml").exists()
        ):
            args = [*args, "--check", "true"]
        uses_worktrees = args[0] == "land" or (args[0] == "work" and {"--agent", "--worktree"} & set(args))
        is_decided = {"--sandbox", "--config"} & set(args) or (self.path / "swarm.toml").exists()
        return [args[0], "--no-sandbox", *args[1:]] if uses_worktrees and not is_decided else list(args)

    @contextmanager
    def start(self, *args: str, stdout: int = subprocess.PIPE) -> Iterator[subprocess.Popen[str]]:
        """Start a `tessera` command, and kill it if it is still running when the block ends."""
        with subprocess.Popen(
            [*TESSERA, *self.unconfined(args)],
            cwd=self.path,
            env=self.env,
            text=True,
            stdin=subprocess.DEVNULL,
            stdout=stdout,
            stderr=subprocess.PIPE,
        ) as process:
            try:
                yield process
            finally:
                process.kill()

    def run(self, *args: str, code: int = 0) -> str:
        """Run a `tessera` command, assert its exit code, and return its stdout followed by its stderr."""
        with self.start(*args) as process:
            output = "".join(process.communicate())
        assert process.returncode == code, output
        return output

    def outputs(self, task_id: str) -> list[Any]:
        """Return the output of each attempt at a task, or the error if the attempt failed."""
        return [result.output if result.ok else result.error for result in self.store.results(task_id)]

    def round_outputs(self, task_id: str) -> list[Any]:
        """Return the agent's output in each round of a change that it has finished."""
        return [each.output for each in self.store.code_change(task_id).rounds if each.output is not None]

    def agent_checkpoint(self, task_id: str) -> Any:
        """Return the newest checkpoint of a change's agent, whether or not it has finished."""
        found = self.store.code_change(task_id)
        archived = [each.agent for each in found.rounds if each.agent is not None]
        is_with_agent = found.change.phase == "working" and found.checkpoint is not None
        return found.checkpoint if is_with_agent or not archived else archived[-1]

    @property
    def state(self) -> Path:
        """The state directory, which holds the private clone and the worktrees. It must exist already."""
        return self._repositories / (self.path / ".git" / "tessera" / "state").read_text()

    def worktree_path(self, name: str) -> Path:
        """Return the directory of a worktree such as `task+1`."""
        return self.state / "worktrees" / name

    def worktrees(self) -> list[str]:
        """Return the sorted names of the remaining worktrees of attempts."""
        paths = self._repositories.glob("*/worktrees/*")
        return sorted(path.name for path in paths if path.name != "landing")

    def running(self) -> list[psutil.Process]:
        """Return the processes that run in worktrees of attempts, including worktrees that were deleted."""
        return [process for process in psutil.process_iter() if self._is_in_worktree(process)]

    @property
    def _repositories(self) -> Path:
        return Path(self.env["XDG_STATE_HOME"]).resolve() / "tessera" / "repositories"

    def _create_repository(self, options: tuple[str, ...]) -> None:
        if template := _TEMPLATES.get(options):
            template.copy_to(self.path.parent)
            self._git("update-index", "-q", "--refresh")  # the copies have new times and inodes
        else:
            self._git("init", "--quiet", "--initial-branch=main", *options)
            for sample in self.path.glob(".git/hooks/*.sample"):
                sample.unlink()
            self.write("README", "A project.")
            user_state.create(self.path, self._git)
            _TEMPLATES[options] = Template(self.path.parent, [self.path.name, user_state.WORKTREES])

    def _is_in_worktree(self, process: psutil.Process) -> bool:
        try:
            parts = Path(process.cwd()).relative_to(self._repositories).parts
        except (psutil.Error, ValueError):
            return False
        return parts[1:2] == ("worktrees",) and parts[2:3] != ("landing",)

    def _git(self, *args: str) -> str:
        result = subprocess.run(["git", *args], cwd=self.path, env=self.env, capture_output=True, check=False)
        sys.stderr.write(os.fsdecode(result.stderr) if result.returncode else "")
        result.check_returncode()
        return os.fsdecode(result.stdout).strip()


@cache
def _new_store() -> bytes:
    with tempfile.TemporaryDirectory() as directory:
        tessera.open(path := Path(directory, "tessera.db")).close()
        return path.read_bytes()


def _toml(value: object) -> str:
    if isinstance(value, Mapping):
        return "{" + ", ".join(f"{json.dumps(key)} = {_toml(item)}" for key, item in value.items()) + "}"
    if isinstance(value, list | tuple):
        return "[" + ", ".join(map(_toml, value)) + "]"
    return json.dumps(value, ensure_ascii=False)
