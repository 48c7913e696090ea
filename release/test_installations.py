"""Install the release in each documented way, and run the README's quick starts and the demo.

Everything runs outside the checkout, with a new home directory. Only the installers see the real one, which
has their caches and index settings. They ignore constraints.txt, as they do for users.
"""

from __future__ import annotations

import os
import re
import shutil
import signal
import subprocess
import tempfile
import tomllib
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path

import pytest

from release.build import ROOT, UV, git
from release.pythons import NEWEST, OLDEST, TUTORIAL, find_python
from release.test_artifacts import WHEEL
from tessera.core.names import VERSION
from tests.system.agents import homes, test_coordination
from tests.system.agents.model import Model
from tests.system.repository.test_doc_examples import AGENT, BLOCK, OFFLINE_MODEL, PROLOGUE, free_port

TIMEOUT_SECONDS = 300
PROJECT = tomllib.loads(git("show", "HEAD:pyproject.toml"))["project"]
SOURCES = {"wheel": str(WHEEL), "git": f"git+{ROOT.as_uri()}@{git('rev-parse', 'HEAD')}"}
# The README describes these commands in prose. The approval is rejected until the task has asked for it.
PIPELINE = f"""
python "{OFFLINE_MODEL}" python pipeline.py &
until tessera answer report-1 true 2> /dev/null; do kill -0 $!; sleep 0.5; done
wait $!
"""


@pytest.fixture(params=sorted({OLDEST, TUTORIAL, NEWEST}))
def python(request: pytest.FixtureRequest) -> str:
    return find_python(request.param)


@pytest.fixture
def home() -> Iterator[Path]:
    with tempfile.TemporaryDirectory() as directory:
        yield Path(directory)


def install(installer: str, source: str, python: str, home: Path) -> list[Path]:
    """Install Tessera under `home`, and return the directories that provide `tessera` and `python`."""
    if installer == "pip":
        scripts = home / "venv" / "bin"
        subprocess.run([python, "-m", "venv", scripts.parent], check=True)
        subprocess.run([scripts / "pip", "install", "--quiet", source], cwd=home, check=True)
        return [scripts]
    tools = home / ".local" / "share" / "uv" / "tools"
    scripts = home / ".local" / "bin"
    env = {**os.environ, "UV_TOOL_DIR": str(tools), "UV_TOOL_BIN_DIR": str(scripts)}
    subprocess.run([UV, "tool", "install", "-q", "--python", python, source], cwd=home, env=env, check=True)
    return [scripts, tools / PROJECT["name"] / "bin"]


def shell(script: str, directory: Path, env: dict[str, str]) -> str:
    """Run a script without a terminal, stop what it leaves running, and return its output."""
    directory.mkdir(exist_ok=True)
    with tempfile.TemporaryFile("w+") as file:
        process = subprocess.Popen(
            ["bash", "-c", PROLOGUE + script],
            cwd=directory,
            env=env,
            stdin=subprocess.DEVNULL,
            stdout=file,
            stderr=file,
            start_new_session=True,
        )
        with suppress(subprocess.TimeoutExpired):
            process.wait(TIMEOUT_SECONDS)
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()
        file.seek(0)
        output = file.read()
    assert process.returncode == 0, output
    assert not re.search(r"Traceback|\wWarning: ", output), output
    return output


@pytest.mark.parametrize("source", SOURCES)
@pytest.mark.parametrize("installer", ["uv", "pip"])
def test_the_quick_starts_and_the_demo_work(installer: str, source: str, python: str, home: Path) -> None:
    path = [*map(str, install(installer, SOURCES[source], python, home)), "/usr/local/bin", os.defpath]
    env = {"HOME": str(home), "PATH": os.pathsep.join(path), "LANG": "C.UTF-8", "TESSERA_PORT": free_port()}
    blocks = [block for _, block in BLOCK.findall(git("show", "HEAD:README.md"))]
    (plain,) = (block for block in blocks if "tessera queues define" in block)
    (agents,) = (block for block in blocks if "tessera init" in block)
    (pipeline,) = (block for block in blocks if block.startswith("# pipeline.py\n"))

    assert shell("tessera --version", home, env) == f"tessera, version {VERSION}\n"

    assert "HELLO" in shell(plain, home / "plain", env)

    shell(f"{AGENT}\n{agents}", home / "repository", env)
    assert "Hello" in shell("git show HEAD:README.md", home / "repository", env)

    shell("tessera demo", home, env)

    (home / "pipeline").mkdir()
    (home / "pipeline" / "pipeline.py").write_text(pipeline, encoding="utf-8")
    installed = shutil.which("python", path=env["PATH"])
    subprocess.run([UV, "pip", "install", "-q", f"--python={installed}", "openai"], cwd=home, check=True)
    assert "in five words: Exports" in shell(PIPELINE, home / "pipeline", env)


@pytest.mark.parametrize("source", SOURCES)
def test_the_quick_start_wakes_a_real_agent(source: str, home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    scripts, _ = install("uv", SOURCES[source], find_python(TUTORIAL), home)
    monkeypatch.setattr(homes, "TESSERA", scripts)
    with closing(Model()) as model:
        test_coordination.test_the_readme_quick_start(model)


def test_uvx_runs_the_wheel(python: str, home: Path) -> None:
    uvx = [UV, "tool", "run", "--quiet", "--isolated", "--python", python, WHEEL, "--version"]

    assert subprocess.check_output(uvx, cwd=home, text=True) == f"tessera, version {VERSION}\n"
