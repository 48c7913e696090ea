"""Which of a change's files a proof command names."""

import pytest

from tessera.changes.named_files import matching, named_paths, run_paths

FILES = ["repro.sh", "a b.py", "src/app.py", "tools/repro.py", "tools/deep/x.py", "words.txt"]


@pytest.mark.parametrize(
    ("command", "run", "searched"),
    [
        ("./repro.sh&&true", ["repro.sh"], []),
        ("python 'a b.py' <words.txt", ["a b.py", "words.txt"], []),
        ("cd tools && python repro.py", ["tools/repro.py"], []),
        ("python -m src.app", [], ["src/app.py"]),
        ("cat src/app.py | grep -q 'a b'", [], ["src/app.py"]),
        ("cat repro.sh | sh", ["repro.sh"], []),
        ("pytest tools/repro.py::test_a[x=1] --config=words.txt", ["tools/repro.py", "words.txt"], []),
        ("""sh -c "python tools/*.py | grep ok" """, ["tools/repro.py"], []),
        ("sh repro.sh # it's unbalanced", ["repro.sh"], []),
        ('test "$(sh repro.sh)" = 1', ["repro.sh"], []),
        ("! git grep -n old -- src/app.py", [], ["src/app.py"]),
        ("! grep -f words.txt src/*.py\nsh repro.sh", ["repro.sh", "words.txt"], ["src/app.py"]),
        ("[ -f src/app.py ]", [], ["src/app.py"]),
        ("! grep -r old src ../repro.sh /repro.sh", [], []),
    ],
)
def test_files_that_run_differ_from_those_that_are_searched(command, run, searched):
    assert matching(run_paths(command), FILES) == run
    assert set(matching(named_paths(command), FILES)) == {*run, *searched}
