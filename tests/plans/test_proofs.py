"""A plan item's `proof=` setting."""

import pytest

from tessera.changes.assignments import Proof, assignment_in
from tessera.errors import InvalidRequest
from tessera.plans import importer, tasks
from tessera.repository.config import Agents, Sandbox, TeamConfig
from tessera.team.supervisor import validation
from tests.plans.plan_reading import read


def planned(line):
    return tasks.of(importer.parse_plan(f"- [ ] First id=first\n- [ ] {line}\n", "plan.md"), "q")[1]


@pytest.mark.parametrize(
    ("settings", "command"),
    [
        ("proof=`! git grep 'a  b' src | wc` after=first", "! git grep 'a  b' src | wc"),
        ("after=first proof=`` test `ls` = a ``", "test `ls` = a"),
        ("after=first proof=`run after=x (deferred)`", "run after=x (deferred)"),
    ],
)
def test_the_command_is_kept_exactly_and_apart_from_the_title(settings, command):
    task = planned(f"Port it {settings}")

    assert assignment_in(task.request["brief"], "").proof == Proof(command)
    assert (task.request["title"], len(task.request["needs"])) == ("Port it", 1)
    assert task.task_id == planned("Port it").task_id


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("- [ ] Port proof=`true` today", "has no effect"),
        ('- [ ] Port proof="true"', "with those backticks"),
        ("- [ ] Port\n  proof=`true`", "has no effect"),
        ("- All proof=`true`\n  - [ ] Port", "on a group"),
        ("- [ ] Port report=true proof=`true`", "plan.md:1: proof: a report"),
        ("- [ ] Port proof=` `", "not empty"),
    ],
)
def test_a_proof_that_would_not_run_is_refused(text, problem):
    with pytest.raises(InvalidRequest, match=problem):
        read(f"{text}\n")


def test_an_edited_proof_replaces_a_queued_task(lists):
    lists.up("- [ ] Port proof=`one`\n")

    assert lists.up("- [ ] Port proof=`two`\n") == {"replaced": 1}


def test_it_needs_a_sandbox():
    settings = TeamConfig(agents=(Agents(queue="q", command="true"),), sandbox=Sandbox(enabled=False))

    with pytest.raises(InvalidRequest, match=r"plan\.md:2: a proof runs only in a sandbox"):
        validation.require_agents_for([planned("Port proof=`true`")], settings)
