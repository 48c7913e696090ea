"""Nodes and workers of either version, and a steady load for them."""

import json
import re
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress

import httpx

import tessera
from tests.support.waiting import until

TENANTS = ("acme", "globex")
STEPS = 3
BACKLOG = 24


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
