"""The items of a checklist are ordinary changes: they are reviewed, wait in the queue, and form a job."""

from __future__ import annotations

import pytest

from tessera.changes.reviews.verdicts import review_in
from tests.support.team.project import AGENT

pytestmark = pytest.mark.costly


@pytest.mark.parametrize("by_default", [True, False])
def test_a_checklists_change_gets_the_default_review(project, cli, tmp_path, by_default):
    project.write_config({"program": AGENT}, review={"by_default": by_default})
    plan = tmp_path / "plan.md"
    plan.write_text("Add a\n\n> write a a\n> verdict approve\n")  # the reviewer reads the same steps

    output = cli.run("up", str(plan), "--format", "whole", "--drain")

    assert ("review: every change" in output) == by_default
    assert project.holds("main:a")
    (found,) = project.store.code_changes(queue="fixes").changes
    assert bool((review := review_in(found.checkpoint)) and review.approvers) == by_default


def test_items_wait_unclaimed_and_form_one_job(project, cli, tmp_path):
    project.write_config({"command": "touch $TESSERA_TASK_ID", "count": 2}, landing={"check": "sleep 1"})
    plan = tmp_path / "plan.md"
    plan.write_text("- [ ] A id=a\n- [ ] B after=a\n- [ ] C\n")

    assert cli.run("up", str(plan), "--drain").endswith("fixes: 3 landed\n")

    tasks = project.store.tasks("fixes").tasks
    assert [task.attempts for task in tasks] == [2, 2, 2]  # by its agent, and by the merge worker
    (job,) = project.store.team_jobs().jobs
    assert job.counts == {"landed": 3}
