"""Statistics across imports, restores and upgrades; their limits; and who sees them."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from click.testing import CliRunner

import tessera
from tessera.cli.main import main
from tessera.core.limits import DAY_SECONDS
from tessera.monitoring.statistics import report, rollup
from tessera.monitoring.statistics.tally import OTHER_WORKERS
from tests.monitoring.statistics.recounting import catch_up
from tests.support.harness import LAPSE, StoreHarness
from tests.support.raw_sql import open_sqlite
from tests.support.refusals import refused, unchanged


def finish(harness: StoreHarness, worker: str, seconds: float = 1, queue: str = "q") -> None:
    """Run a task that takes `seconds` and costs half a dollar."""
    harness.enqueue(queue)
    lease = harness.claim(queue, worker)
    job_id = harness.name()
    harness.store.register_job(lease.task_id, lease.fencing_token, job_id, "m")
    harness.store.update_job(job_id, "completed", {"total_tokens": 10}, 0.5)
    harness.world.pass_seconds(seconds)
    harness.ok(lease)


def test_a_key_sees_only_its_queues(harness: StoreHarness) -> None:
    """Both stored and uncounted activity are filtered, in every breakdown."""
    harness.queue("secret")
    key = harness.key(queues=["q"])
    for queue in ("q", "secret", "secret"):
        finish(harness, f"in-{queue}", queue=queue)
    harness.enqueue("secret")
    for _ in range(2):
        for by, name in (("queue", "q"), ("worker", "in-q"), ("model", "m"), (None, "all")):
            found = key.statistics(by=by)
            assert [(series.name, series.totals.cost_usd) for series in found.series] == [(name, 0.5)]
            assert sum(found.total.tokens) == 10
        assert key.statistics().total.backlog[-1] == 0
        assert key.statistics(worker="in-secret").total.totals.last_seen_at is None
        catch_up(harness.store)
    refused(harness, "forbidden", key.statistics, queue="secret")
    refused(harness, "not_found", harness.store.statistics, queue="none")
    refused(harness, "scope_denied", key.update_statistics)
    refused(harness, "invalid_request", harness.raw, "update_statistics", b'{"all":1}')
    assert unchanged(harness, harness.store.update_statistics).counted == 0


def test_the_slowest_have_the_highest_medians(harness: StoreHarness) -> None:
    """Skipping workers that cannot be among the slowest changes no order, whatever the limit."""
    runs = {"outlier": (1, 1, 8), "steady": (5, 5), "tied": (5, 5), "tail": (5, 5, 7), "fast": (2,)}
    for worker, durations in runs.items():
        for seconds in durations:
            finish(harness, worker, seconds)
    catch_up(harness.store)
    harness.leased()
    expected = ["tail", "steady", "tied", "fast", "outlier", "w"]
    for limit in range(1, 7):
        found = harness.store.statistics(by="worker", order="slowest", limit=limit)
        assert [series.name for series in found.series] == expected[:limit]


def test_periods_that_cannot_be_reported_are_rejected(harness: StoreHarness) -> None:
    """A period whose buckets are gone is an error, rather than a row of zeros."""
    statistics = harness.store.statistics
    for days, seconds in ((2, 900), (36, 3_600), (401, None), (1.06, 60), (-1, None), (1, 90)):
        since = harness.after(-days * DAY_SECONDS)
        refused(harness, "invalid_request", harness.store.statistics, since, bucket_seconds=seconds)
    assert [statistics(harness.after(-days * DAY_SECONDS)).bucket_seconds for days in (1, 2, 30)] == [
        900,
        3_600,
        86_400,
    ]


def test_buckets_are_bounded(harness: StoreHarness, monkeypatch: pytest.MonkeyPatch) -> None:
    """Workers beyond the limit share a name without losing anything, and old buckets are deleted."""
    monkeypatch.setattr(rollup, "STATISTICS_WORKERS_MAX", 2)
    since = harness.now()
    for number in (1, 2, 3, 4, 1, 3):
        finish(harness, f"w{number}")
        catch_up(harness.store)
    found = harness.store.statistics(by="worker", order="name").series
    assert [(one.name, one.totals.done, one.totals.jobs) for one in found] == [
        (OTHER_WORKERS, 3, 3),
        ("w1", 2, 2),
        ("w2", 1, 1),
    ]
    assert harness.store.statistics(by="model", worker=OTHER_WORKERS).total.totals.cost_usd == 1.5

    harness.world.pass_seconds(40 * DAY_SECONDS)
    finish(harness, "w1")
    harness.store.update_job("n-1", cost_usd=2.5)
    catch_up(harness.store)
    total = harness.store.statistics(since).total.totals
    assert (total.done, total.cost_usd) == (7, 5.5)
    file = open_sqlite(harness.path)
    assert list(file.execute("select span, count(distinct start) from statistics group by span")) == [
        (60, 1),
        (3_600, 1),
        (86_400, 2),
    ]
    assert not list(file.execute("select * from statistics_marks"))
    file.close()


def test_imported_history_is_counted_once(harness: StoreHarness, tmp_path: Path) -> None:
    """Results, dead tasks, jobs and the costs of removed tasks count at their own times."""
    store = harness.store
    since = harness.now()
    finish(harness, "removed")
    harness.world.pass_seconds(DAY_SECONDS)
    finish(harness, "w")
    store.set_retention("tasks", "q", 0.5)
    assert store.remove_expired() == 1
    harness.dead()
    harness.enqueue()
    harness.world.pass_seconds(3_600)
    entries = [entry for what in ("tasks", "costs") for entry in store.export_entries(what).entries]
    with tessera.open(str(tmp_path / "other.db"), runtime=harness.world.runtime()) as other:
        other.define_queue("q")
        expected = store.statistics(since, bucket_seconds=DAY_SECONDS).total
        for _ in range(2):
            other.import_entries(entries, finish=True)
            found = other.statistics(since, bucket_seconds=DAY_SECONDS).total
            assert (found.failed, found.dead, found.cost_usd) == (
                expected.failed,
                expected.dead,
                expected.cost_usd,
            )
            assert (found.totals.done, found.backlog[0], found.backlog[-1]) == (1, 0, 1)
            catch_up(other)


def test_a_restored_store_goes_on_counting(harness: StoreHarness, tmp_path: Path) -> None:
    """The cursor passes the jump in sequence numbers, and a lease that the restore ends is no failure."""
    finish(harness, "w")
    harness.leased()
    catch_up(harness.store)
    harness.store.backup(tmp_path / "backup.db")
    finish(harness, "lost")
    runtime = harness.world.runtime()
    path = tmp_path / "restored.db"
    tessera.restore(tmp_path / "backup.db", path, runtime=runtime)
    with tessera.open(path, runtime=runtime) as store:
        lease = store.claim("q", "w")
        assert lease is not None
        store.submit(lease.task_id, lease.fencing_token, None, "after")
        catch_up(store)
        total = store.statistics().total.totals
        assert (total.done, total.failed, total.jobs) == (2, 0, 1)


def test_stats_counts_the_history_and_lists_the_slowest_worker_first(
    harness: StoreHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Without a service, the command catches up by itself. An expiry counts against its worker."""
    since = harness.now()
    finish(harness, "fast", 1)
    finish(harness, "slow", 9)
    seen = harness.now()
    harness.leased()
    harness.world.pass_seconds(LAPSE)
    harness.store.reap()
    until = harness.now()
    monkeypatch.setattr(report, "STATISTICS_EVENTS_PAGE", 1)
    behind = harness.store.statistics()
    assert (behind.complete, behind.progress, behind.total.backlog[-1]) == (False, 0, None)
    monkeypatch.setattr("tessera.opening.real_runtime", harness.world.runtime)

    def stats(*arguments: str) -> tuple[str, str]:
        period = ["--store", str(harness.path), "--since", since, "--until", until]
        result = CliRunner().invoke(main, ["stats", *period, *arguments], catch_exceptions=False)
        assert result.exit_code == 0, result.output
        return result.stdout, result.stderr

    printed, progress = stats()
    assert progress == "Counting the history: 0%\n"
    assert [line.split()[:6] for line in printed.splitlines()[2:5]] == [
        ["slow", "1", "0", "0", "0", "8.9"],
        ["fast", "1", "0", "0", "0", "1.0"],
        ["w", "0", "1", "(100.0%)", "1", "0"],
    ]
    assert json.loads(stats("--json")[0])["series"][0]["totals"]["last_seen_at"] == seen
    assert "$1.00" in stats("--by", "time")[0]
    assert "run median" not in stats("--by", "model")[0]
