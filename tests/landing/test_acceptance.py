"""A task that delivers nothing is not landed, ticked or built on until a person accepts it."""

from __future__ import annotations

from typing import Any

import pytest

from tessera import Tessera
from tessera.changes import steering
from tessera.cli.workers.plan_files import PlanFile
from tessera.core.runtime import real_runtime
from tessera.landing.dependencies import task_status
from tessera.repository.git.checkout import Checkout
from tessera.team.supervisor.idle import Drain
from tessera.testing import World
from tests.support.team.cli_runner import InProcess
from tests.support.team.project import Project
from tests.support.team.reports import report_lines
from tests.support.team.shell_workers import QUEUE, Workers
from tests.support.team.task_states import Scenario

pytestmark = pytest.mark.costly


NOTHING = "echo It is already there."
UNDONE = f"touch x; git add x; git commit -qm Add; git rm -q x; git commit -qm Undo; {NOTHING}"


@pytest.fixture
def workers(project: Project) -> Workers:
    workers = Workers(project)
    workers.sections = {"is_supervised": True}
    return workers


def tally(project: Project) -> str:
    return task_status.tally_tasks(task_status.of_queue(project.store, QUEUE))


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("accept a", "1 landed, 1 finished without changes"),
        ("accept a --refuse", "1 blocked, 1 rejected"),
        ("redo a 'It is not.'", "2 landed"),
    ],
    ids=["accepted", "refused", "sent-back"],
)
def test_a_dependent_waits_for_the_decision(
    project: Project, workers: Workers, cli: InProcess, command: str, expected: str
) -> None:
    store = project.store
    workers.task("a", UNDONE, "touch a")
    workers.task("b", "touch b", depends_on=["a"])
    assert "needs acceptance: Do a: tessera answer a accept" in workers.drain(gates=True)
    assert not workers.prompts("b")
    assert Drain(store, [QUEUE], real_runtime()).is_stuck()
    closing = "\n".join(report_lines(store, QUEUE))
    assert "report=true" in closing
    for text in (closing, cli.paste("tessera status")):
        assert "It is already there." in text
        assert "tessera answer a accept" in text

    cli.paste(f"tessera {command}")
    assert not Drain(store, [QUEUE], real_runtime()).is_stuck()
    assert ("tessera retry a -m" in workers.drain(gates=True) + workers.drain(gates=True)) == (
        "--refuse" in command
    )
    assert tally(project) == expected
    assert ("Undo" in project.git("log", "main")) == ("redo" in command)
    assert project.branches() == ["main", *(["tessera/a/1"] if "--refuse" in command else [])]


def test_a_dependent_of_an_empty_result_waits_for_its_follow_up(project: Project, workers: Workers) -> None:
    workers.task("a", NOTHING)
    workers.task("b", "cp a b", depends_on=["a"])
    workers.drain(gates=True)
    assert project.store.task("b").park_reason.endswith("It is already there.")

    workers.scripts(steering.redo(project.store, "a", "It is not.", "Ann"), "touch a")
    workers.drain(gates=True)

    assert (project.files(), len(workers.prompts("b"))) == (["README", "a", "b"], 1)


def test_a_later_dependent_asks_first_also_after_a_requeue(
    project: Project, workers: Workers, cli: InProcess
) -> None:
    workers.task("a")
    project.store.cancel("a", "Not now.")
    project.store.requeue_tasks(["a"])
    workers.scripts(project.store.task("a", follow=True).task_id, NOTHING)
    workers.drain(gates=True)
    assert tally(project) == "1 finished without changes"
    workers.task("b", "touch b", depends_on=["a"])
    workers.drain(gates=True)
    assert "changed nothing" in project.store.task("b").park_reason
    assert not workers.prompts("b")
    cli.paste("tessera resume b run")
    workers.drain(gates=True)
    assert workers.prompts("b")


