"""The pages that show statistics: charts, workers, queues and costs."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import replace
from itertools import count
from pathlib import Path

import pytest

import tessera
from tessera.core.runtime import real_runtime
from tessera.server.pages.monitoring.chart_data import Palette
from tessera.server.pages.rendering import HERE, figure
from tessera.server.pages.statistics import DAY, HOUR, MINUTE, period_between, requested_period, stamp
from tests.server.pages.page_parts import table
from tests.server.pages.ui_client import UiClient, UiClientFactory
from tests.server.running import RunningService, serving

NOW = real_runtime().now_us() // 1_000_000
OUTAGE = (NOW // DAY - 5) * DAY + 14 * HOUR
MARKUP = "<img src=x>"


def fill(path: Path) -> None:
    """Record an outage five days ago, and recent work of which one worker's is slow."""
    now, numbers = OUTAGE - 8 * HOUR, count()
    runtime = replace(real_runtime(), now_us=lambda: now * 1_000_000, scripted=True)
    with tessera.open(str(path), runtime=runtime) as store:

        def attempt(queue: str, worker: str, seconds: int, *, ok: bool = True, model: str = "small") -> None:
            nonlocal now
            name = f"task-{next(numbers)}"
            store.enqueue(queue=queue, kind="k", brief={"title": f"Title of {name}"})
            lease = store.claim(queue, worker)
            assert lease is not None
            held = lease.task_id, lease.fencing_token
            store.register_job(*held, name, model)
            store.update_job(name, "completed", {"input_tokens": 1_000}, cost_usd=0.25)
            now += seconds
            store.submit(*held, {}, name, ok=ok, error=None if ok else "disk full")

        for queue in ("quick", "lengthy"):
            store.define_queue(queue, max_attempts=1, heartbeat_seconds=300, lease_seconds=HOUR)
        attempt("quick", "steady", 2)
        for hour in range(3):
            now = OUTAGE + hour * HOUR + 20 * MINUTE
            attempt("quick", "steady", 2, ok=False, model=MARKUP)
        now = NOW - 3 * HOUR
        for _ in range(5):
            attempt("quick", "steady", 2)
            attempt("quick", MARKUP, 2)
            attempt("quick", "tired", 18)
            attempt("lengthy", "patient", 120, model="large")
        while store.update_statistics().more:
            pass


@pytest.fixture(scope="module")
def service(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningService]:
    """Serve a store with history."""
    directory = tmp_path_factory.mktemp("service")
    fill(directory / "store.db")
    with serving(directory) as running:
        yield running
        assert "Traceback" not in running.log.read_text()


@pytest.fixture
def ui(service: RunningService, ui_client: UiClientFactory) -> UiClient:
    """Sign in as an admin."""
    return ui_client(service.admin, "/admin")


@pytest.mark.parametrize("within", ["7d", "30d"])
def test_the_first_failure_is_one_click_from_a_long_range(ui: UiClient, within: str) -> None:
    """The first bucket with failures zooms in to hours, and an hour lists its dead tasks."""
    coarse = table(ui, f"/admin/charts?within={within}", "Failures data")
    closer = next(row[0] for row in coarse if row[2] != "0")
    tasks, hour, failed, dead = next(row for row in table(ui, closer, "Failures data") if row[2] != "0")

    assert (hour, failed, dead) == (f"{stamp(OUTAGE)[:10]} 14:00\u201315:00", "1", "1")
    assert set(re.findall(r"Title of (task-\d+)", ui.http.get(tasks).text)) == {"task-1"}
    assert [row for row in coarse if "(partial)" in row[1]] == coarse[-1:]


def test_charts_split_and_filter(ui: UiClient) -> None:
    """A split has a column per series, a filter narrows it, and models have only costs and tokens."""
    rows = table(ui, "/admin/charts?by=queue", "Throughput data")
    assert [sum(int(row[column]) for row in rows) for column in (2, 3)] == [5, 15]
    assert sum(int(row[2]) for row in table(ui, "/admin/charts?worker=tired", "Throughput data")) == 5
    assert "worker=tired" in table(ui, "/admin/charts?worker=tired", "Throughput data")[-1][0]
    text = ui.get("/admin/charts?by=model").text
    assert "Tokens" in text
    assert "Throughput" not in text


def test_the_slow_worker_comes_first(ui: UiClient) -> None:
    """Workers are compared within a queue, so one that runs longer tasks is not flagged."""
    rows = table(ui, "/admin/workers", "Workers")

    assert [row[1] for row in rows] == ["tired 9\u00d7 slower", MARKUP, "patient", "steady"]
    assert rows[0][2:8] == ["5", "0", "0.0%", rows[0][5], rows[0][5], "$1.25"]
    assert rows[0][5] in ("17 s", "18 s", "19 s")
    assert all(row[-1].startswith("no task · last active") for row in rows)
    assert "tired 9\u00d7 slower" in [row[1] for row in table(ui, "/admin/queues/quick", "Workers")]


def test_tables_sort(ui: UiClient) -> None:
    """Columns sort in both directions, and pausing a queue keeps the order."""
    assert table(ui, "/admin/workers?sort=-median", "Workers")[0][1] == "patient"
    assert table(ui, "/admin/workers?sort=-rate&within=7d", "Workers")[0][1:5] == [
        "steady",
        "6",
        "3",
        "33.3%",
    ]
    assert [row[1] for row in table(ui, "/admin/queues?sort=done", "Queues")] == ["lengthy", "quick"]
    assert [row[1] for row in table(ui, "/admin/queues?sort=-dead", "Queues")] == ["quick", "lengthy"]
    for action in ("pause", "resume"):
        response = ui.send("/admin/queues?sort=done", f"/admin/queues/quick/{action}")
        assert response.headers["location"] == "/admin/queues?sort=done"


