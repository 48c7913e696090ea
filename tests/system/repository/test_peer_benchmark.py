"""The comparison with other queues runs, verifies every task, and reports medians, ratios and warnings."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

import pytest

from benchmarks import durable, streams
from benchmarks.peers.measure import Round, verify
from benchmarks.peers.report import FILE, markdown, write_csv
from generators import peers_chart


@pytest.mark.costly
def test_command_prints_a_row(tmp_path: Path) -> None:
    """A run with one product and one concurrency prints those figures and leaves only its CSV file."""
    saved = tmp_path / "results.csv"
    options = ["--rounds=1", "--seconds=0.001", "--concurrency=8", f"--directory={tmp_path}"]
    command = [sys.executable, "-m", "benchmarks.peers", "tessera-file", *options, f"--csv={saved}"]

    stdout = subprocess.check_output(command, cwd=Path(__file__).parents[3], text=True)

    assert re.search(
        r"\| Tessera on a file \|  \| [\d,]+ \|  \|  \|( [\d,]+ \|){2} [\d.]+, [\d.]+ \|", stdout
    )
    assert "No warnings were logged." in stdout
    assert re.search(r"\nTessera on a file,,\d+,,,\d+,\d+,.*Rounds: 1", saved.read_text())
    assert list(tmp_path.iterdir()) == [saved]


def test_repeated_task_does_not_hide_a_missing_one() -> None:
    """The right number of handler calls is not enough."""
    with pytest.raises(RuntimeError, match="of 3 tasks, 1 did not run and 1 ran again"):
        verify([(number, 0, 0) for number in (0, 1, 1)], 3)


def test_report_has_medians_ratios_and_warnings() -> None:
    """Rates are medians of the rounds, and warnings are added up."""
    ours = [Round("1.0", {8: rate}, latencies=[0.002] * 2, warnings=["slow"]) for rate in (100, 3_000, 9_000)]

    report = markdown({FILE: ours, "huey": [Round("2.0", {8: 2_000}, latencies=[0.05] * 2)]})

    assert "| Tessera on a file |  | 3,000 |  |  |  |  | 2.0, 2.0 |" in report
    assert "| Tessera on a file at 8 | huey at 8 | 1.50 | at least 1 |" in report
    assert "Warnings from Tessera on a file: 3, such as `slow`" in report


def test_chart_shows_saved_results_and_marks_the_fastest(tmp_path: Path) -> None:
    """The chart reads what the benchmark writes, and marks another product when that one wins."""
    slow = Round("1.0", {1: 10, 8: 20, 64: 30}, enqueue_rate=40, latencies=[0.002] * 2)
    fast = Round("2.0", {1: 1_500, 8: 2, 64: 3}, enqueue_rate=4, latencies=[0.002] * 2)
    results = {name: [slow] for names in peers_chart.GROUPS.values() for name in names}
    write_csv(tmp_path / "results.csv", results | {"huey": [fast]}, "Rounds: 1.")

    chart = peers_chart.draw(peers_chart.read_rates(tmp_path / "results.csv"))

    assert 'class="bold">1,500<' in chart
    assert 'class="plain">2<' in chart


def test_chart_rejects_a_partial_run(tmp_path: Path) -> None:
    """The error names the first missing figure."""
    write_csv(tmp_path / "results.csv", {FILE: [Round("1.0", {1: 10}, latencies=[0.002] * 2)]}, "Rounds: 1.")

    with pytest.raises(ValueError, match="has no tasks_per_s_at_8 for Tessera on a file"):
        peers_chart.read_rates(tmp_path / "results.csv")


@pytest.mark.parametrize(("unit", "style"), [("steps", "sync"), ("tasks", "async")])
def test_durable_benchmark_measures_an_app(unit: str, style: str, tmp_path: Path) -> None:
    """A measurement checks every call, returns a rate and leaves no files behind."""
    durable.calls.clear()

    rate, _ = durable.measure(durable.Plan("Tessera", unit, style, 1, 10), tmp_path)

    assert rate > 0
    assert list(tmp_path.iterdir()) == []


@pytest.mark.costly
def test_streams_benchmark_receives_every_chunk(tmp_path: Path) -> None:
    """A measurement returns the delay of each chunk from a worker process."""
    result = streams.measure(str(tmp_path / "store.db"), streams.Plan(streams=3, rate=50, chunks=5))

    assert len(result.delays) == 15
    assert min(result.delays) > 0
