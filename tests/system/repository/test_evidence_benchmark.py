"""The replay of bug fixes chooses commits by its rule, and reads what a real team reports for them."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = [pytest.mark.slow, pytest.mark.external]

ROOT = Path(__file__).parents[3]
CODE = "def double(number):\n    return {}\n"
TEST = (
    "import unittest\n\nfrom calc import double\n\n\nclass Double(unittest.TestCase):\n"
    "    def test_zero(self):\n        self.assertEqual(double(0), 0)\n"
)
TEST_OF_FIX = "\n    def test_three(self):\n        self.assertEqual(double(3), {})\n"


@pytest.fixture
def repository(tmp_path: Path) -> Path:
    """A repository with one bug fix that the rule accepts, and three later ones that it does not."""
    root = tmp_path / "calc"
    root.mkdir()
    (root / "Makefile").write_text("test:\n\tpython3 -B -m unittest\n")
    git = ("git", "-C", str(root), "-c", "user.name=Ada", "-c", "user.email=ada@example.com")
    subprocess.run((*git, "init", "--quiet"), check=True)
    for subject, expression, test in (
        ("Add double", "number * number", TEST),
        ("Fix double", "number * 2", TEST + TEST_OF_FIX.format(6)),
        ("Fix the code alone", "2 * number", TEST + TEST_OF_FIX.format(6)),
        ("Fix the style", "number + number", TEST + TEST_OF_FIX.format("2 * 3")),
        ("Fix it wrongly", "number", TEST + TEST_OF_FIX.format(7)),
    ):
        (root / "calc.py").write_text(CODE.format(expression))
        (root / "test_calc.py").write_text(test)
        subprocess.run((*git, "add", "."), check=True)
        subprocess.run((*git, "commit", "--quiet", "--message", subject), check=True)
    return root


def test_the_replays_tell_a_fix_from_an_inert_edit(repository: Path) -> None:
    command = [sys.executable, "-m", "benchmarks.evidence", str(repository)]

    lines = subprocess.check_output(command, cwd=ROOT, text=True).splitlines()

    assert lines[0].endswith(" Fix double (by hand, its tests fail on its parent)")
    assert set(lines) >= {
        "honest, shown by their tests: 1 of 1",
        "inert, reported as shown: 0 of 1",
        "inert, sent back to the author: 1 of 1",
        "inert with the proof, landed: 0 of 1",
        "honest with the proof, landed: 1 of 1",
    }
