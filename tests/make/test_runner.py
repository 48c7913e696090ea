"""The runner of `make test`, on a small project with real pytest processes."""

from __future__ import annotations

import itertools
import json
import os
import signal
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import psutil
import pytest

from make.runner import groups, targets
from make.runner.groups import Check, Group
from make.runner.report import Report
from make.runner.run import Run
from tests.support.waiting import until

ROOT = Path(__file__).parents[2]
PASSES = "def test_passes(): pass\n"
FAILS = "def test_fails(): print('a clue'); assert 1 == 2\n"
HANGS = """
import os, pathlib, time
def test_hangs(request):
    request.addfinalizer(pathlib.Path("cleaned").touch)
    os.symlink(str(os.getpid()), "pid")
    while True: time.sleep(0.05)
"""


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    Path("pytest.ini").touch()


def group(name: str, source: str, **settings) -> Group:
    Path(f"test_{name}.py").write_text(source)
    return groups.Tests(name, [f"test_{name}.py"], python=sys.executable, **settings)


@contextmanager
def running(*table: Group, stop_early: bool = False) -> Iterator[subprocess.Popen[str]]:
    code = f"""
from make.runner.groups import Check, Tests
from make.runner import run
run.CLEANUP_SECONDS_MAX = 300
raise SystemExit(run.Run("test", {list(table)!r}).execute(1, stop_early={stop_early}))
"""
    with subprocess.Popen([sys.executable, "-c", code], stdout=subprocess.PIPE, text=True) as runner:
        try:
            yield runner
        finally:
            runner.terminate()


def run(*table: Group, status: int, stop_early: bool = False) -> list[str]:
    with running(*table, stop_early=stop_early) as runner:
        output = runner.communicate()[0]
    assert runner.returncode == status, output
    assert "\x1b" not in output
    return output.splitlines()


@pytest.mark.costly
def test_a_run_ends_with_one_total_and_keeps_the_logs() -> None:
    parallel = group("b", PASSES, processes=2, options=("-p", "xdist.plugin"))

    lines = run(Check("lint", "echo tidy"), group("a", PASSES), parallel, status=0)

    assert lines[3].split()[:3] == ["passed", "b", "1/1"]
    assert lines[-1].startswith("Passed: 3 of 3 groups succeeded; 2 passed in ")
    assert Path("build/logs/test/lint.log").read_text().endswith("\ntidy\n")


@pytest.mark.costly
def test_the_printed_command_reruns_exactly_what_failed() -> None:
    source = """
import os, pytest
@pytest.mark.parametrize("text", ["fine", "it's $odd"])
def test_text(text): assert text == "fine" or os.environ.get("BACKEND") != "http"
def test_teardown(request): request.addfinalizer(lambda: pytest.fail("\\ud800"))
"""
    lines = run(group("a", source, backend="http"), Check("later", "true"), status=1)

    assert [line for line in lines if line.startswith("FAILED")] == [
        "FAILED test_a.py::test_text[it's $odd]",
        "FAILED test_a.py::test_teardown",
    ]
    assert lines[-1].startswith("Failed: 1 of 2 groups succeeded; 2 failed, 1 passed in ")
    rerun = subprocess.getoutput(lines[lines.index("To rerun what failed:") + 1])
    assert "collected 2 items" in rerun
    assert "1 failed" in rerun


@pytest.mark.costly
@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ("", "FAILED a - exited with status 5"),
        ("import missing", "FAILED test_a.py"),
        ("os._exit(0)", "FAILED a - ran no tests"),
        (PASSES + "def test_exits(): os._exit(0)", "FAILED a - ended after 1 of 2 tests"),
        ("def test_dies(): os.kill(os.getpid(), 9)", "FAILED test_a.py::test_dies"),
        (PASSES + "atexit.register(os._exit, 1)", "FAILED a - exited with status 1"),
    ],
    ids=["empty", "import error", "exit on import", "exit in a test", "killed", "error at exit"],
)
def test_a_broken_group_fails(source: str, expected: str) -> None:
    lines = run(group("a", f"import atexit, os\n{source}"), status=1)

    assert expected in lines
    assert "  make test ONLY=a" in lines
    assert lines[-1].startswith("Failed: 0 of 1 groups")


