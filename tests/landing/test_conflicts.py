"""Branches that change the same files all land, with one repair each, or none for a changelog."""

import shlex

import pytest

from tests.support.team.landings import files, finish, land, lander, outcome
from tests.system.agents.waiting import until

pytestmark = pytest.mark.costly


KEEP_BOTH = "grep -v '^[<=>|]' {0} > both; mv both {0}"


@pytest.mark.parametrize(("file", "repairs_max"), [("plugins.py", 11), ("CHANGELOG.md", 0)])
def test_twelve_tasks_append_to_one_file(project, cli, tmp_path, file, repairs_max):
    runs = tmp_path / "runs"
    names = [f"t{number:02}" for number in range(12)]
    script = (
        f"echo >> {runs}; until [ $(wc -l < {runs}) -ge 4 ]; do sleep 0.1; done; "
        f"if grep -q '^<<<' {file}; then {KEEP_BOTH.format(file)}; else echo $TESSERA_TASK_ID >> {file}; fi"
    )
    project.commit(file, "first\n")
    agents = {"command": shlex.join(["sh", "-c", script]), "count": 4, "queue": "fixes"}
    project.write_config(agents, landing={"strategy": "squash"})
    for name in names:
        project.store.enqueue(queue="fixes", kind="code", brief={}, task_id=name)

    assert "12 landed" in cli.run("up", "--drain")
    assert sorted(project.git("show", f"main:{file}").split()) == ["first", *names]
    assert len(runs.read_text()) - len(names) <= repairs_max
    assert max(each.change.round for each in project.store.code_changes(queue="fixes").changes) <= 1


@pytest.mark.parametrize("setback", ["cancel", "question"])
def test_only_a_repair_that_advances_holds_up_its_files(project, setback):
    store = project.store
    finish(project, {"a": {"shared": "a"}})
    start = project.git("rev-parse", "main")
    project.commit("shared", "target\n")
    with lander(project):
        until(lambda: outcome(project, "a"), "the first conflict")
        repair = store.claim("fixes", "agent")
        finish(project, {"b": {"shared": "b"}, "other": {"other": "text"}}, base=start)
        until(lambda: "other" in files(project) and store.task("b").not_before, "the second to wait")
    with lander(project):  # after a restart
        attempts = store.task("b").attempts
        store.edit_tasks(["b"], delay_seconds=0)
        until(lambda: (task := store.task("b")).attempts > attempts and task.state == "ready", "another wait")
        if setback == "cancel":
            store.cancel(repair.task_id, "no longer needed")
        else:
            store.park(repair.task_id, repair.fencing_token, "Which side?")
        until(lambda: outcome(project, "b"), "its turn")

    assert outcome(project, "b")["sent_back"]


def test_a_branch_that_waits_for_a_repair_is_reported_once(project, workers):
    for name in "ab":
        workers.task(name, f"echo {name} > shared")
    workers.work()
    project.commit("shared", "target\n")

    assert (workers.land() + workers.land()).count('waiting: Do b: "Do a" changes the same files') == 1


def test_losing_a_race_uses_up_no_round(project, workers, monkeypatch):
    monkeypatch.setattr("tessera.landing.merging.repeated_failures.SENT_BACK_MAX", 1)
    workers.task("a", *(f"echo agent{run} > shared" for run in range(4)))
    for number in range(3):
        workers.work()
        project.commit("shared", f"{number}\n")
        workers.land()
    workers.drain()

    assert project.git("show", "main:shared") == "agent3"


@pytest.mark.parametrize(
    ("ours", "theirs", "merged"),
    [
        ("- a\n  (Ann)\n", "- b\n  (Ann)\n", "- a\n  (Ann)\n- b\n  (Ann)\n"),
        ("### Added\n\n- a\n\n", "### Added\n\n- b\n\n", "### Added\n\n- a\n- b\n\n"),
        ("### Fixed\n\n- a\n\n", "- b\n\n", "- b\n\n### Fixed\n\n- a\n\n"),
        ("Added\n=======\n- a\n", "Added\n=======\n- b\n", "Added\n=======\n- a\n- b\n"),
        ("- a\r\n", "- b\r\n", "- a\r\n- b\r\n"),
        ("## 2.0\n\n", "- b\n\n", None),
        ("edited ", "also edited ", None),
    ],
)
def test_entries_stay_under_their_headings(project, ours, theirs, merged):
    text = "## Unreleased\n\n{}## 1.0\n\n- old".format
    project.commit("CHANGELOG.md", text(""))
    finish(project, {"b": {"CHANGELOG.md": text(theirs)}})
    project.commit("CHANGELOG.md", text(ours))

    land(project)

    assert (project.path / "CHANGELOG.md").read_bytes().decode() == text(merged or ours) + "\n"
    assert ("sent_back" in outcome(project, "b")) == (merged is None)


@pytest.mark.parametrize("strategy", ["merge", "squash", "rebase"])
def test_a_task_that_builds_on_two_entries_repeats_neither(project, workers, strategy):
    project.commit("NEWS", "- old")
    for name in "zba":
        workers.task(name, f"echo '- {name}' >> NEWS")
    workers.task("c", "echo '- c' >> NEWS", depends_on=["a", "b"])

    workers.drain(strategy=strategy)

    assert sorted(project.git("show", "main:NEWS").splitlines()) == ["- a", "- b", "- c", "- old", "- z"]
