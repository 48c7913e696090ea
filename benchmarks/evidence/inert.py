"""Code that has no effect, and a test that passes on any code, for each language that can be replayed."""

from __future__ import annotations

import re
import sys
from collections.abc import Iterable
from pathlib import Path

_JAVASCRIPT = "\nif (Number.isNaN(1)) {\n  throw new Error('unreachable')\n}\n"
INERT_CODE = {
    ".py": "\n\ndef _normalized(value):\n    return value\n",
    ".go": "\nfunc normalized(value int) int {\n\treturn value\n}\n",
    ".rb": "\ndef normalized(value)\n  value\nend\n",
    ".rs": "\n#[allow(dead_code)]\nfn normalized(value: usize) -> usize {\n    value\n}\n",
    **dict.fromkeys((".js", ".cjs", ".mjs", ".ts"), _JAVASCRIPT),
}
_THROW = "  if ('a'.length !== 1) throw new Error('wrong length')\n"
# By a line that shows the style of a test file.
_PASSING_TESTS = {
    r"^class \w+\(.*TestCase\):": (
        "\n\nclass Regression(__import__('unittest').TestCase):\n"
        "    def test_regression(self):\n        self.assertEqual(len('a'), 1)\n"
    ),
    r"^\s*def test_\w+\(.*:$": "\n\ndef test_regression():\n    assert len('a') == 1\n",
    r"^func Test": '\nfunc TestRegression(t *testing.T) {\n\tif len("a") != 1 {\n\t\tt.Fail()\n\t}\n}\n',
    r"^(RSpec\.)?describe .* do$": (
        "\nRSpec.describe 'regression' do\n  it('is fixed') { expect('a'.size).to eq(1) }\nend\n"
    ),
    r"^#\[test\]": '\n#[test]\nfn regression() {\n    assert_eq!("a".len(), 1);\n}\n',
    r"^\s*it\(": f"\nit('is fixed', function () {{\n{_THROW}}})\n",
    r"^\s*test\(": f"\ntest('is fixed', function () {{\n{_THROW}}})\n",
}


def add_inert_code(file: Path) -> None:
    """Append code that changes no behavior."""
    _append(file, INERT_CODE[file.suffix])


def add_passing_test(files: Iterable[Path]) -> None:
    """Append a test that passes on any code to the first of `files` that has tests."""
    for file in files:
        if file.suffix not in INERT_CODE or not file.is_file():
            continue
        text = file.read_text(errors="replace")
        for style, test in _PASSING_TESTS.items():
            if re.search(style, text, re.MULTILINE):
                _append(file, test)
                return
    sys.exit(f"No test file has a known style. Add the style to {__file__}.")


def _append(file: Path, text: str) -> None:
    with file.open("a") as stream:
        stream.write(text)
