"""The demo's first part: a lead delegates three tasks, and gets every result although a worker is killed.

The scene takes the place of the agents' models. It calls their tools one at a time, so the order of events
does not depend on the machine's speed.
"""

from __future__ import annotations

import csv
import json
import os
import re
import textwrap
from collections.abc import Callable
from contextlib import ExitStack
from threading import Event
from typing import Any, Final

import tessera
from tessera.core.canonical_json import json_text, receipt_hash
from tessera.core.errors import StaleLease, TesseraError
from tessera.core.system.child_process import ChildProcess
from tessera.swarm.demo.scratch import Scratch
from tessera.swarm.demo.team_agent import QUEUE, TeamAgent, ToolFailed
from tessera.swarm.runners.launching.programs import TESSERA

REQUEST: Final = "Have the others check cart.py, login.py and tax.py for bugs, then report to me."
FINDINGS: Final = {
    "Check cart.py for bugs": "cart.py accepts a negative quantity.",
    "Check login.py for bugs": "login.py has no bugs.",
    "Check tax.py for bugs": "tax.py rounds twice, so a total can be a cent off.",
}
NOTE: Final = "Do not trust the tests of tax.py: they skip rounding."
SHORT_LEASE_SECONDS: Final = 3  # for the worker that is killed, so that the user need not wait
LONG_LEASE_SECONDS: Final = 600  # for the others, so that a busy machine cannot make one expire
WAIT_SECONDS_MAX: Final = 240
POLL_SECONDS: Final = 0.1
LINE_COLUMNS: Final = 100
LABEL_COLUMNS: Final = 10
Lease = dict[str, Any]  # as the `claim` tool returns it


def labelled(label: str, text: str) -> str:
    """Format an event in the demo's two columns."""
    return textwrap.fill(
        label.ljust(LABEL_COLUMNS) + text, LINE_COLUMNS, subsequent_indent=" " * LABEL_COLUMNS
    )


