"""The demo's first part: woken agents work on a queue, share a record and mail, and survive a kill."""

from __future__ import annotations

import csv
import os
import sys
from collections.abc import Callable
from contextlib import ExitStack
from threading import Event
from typing import Final

import tessera
from tessera import messages
from tessera.core.canonical_json import json_text, receipt_hash
from tessera.core.errors import TesseraError
from tessera.core.system.child_process import ChildProcess
from tessera.swarm.demo import queue_agent
from tessera.swarm.demo.queue_agent import LITE_QUEUE, POLL_SECONDS, QUEUE, RECORD, REPO, STUCK_TASK
from tessera.swarm.demo.scratch import Scratch

AGENTS: Final = ("agent-1", "agent-2", "agent-3")
TEXTS: Final = {
    "count-1": "A lease gives one agent the right to work on a task.",
    "count-2": "Each claim has a higher fencing token.",
    "count-3": "A stale write changes nothing.",
    "count-4": "Every result has a receipt that anyone can check.",
}
REPORT: Final = "task_report"
LEASE_SECONDS: Final = 6
# The paths are relative, because a socket's path must be short. The user's own agents are not discovered.
_ENVIRONMENT: Final = {
    "TESSERA_STORE": "tessera.db",
    "TESSERA_CATALOG": "mail",
    "TESSERA_WAKE_HOME": "run",
    "TESSERA_WAKE_GITA_DIR": ".",
    "TESSERA_WAKE_FIND": "none",
}
_RULES: Final = f'[[rule]]\nname = "demo"\nqueue = "{QUEUE}"\nwake = "{REPO}"\nendpoint = "any"\n'


class QueueScene(ExitStack):
    """A context manager that owns the scene's store and processes. Setting `stop` interrupts the scene."""

    def __init__(
        self, place: Scratch, stop: Event, show: Callable[[str], object], pause_seconds: float
    ) -> None:
        super().__init__()
        self._place = place
        self._stop = stop
        self._show = show
        self._pause_seconds = pause_seconds
        self._directory = place.state / "queue"
        self._directory.mkdir(parents=True)
        self._store = self.enter_context(tessera.open(str(self._directory / "tessera.db")))
        self._log = self.enter_context((self._directory / "wakes.log").open("w"))
        self._running: dict[str, ChildProcess] = {}

    def play(self) -> None:
        """Run the scene. Raise `TesseraError` if a process fails, or if a receipt or proof is invalid."""
        store = self._store
        directory = self._directory
        self._set_up()
        self._start_wake_command("serve")
        self._until(lambda: "listening" in (directory / "wakes.log").read_text())
        self._start_wake_command("bridge", "--rules", "rules.toml")
        self._running |= {name: self._start_agent(name) for name in AGENTS}
        self._until(lambda: len([*directory.glob("*.wakes")]) == len(AGENTS))

        self._show(f"Three agents are idle. {len(TEXTS)} tasks are enqueued, and the agents race for them.")
        store.enqueue_batch(
            [
                {"queue": QUEUE, "kind": "count", "brief": {"text": text}, "task_id": name}
                for name, text in TEXTS.items()
            ]
        )
        self._until(lambda: any(path.read_text() for path in directory.glob("*.unsent")))
        victim = next(directory.glob("*.unsent")).stem
        self._running.pop(victim).reap()
        self._show(
            f"{victim} is killed while it holds {STUCK_TASK}. Its lease expires within {LEASE_SECONDS} s."
        )
        self._until(lambda: all(store.task(name).state == "done" for name in (*TEXTS, REPORT)))

        self._show(f"{victim} is restarted, and finds the result that it had not submitted.")
        self._until(self._start_agent(victim).has_exited)
        self._verify()

    def _set_up(self) -> None:
        store = self._store
        store.define_queue(
            QUEUE, heartbeat_seconds=LEASE_SECONDS, miss_limit=1, max_attempts=20, backoff_base_seconds=0
        )
        store.put_record(*RECORD, {})
        store.define_queue(LITE_QUEUE)
        store.define_workspace("ws_demo", "Demo")
        store.assign_queue("ws_demo", LITE_QUEUE)
        store.define_role("ws_demo", "role_writer", "Writer")
        store.define_lite_task(
            workspace_id="ws_demo",
            queue_id=LITE_QUEUE,
            required_role_id="role_writer",
            title="Report",
            brief="Report the word counts.",
            task_id=REPORT,
        )
        with messages.open(self._directory / "mail") as mail:
            for name in AGENTS:
                mail.add_agent(f"demo.{name}")
                store.define_agent("ws_demo", f"agt_{name}", ["role_writer"])
        (self._directory / "rules.toml").write_text(_RULES)
        with (self._directory / "repos.csv").open("w", encoding="utf-8", newline="") as registry:
            csv.writer(registry).writerow([self._place.repository, REPO])

    def _verify(self) -> None:
        results = [result for name in (*TEXTS, REPORT) for result in self._store.results(name)]
        for result in results:
            ids = (result.task_id, result.fencing_token)
            output = json_text(result.output)
            if receipt_hash(*ids, result.ok, output, result.error) != result.sha256:
                raise TesseraError(f"the receipt of {result.task_id} does not match its result")
        verified = self._store.verify_topics()
        if not verified.ok:
            raise TesseraError("the claim's proof does not match the log")
        claims = sum(topic.claims for topic in verified.topics)
        self._show(
            f"Verified: {len(results)} receipts match their results, and {claims} claim matches the log."
        )

    def _start_wake_command(self, *words: str) -> None:
        argv = (sys.executable, "-m", "tessera", "wake", *words)
        env = os.environ | _ENVIRONMENT
        process = ChildProcess(argv, env=env, cwd=self._directory, stdout=self._log, stderr=self._log)
        self._running[f"`tessera wake {words[0]}`"] = self.enter_context(process)

    def _start_agent(self, name: str) -> ChildProcess:
        argv = (sys.executable, "-m", queue_agent.__name__, name, str(self._pause_seconds))
        return self.enter_context(ChildProcess(argv, env=os.environ | _ENVIRONMENT, cwd=self._directory))

    def _until(self, condition: Callable[[], object]) -> None:
        while not condition():
            if self._stop.wait(POLL_SECONDS):
                raise KeyboardInterrupt
            for name, process in self._running.items():
                if process.has_exited():
                    raise TesseraError(
                        f"the demo cannot continue, because {name} has exited: see {self._log.name}"
                    )
