"""A task starts with the work that it depends on, and is blocked if that work has failed."""

from __future__ import annotations

import pytest

import tessera
from tessera.changes.events import Submitted
from tessera.changes.names import JOIN_KIND
from tessera.cli.monitoring.dashboard import read_dashboard
from tessera.landing.dependencies import blocked
from tessera.landing.lifecycle import held_change
from tessera.repository.worker_spec import WorkerSpec
from tessera.team.agents.dependency_check import DependencyCheck
from tessera.team.supervisor import idle
from tessera.testing import World
from tessera.worker import Worker
from tests.support.long_runs import LONG
from tests.support.team.cli_runner import InProcess, advice_in
from tests.support.team.project import Project
from tests.support.team.reports import report_lines
from tests.support.team.shell_workers import Workers
from tests.support.team.task_states import Scenario

pytestmark = pytest.mark.costly


MANY = 10_000 if LONG else 20


class Gated(Scenario):
    """A scenario with a worker that records the tasks for which it would have paid an agent."""

    def __init__(self, store: tessera.Tessera) -> None:
        super().__init__(store)
        self.started: list[str] = []
        self.messages: list[str] = []
        self.before_check = self.before_parking = lambda: None
        self._check = DependencyCheck(WorkerSpec("w", ".", ("work",), lands=False), self.messages.append)
        self._worker = Worker(["work"], store, name="w")
        self._worker.handles()(self._agent)

    def _agent(self, lease, context):
        if lease.kind == JOIN_KIND:
            return self._check.join(context)
        held_change.hold(context)
        self.before_check()
        if obstacle := self._check.obstacle(context):
            self.before_parking()
            return obstacle
        self.started.append(lease.task_id)
        return held_change.report(Submitted(None, lands=False), {"branch": None})

    def work(self) -> None:
        while self._worker.run_once():
            pass

    def summary(self) -> list[str]:
        return report_lines(self.store, "work")


def block_and_retry(store: tessera.Tessera) -> None:
    scenario = Gated(store)
    scenario.add("model")
    for name in ("left", "right"):
        scenario.add(name, depends_on=["model"])
    store.enqueue(queue="work", kind=JOIN_KIND, brief={}, task_id="join", depends_on=["left", "right"])
    for number in range(MANY):
        scenario.add(f"view-{number}", depends_on=["join"])
    scenario.fail("model")
    scenario.work()

    line = f'left and {MANY + 1:,} more: needs "model", which failed'
    assert (scenario.started, len(scenario.messages)) == ([], 1)
    assert scenario.summary()[6:9] == [*line.split(": "), "To unblock: tessera retry model"]
    assert scenario.summary()[-1] == f"work: 1 failed, {MANY + 2:,} blocked"
    dashboard = read_dashboard(store)
    assert f"{MANY + 2} blocked, 0 to answer" in dashboard.headline
    problem = dashboard.status.attention[0]
    assert (problem.type, problem.summary, problem.command) == ("blocked", line, "tessera retry model")
    assert blocked.Monitor(store, ["work"]).blocks_everything(["work"])
    assert [store.task(name).failures for name in ("left", "right")] == [0, 0]
    assert store.task("view-0").attempts == 0

    scenario.fail(store.requeue("model"))
    scenario.work()
    assert scenario.started == []
    successor = store.requeue("model")
    assert blocked.read(store) == []
    scenario.work()
    assert scenario.started[:3] == [successor, "left", "right"]
    assert scenario.summary()[-1] == f"work: {MANY + 3:,} finished without changes"


def test_a_failure_blocks_everything_downstream_until_it_is_retried(store: tessera.Tessera) -> None:
    block_and_retry(store)


def test_blocking_on_postgres(dsn: str) -> None:
    with tessera.open(dsn) as store:
        block_and_retry(store)


@pytest.mark.parametrize(
    "failure", ["was cancelled", "could not land", "had its landing cancelled", "refused"]
)
def test_a_blocked_task_can_run_anyway(store: tessera.Tessera, failure: str) -> None:
    scenario = Gated(store)
    scenario.add("a")
    if failure == "was cancelled":
        store.cancel("a", "No.")
    elif failure == "could not land":
        scenario.fail(scenario.finish("a"))
    elif failure == "refused":
        scenario.reject(scenario.finish("a"))
    else:
        store.cancel(scenario.finish("a"), "No.")
    scenario.add("b", depends_on=["a"])
    scenario.work()
    (blockage,) = blocked.read(store)
    assert failure in blockage.dependency.failure
    assert (blockage.fix[0], scenario.started) == ("answer" if failure == "refused" else "retry", [])

    store.answer(blockage.question.question_id, "run")
    scenario.work()
    assert scenario.started == ["b"]


def test_a_task_that_was_ready_waits_for_the_requeue_and_its_landing(
    store: tessera.Tessera, world: World
) -> None:
    """`--drain` ends if that landing is blocked."""
    scenario = Gated(store)
    scenario.add("a", priority=1)
    scenario.add("b", depends_on=["a"])
    scenario.fail("a")
    landing = scenario.finish(store.requeue("a"))
    watcher = idle.Drain(store, ["work"], world.runtime())
    scenario.block(landing)
    scenario.work()
    assert not watcher.is_stuck()
    world.pass_seconds(idle.BLOCKED_SECONDS)
    assert watcher.is_stuck()
    assert scenario.started == []

    world.pass_seconds(3_600)
    scenario.land(landing)
    scenario.work()
    assert scenario.started == ["b"]