class TeamScene(ExitStack):
    """A context manager that owns the scene's store and processes. Setting `stop` interrupts the scene."""

    def __init__(
        self, place: Scratch, stop: Event, show: Callable[[str], object], pause_seconds: float
    ) -> None:
        super().__init__()
        self._stop = stop
        self._show = show
        self._pause_seconds = pause_seconds
        self._directory = place.state / "team"
        place.run("git", "init", str(self._directory))  # wakes are addressed to a repository
        self._env = os.environ | {
            "TESSERA_STORE": str(self._directory / "tessera.db"),
            "TESSERA_WAKE_HOME": "run",  # relative, because a socket's path must be short
            "TESSERA_WAKE_GITA_DIR": str(self._directory),
            "TESSERA_WAKE_FIND": "own",  # only the agents in these directories, so none of the user's
            **dict.fromkeys(("CLAUDE_CONFIG_DIR", "CODEX_HOME", "XDG_CONFIG_HOME"), str(self._directory)),
        }
        self._store = self.enter_context(tessera.open(self._env["TESSERA_STORE"]))
        self._log_path = place.team_log
        self._log = self.enter_context(place.team_log.open("w", buffering=1, encoding="utf-8"))
        self._running: dict[str, ChildProcess] = {}
        self._receipts: dict[str, str] = {}  # as the workers got them, by task id

    def play(self) -> None:
        """Run the scene. Raise `TesseraError` if a process exits, or if a guarantee does not hold."""
        self._set_lease(LONG_LEASE_SECONDS)
        self._start_wake_service()
        lead, first, second, third = map(self._start, ("lead", "worker-1", "worker-2", "worker-3"))
        for worker in (first, second, third):
            worker.call("peers")  # returns once the worker has joined
        self._say("you", f'"{REQUEST}"')
        self._delegate(lead)

        self._idle_until_woken(first, second, third)
        cart = self._claim(first)
        login = self._claim(second)
        self._set_lease(SHORT_LEASE_SECONDS)
        lost = self._claim(third)
        self._submit(first, cart)

        self._note_and_die(third, lost)
        self._until(lambda: bool(self._store.claimable(QUEUE)))
        self._set_lease(LONG_LEASE_SECONDS)
        self._idle_until_woken(first)
        tax = self._take_over(first)
        self._submit_late(self._start(third.name), lost)
        self._submit(second, login)
        self._submit(first, tax)

        self._report(lead)
        self._verify()

    def _delegate(self, lead: TeamAgent) -> None:
        for text in FINDINGS:
            lead.call("delegate", text=text)
        lead.end_turn()
        self._say(lead.name, f"delegates {len(FINDINGS)} tasks, and goes idle")

    def _claim(self, worker: TeamAgent, verb: str = "takes") -> Lease:
        lease: Lease = worker.call("claim")["lease"]
        self._say(worker.name, f'is woken, and {verb} "{self._title(lease)}"')
        return lease

    def _note_and_die(self, worker: TeamAgent, lease: Lease) -> None:
        worker.call("note", task_id=lease["task_id"], text=NOTE)
        self._show("")
        self._say(worker.name, "leaves a note on its task")
        self._running.pop(worker.name).reap()
        self._say(worker.name, "is killed with kill -9, so its lease (its hold on the task) runs out")

    def _take_over(self, worker: TeamAgent) -> Lease:
        lease = self._claim(worker, "takes over")
        notes = "\n".join(lease["notes"])
        for failure in re.findall(r"<untrusted-failures>\n(.*)", notes):
            self._say(worker.name, f'is warned: "{json.loads(failure)["reason"]}"')
        _author, _, note = lease["notes"][0].partition(": ")
        self._say(worker.name, f'gets the note: "{note}"')
        return lease

    def _submit(self, worker: TeamAgent, lease: Lease) -> None:
        task_id = lease["task_id"]
        finding = FINDINGS[self._title(lease)]
        receipt = worker.call("submit", task_id=task_id, fencing_token=lease["fencing_token"], output=finding)
        self._receipts[task_id] = receipt["sha256"]
        self._say(worker.name, f"submits its result, and gets the receipt {receipt['sha256'][:12]}")

    def _submit_late(self, worker: TeamAgent, lease: Lease) -> None:
        try:
            self._submit(worker, lease)
        except ToolFailed as error:
            if StaleLease.code not in str(error):
                raise
            self._say(worker.name, "is restarted and submits late, but is refused: it has lost the task")
        else:
            raise TesseraError(f"a result was accepted under an expired lease: see {self._log_path}")

    def _report(self, lead: TeamAgent) -> None:
        self._until(lead.is_woken)
        lead.start_turn()
        findings = re.findall(r"^> (.*)", lead.call("status"), re.MULTILINE)
        self._show("")
        self._say(lead.name, f"is woken with {len(findings)} results, and reports to you:")
        for finding in sorted(findings):
            self._say("", f"- {finding}")

    def _verify(self) -> None:
        for task_id, receipt in self._receipts.items():
            stored = [
                receipt_hash(task_id, result.fencing_token, result.ok, json_text(result.output), result.error)
                for result in self._store.results(task_id)
            ]
            if stored != [receipt]:
                raise TesseraError(f"the results of {task_id} do not match its receipt: see {self._log_path}")
        count = len(self._receipts)
        self._show(
            f"\nVerified: each task has one result, and all {count} match their receipts (SHA-256 hashes)."
        )

    def _title(self, lease: Lease) -> str:
        return self._store.handover(lease["task_id"]).title

    def _say(self, name: str, text: str) -> None:
        self._show(labelled(name, text))
        self._wait(self._pause_seconds)

    def _set_lease(self, seconds: int) -> None:
        """Set how long the next claims last without a heartbeat."""
        self._store.define_queue(
            QUEUE,
            lease_seconds=LONG_LEASE_SECONDS,
            heartbeat_seconds=seconds,
            miss_limit=1,
            max_attempts=20,
            backoff_base_seconds=0,
        )

    def _start_wake_service(self) -> None:
        with (self._directory / "repos.csv").open("w", encoding="utf-8", newline="") as registry:
            csv.writer(registry).writerow([self._directory, "shop"])
        argv = (*TESSERA, "wake", "serve")
        service = ChildProcess(argv, env=self._env, cwd=self._directory, stdout=self._log, stderr=self._log)
        self._running["the wake service"] = self.enter_context(service)
        self._until(lambda: b"listening" in self._log_path.read_bytes())

    def _start(self, name: str) -> TeamAgent:
        agent = self.enter_context(TeamAgent(name, self._directory, self._env, self._log))
        self._running[name] = agent.process
        return agent

    def _idle_until_woken(self, *agents: TeamAgent) -> None:
        for agent in agents:
            agent.end_turn()
        for agent in agents:
            self._until(agent.is_woken)
            agent.start_turn()

    def _until(self, condition: Callable[[], bool]) -> None:
        for _ in range(round(WAIT_SECONDS_MAX / POLL_SECONDS)):
            if condition():
                return
            self._wait(POLL_SECONDS)
        raise TesseraError(f"the demo cannot continue, because wakes do not arrive: see {self._log_path}")

    def _wait(self, seconds: float) -> None:
        if self._stop.wait(seconds):
            raise KeyboardInterrupt
        for name, process in self._running.items():
            if process.has_exited():
                raise TesseraError(
                    f"the demo cannot continue, because {name} has exited: see {self._log_path}"
                )
