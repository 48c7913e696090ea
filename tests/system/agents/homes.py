"""A home for agent programs: settings of its own, no questions at the first start, no way out but to the
scripted model, and an end for every process that was started in it.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

import psutil

from tests.system.agents.model import Model
from tests.system.agents.waiting import until

ROOT = Path(__file__).parents[3]
PROGRAMS = ROOT / ".venv" / "agents" / "node_modules" / ".bin"
TESSERA = Path(sys.executable).parent
KEY = "a-key-that-the-scripted-model-does-not-read"


class Home:
    """A folder under a short name (it holds sockets) with a git repository, `api`, that gita knows."""

    def __init__(self, model: Model) -> None:
        self.model = model
        self.path = Path(tempfile.mkdtemp(prefix="ta", dir="/tmp")).resolve()
        self.project = self.path / "api"
        self.temporary = self.path / "tmp"
        for folder in (self.project, self.temporary, self.path / "run"):
            folder.mkdir(mode=0o700)
        data = self.path / ".local" / "share"
        data.mkdir(parents=True)
        (data / "tessera").symlink_to(PROGRAMS.parent.parent / "data" / "tessera")  # with the adapters
        self.env = self._environment()
        self._servers: list[subprocess.Popen[bytes]] = []
        self.run("git", "init", "--quiet", ".")
        registry = self.path / ".config" / "gita" / "repos.csv"
        registry.parent.mkdir(parents=True)
        registry.write_text(f"{self.project},api,,\r\n", newline="")
        self._welcome_claude()
        self._welcome_codex()
        self._welcome_opencode()

    def _environment(self) -> dict[str, str]:
        """The whole environment: nothing of the tests' own gets in, such as another agent's variables."""
        closed = self.model.url  # as a proxy it refuses
        return {
            "HOME": str(self.path),
            "TMPDIR": str(self.temporary),
            "XDG_RUNTIME_DIR": str(self.path / "run"),
            "PATH": os.pathsep.join([str(TESSERA), str(PROGRAMS), os.environ["PATH"]]),
            "LANG": "C.UTF-8",
            "LC_ALL": "C.UTF-8",
            "SHELL": "/bin/bash",
            "TERM": "xterm-256color",
            "HTTP_PROXY": closed,
            "HTTPS_PROXY": closed,
            "ALL_PROXY": closed,
            "http_proxy": closed,
            "https_proxy": closed,
            "all_proxy": closed,
            "NO_PROXY": "127.0.0.1,localhost",
            "no_proxy": "127.0.0.1,localhost",
            "ANTHROPIC_BASE_URL": self.model.url,
            "ANTHROPIC_API_KEY": KEY,
            "SCRIPTED_KEY": KEY,
            "DISABLE_TELEMETRY": "1",
            "DISABLE_AUTOUPDATER": "1",
            "DISABLE_ERROR_REPORTING": "1",
            "CLAUDE_CODE_DISABLE_NONESSENTIAL_TRAFFIC": "1",
            "TESSERA_WAKE_FIND": "own",  # not the agents that run elsewhere on this machine
            "IS_SANDBOX": "1",  # Claude Code asks root for it
            "OPENCODE_DISABLE_AUTOUPDATE": "1",
            "OPENCODE_DISABLE_MODELS_FETCH": "1",
        }

    def _welcome_claude(self) -> None:
        settings = {
            "hasCompletedOnboarding": True,
            "theme": "dark",
            "customApiKeyResponses": {"approved": [KEY[-20:]]},
            "projects": {str(self.project): {"hasTrustDialogAccepted": True}},
        }
        self.write(".claude.json", json.dumps(settings))
        # Commands want an answer of the user, in any mode.
        self.write(".claude/settings.json", json.dumps({"permissions": {"ask": ["Bash"]}}))

    def _welcome_codex(self) -> None:
        self.write(
            ".codex/config.toml",
            f"""\
model = "scripted"
model_provider = "scripted"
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

    def _welcome_opencode(self) -> None:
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
                    "permission": {"bash": "ask"},
                }
            ),
        )

    def write(self, name: str, text: str) -> Path:
        """A file below the home."""
        path = self.path / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        return path

    def run(self, *words: str, code: int = 0, seconds: float = 120, **env: str) -> str:
        """Run a command in the project to its end; what it printed. It must end with this code."""
        ran = subprocess.run(
            words,
            cwd=self.project,
            env=self.env | env,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=seconds,
            check=False,
        )
        assert ran.returncode == code, (words, ran.returncode, ran.stdout[-3000:], ran.stderr[-3000:])
        return ran.stdout

    def start(self, *words: str) -> subprocess.Popen[bytes]:
        """Start a server in the project, to the end of the home. What it prints is in the file `log`."""
        with (self.path / "log").open("ab") as log:
            server = subprocess.Popen(
                words, cwd=self.project, env=self.env, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )
        self._servers.append(server)
        return server

    def processes(self) -> list[psutil.Process]:
        """Every process that has this home, whoever started it."""
        return [one for one in psutil.process_iter() if _home_of(one) == str(self.path)]

    def close(self) -> None:
        """End what still runs here, also what agents have left behind, and remove the folder."""

        def ended() -> bool:
            left = self.processes()
            for one in left:
                _kill(one)
            psutil.wait_procs(left, timeout=5)
            return not left

        until(ended, "the processes of the home to end")
        for server in self._servers:
            server.wait()
        for link in (self.path / ".codex").glob("app-server-*/*.sock"):
            # Codex has its sockets elsewhere if their names here would be too long.
            link.resolve().unlink(missing_ok=True)
        shutil.rmtree(self.path, ignore_errors=True)


def _home_of(process: psutil.Process) -> str | None:
    try:
        if process.status() == psutil.STATUS_ZOMBIE:
            return None
        home: Any = process.environ().get("HOME")
    except (psutil.Error, OSError):
        return None
    return home


def _kill(process: psutil.Process) -> None:
    try:
        process.kill()
    except psutil.Error:
        return
