"""Which of a change's files a proof command names."""

import pytest

from tessera.changes.named_files import matching, named_paths, run_paths

FILES = ["repro.sh", "a b.py", "src/app.py", "tools/repro.py", "tools/deep/x.py", "words.txt"]


@pytest.mark.parametrize(
    ("command", "run"),
    [
        ("./repro.sh&&true", ["repro.sh"]),
        ("python 'a b.py' <words.txt", ["a b.py", "words.txt"]),
        ("cd tools && python repro.py", ["tools/repro.py"]),
        ("cat src/app.py | grep -q 'a b'", []),
        ("cat repro.sh | sh", ["repro.sh"]),
        ("pytest tools/repro.py::test_a[x=1] --config=words.txt", ["tools/repro.py", "words.txt"]),
        ("""sh -c "python tools/*.py | grep ok" """, ["tools/repro.py"]),
        ("sh repro.sh # it's unbalanced", ["repro.sh"]),
        ('test "$(sh repro.sh)" = 1', ["repro.sh"]),
        ("! git grep -n old -- src/app.py", []),
        ("! grep -f words.txt src/*.py\nsh repro.sh", ["repro.sh", "words.txt"]),
        ("[ -f src/app.py ]", []),
        ("! grep -r old src ../repro.sh /repro.sh", []),
    ],
)
def test_only_the_files_that_run_count(command, run):
    assert matching(run_paths(command), FILES) == run


def test_a_module_is_needed_but_keeps_its_old_version():
    command = "python -m src.app"

    assert (matching(named_paths(command), FILES), matching(run_paths(command), FILES)) == (
        ["src/app.py"],
        [],
    )
