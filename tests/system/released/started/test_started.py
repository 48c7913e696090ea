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
        repository.run("team", "--yes", "--no-sandbox")  # the settings have no [sandbox], which meant none
        commit = repository.git("rev-parse", f"tessera/{ids['asking']}/1").strip()
        repository.run("answer", ids["asking"], "approve", "--commit", commit)
        until(lambda: {task.state for task in store.tasks().tasks} == {"done"})

        assert repository.git("ls-tree", "--name-only", "main").split() == FILES
        assert repository.git("status", "--porcelain") == " M swarm.toml\n"
        assert "Looked" in str(store.results(ids["reading"])[-1].output)
        assert store.verify().findings == []
