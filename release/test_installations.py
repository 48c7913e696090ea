"""Install the release in each documented way, and run the quick start, the tutorials and the demo.

Everything runs outside the checkout, with a new home directory. Only the installers see the real one, which
has their caches and index settings. They ignore constraints.txt, as they do for users.
"""

from __future__ import annotations

import os
import re
import subprocess
import tempfile
import tomllib
from collections.abc import Iterator
from pathlib import Path

import pytest

from release.artifacts import WHEEL
from release.build import ROOT, UV, git
from release.pythons import NEWEST, OLDEST, TUTORIAL, find_python
from tessera.core.names import VERSION
from tests.system.agents import homes, test_tutorial
from tests.system.pages.terminal import assert_as_shown, paste

PROJECT = tomllib.loads(git("show", "HEAD:pyproject.toml"))["project"]
SOURCES = {"wheel": str(WHEEL), "git": f"git+{ROOT.as_uri()}@{git('rev-parse', 'HEAD')}"}
PAGES = ("README.md", "docs/tutorials/install.md", "docs/tutorials/tasks.md", "docs/guides/plans.md")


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


@pytest.mark.parametrize("source", SOURCES)
@pytest.mark.parametrize("installer", ["uv", "pip"])
def test_the_first_pages_and_the_demo_work(installer: str, source: str, python: str, home: Path) -> None:
    scripts = install(installer, SOURCES[source], python, home)
    programs = ROOT / ".venv" / "programs"  # has bubblewrap, if the system does not
    path = os.pathsep.join([*map(str, scripts), "/usr/local/bin", os.defpath, str(programs)])

    for page in PAGES:
        assert_as_shown(ROOT / page, path)
    assert not re.search(r"Traceback|\wWarning: ", paste("tessera demo", home, path))

    subprocess.run(
        [UV, "pip", "install", "-q", f"--python={scripts[-1]}/python", "openai"], cwd=home, check=True
    )
    assert_as_shown(ROOT / "docs/tutorials/durable.md", path)


@pytest.mark.parametrize("source", SOURCES)
def test_the_quick_start_wakes_a_real_agent(source: str, home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    scripts, _ = install("uv", SOURCES[source], find_python(TUTORIAL), home)
    monkeypatch.setattr(homes, "TESSERA", scripts)
    test_tutorial.test_the_readme_quick_start()


def test_uvx_runs_the_wheel(python: str, home: Path) -> None:
    uvx = [UV, "tool", "run", "--quiet", "--isolated", "--python", python, WHEEL, "--version"]

    assert subprocess.check_output(uvx, cwd=home, text=True) == f"tessera, version {VERSION}\n"
