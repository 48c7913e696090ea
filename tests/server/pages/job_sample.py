"""Jobs of a lead's changes, stored as a team's agents would store them, but without a repository."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Sequence

from tessera.changes.assignments import Assignment, Merge, with_assignment
from tessera.changes.names import attempt_ids
from tessera.core.names import DELEGATED_PREFIX
from tessera.core.task_addresses import origin_of
from tessera.repository.checks.results import CheckFailure
from tessera.team.lead import new_tasks
from tests.support.team_store import SampleTeam

LEAD = "laptop.shop-claude-1"
QUESTION = "Should refunds be shown in **EUR**, or in the customer's currency?"
FAILING_TEST = "tests/test_tax.py::test_rounds_half_up"
ASSERTION = "E       AssertionError: assert 19.98 == 19.99"
SECONDS = 5_700  # that `five_jobs` takes


def failed_check(seconds: float) -> str:
    """Return why work is sent back after a check whose failure follows many passing tests."""
    lines = [
        *(f"tests/test_cart.py::test_case_{number} PASSED" for number in range(40)),
        f"{FAILING_TEST} FAILED",
        "=================== FAILURES ===================",
        "_____________ test_rounds_half_up ______________",
        "    def test_rounds_half_up():",
        ">       assert gross(16.795) == 19.99",
        ASSERTION,
        "tests/test_tax.py:31: AssertionError",
        f"========= 1 failed, 40 passed in {seconds}s =========",
    ]
    failure = CheckFailure("`make test` fails", "\n".join(lines), code=1, tests=(FAILING_TEST,))
    return failure.describe("the merged state")


class SampleJobs(SampleTeam):
    """A team whose tasks a lead delegates."""

    def delegate(
        self, text: str, conversation: str = "", task_id: str = "", rivals: Sequence[str] = ()
    ) -> str:
        """Add a change, by default as a job of its own, and let an agent start it."""
        self.count += 1
        origin = origin_of(self.queue + (conversation or text))
        fields = new_tasks.task_fields(self.store, text, LEAD, origin, None)
        if rivals:
            assignment = Assignment(merge=Merge("main", attempts=tuple(rivals)))
            fields["brief"] = with_assignment(fields["brief"], assignment)
        task_id = task_id or self._id_for(text)
        return self.start(self.store.enqueue(self.queue, task_id=task_id, **fields))

    def fail_check(self, task_id: str) -> None:
        """Send a change back for a failed check, and let its repair fail in the same way for good."""
        again = self.start(self.send_back(task_id, failed_check(0.41)))
        self.fail(self.finish(again), f"the work was sent back and still cannot land: {failed_check(0.39)}")

    def compete(self, text: str) -> list[str]:
        """Add two attempts at a change, which both wait for the user's review."""
        task_ids = attempt_ids(self._id_for(text), 2)
        for task_id in task_ids:
            self.ask_for_review(self.delegate(text, task_id=task_id, rivals=task_ids))
        return task_ids

    def _id_for(self, text: str) -> str:
        return DELEGATED_PREFIX + hashlib.sha256((self.queue + text).encode()).hexdigest()[:12]


def five_jobs(team: SampleJobs, ids: dict[str, str]) -> Iterator[float]:
    """Add three jobs that need the user, and then two finished ones. Yield the seconds between the steps."""
    ids["failed"] = team.delegate("Round taxes per line")
    team.fail_check(ids["failed"])
    yield 1_500
    team.land(team.delegate("Add refunds to the ledger", "refunds"))
    ids["asking"] = team.ask(team.delegate("Show refunds on invoices", "refunds"), QUESTION)
    yield 1_200
    ids["review"] = team.delegate("Fix the parser for empty files")
    team.ask_for_review(ids["review"])
    yield 900
    for title in ("Add CSV export", "Add a dark theme"):
        ids["finished"] = team.delegate(title)
        team.land(ids["finished"])
        yield 1_000
