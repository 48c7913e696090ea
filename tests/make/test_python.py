"""`make` finds a suitable Python, or says what to install before it creates anything."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.costly


ROOT = Path(__file__).parents[2]


@pytest.fixture(autouse=True)
def clone(tmp_path, monkeypatch):
    """The Makefile on a machine whose only Python is 3.9, as on a new Mac."""
    monkeypatch.chdir(tmp_path)
    shutil.copytree(ROOT / "make", "make")
    for name in ("Makefile", "pyproject.toml", "constraints.txt"):
        shutil.copy(ROOT / name, name)
    finder = Path("make/find_python.sh")
    finder.write_text(finder.read_text().replace(" /usr/", " ./usr/").replace(" /opt/", " ./opt/"))
    write_old_python("usr/bin/python3")
    for name in ("sh", "make", "grep"):
        Path("usr/bin", name).symlink_to(shutil.which(name))
    Path("make/run_pip.py").write_text("")


def write_script(path, text):
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    Path(path).write_text(f"#!/bin/sh\n{text}\n")
    Path(path).chmod(0o755)


def write_old_python(path):
    write_script(path, f'exec "{sys.executable}" -c "import sys; sys.version_info = (3, 9, 6); $2"')


def make(*arguments):
    env = {"PATH": os.path.abspath("usr/bin")}
    return subprocess.run(["make", *arguments], env=env, capture_output=True, text=True, check=False)


def has_suitable_environment():
    return subprocess.call([".venv/bin/python", "-c", "import sys; assert sys.version_info >= (3, 11)"]) == 0


@pytest.mark.parametrize("target", ["demo", "test"])
def test_an_old_python_creates_nothing(target):
    result = make(target)

    assert result.returncode != 0
    assert "brew install python" in result.stderr
    assert not Path(".venv").exists()


@pytest.mark.parametrize("path", ["usr/bin/python3.13", "opt/homebrew/bin/python3"])
def test_a_newer_python_is_found(path):
    write_script(path, f'exec "{sys.executable}" "$@"')

    make(".venv/bin/uv").check_returncode()

    assert has_suitable_environment()


def test_a_named_python_is_never_replaced_by_another():
    write_script("usr/bin/python3.13", f'exec "{sys.executable}" "$@"')

    assert "PYTHON=python3 is not Python 3.11 or newer" in make("demo", "PYTHON=python3").stderr
    assert not Path(".venv").exists()


def test_an_environment_with_an_old_python_is_recreated():
    write_old_python(".venv/bin/python")

    make(".venv/bin/uv", f"PYTHON={sys.executable}").check_returncode()

    assert has_suitable_environment()
