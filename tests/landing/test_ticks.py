"""With `tick`, landing a task ticks its box in the plan."""

from __future__ import annotations

import codecs
from pathlib import Path

import pytest

from tessera.cli.workers.plan_files import PlanFile
from tessera.core.errors import InvalidRequest
from tessera.plans import identity, importer, storing, tasks, ticking
from tessera.repository.git.checkout import Checkout
from tests.support.long_runs import cases
from tests.support.team import landings
from tests.support.team.project import Project
from tests.support.team.shell_workers import Workers

pytestmark = pytest.mark.costly


PLAN = "- [ ] Alpha\n- [ ] Beta\n- [ ] Gamma"


def finish(project: Project, file: Path, *titles: str, base: str = "main") -> None:
    """Finish the items with these titles, each as a task that has the title as its id and adds a file."""
    plan = PlanFile(file, "fixes", None, None, sequential=False, checkout=Checkout(project.path))
    briefs = {task.item.title: task.request["brief"] for task in plan.tasks}
    landings.finish(project, {title: {title: "text"} for title in titles}, base, briefs)


@cases("strategy", "rebase", None, "squash", "merge", always=2)
def test_a_batch_lands_with_a_checked_tick_in_each_commit(
    project: Project, tmp_path: Path, strategy: str | None
) -> None:
    project.commit("PLAN.md", PLAN)
    finish(project, project.path / "PLAN.md", "Alpha", "Beta")
    project.commit("PLAN.md", "- [ ] Gamma\n- [ ] Beta\n- [ ] Alpha")
    start = project.git("rev-parse", "main")
    check = landings.RecordedCheck(tmp_path)

    landings.land(project, tick=True, strategy=strategy, check=check.command)

    assert (project.path / "PLAN.md").read_text() == "- [ ] Gamma\n- [x] Beta\n- [x] Alpha\n"
    assert project.status() == []
    assert project.git("rev-list", "--count", "--first-parent", f"{start}..main") == "2"
    assert project.git("show", "main^:PLAN.md").count("[x]") == 1
    check.assert_only_passed_trees(project, since=start)


def test_the_right_one_of_two_items_with_the_same_title_is_ticked(project: Project) -> None:
    project.commit("PLAN.md", "- [ ] Bump\n  foo")
    finish(project, project.path / "PLAN.md", "Bump")
    project.commit("PLAN.md", "- [ ] Bump\n  bar\n- [ ] Bump\n  foo")

    landings.land(project, tick=True)

    assert project.git("show", "main:PLAN.md") == "- [ ] Bump\n  bar\n- [x] Bump\n  foo"


def test_files_that_a_commit_cannot_update_are_ticked_in_place(project: Project, tmp_path: Path) -> None:
    project.commit("PLAN.md", PLAN)
    edited = project.write("PLAN.md", f"- [ ] My own\n{PLAN}")
    outside = tmp_path / "outside.md"
    outside.write_text(PLAN)
    deleted = project.write("deleted.md", PLAN)
    for file, title in ((edited, "Alpha"), (outside, "Beta"), (deleted, "Gamma")):
        finish(project, file, title)
    deleted.unlink()

    messages = landings.land(project, tick=True)

    assert landings.files(project) == {"PLAN.md", "Alpha", "Beta", "Gamma"}
    assert project.git("show", "main:PLAN.md") == PLAN
    assert edited.read_text() == "- [ ] My own\n- [x] Alpha\n- [ ] Beta\n- [ ] Gamma\n"
    assert outside.read_text() == "- [ ] Alpha\n- [x] Beta\n- [ ] Gamma"
    assert "could not tick the box of 'Do Gamma': deleted.md no longer exists" in messages


@pytest.mark.parametrize("place", ["repository", "worktree"])
def test_a_plan_in_another_checkout_is_ticked_in_its_own_repository(
    project: Project, tmp_path: Path, place: str
) -> None:
    project.commit("PLAN.md", "- [ ] Alpha")
    project.write_config({"command": "touch alpha"}, landing={"tick": True, "check": "exit 0"})
    other = tmp_path / "other"
    if place == "worktree":
        project.git("worktree", "add", "--quiet", "--detach", str(other))
    else:
        project.git("init", "--quiet", str(other))
        (other / "PLAN.md").write_text("- [ ] Alpha")

    project.run("up", str(other / "PLAN.md"), "--drain")

    assert "alpha" in project.files()
    assert ("[x]" in project.git("show", "main:PLAN.md")) == (place == "worktree")
    assert ("[x]" in (other / "PLAN.md").read_text()) == (place == "repository")