@pytest.mark.parametrize(
    ("brief", "fields"),
    [({"report": True}, {"outcome": "done"}), ({}, {})],
    ids=["report", "earlier-release"],
)
def test_some_tasks_need_no_acceptance(project: Project, workers: Workers, brief: Any, fields: Any) -> None:
    store = project.store
    store.enqueue(queue=QUEUE, kind="code", brief=brief, task_id="a")
    store.submit("a", store.claim(QUEUE, "w").fencing_token, {"answer": "", "branch": None, **fields}, "a")
    workers.task("b", NOTHING, depends_on=["a"])
    workers.drain(gates=True)
    assert tally(project) == "2 finished without changes"


@pytest.mark.parametrize("asks", [False, True])
def test_subtasks_can_deliver_for_their_parent(project: Project, workers: Workers, asks: bool) -> None:
    store = project.store
    workers.task("a", NOTHING)
    store.split("a", store.claim(QUEUE, "w").fencing_token, [{"kind": "code", "brief": {}}])
    (child,) = store.task("a").children
    workers.scripts(child, NOTHING if asks else "touch part")
    workers.task("b", NOTHING, depends_on=["a"])
    workers.drain(gates=True)
    assert bool(store.task("b").park_reason) is asks
    assert bool(workers.prompts("b")) is not asks


def test_a_dependent_asks_for_itself_if_no_landing_can(
    project: Project, workers: Workers, cli: InProcess
) -> None:
    store = project.store
    output = {"answer": "Fine.", "branch": None, "outcome": "done"}
    store.define_queue("other")
    store.enqueue(queue="other", kind="code", brief={}, task_id="a")
    store.submit("a", store.claim("other", "w").fencing_token, output, "a")
    workers.task("b", NOTHING, depends_on=["a"])
    workers.drain(gates=True)
    assert store.task("b").park_reason.endswith("Fine.")
    cli.paste("tessera resume b run")
    workers.drain(gates=True)
    assert workers.prompts("b")


def test_only_a_report_is_ticked_without_acceptance(
    project: Project, workers: Workers, cli: InProcess
) -> None:
    project.commit("PLAN.md", "- [ ] Fix it\n- [ ] Explain it report=true")
    plan = PlanFile(
        project.path / "PLAN.md", QUEUE, None, None, sequential=False, checkout=Checkout(project.path)
    )
    for name, task in zip("ab", plan.tasks, strict=True):
        project.store.enqueue(queue=QUEUE, kind="code", brief=task.request["brief"], task_id=name)
        workers.scripts(name, NOTHING)
    workers.drain(tick=True, gates=True)
    assert project.git("show", "main:PLAN.md") == "- [ ] Fix it\n- [x] Explain it report=true"
    cli.run("accept", "a")
    workers.drain(tick=True, gates=True)
    assert project.git("show", "main:PLAN.md").count("[x]") == 2
    assert tally(project) == "2 finished without changes"


def test_retention_does_not_turn_a_refusal_into_an_acceptance(store: Tessera, world: World) -> None:
    scenario = Scenario(store)
    scenario.add("first")
    scenario.reject(scenario.finish("first"))
    scenario.add("second", depends_on=["first"])
    store.set_retention("tasks", "work", 1)
    world.pass_seconds(2 * 86_400)
    store.remove_expired()

    assert [each.state for each in scenario.lease("second").dependencies] == ["cancelled"]


def test_a_change_that_another_task_has_landed_needs_acceptance(
    project: Project, workers: Workers, cli: InProcess
) -> None:
    for name in "ab":
        workers.task(name, "echo 1 > same")
    workers.work()
    assert "main already has its changes" in workers.drain(gates=True)
    project.commit("same", "2")
    (asked,) = project.store.questions(open=True).questions
    cli.run("accept", asked.task_id)
    workers.drain(gates=True)
    assert tally(project) == "1 landed, 1 finished without changes"


def test_pulling_the_target_branch_delivers_nothing(project: Project, workers: Workers) -> None:
    commit = f"cd {project.path}; touch other; git add other; git commit -qm Other"
    workers.task("a", f"({commit}); git pull -q {project.path} main")
    workers.drain(gates=True)
    assert tally(project) == "1 finished without changes"
