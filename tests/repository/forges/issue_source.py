"""An issue source on a simulated clock."""

from __future__ import annotations

import dataclasses
from contextlib import closing

from tessera.core.runtime import real_runtime
from tessera.landing.issues.source import IssueSource
from tessera.landing.lifecycle import team_tasks
from tessera.landing.lifecycle.work import Returned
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
        for queue in (QUEUE, team_tasks.queue_for(QUEUE)):
            store.define_queue(queue, max_attempts=1)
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

    def finish(self, number):
        """Submit the next task as an agent would, with a landing."""
        lease = self.store.claim(QUEUE, "agent")
        assert lease.task_id == self.id(number)
        team_tasks.enqueue_landing(self.store, QUEUE, lease.task_id, "A change", [])
        self.submit(lease, output={"commit": COMMIT})

    def land(self, **more):
        landed = {"landed": COMMIT, "into": "main", "branch": "b", "pushed_to": "origin", **more}
        self.submit(self.store.claim("tasks.landing", "lander"), output=landed)

    def send_back(self, number, times):
        """Finish the next task, and send its work back. Return the id of the new round."""
        lease = self.store.claim(QUEUE, "agent")
        team_tasks.enqueue_landing(self.store, QUEUE, lease.task_id, "A change", [])
        self.submit(lease, output={"commit": COMMIT})
        returned = Returned(
            commit=COMMIT, branch="b", why="CI has failed.", times=times, task=self.id(number)
        )
        again = team_tasks.send_back(self.store, self.store.task(lease.task_id), returned, "A change", [])
        self.land(landed=None, sent_back_as=again, why=returned.why)
        return again

    def submit(self, lease, output=None, **result):
        self.store.submit(lease.task_id, lease.fencing_token, output, f"key:{lease.task_id}", **result)
