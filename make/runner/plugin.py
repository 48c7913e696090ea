"""A pytest plugin that reports progress to the runner, as lines of JSON in a file, and selects a shard."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from make.runner import shards


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add options. Unlike environment variables, they do not reach a pytest that a test starts."""
    parser.addoption("--events", type=Path, help="append the progress of the run to this file")
    parser.addoption("--shard", help="run only this shard of the tests, such as 2/3")


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Leave out the tests of other shards."""
    if shard := config.getoption("shard"):
        selected = shards.select([item.nodeid for item in items], shard, config.rootpath)
        config.hook.pytest_deselected(items=[item for item in items if item.nodeid not in selected])
        items[:] = [item for item in items if item.nodeid in selected]


def pytest_configure(config: pytest.Config) -> None:
    """Report from the main process only, which receives the results of xdist's workers."""
    if not hasattr(config, "workerinput"):
        config.pluginmanager.register(_Reporter(config.getoption("events")))


class _Reporter:
    def __init__(self, path: Path) -> None:
        self._file = path.open("a", buffering=1)

    def pytest_unconfigure(self) -> None:
        self._file.close()

    def pytest_collection_finish(self, session: pytest.Session) -> None:
        self._write("collected", len(session.items))

    @pytest.hookimpl(optionalhook=True)
    def pytest_xdist_node_collection_finished(self, ids: list[str]) -> None:
        self._write("collected", len(ids))

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        if report.failed:
            self._write_failure(report)

    def pytest_runtest_logstart(self, nodeid: str) -> None:
        self._write("started", nodeid)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.failed:
            self._write_failure(report)
        elif report.skipped:
            self._write("skipped", report.nodeid)

    def pytest_runtest_logfinish(self, nodeid: str) -> None:
        self._write("finished", nodeid)

    def _write_failure(self, report: pytest.CollectReport | pytest.TestReport) -> None:
        captured = [f"--- {title} ---\n{text}" for title, text in report.sections]
        self._write("failed", report.nodeid, _cause(report), "\n".join([report.longreprtext, *captured]))

    def _write(self, *event: object) -> None:
        self._file.write(json.dumps(event) + "\n")


def _cause(report: pytest.CollectReport | pytest.TestReport) -> str:
    """Return one line with the error, and with its location if that is known."""
    crash = getattr(report.longrepr, "reprcrash", None)
    if crash is None:
        return report.longreprtext.rpartition("\n")[2]
    message = crash.message.partition("\n")[0]
    return f"{Path(crash.path).name}:{crash.lineno}: {message}"
