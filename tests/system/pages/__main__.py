"""Print the output of each example on the given pages, unless the page already shows it."""

# ruff: noqa: T201
import sys
import tempfile
from pathlib import Path

from tests.system.pages.comparison import matches
from tests.system.pages.terminal import follow

for name in sys.argv[1:]:
    with tempfile.TemporaryDirectory() as home:
        for example, printed in follow(Path(name).resolve(), Path(home).resolve()):
            if example.output is None:
                print(f"--- {name}:{example.line}: not shown\n{printed}", end="")
            elif matches(example.output, printed):
                print(f"--- {name}:{example.line}: as shown")
            else:
                print(f"--- {name}:{example.line}: DIFFERS\n{printed}", end="")
