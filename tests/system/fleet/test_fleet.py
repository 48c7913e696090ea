"""`tessera work --processes` on a PostgreSQL server with default settings."""

from __future__ import annotations

import os
import runpy
import shutil
import subprocess
import sys
import time
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

import tessera
from tessera.errors import Unavailable
from tessera.testing.postgres import Server, database
from tests.support.machine_pauses import watching_for_pauses
from tests.support.postgres_roles import owner_of
from tests.support.waiting import until
from tests.system.fleet import workflows
from tests.system.fleet.workflows import CALL_USD, STEPS

DEFAULTS = {"max_connections": "100", "shared_buffers": "128MB"}  # which `Server` would change
SECONDS_MAX = 900
FULL_SIZE = [pytest.mark.slow, pytest.mark.timeout(2 * SECONDS_MAX)]
TENANTS = [f"tenant-{number}" for number in range(8)]


class Fleet:
    """Workers with an ordinary role, and an operator whose connections do not count towards its limit."""

    def __init__(self, server, role, store, research, was_paused):
        self.server = server
        self.role = role
        self.store = store
        self.research = research
        self.was_paused = was_paused
        self.workflows = self.most_connections = 0

    def enqueue(self, count):
        self.workflows = count
        for number in range(count):
            self.research.options(labels={"tenant": TENANTS[number % len(TENANTS)]}).enqueue(number)

    @property
    def tenant_usd(self):
        return self.workflows // len(TENANTS) * STEPS * CALL_USD

    @contextmanager
    def running(self, processes, setting=""):
        command = [sys.executable, "-m", "tessera", "work", "workflows:app", "--processes", str(processes)]
        env = {**os.environ, "TESSERA_STORE": self.role.url + setting}
        with Path("log").open("w") as log, subprocess.Popen(command, env=env, stderr=log) as self.supervisor:
            try:
                yield
            finally:
                self.supervisor.terminate()

    def count(self, rows):
        return self.role.admin.execute(f"select count(*) from {rows}").fetchone()[0]

    def is_finished(self):
        time.sleep(0.2)  # leaves the processors to the workers
        assert self.supervisor.poll() is None, Path("log").read_text()
        connections = self.role.sessions()
        if not self.was_paused():  # workers then replace connections that the server still counts
            self.most_connections = max(self.most_connections, connections)
        return not self.count("tasks where state < 3")

    def check(self):
        """Assert that each call was made and charged once, without a deadlock or a lost lease.

        Leases rightly lapse while the machine sleeps. Everything else must hold even then.
        """
        log = self.server.log.read_text()
        assert "deadlock detected" not in log, log[log.find("deadlock detected") :][:3_000]
        assert self.count("tasks where state = 3") == self.workflows
        after = 0
        while events := self.store.events(after, limit=10_000):
            lapses = [event for event in events if event.type == "lease_lapsed"]
            assert not lapses or self.was_paused()
            after = events[-1].seq
        calls = [line.split()[0] for line in Path("calls").read_text().splitlines()]
        assert len(calls) == len(set(calls)) == self.workflows * STEPS
        assert {self.store.budget("tenant", name).spent_usd for name in TENANTS} == {self.tenant_usd}
        assert self.store.counts(recount=True).agree
        assert self.store.verify().ok


@pytest.fixture
def at_once():
    """The provider's limit. A process has 16 slots."""
    return 1_000


@pytest.fixture
def fleet(tmp_path, monkeypatch, at_once):
    monkeypatch.setenv("CALLS_AT_ONCE", str(at_once))
    monkeypatch.chdir(tmp_path)
    shutil.copy(workflows.__file__, tmp_path)
    with Server(settings=DEFAULTS) as server, database(server.dsn) as dsn, owner_of(dsn) as role:
        tessera.open(role.url).close()
        monkeypatch.setenv("TESSERA_STORE", dsn)
        module = runpy.run_path("workflows.py", run_name="workflows")
        with closing(module["app"]) as app, watching_for_pauses() as was_paused:
            yield Fleet(server, role, app.store, module["research"], was_paused)


@pytest.mark.parametrize(
    ("processes", "count", "at_once"),
    [
        (3, 96, 24),
        pytest.param(20, 2_000, 1_000, marks=FULL_SIZE),
        pytest.param(20, 2_000, 100, marks=FULL_SIZE),
    ],
)
def test_a_fleet_finishes_while_budgets_run_out_and_are_raised(fleet, processes, count):
    """Half of the tenants get a larger amount, and an operator allows the others more."""
    store = fleet.store
    raised = set()

    def raise_spent_budgets():
        for name in TENANTS:
            budget = store.budget("tenant", name)
            if budget.question_id is None:
                continue
            raised.add(name)
            if name in TENANTS[::2]:
                store.define_budget("tenant", name, usd=budget.usd + fleet.tenant_usd / 4, per="total")
            else:
                store.answer(budget.question_id, "allow")

    def supervise():
        try:
            raise_spent_budgets()
        except Unavailable:
            if not fleet.was_paused():  # a statement that spans a pause times out
                raise
        return fleet.is_finished()

    fleet.enqueue(count)
    store.define_budget("tenant", usd=fleet.tenant_usd / 4, per="total")
    with fleet.running(processes):
        until(supervise, SECONDS_MAX)
        until(lambda: fleet.role.sessions() == 2 * processes)
    assert raised == set(TENANTS)
    assert fleet.most_connections <= 4 * processes
    fleet.check()


@pytest.mark.parametrize(
    ("processes", "allowed", "setting", "count"),
    [
        (4, 8, "", 200),
        (1, 1, "", 32),
        (1, -1, "&pool_size=2", 32),
        pytest.param(3, 12, "", 200, marks=pytest.mark.slow),
    ],
)
def test_a_fleet_finishes_with_few_connections(fleet, processes, allowed, setting, count):
    fleet.enqueue(count)
    fleet.store.define_budget("tenant", usd=1_000, per="total")
    fleet.role.allow(allowed)
    with fleet.running(processes, setting):
        until(fleet.is_finished)
    fleet.check()
