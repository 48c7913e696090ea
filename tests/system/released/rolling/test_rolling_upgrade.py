"""A fleet of an earlier release is upgraded under load, as docs/guides/upgrading.md describes."""

import json
import re
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress

import httpx
import psycopg
import pytest

import tessera
from tessera.storage.postgres.migrate import version_of
from tessera.storage.sqlite.migrate import newest_version
from tests.support.waiting import until
from tests.system.cloudflare.databases import SECRET, Databases

pytestmark = pytest.mark.empty_database


TENANTS = ("acme", "globex")
STEPS = 3
BACKLOG = 24
OTHERS = "from pg_stat_activity where datname = current_database() and application_name = 'tessera'"


class Fleet:
    """Nodes and workers on one store. A node keeps its port, so its clients retry while it is replaced."""

    def __init__(self, installations, store):
        self.installations, self.store = installations, store
        self.running, self.ports, self.enqueued = {}, {}, 0
        installations.run("old", store, "queues", "define", "research")
        issued = installations.run("old", store, "keys", "issue", "--scope", "admin", "--json")
        self.key = json.loads(issued.splitlines()[0])["key"]
        (installations.directory / "calls").touch()

    def url(self, node):
        return f"http://127.0.0.1:{self.ports[node]}"

    def start_node(self, name, version):
        self.stop(name)
        node = self.installations.start(version, self.store, "serve", "--port", self.ports.get(name, "0"))
        self.running[name] = node
        self.until(lambda: "http://127.0.0.1:" in node.log.read_text())
        self.ports[name] = re.search(r"http://127.0.0.1:(\d+)", node.log.read_text())[1]

    def start_worker(self, name, version, node=None):
        self.stop(name)
        store, key = (self.url(node), {"TESSERA_KEY": self.key}) if node else (self.store, {})
        command = ("work", "tasks:app", "--parallel", "4")
        self.running[name] = self.installations.start(version, store, *command, WORKER=name, **key)

    def stop(self, name):
        if process := self.running.pop(name, None):
            process.terminate()
            assert process.wait() == 0

    def until(self, condition):
        until(lambda: condition() or self.exited())
        assert self.exited() == []

    def exited(self):
        return [name for name, process in self.running.items() if process.poll() is not None]

    def calls(self):
        """Return each paid call, with the name of the worker that made it."""
        return re.findall(r"(\S+) (\S+)\n", (self.installations.directory / "calls").read_text())

    def await_calls_by(self, *workers):
        before = len(self.calls())
        self.until(lambda: set(workers) <= {worker for _, worker in self.calls()[before:]})

    def request(self, node, method, path, **options):
        """Send a plain HTTP request, which works with either version. Repeat it while the node restarts."""
        responses = []

        def is_answered():
            with suppress(httpx.TransportError):
                url = self.url(node) + path
                headers = {"Authorization": f"Bearer {self.key}"}
                responses.append(httpx.request(method, url, headers=headers, trust_env=False, **options))
                return responses[-1].status_code != 503
            return False

        until(is_answered)
        return responses[-1].raise_for_status().json()

    def enqueue_for_each_tenant(self, node):
        for tenant in TENANTS:
            task = {"queue": "research", "kind": "research", "task_id": f"t{self.enqueued}"}
            brief = {"number": self.enqueued, "steps": STEPS}
            self.request(
                node, "POST", "/v1/tasks", json=task | {"brief": brief, "labels": {"tenant": tenant}}
            )
            self.enqueued += 1

    def has_all_results(self, node):
        counts = self.request(node, "GET", "/v1/counts")["queues"]["research"]
        return counts["done"] + counts["dead"] == self.enqueued

    @contextmanager
    def under_load(self, node):
        is_over = threading.Event()

        def keep_backlog():
            while not is_over.wait(0.05):
                if self.enqueued - len(self.calls()) // STEPS < BACKLOG:
                    self.enqueue_for_each_tenant(node)

        with ThreadPoolExecutor() as threads:
            load = threads.submit(keep_backlog)
            try:
                yield
            finally:
                is_over.set()
                load.result()
        self.until(lambda: self.has_all_results(node))

    def assert_nothing_was_lost_or_repeated(self, node):
        expected = [f"{number}/{step}" for number in range(self.enqueued) for step in range(STEPS)]
        assert sorted(call for call, _ in self.calls()) == sorted(expected)
        with tessera.Client(self.url(node), self.key) as store:
            types, after = set(), 0
            while events := store.events(after=after):
                types |= {event.type for event in events}
                after = events[-1].seq
            assert not types & {"lease_lapsed", "retry_scheduled", "dead_lettered"}
            for tenant in TENANTS:
                assert store.budget("tenant", tenant).spent_usd == len(expected) / len(TENANTS)
        self.installations.run("new", self.store, "verify")


def test_a_rolling_upgrade_loses_no_lease_and_repeats_no_step(dsn, installations):
    fleet = Fleet(installations, dsn)
    workers = {"direct-1": None, "direct-2": None, "remote": "node-2"}
    for node in ("node-1", "node-2"):
        fleet.start_node(node, "old")
    for worker, node in workers.items():
        fleet.start_worker(worker, "old", node)
    with psycopg.connect(dsn, autocommit=True) as server, fleet.under_load("node-2"):
        fleet.await_calls_by(*workers)
        old_schema = version_of(server)
        assert "upgrade-store" in installations.run("new", dsn, "counts", fails=True)
        assert version_of(server) == old_schema

        fleet.start_node("node-1", "new")
        assert version_of(server) == newest_version() + 1
        assert server.execute("select added from tasks").rowcount
        fleet.await_calls_by(*workers)

        # Old processes can reconnect, but cannot start.
        assert server.execute(f"select pg_terminate_backend(pid) {OTHERS}").rowcount
        assert "newer Tessera" in installations.run("old", dsn, "work", "tasks:app", fails=True)
        fleet.await_calls_by(*workers)

        fleet.start_node("node-2", "new")
        for worker, node in workers.items():
            fleet.start_worker(worker, "new", node)
            fleet.await_calls_by(*workers)
    fleet.assert_nothing_was_lost_or_repeated("node-1")


@pytest.mark.slow
def test_old_processes_outlive_the_upgrade_of_a_file(installations, tmp_path):
    outlive_an_upgrade(installations, str(tmp_path / "store.db"))


@pytest.mark.slow
def test_old_processes_outlive_an_upgrade_on_d1(installations, monkeypatch):
    monkeypatch.setenv("TESSERA_D1_SECRET", SECRET)
    with Databases(1) as databases:
        outlive_an_upgrade(installations, databases.urls[0])


def outlive_an_upgrade(installations, store):
    fleet = Fleet(installations, store)
    fleet.start_node("node", "old")
    fleet.start_worker("direct", "old")
    with fleet.under_load("node"):
        fleet.await_calls_by("direct")
        installations.run("new", store, "upgrade-store")
        assert "newer Tessera" in installations.run("old", store, "counts", fails=True)
        fleet.await_calls_by("direct")
    fleet.start_node("node", "new")
    fleet.assert_nothing_was_lost_or_repeated("node")