def test_a_queue_shows_its_failures_and_settings(ui: UiClient) -> None:
    """A queue's page has the causes of its dead tasks, its cost and its settings."""
    text = ui.get("/admin/queues/quick").text

    assert all(part in text for part in ("disk full", "$3.75", "at most 1 h", "every 5 min"))


def test_costs_agree_between_ranges(ui: UiClient) -> None:
    """A day costs the same in every range, and opens by queue and model."""
    week, month = (table(ui, f"/admin/costs?within={within}", "Costs by day") for within in ("7d", "30d"))
    [day] = [row for row in week if row[1] == stamp(OUTAGE)[:10]]

    assert week == month
    assert day[2:] == ["4,000", "$1.00"]
    assert [row[1:] for row in table(ui, day[0], "Costs by queue")] == [["quick", "4,000", "$1.00"]]
    assert [row[1::2] for row in table(ui, day[0], "Costs by model")] == [
        [MARKUP, "$0.75"],
        ["small", "$0.25"],
    ]
    assert all("$6.00" in ui.get(f"/admin/{page}?within=7d").text for page in ("costs", "charts"))
    assert table(ui, "/admin/costs", "Cost data")[-1][1].endswith("(partial)")


@pytest.mark.costly
def test_names_are_text_and_keys_see_their_own_queues(
    service: RunningService, ui: UiClient, ui_client: UiClientFactory
) -> None:
    """Names never become elements, and other queues' workers, models and costs stay hidden."""
    limited = ui_client(service.key(queues=["lengthy"]), "/admin")
    for path in ("charts?by=worker&", "charts?by=model&", "workers?", "costs?"):
        page = ui.get(f"/admin/{path}within=7d")
        assert MARKUP in page.text
        assert page.named("img") == []
        text = limited.get(f"/admin/{path}within=7d").text
        assert "$1.25" in text
        assert not any(hidden in text for hidden in (MARKUP, "quick", "tired", "$6.00"))
    assert limited.http.get("/admin/charts?queue=quick").status_code in (403, 404)


def test_invalid_parameters_are_rejected(ui: UiClient) -> None:
    """A bad period, split or sort order is an error, not an empty page."""
    for path in (
        "charts?by=colour",
        "charts?by=queue&order=best",
        f"charts?since={stamp(NOW)}",
        f"charts?since={stamp(NOW)}&until={stamp(NOW - HOUR)}",
        f"charts?since={stamp(0)}&until={stamp(NOW)}",
        "charts?since=then&until=now",
        "costs?day=2026-13-01",
        f"costs?day={stamp(NOW + 2 * DAY)[:10]}",
        "workers?sort=ready",
    ):
        ui.get(f"/admin/{path}", status=400)


def test_zooming_stops_at_the_finest_stored_buckets() -> None:
    """Recent hours open as minutes. Older hours, and days older than the stored hours, do not zoom."""
    day = requested_period({}, NOW * 1_000_000)
    minutes = day.zoomed(day.since)
    old = period_between(NOW - 60 * DAY, NOW - 50 * DAY, NOW)

    assert minutes is not None
    assert (minutes.since, minutes.until, minutes.bucket) == (day.since, day.since + HOUR, MINUTE)
    assert minutes.zoomed(day.since) is None
    assert day.zoomed(day.since - DAY) is None
    assert (old.bucket, old.zoomed(old.since)) == (DAY, None)


def test_figures_have_units() -> None:
    """Durations use one unit, and a small failure rate is not rounded to zero."""
    durations = [figure(seconds, "seconds") for seconds in (None, 0.004, 2.54, 42, 150, 7_200)]

    assert durations == ["\u2013", "4 ms", "2.5 s", "42 s", "2.5 min", "2.0 h"]
    assert figure(0.0002, "rate") == "<0.1%"


def test_the_chart_library_has_the_pinned_version() -> None:
    """`make uplot` was run after the version last changed."""
    [version] = re.findall(
        r"UPLOT_VERSION := (\S+)", (Path(__file__).parents[3] / "make/tools.mk").read_text()
    )

    assert f"(v{version})" in (HERE / "static" / "uPlot.iife.min.js").read_text()[:100]


def test_a_name_keeps_its_colour() -> None:
    """Other names and another ranking change nothing, and one chart never uses a colour twice."""
    palette = Palette()
    first = palette.colours("model", ["m", "z"])

    assert palette.colours("model", ["a", "z", "m"]).items() > first.items()
    names = [f"model-{number}" for number in range(24)]
    for shown in (names[:8], names[8:16], names[16:], names[::3]):
        assert len(set(palette.colours("model", shown).values())) == 8


def test_the_overview_shows_the_cost_of_today(ui: UiClient) -> None:
    """The amount is that of the day's page of costs."""
    [(path, shown)] = re.findall(
        r'href="([^"]+)"><span>Spent today.*?<b[^>]*>([^<]+)', ui.http.get("/admin").text, re.DOTALL
    )
    amount = "$0.00" if shown == "none recorded" else shown  # soon after midnight

    assert [amount] == (re.findall(r"Cost(\$[\d.]+)\s+Tokens", ui.get(path).text) or ["$0.00"])
