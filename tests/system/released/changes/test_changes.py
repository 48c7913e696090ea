"""A team of 0.9 that was stopped with a change in each state finishes, and no agent repeats its work."""

import json
from pathlib import Path

import pytest

import tessera
from tests.support.waiting import until
from tests.system.released.fixtures import relocate, unpack
from tests.system.released.started.repository import STORE, Repository

pytestmark = [pytest.mark.empty_database, pytest.mark.costly]

STATES = {
    "followed": ("done", "landed"),
    "following": ("done", "landed"),
    "repaired": ("done", "landed"),
    "asking": ("waiting", None),
    "redoing": ("ready", None),
    "parked": ("waiting", None),
    "reviewed": ("waiting", None),
    "rejected": ("cancelled", "rejected"),
    "cancelled": ("cancelled", None),
    "taken": ("waiting", None),
    "needs-asking": ("waiting", None),
    "needs-redoing": ("waiting", None),
    "needs-repaired": ("ready", None),
    "needs-cancelled": ("waiting", None),
}
LATER_FILES = ["followed-2", "following-2", "following-3", "redoing-2", "redoing-3", "parked-2", "parked-3"]


@pytest.fixture
def ids(tmp_path):
    relocate(unpack(Path(__file__).with_name("0.9.0.tar.xz"), tmp_path), STORE)
    return json.loads((tmp_path / "tasks.json").read_text())


@pytest.mark.parametrize("source", ["store", "backup", "export"])
def test_each_change_is_listed_once(ids, source, tmp_path):
    path = tmp_path / "project" / STORE if source == "store" else tmp_path / "copy.db"
    if source == "backup":
        tessera.restore(tmp_path / "project" / STORE, path)
    with tessera.open(path) as store:
        if source == "export":
            store.import_lines(map(json.loads, (tmp_path / "export.jsonl").read_text().splitlines()))

        changes = {each.change.change_id: each for each in store.code_changes().changes}
        states = {name: (changes[each].task.state, changes[each].change.ending) for name, each in ids.items()}
        follow_ups = [changes[ids[name]].change.followed_by for name in ("followed", "following")]
        assert states == STATES
        assert changes.keys() == {*ids.values(), *follow_ups}
        assert [changes[each].task.state for each in follow_ups] == ["done", "ready"]
        assert store.verify().findings == []


def place_of(checkpoint):
    """Return an agent's conversation and branch."""
    return checkpoint["session"], checkpoint["worktree"]["branch"]


def test_the_team_finishes(ids, tmp_path):
    (tmp_path / "sessions" / "go").touch()
    repository = Repository(tmp_path)

    with repository.team(), tessera.open(repository.path / STORE) as store:
        interrupted = [f"again1:{ids[name]}" for name in ("following", "redoing", "parked")]
        before = [place_of(store.code_change(each).checkpoint) for each in interrupted]
        repository.run("team", "--yes")
        repository.run("answer", ids["parked"], "Any")
        repository.run("take-over", ids["taken"], "--done")
        repository.run("retry", ids["cancelled"])

        def approve_until_finished():
            for question in store.questions(open=True).questions:
                if question.purpose == "review":
                    repository.run(
                        "answer", question.question_id, "approve", "--commit", question.subject["commit"]
                    )
            return not store.code_changes(unfinished=True).changes

        until(approve_until_finished)

        endings = {each.change.change_id: each.change.ending for each in store.code_changes().changes}
        assert {each: ending for each, ending in endings.items() if ending != "landed"} == {
            ids["rejected"]: "rejected"
        }
        assert [place_of(store.code_change(each).rounds[-1].agent) for each in interrupted] == before
        assert store.verify().findings == []

    files = {*ids, *LATER_FILES, "reviewed-2", "swarm.toml"} - {"rejected"}
    assert set(repository.git("ls-tree", "--name-only", "main").split()) == files
    runs = (tmp_path / "sessions" / "runs").read_text().split()
    # These turns were interrupted before they printed anything, so their conversations get the prompt again.
    assert {name for name in runs if runs.count(name) > 1} == {"following-2", "redoing-2"}
    assert repository.git("rev-list", "--count", "--first-parent", "main").strip() == str(len(endings))
