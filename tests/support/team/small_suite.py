"""A project's tests, which a change can break one at a time."""

import os
import sys
from pathlib import Path

MODULES = Path(os.environ.get("TEST_RUNNERS", Path(__file__).parents[3] / ".venv/test-runners/node_modules"))
UNITTEST = f"{sys.executable} -B -m unittest"
# Each test fails if a file of its name exists.
TESTS = """\
import os, unittest
class Files(unittest.TestCase):
    def test_old(self): assert not os.path.exists("old")
    def test_new(self): assert not os.path.exists("new")
    def test_other(self): pass
"""
OLD = "test_files.py::Files::test_old"
NEW = "test_files.py::Files::test_new"