def retry_while_claimed(store: tessera.Tessera, moment: str, *, has_ended: bool) -> None:
    def retry() -> None:
        setattr(scenario, moment, lambda: None)
        successor = scenario.finish(store.requeue("a"))
        if has_ended:
            scenario.land(successor)

    scenario = Gated(store)
    scenario.add("a")
    scenario.add("b", depends_on=["a"])
    scenario.fail("a")
    setattr(scenario, moment, retry)

    scenario.work()
    if not has_ended:
        assert (scenario.started, store.task("b").wait_reason) == ([], "dependencies")
        scenario.land(store.task("a", follow=True).task_id)
        scenario.work()

    assert (scenario.started, store.questions(open=True).questions) == (["b"], [])
    assert store.verify().findings == []


@pytest.mark.parametrize("has_ended", [False, True])
@pytest.mark.parametrize("moment", ["before_check", "before_parking"])
def test_a_claimed_task_waits_for_a_retry_of_its_dependency(
    store: tessera.Tessera, moment: str, has_ended: bool
) -> None:
    retry_while_claimed(store, moment, has_ended=has_ended)


def test_a_claimed_task_waits_for_a_retry_on_postgres(dsn: str) -> None:
    with tessera.open(dsn) as store:
        retry_while_claimed(store, "before_parking", has_ended=False)


def test_a_landing_is_awaited_without_any_claim(store: tessera.Tessera) -> None:
    scenario = Gated(store)
    scenario.add("a")
    scenario.add("b", depends_on=["a"])
    scenario.finish("a")
    scenario.add("other")
    scenario.work()
    assert (scenario.started, store.task("b").attempts) == (["other"], 0)

    scenario.land("a")
    scenario.work()
    assert scenario.started == ["other", "b"]


def test_a_parent_receives_a_subtask_whose_sibling_failed(store: tessera.Tessera) -> None:
    scenario = Gated(store)
    scenario.add("parent")
    first, second = store.split(*scenario.claim("parent"), [{"brief": {}}, {"brief": {}, "after": [0]}])
    scenario.fail(first)
    scenario.work()
    assert (scenario.started, store.task(second).state) == (["parent"], "cancelled")


def test_a_dependent_gets_the_corrected_work(project: Project, workers: Workers) -> None:
    """It waits through a join, until the repair has landed."""
    workers.task("a", "echo wrong > a.txt", "echo right > a.txt; echo Corrected.")
    workers.work()
    workers.land(check="! grep wrong a.txt")
    project.store.enqueue(queue="fixes", kind=JOIN_KIND, brief={}, task_id="join", depends_on=["a"])
    workers.task("b", "cp a.txt b.txt", depends_on=["join"])
    workers.work()
    assert not workers.prompts("b")
    workers.drain()
    assert project.git("show", "main:b.txt") == "right"
    assert "Corrected." in workers.prompts("b")[0]


def test_an_agent_worker_takes_the_tasks_for_its_address(project: Project, cli: InProcess) -> None:
    for to in ("codex", "claude"):
        project.store.enqueue(queue="fixes", kind="code", brief={}, task_id=to, title="Do it", recipient=to)
    cli.run("work", "fixes", "--address", "codex", "--drain", "--worktree", "--", "true")
    assert [project.store.task(to).state for to in ("codex", "claude")] == ["done", "ready"]


def test_a_worker_drains_and_resumes(project: Project, cli: InProcess) -> None:
    work = ("work", "fixes", "--worker", "w", "--drain", "--worktree", "--", "true")
    project.task("a")
    project.store.enqueue(queue="fixes", kind="code", brief={}, task_id="b", title="Do b", depends_on=["a"])
    project.store.cancel("a", "No.")
    assert "the remaining tasks depend on tasks that failed" in cli.run(*work)
    project.write_config({"command": "true"})
    assert "tessera retry a" in cli.run("doctor", code=1)
    project.store.requeue_tasks(["a"])
    cli.run(*work)
    assert project.store.task("b").state == "done"


def test_up_ends_and_continues_after_a_retry(project: Project, cli: InProcess) -> None:
    script = "case $TESSERA_TASK_ID in a) exit 1;; b) cp a.txt b.txt;; *) touch a.txt;; esac"
    project.write_config({"command": script}, landing={"check": "exit 0"})
    project.task("a")
    project.store.enqueue(queue="fixes", kind="code", brief={}, task_id="b", title="Do b", depends_on=["a"])
    output = cli.run("up", "--drain", code=1)
    assert "started: Do b" not in output
    assert output.endswith("fixes: 1 failed, 1 blocked\n")
    cli.paste(advice_in(output)[-3])
    output = cli.run("up", "--drain")
    assert output.index("landed: Do a") < output.index("started: Do b\n")
    assert project.files() == ["README", "a.txt", "b.txt"]
