"""`tessera work MODULE:APP`."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from click.testing import CliRunner

import tessera
from tessera.cli.main import main

pytestmark = pytest.mark.usefixtures("new_interpreters")


PIPELINE = """
import sys
from dataclasses import dataclass

import tessera

app = tessera.App("own.db", queue="docs")

@dataclass
class Count:
    words: int

@app.task
def count(text: str, context) -> Count:
    return context.step("count", lambda: Count(len(text.split())))

@app.task(queue="other", retries=0)
def fail() -> None:
    raise KeyError("missing")

if __name__ == "__main__":
    count.enqueue("one two", task_id="for-the-worker", delay=1000)
    with app.background():
        print(count.enqueue("one").result(), "pydantic" in sys.modules)
"""


@pytest.fixture(autouse=True)
def _isolated_imports(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, default_signals: None
) -> Iterator[None]:
    monkeypatch.setattr(sys, "path", list(sys.path))
    monkeypatch.setenv("TESSERA_STORE", "not-the-apps.db")
    (tmp_path / "pipeline.py").write_text(PIPELINE)
    yield
    for name in ("pipeline", "jobs", "jobs.pipeline", "broken"):
        sys.modules.pop(name, None)


def work(*arguments: str, code: int = 0) -> str:
    result = CliRunner().invoke(main, ["work", *arguments], catch_exceptions=False)
    assert result.exit_code == code, result.output
    return result.stderr


@pytest.mark.costly
def test_a_script_and_a_worker_agree(tmp_path: Path) -> None:
    """A task has the same name in both, and Pydantic is never imported."""
    script = subprocess.run([sys.executable, "-W", "error", "pipeline.py"], capture_output=True, text=True)
    assert script.stdout == "Count(words=1) False\n", script.stderr

    with tessera.open("own.db") as store:
        store.cancel("for-the-worker", "only its kind matters")
        counting = store.enqueue(queue="docs", kind=store.task("for-the-worker").kind, brief={"text": "a b"})
        store.enqueue(queue="other", kind="fail", brief={})
        lines = work("pipeline:app", "--drain", "--queue", "docs").splitlines()

        assert (
            lines[0].partition("Z info tessera.worker: ")[2]
            == f"worker started on {tmp_path}/own.db (queues: docs; tasks: count, fail; parallel: 16)"
        )
        assert (len(lines), store.result(counting)) == (2, {"words": 2})
        assert 'raise KeyError("missing")' in work("pipeline.py", "--once", "--quiet")


def test_a_file_in_a_package_and_another_store(tmp_path: Path) -> None:
    (tmp_path / "src/jobs").mkdir(parents=True)
    (tmp_path / "src/jobs/__init__.py").write_text("")
    (tmp_path / "src/jobs/pipeline.py").write_text(f"from . import __name__ as package\n{PIPELINE}")

    started = work("src/jobs/pipeline.py:app", "--store", "new.db", "--parallel", "2", "--drain")

    assert "new.db (queues: docs, other; tasks: count, fail; parallel: 2)" in started
    assert [path.name for path in tmp_path.glob("*.db")] == ["new.db"]


@pytest.mark.parametrize(
    ("arguments", "source", "message"),
    [
        (["nowhere.tasks:app"], "", "module nowhere.tasks was not found in"),
        (["nowhere.py:app"], "", "the file nowhere.py does not exist"),
        ([":app"], "", "Write MODULE:NAME"),
        (["pipeline:application"], "", "Did you mean pipeline:app?"),
        (["broken:app"], "app = 1", "app in broken is not a tessera.App"),
        (["broken:app"], "import tessera; app = tessera.App()", "has no task"),
        (["broken:app"], "import nowhere", 'broken.py", line 1, in <module>'),
        (["broken:app"], "from pipeline import *; count.handle('t').result()", "Move that code under"),
        (["broken:app"], "raise SystemExit(3)", "could not import broken"),
        (["pipeline:app", "--text"], "", "--text does not apply to a Python app"),
        (["q", "--worker", "w", "--queue", "q", "true"], "", "--queue applies only to MODULE:APP"),
        (["q", "--worker", "w"], "", "Missing argument '-- COMMAND...'"),
    ],
)
def test_mistakes(tmp_path: Path, arguments: list[str], source: str, message: str) -> None:
    (tmp_path / "broken.py").write_text(source)
    result = CliRunner().invoke(main, ["work", *arguments], catch_exceptions=False)

    assert result.exit_code
    assert message in result.stderr
    assert "importlib" not in result.stderr
