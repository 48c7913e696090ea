"""Workers of the last release and of this version share a full limit."""

from collections import Counter
from itertools import accumulate

import pytest

import tessera
from tests.support.waiting import until

TASKS = 60
STEPS = 4


def share_a_limit(installations, url):
    def enqueue(numbers):
        for number in numbers:
            brief = {"number": number, "steps": STEPS}
            store.enqueue(queue="research", kind="research", brief=brief, labels={"tenant": f"t{number % 3}"})

    calls = installations.directory / "calls"
    installations.run("old", url, "queues", "define", "research")
    installations.run("old", url, "enqueue", "research", "research", '{"number": 0, "steps": 1}')
    installations.start("old", url, "work", "tasks:app", "--parallel", "12", WORKER="old")
    until(calls.exists)
    with tessera.open(url) as store:  # before the workers add their column
        for _ in range(2):
            installations.start("new", url, "work", "tasks:app", "--parallel", "12", WORKER="new")
        until(lambda: all("worker started" in each.log.read_text() for each in installations.processes[-2:]))
        enqueue(range(1, TASKS + 1))
        until(lambda: store.counts().queues["research"].done == TASKS + 1)
        assert store.verify().findings == []

    versions = Counter(line.split()[1] for line in calls.read_text().splitlines())
    changes = (installations.directory / "running").read_text().split()
    assert versions.total() == TASKS * STEPS + 1
    assert min(versions["old"], versions["new"]) > 1
    assert 1 < max(accumulate(map(int, changes))) <= 6


@pytest.mark.costly
def test_on_sqlite(installations, tmp_path):
    share_a_limit(installations, str(tmp_path / "store.db"))


@pytest.mark.empty_database
def test_on_postgres(installations, dsn):
    share_a_limit(installations, dsn)