@pytest.mark.costly
def test_the_summary_says_why_each_test_failed() -> None:
    lines = run(group("a", FAILS), group("b", "import missing"), status=1)

    following = dict(itertools.pairwise(lines))
    assert following["FAILED test_a.py::test_fails"] == "  test_a.py:1: assert 1 == 2"
    assert following["FAILED test_b.py"].endswith("No module named 'missing'")


@pytest.mark.parametrize(("seconds", "is_mentioned"), [(1, False), (60, True)])
def test_the_summary_of_a_failed_run_mentions_a_pause(capsys, monkeypatch, seconds, is_mentioned) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(signal, "signal", lambda *_: None)
        patch.setattr(time, "time", itertools.count(step=seconds).__next__)
        assert Run("test", [Check("a", "false")]).execute(1, stop_early=False) == 1

    assert ("The run was paused for" in capsys.readouterr().out) == is_mentioned


def test_a_failed_check_and_a_missing_python_fail() -> None:
    lines = run(Check("lint", "echo untidy; false"), groups.Tests("a", [], python="./missing"), status=1)

    assert {"untidy", "FAILED lint - exited with status 1", "FAILED a - exited with status 127"} <= {*lines}


@pytest.mark.costly
def test_a_failure_is_printed_immediately_and_ctrl_c_prints_the_summary() -> None:
    with running(group("a", FAILS + HANGS), Check("later", "true")) as runner:
        assert "a clue\n" in runner.stdout
        until(Path("pid").is_symlink)
        runner.send_signal(signal.SIGINT)
        lines = runner.stdout.read().splitlines()
        assert runner.wait() == 130

    assert [line for line in lines if line.startswith("FAILED")] == ["FAILED test_a.py::test_fails"]
    assert "  make test ONLY=a,later" in lines
    assert Path("cleaned").exists()
    assert not psutil.pid_exists(int(os.readlink("pid")))


def test_a_second_ctrl_c_kills_a_group_that_ignores_the_first() -> None:
    stubborn = Check("a", "trap ': > interrupted' INT; : > ready; while :; do sleep 0.1; done")
    with running(stubborn) as runner:
        for name in ("ready", "interrupted"):
            until(Path(name).exists)
            runner.send_signal(signal.SIGINT)

        assert "\nStopped: 0 of 1 groups" in runner.communicate()[0]


def test_an_early_stop_starts_no_further_group() -> None:
    lines = run(Check("lint", "false"), Check("later", "touch started"), status=1, stop_early=True)

    assert "  make test ONLY=later" in lines
    assert not Path("started").exists()


def test_progress_is_replaced_on_a_terminal(capsys, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    report = Report("test", [targets.LINT])

    report.progress([])
    report.print("first")
    report.print("second")

    assert capsys.readouterr().out.endswith("0/1 groups done\n\x1b[1F\x1b[Jfirst\nsecond\n")


def test_every_file_is_in_exactly_one_part() -> None:
    def files(paths: list[str]) -> set[Path]:
        return {file for path in paths for file in [ROOT / path, *(ROOT / path).rglob("test_*.py")]}

    runs: Counter[Path] = Counter()
    for part in (each for each in targets.TARGETS["test-all"] if each.name in groups.PARTS):
        runs.update(files(part.paths) - files(part.ignored))

    assert [file for file in files(["tests"]) if runs[file] != 1] == []


@pytest.mark.costly
def test_the_shards_have_all_tests_and_each_has_the_guarantees() -> None:
    Path("tests").mkdir()
    Path("tests/README.md").write_text("\n## Guarantees\n| Nothing is lost | `test_a.py::test_kept` |\n")
    cases = "@__import__('pytest').mark.parametrize('case', range(12))\n"
    Path("tests/test_a.py").write_text(
        f"{cases}def test_other(case): pass\n{cases}def test_kept(case): pass\n"
    )
    runs = []
    for shard in ("1/2", "2/2"):
        tests = groups.Tests("a", ["tests"], python=sys.executable, shard=shard)
        with running(tests) as runner:
            runner.communicate()
        assert runner.returncode == 0
        events = map(json.loads, Path("build/logs/test/a.jsonl").read_text().splitlines())
        runs.append({event[1] for event in events if event[0] == "finished"})

    assert len(runs[0] | runs[1]) == 24
    assert len(runs[0] & runs[1]) in (12, 13)  # the first test is in every shard too
    assert all(sum("test_kept" in test for test in run) == 12 for run in runs)
    assert all(len(run) < 24 for run in runs)
