"""Items of a plan that only seem to be done: lost from the target, or failed before retention."""

from __future__ import annotations

import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

import tessera
from tessera.core.errors import NotFound
from tessera.plans import importer, storing, tasks
from tessera.repository.git.checkout import Checkout
from tessera.team.supervisor.advice import Advice
from tessera.team.supervisor.reruns import Reruns
from tessera.team.supervisor.target_check import Target
from tessera.testing import serving
from tests.support.team.cli_runner import InProcess, advice_in
from tests.support.team.project import Project
from tests.support.team.task_states import Scenario
from tests.system.model.engines import D1

FIRST = "- [ ] A id=a\n"
ALL = FIRST + "- [ ] B id=b after=a\n- [ ] C after=b\n- [ ] D\n"


def remove_finished(store: tessera.Tessera, queue: str) -> None:
    """Let retention remove the tasks of a team's queue."""
    store.define_queue("other")
    store.enqueue(queue="other", kind="task", brief={})
    lease = store.claim("other", "w")
    store.submit(lease.task_id, lease.fencing_token, {}, lease.task_id)
    store.set_retention("tasks", queue, 0)
    store.remove_expired()
    assert not store.tasks(queue).tasks


class Planned(Scenario):
    """A scenario whose tasks come from a plan."""

    target: Target | None = None

    def up(self, text: str, *rerun: str) -> list[str]:
        plan = importer.parse_plan(text, "plan.md", None)
        reruns = Reruns(self.store, plan, "work", self.target, Advice(), ["plan.md"], rerun)
        planned = tasks.of(plan, "work")
        counts = storing.store(self.store, plan, planned, "work", reruns.history)
        self.first = planned[0].task_id if planned else self.first
        self.run = reruns.run(planned, counts)
        return list(counts.statuses.values())

    def end_first(self, ending: str) -> None:
        task_id = self.first
        if ending.startswith("retried"):
            for _ in range(2):
                self.fail(task_id)
                task_id = self.store.requeue(task_id)
        if "sent back" in ending:
            self.send_back(self.finish(task_id))
        endings = {
            "failed": lambda: self.fail(task_id),
            "cancelled": lambda: self.store.cancel(task_id, "No."),
            "unmerged": lambda: self.fail(self.finish(task_id)),
            "refused": lambda: self.reject(self.finish(task_id)),
            "accepted": lambda: self.accept(self.finish(task_id)),
            "landed": lambda: self.land(self.finish(task_id)),
        }
        endings[ending.split()[-1]]()


def hold_and_rerun(store: tessera.Tessera, ending: str) -> None:
    scenario = Planned(store)
    scenario.up(FIRST)
    scenario.end_first(ending)
    remove_finished(store, "work")
    status = {"cancelled": "cancelled", "refused": "rejected"}.get(ending.split()[-1], "failed") + " earlier"
    assert scenario.up(ALL) == [status, "held back", "held back", "new"]
    assert scenario.run.is_incomplete
    assert len(store.tasks("work").tasks) == 1
    assert scenario.up(ALL, scenario.first) == ["to run again", "new", "new", "already queued"]
    assert store.tasks("work", "waiting").tasks[0].depends_on == [scenario.first]
    assert scenario.up(ALL, scenario.first) == ["already queued"] * 4


@pytest.mark.parametrize(
    "ending", ["failed", "cancelled", "unmerged", "refused", "retried, failed", "sent back, failed"]
)
def test_a_removed_failure_holds_its_dependents(store: tessera.Tessera, ending: str) -> None:
    hold_and_rerun(store, ending)


def test_a_removed_failure_on_postgres(dsn: str) -> None:
    with tessera.open(dsn) as store:
        hold_and_rerun(store, "retried, sent back, refused")


@pytest.mark.external
def test_a_removed_failure_on_d1() -> None:
    with D1() as stores, tessera.open(stores.new_store()) as store:
        hold_and_rerun(store, "retried, sent back, refused")


