"""An issue source on a simulated clock."""

from __future__ import annotations

import dataclasses
from contextlib import closing

from tessera.changes.change import Work
from tessera.changes.events import Merged, SentBack, Submitted
from tessera.changes.stored import Landed
from tessera.core.runtime import real_runtime
from tessera.core.task_addresses import DEFAULT_LANDER
from tessera.landing.issues.source import IssueSource
from tessera.repository import config
from tessera.repository.forges.connect import open_forge
from tessera.repository.worker_spec import WorkerSpec

LABEL = "agents"
QUEUE = "tasks"
COMMIT = "c0ffee" * 6 + "c0ff"


class Source:
    """An issue source whose clock advances by one poll interval for each poll."""

    def __init__(self, team, store, stack, url=None):
        self.team = team
        self.store = store
        self.messages = []
        self.now_us = real_runtime().now_us()
        store.define_queue(QUEUE, max_attempts=1, coding_agents=True)
        settings = team.settings(url=url or team.url, issues=config.Issues(LABEL))
        self.spec = WorkerSpec("lander", "/", (QUEUE,), forge=settings)
        self.runtime = dataclasses.replace(
            real_runtime(),
            now_us=lambda: self.now_us,
            elapsed_us=lambda: self.now_us,
            sleep=self.pass_seconds,
        )
        self.forge = stack.enter_context(closing(open_forge(settings, team.env, self.runtime)))
        self.restart()

    def pass_seconds(self, seconds):
        self.now_us += int(seconds * 1e6)

    def restart(self):
        self.source = IssueSource(self.forge, self.store, self.spec, self.messages.append, self.runtime)

    def poll(self, seconds=31):
        self.pass_seconds(seconds)
        return self.source.poll()

    def settle(self):
        assert any(self.poll() for _ in range(5))

    def id(self, number, suffix=""):
        return f"{self.team.repository.partition('/')[2]}-issue-{number}{suffix}"

    def task(self, number, suffix=""):
        return self.store.task(self.id(number, suffix))

    def task_ids(self):
        return [task.task_id for task in self.store.tasks(QUEUE).tasks]

    def status(self, number):
        (body,) = (each["body"] for each in self.team.comments(number) if each["user"]["login"] == "bot")
        return body

    def claim_landing(self):
        return self.store.claim(QUEUE, "lander", addresses=[DEFAULT_LANDER], only_addressed=[QUEUE])

    def finish(self, number=None):
        """Submit the next task as an agent would."""
        lease = self.store.claim(QUEUE, "agent")
        assert number is None or lease.task_id == self.id(number)
        self.report(lease, Submitted(Work("b", COMMIT), lands=True), output={"commit": COMMIT})

    def land(self, lease=None):
        self.report(lease or self.claim_landing(), Merged(Landed(COMMIT, "main", "b", pushed_to="origin")))

    def send_back(self, number):
        """Finish the next task, and send its work back."""
        self.finish(number)
        self.report(self.claim_landing(), SentBack("CI has failed."))

    def report(self, lease, event, output=None):
        self.store.advance_code_change(lease.task_id, event, fencing_token=lease.fencing_token, output=output)

    def submit(self, lease, output=None, **result):
        self.store.submit(lease.task_id, lease.fencing_token, output, f"key:{lease.task_id}", **result)
