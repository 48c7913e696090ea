"""An issue with a task, and the conversation about it."""

from __future__ import annotations

from contextlib import ExitStack

import pytest

from tessera.landing.poller import Mirror
from tests.repository.forges.issue_source import LABEL, QUEUE, Source


class Thread(Source):
    """One issue with a task, and everything that polls the forge."""

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.number = self.team.open_issue("Add a parser", label=LABEL)
        self.settle()

    def restart(self):
        self.mirror = Mirror(self.forge, self.store, self.spec, self.messages.append, self.runtime)

    def poll(self, seconds=31):
        self.pass_seconds(seconds)
        return self.mirror.poll(lambda _: False)

    def last_post(self):
        """Poll, and return Tessera's newest comment."""
        self.poll()
        return [each for each in self.team.comments(self.number) if each["user"]["login"] == "bot"][-1][
            "body"
        ]

    def reply(self, text, by="maintainer"):
        """Comment, and return Tessera's newest comment after a restart."""
        self.team.comment(self.number, text, by=by)
        self.restart()
        return self.last_post()

    def park(self, question, schema=None, is_landing=False, **meaning):
        lease = self.claim_landing() if is_landing else self.store.claim(QUEUE, "agent")
        self.store.park(lease.task_id, lease.fencing_token, question, input_schema=schema, **meaning)
        return lease.task_id

    def answer(self, task_id):
        asked = self.store.questions(task_id).questions[-1]
        return asked.answer, asked.answered_by


@pytest.fixture
def thread(github_team, store):
    with ExitStack() as stack:
        yield Thread(github_team, store, stack)