def test_work_that_is_already_in_the_target_is_ticked_too(project: Project) -> None:
    """This is also the state after a crash between a landing and the tick of an untracked file."""
    project.commit("PLAN.md", PLAN)
    finish(project, project.path / "PLAN.md", "Alpha")
    project.git("update-ref", "refs/heads/agents", "tessera/Alpha/1")
    finish(project, project.write("untracked.md", PLAN), "Beta", base="agents")
    project.git("update-ref", "refs/heads/agents", "tessera/Beta/1")

    landings.land(project, tick=True, into="agents")

    assert project.git("log", "--format=%s", "main..agents") == "Mark as done: Do Alpha\nDo Beta\nDo Alpha"
    assert project.git("show", "agents:PLAN.md") == PLAN.replace("[ ] Alpha", "[x] Alpha")
    assert (project.path / "PLAN.md").read_text() == f"{PLAN}\n"
    assert "[x] Beta" in (project.path / "untracked.md").read_text()


@pytest.mark.parametrize("check", ["exit 0", "! grep -F '[x] Login' PLAN.md"])
def test_a_parent_that_changes_nothing_is_ticked_after_its_part(
    project: Project, workers: Workers, check: str
) -> None:
    project.commit("PLAN.md", "- [ ] Login\n  - [ ] Form")
    plan = importer.read_plan(project.path / "PLAN.md")
    storing.store(project.store, plan, tasks.of(plan, "fixes"), "fixes")

    workers.work({"tick": True}, command="touch form")
    messages = workers.land(tick=True, check=check)
    workers.work({"tick": True}, command="touch form")
    messages += workers.land(tick=True, check=check)

    box = "x" if check == "exit 0" else " "
    assert (project.path / "PLAN.md").read_text() == f"- [{box}] Login\n  - [x] Form\n"
    assert ("could not tick the box of 'Login': the check fails" in messages) == (box == " ")
    assert project.status() == []
    assert project.store.counts().queues["fixes"].done == 2


def test_a_task_is_ticked_after_a_requeue_and_a_send_back(project: Project, workers: Workers) -> None:
    project.commit("PLAN.md", "- [ ] Alpha")
    (task,) = planned = tasks.of(plan := importer.read_plan(project.path / "PLAN.md"), "fixes")
    storing.store(project.store, plan, planned, "fixes")
    workers.work(command="false")
    project.store.requeue(task.task_id)
    workers.work(command="touch alpha broken")
    workers.land(tick=True, check="test ! -e broken")
    assert project.git("show", "main:PLAN.md") == "- [ ] Alpha"

    workers.work(command="rm broken")
    workers.land(tick=True, check="test ! -e broken")

    assert project.git("show", "main:PLAN.md") == "- [x] Alpha"


def test_only_landed_work_is_ticked_and_only_on_request(project: Project) -> None:
    project.commit("PLAN.md", PLAN)
    finish(project, project.path / "PLAN.md", "Alpha")
    landings.land(project)
    finish(project, project.path / "PLAN.md", "Beta", "Gamma")
    landings.land(project, tick=True, check="test ! -e Beta")

    assert project.git("show", "main:PLAN.md") == PLAN.replace("[ ] Gamma", "[x] Gamma")
    assert landings.outcome(project, "Beta")["sent_back"]


def sources_in(file: Path, format: str | None = None, encoding: str | None = None) -> list[identity.Source]:
    sources = identity.sources_of(importer.read_plan(file, format, encoding))
    return [source for item, source in sources.items() if item.is_open]


@pytest.mark.parametrize(
    ("mark", "encoding", "end"),
    [
        (b"", "utf-8", "\n"),
        (codecs.BOM_UTF8, "utf-8", "\r\n"),
        (codecs.BOM_UTF16_BE, "utf-16-be", "\r"),
        (b"", "cp1252", "\r\n"),
    ],
)
def test_only_the_boxes_change(tmp_path: Path, mark: bytes, encoding: str, end: str) -> None:
    text = "- [{}] 1. Café\n\t- [{}] 1.1 Menu [ ]  \n\t- [{}] 1.2 Prices\n- [ ] 2. Bar".replace("\n", end)
    file = tmp_path / "tasks.md"
    file.write_bytes(mark + text.format(*"   ").encode(encoding))
    menu, prices, _ = sources_in(file, "kiro", None if mark else encoding)

    for source, boxes in ((prices, "  x"), (prices, "  x"), (menu, "xxx")):
        ticking.tick_file(file, source, lambda _: False)
        assert file.read_bytes() == mark + text.format(*boxes).encode(encoding)


def test_a_moved_item_is_found_but_its_namesake_is_not_ticked(tmp_path: Path) -> None:
    file = tmp_path / "tasks.md"
    file.write_text("## API\n- [ ] Test\n## Web\n- [ ] Test\n")
    api, web = sources_in(file)
    is_task = {api.id, web.id}.__contains__

    moved = b"## Web\n- [ ] Test\n## Service\n- [%s] Test\n"
    assert ticking.ticked(moved % b" ", api, is_task) == moved % b"x"
    with pytest.raises(InvalidRequest, match="reworded or removed"):
        ticking.ticked(b"## Web\n- [ ] Test\n", api, is_task)
