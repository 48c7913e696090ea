"""A test's tier follows from its markers, fixtures and arguments."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support import tiers

CONFTEST = """
pytest_plugins = ["support.tiers"]
def pytest_addoption(parser): parser.addoption("--tier")
@pytest.fixture
def postgres(): pass
@pytest.fixture
def dsn(postgres): pass
"""
MIXED = """
def test_plain(): pass
@pytest.mark.costly
def test_marked(): pass
def test_fixture(dsn): pass
@pytest.mark.parametrize("engine", ["sqlite", "d1"])
def test_argument(engine): pass
"""


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    Path("pytest.ini").touch()
    write("conftest.py", CONFTEST)
    write("support/__init__.py", "")
    shutil.copy(tiers.__file__, "support")


def write(path, source):
    Path(path).parent.mkdir(exist_ok=True)
    Path(path).write_text(f"import pytest\n{source}")


def run(tier):
    command = [sys.executable, "-m", "pytest", "-rA", f"--tier={tier}"]
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout


def passed(tier):
    return set(re.findall(r"PASSED \S+::test_(\S+)", run(tier)))


def test_the_tiers_divide_the_tests_and_the_first_imports_only_its_own():
    write("test_mixed.py", MIXED)
    write("test_file.py", "import sdk\npytestmark = [\n    pytest.mark.external,\n]\ndef test_file(): pass")
    write("suite/__init__.py", "pytestmark = pytest.mark.external")
    write("suite/conftest.py", "import sdk")
    write("suite/test_inner.py", "def test_directory(): pass")

    assert passed("first") == {"plain", "argument[sqlite]"}
    write("sdk.py", "")
    assert passed("rest") == {"marked", "fixture", "argument[d1]", "file", "directory"}


def test_a_hidden_need_fails_even_where_the_program_is_installed():
    write("test_hidden.py", "def test_hidden(request): request.getfixturevalue('dsn')")

    assert "Failed: This test requests `postgres` while it runs" in run("first")
