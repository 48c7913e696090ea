"""A release's consent opens, and the tasks that its lead had delegated finish."""

import json
from pathlib import Path

import pytest

import tessera
from tests.support.waiting import until
from tests.system.released.fixtures import relocate, unpack
from tests.system.released.started.repository import STORE, Repository

ARCHIVES = sorted(Path(__file__).parent.glob("*.tar.xz"))
FILES = ["README", "asking", "changing", "landed", "needing", "swarm.toml"]


@pytest.mark.costly
@pytest.mark.parametrize("archive", ARCHIVES, ids=lambda path: path.name.removesuffix(".tar.xz"))
def test_a_stopped_team_finishes(archive, tmp_path):
    relocate(unpack(archive, tmp_path), STORE)
    ids = json.loads((tmp_path / "tasks.json").read_text())
    (tmp_path / "sessions" / "go").touch()
    repository = Repository(tmp_path)

    with repository.team(), tessera.open(repository.path / STORE) as store:
        repository.run("team", "--yes", "--no-sandbox")  # those of 0.8 have no [sandbox], which meant none
        for task_id in filter(None, map(ids.get, ("asking", "picked", "branched"))):
            commit = repository.git("rev-parse", f"tessera/{task_id}/1").strip()
            repository.run("answer", task_id, "approve", "--commit", commit)
        until(lambda: not store.code_changes(unfinished=True).changes)

        endings = {name: store.code_change(task_id).change.ending for name, task_id in ids.items()}
        others = {"reading": "unchanged", "dropped": "dropped"}
        assert endings == {name: others.get(name, "landed") for name in ids}

        files = repository.git("ls-tree", "--name-only", "main").split()
        if "picked" in ids:  # a known failure is agreed to, so nothing else was asked
            assert files == sorted([*FILES, "attempt-2", "test_files.py"])
            assert repository.git("show", "topic:branched").strip() == "branched"
        else:
            assert files == FILES
        assert repository.git("status", "--porcelain") == ("" if "picked" in ids else " M swarm.toml\n")
        assert "Looked" in str(store.results(ids["reading"])[-1].output)
        assert store.verify().findings == []
