"""An isolated home directory for agent programs.

It has its own settings, skips first-run prompts, and sends all HTTP traffic to the scripted model. Closing it
kills every process that was started in it.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import tempfile
from contextlib import suppress
from pathlib import Path

import psutil

from tests.system.agents import adapters
from tests.system.agents.model import Model
from tests.system.agents.waiting import until

ROOT = Path(__file__).parents[3]
PROGRAMS = ROOT / ".venv" / "agents" / "node_modules" / ".bin"
OPENCODE_2 = ROOT / ".venv" / "opencode2" / "node_modules" / ".bin"
TESSERA = Path(sys.executable).parent
KEY = "a-key-that-the-scripted-model-does-not-read"


class Home:
    """A temporary home with a git repository, `api`, registered in gita. Its path is short, for sockets.

    With `default_codex`, Codex uses its default model's settings: it calls tools from JavaScript, and defers
    those of MCP servers. Otherwise it gets plain function tools.
    """

    def __init__(self, model: Model, *, default_codex: bool = False) -> None:
        self.model = model
        self.path = Path(tempfile.mkdtemp(prefix="ta", dir="/tmp")).resolve()
        self.project = self.path / "api"
        self.temporary = self.path / "tmp"
        for directory in (self.project, self.temporary, self.path / "run"):
            directory.mkdir(mode=0o700)
        adapters.link(self.path / ".local" / "share")
        self.env = self._environment()
        self.start_options: dict[str, tuple[str, ...]] = {"opencode": ("--port", "0")}  # which wakes need
        self._servers: list[subprocess.Popen[bytes]] = []
        self.run("git", "init", "--quiet", ".")
        registry = self.path / ".config" / "gita" / "repos.csv"
        registry.parent.mkdir(parents=True)
        registry.write_text(f"{self.project},api,,\r\n", newline="")
        self._configure_claude()
        self._configure_codex(default_codex)
        self._configure_opencode()

    def _environment(self) -> dict[str, str]:
        """Build the environment from scratch, so that variables such as another agent's do not leak in."""
        proxy = self.model.url  # rejects every proxied request
        return {
            "HOME": str(self.path),
            "TMPDIR": str(self.temporary),
            "XDG_RUNTIME_DIR": str(self.path / "run"),
            "PATH": os.pathsep.join([str(TESSERA), str(PROGRAMS), os.environ["PATH"]]),
            "LANG": "C.UTF-8",
            "LC_ALL": "C.UTF-8",
            "SHELL": "/bin/bash",
            "TERM": "xterm-256color",
            "HTTP_PROXY": proxy,
            "HTTPS_PROXY": proxy,
            "ALL_PROXY": proxy,
            "http_proxy": proxy,
            "https_proxy": proxy,
            "all_proxy": proxy,
            "NO_PROXY": "127.0.0.1,localhost",
            "no_proxy": "127.0.0.1,localhost",
            "ANTHROPIC_BASE_URL": self.model.url,
            "ANTHROPIC_API_KEY": KEY,
            "SCRIPTED_KEY": KEY,
            "DISABLE_TELEMETRY": "1",
            "DISABLE_AUTOUPDATER": "1",
            "DISABLE_ERROR_REPORTING": "1",
            "CLAUDE_CODE_DISABLE_NONESSENTIAL_TRAFFIC": "1",
            "TESSERA_WAKE_FIND": "own",  # ignore agents that run elsewhere on this machine
            "OPENCODE_DISABLE_AUTOUPDATE": "1",
            "OPENCODE_DISABLE_MODELS_FETCH": "1",
        }

    def _configure_claude(self) -> None:
        settings = {
            "hasCompletedOnboarding": True,
            "theme": "dark",
            "customApiKeyResponses": {"approved": [KEY[-20:]]},
            "projects": {str(self.project): {"hasTrustDialogAccepted": True}},
        }
        self.write(".claude.json", json.dumps(settings))
        self.write(".claude/settings.json", "{}")

    def install_opencode_2(self) -> None:
        """Make `opencode` run version 2 in the processes and terminals that are started from now on."""
        assert OPENCODE_2.exists(), "opencode 2 is not installed: run `make agent-programs`"
        self.env["PATH"] = f"{OPENCODE_2}{os.pathsep}{self.env['PATH']}"
        self.start_options["opencode"] = ("--standalone",)

    def ask_before_commands(self) -> None:
        """Configure Claude Code and opencode to ask before every shell command, for tests of that prompt."""
        self.configure(".claude/settings.json", permissions={"ask": ["Bash"]})
        self.configure(".config/opencode/opencode.json", permission={"bash": "ask"})

    def configure(self, name: str, **settings: object) -> None:
        """Set top-level keys in a JSON file, relative to the home."""
        file = self.path / name
        self.write(name, json.dumps((json.loads(file.read_text()) if file.exists() else {}) | settings))

    def trust_worktree(self, name: str) -> set[str]:
        """Record the answer to Claude Code's trust dialog for a worktree. Return the new entries."""
        code = "from tessera.core.runtime import *; from tessera.repository.git.repository import *\n"
        code += "print(Repository(Path(), real_runtime()).clone.areas[0])"
        keys = {f"{self.run('python', '-c', code).strip()}/worktrees/{name}"}
        settings = json.loads((self.path / ".claude.json").read_text())
        settings["projects"] |= {key: {"hasTrustDialogAccepted": True} for key in keys}
        self.write(".claude.json", json.dumps(settings))
        return keys

    def _configure_codex(self, has_default_model: bool) -> None:
        model = "" if has_default_model else 'model = "scripted"\n'
        self.write(
            ".codex/config.toml",
            f"""\
{model}model_provider = "scripted"
check_for_update_on_startup = false

[analytics]
enabled = false

[model_providers.scripted]
name = "scripted"
base_url = "{self.model.url}/v1"
wire_api = "responses"
env_key = "SCRIPTED_KEY"

[projects."{self.project}"]
trust_level = "trusted"
""",
        )

    def _configure_opencode(self) -> None:
        scripted = {
            "npm": "@ai-sdk/openai-compatible",
            "models": {"scripted": {}},
            "options": {"baseURL": f"{self.model.url}/v1", "apiKey": KEY},
        }
        self.write(
            ".config/opencode/opencode.json",
            json.dumps(
                {
                    "autoupdate": False,
                    "share": "disabled",
                    "provider": {"scripted": scripted},
                    "model": "scripted/scripted",
                    "small_model": "scripted/scripted",
                }
            ),
        )

    def write(self, name: str, text: str) -> Path:
        """Write a file relative to the home and return its path."""
        path = self.path / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        return path

    def turn_review_off(self) -> None:
        """Let changes land without a reviewer agent, for which the test's script has no verdict."""
        settings = self.project / "swarm.toml"
        settings.write_text(f"review.by_default = false\n{settings.read_text()}")

    def run(self, *argv: str, code: int = 0, seconds: float = 120, **env: str) -> str:
        """Run a command in the project, assert that it exits with `code`, and return its stdout."""
        result = subprocess.run(
            argv,
            cwd=self.project,
            env=self.env | env,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=seconds,
            check=False,
        )
        assert result.returncode == code, (
            argv,
            result.returncode,
            result.stdout[-3000:],
            result.stderr[-3000:],
        )
        return result.stdout

    def start(self, *argv: str) -> subprocess.Popen[bytes]:
        """Start a process in the project that runs until the home is closed. Its output goes to the file
        `log`.
        """
        with (self.path / "log").open("ab") as log:
            server = subprocess.Popen(
                argv, cwd=self.project, env=self.env, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )
        self._servers.append(server)
        return server

    def processes(self, name: str = "", variable: str = "HOME") -> list[psutil.Process]:
        """Return every process whose HOME is this directory, or is inside it as that of a sandbox is.

        Filter here, by the start of the `name` or by a `variable` that is set: processes come and go.
        """
        found = []
        for process in psutil.process_iter():
            env = _environment_of(process)
            if variable in env and Path(env.get("HOME", "")).is_relative_to(self.path):
                with suppress(psutil.Error):
                    found += [process] if process.name().startswith(name) else []
        return found

    def environments(self, name: str = "") -> list[dict[str, str]]:
        """Return the environment of every process whose HOME is this directory."""
        return [_environment_of(process) for process in self.processes(name)]

    def worktrees(self) -> list[Path]:
        """Return the worktrees of agents, without the one in which branches are checked."""
        found = self.path.glob("tessera-worktrees/*/worktrees/*")
        return [path for path in found if path.name != "landing"]

    def close(self) -> None:
        """Kill all remaining processes, including those that agents started, and remove the directory."""

        def ended() -> bool:
            remaining = self.processes()
            for process in remaining:
                kill(process)
            psutil.wait_procs(remaining, timeout=5)
            return not remaining

        until(ended, "the processes of the home to end")
        for server in self._servers:
            server.wait()
        for link in (self.path / ".codex").glob("app-server-*/*.sock"):
            # Codex puts its sockets elsewhere if their paths here would be too long.
            link.resolve().unlink(missing_ok=True)
        shutil.rmtree(self.path, ignore_errors=True)


def _environment_of(process: psutil.Process) -> dict[str, str]:
    try:
        return {} if process.status() == psutil.STATUS_ZOMBIE else process.environ()
    except (psutil.Error, OSError):
        return {}


def kill(process: psutil.Process) -> None:
    try:
        process.kill()
    except psutil.Error:
        return