@pytest.mark.costly
def test_a_service_reports_an_ending_only_to_readers_of_its_queue(tmp_path: Path) -> None:
    with tessera.open(path := str(tmp_path / "store.db")) as store:
        scenario = Planned(store)
        scenario.up(FIRST)
        scenario.end_first("failed")
        remove_finished(store, "work")
        keys = {name: store.issue_key(scopes=["view"], queues=[name]).key for name in ("work", "other")}
    with serving(path) as service:
        for queue, key in keys.items():
            with tessera.open(service.url, key=key) as store, pytest.raises(NotFound) as caught:
                store.task(scenario.first, follow=True)
            ending = {"task_id": scenario.first, "state": "dead", "outcome": {"ending": None}}
            assert caught.value.extra.get("ending") == (ending if queue == "work" else None)


@pytest.mark.costly
@pytest.mark.parametrize("ending", ["landed", "accepted", "retried, sent back, landed"])
def test_a_removed_success_is_done_even_after_a_rerun(store: tessera.Tessera, ending: str) -> None:
    scenario = Planned(store)
    scenario.up(FIRST)
    scenario.end_first("failed")
    remove_finished(store, "work")
    scenario.up(FIRST, scenario.first)
    scenario.end_first(ending)
    remove_finished(store, "work")
    assert scenario.up(ALL) == ["already done", "new", "new", "new"]


def test_an_earlier_release_left_no_record_of_retries(tmp_path: Path) -> None:
    with tessera.open(tmp_path / "store.db") as store:
        scenario = Planned(store)
        scenario.up(FIRST)
        scenario.end_first("retried, landed")
        remove_finished(store, "work")
        with closing(sqlite3.connect(tmp_path / "store.db")) as database, database:
            database.execute("delete from removed_owners")
        assert scenario.up(ALL) == ["of unknown outcome", "held back", "held back", "new"]
        assert scenario.up(ALL.replace("[ ] A", "[x] A")) == ["new", "new", "already queued"]


@pytest.mark.parametrize(
    "text", [FIRST, "## Task 1: Add the table\n- [ ] Write it\n- [ ] Test it\n## Task 2: Old\n- [x] Do it\n"]
)
def test_the_rerun_of_a_ticked_item_survives_a_restart(project: Project, text: str) -> None:
    scenario = Planned(project.store)
    ticked = text.replace("[ ]", "[x]")
    scenario.target = Target(Checkout(project.path), "main")
    scenario.up(text)
    scenario.end_first("landed")
    assert scenario.up(ticked) == []
    assert scenario.up(ticked, "missing") == ["to run again"]
    scenario.up(ticked)
    assert project.store.task(scenario.first).state == "ready"


@pytest.mark.costly
@pytest.mark.parametrize(("ticks", "is_removed"), [(False, False), (True, True)])
def test_work_on_a_deleted_branch_runs_again_on_request(
    project: Project, cli: InProcess, tmp_path: Path, ticks: bool, is_removed: bool
) -> None:
    project.write_config({"command": "echo done >> work.txt"}, landing={"tick": ticks})
    plan = tmp_path / "plan.md"
    plan.write_text(FIRST + "- [ ] B after=a\n")
    up = ("up", str(plan), "--drain")
    project.git("switch", "-c", "trial")
    assert "Landed in trial (2)" in cli.run(*up)
    assert ("[x] B" in plan.read_text()) == ticks
    project.git("switch", "main")
    project.git("branch", "-D", "trial")
    assert "Not in main (2)" in cli.run("status")
    if is_removed:
        remove_finished(project.store, "fixes")

    output = cli.run(*up, code=0 if ticks else 1)
    assert "0 already done" in output
    assert output.endswith("fixes: 2 not in the target\n")
    assert project.files() == ["README"]
    assert ("does not contain" in cli.run(*up, "--dry-run")) != ticks  # a ticked item is reported once
    assert "1 to run again" in cli.paste(f"{advice_in(output)[-2]} --dry-run")

    text = plan.read_text()
    plan.write_text(f"{text}- [ ] C after=a\n")
    assert ("1 held back" in cli.run(*up, "--dry-run")) != ticks
    plan.write_text(text)

    (command,) = (each for each in advice_in(output) if each.endswith("--rerun missing"))
    assert cli.paste(f"{command} --drain").endswith("fixes: 2 landed\n")
    assert project.git("show", "main:work.txt") == "done\ndone"
    assert cli.paste(f"{command} --drain").endswith("fixes: no tasks\n")
