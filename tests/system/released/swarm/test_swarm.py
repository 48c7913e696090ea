"""This version finishes a conflict's repair, a held branch and a workflow that ce57eb98 has left."""

import os
import re
import subprocess
from pathlib import Path

import pytest

import tessera
from tessera.landing.provenance.verification import verify
from tessera.team.agents.launching.programs import TESSERA
from tests.support.team.project import IDENTITY
from tests.system.released.fixtures import unpack

HERE = Path(__file__).parent


@pytest.mark.costly
def test_a_half_finished_team_finishes(tmp_path):
    project, url = unpack(HERE / "ce57eb98.tar.xz", tmp_path) / "project", str(tmp_path / "tessera.db")
    env = os.environ | IDENTITY | {"XDG_STATE_HOME": str(tmp_path / "state")}
    env |= {"TESSERA_STORE": url, "TESSERA_PORT": "0"}

    def run(*command):
        return subprocess.check_output(command, cwd=project, env=env, text=True, timeout=300)

    with tessera.open(url) as store:
        keys = re.findall(r"ed25519:\w+", (tmp_path / "key").read_text())
        assert verify(project, "main~2..main", keys, store).ok
        assert store.task("again1:second").state == "ready"
        (workflow,) = store.tasks("workflows", "waiting").tasks
        (question,) = store.questions(open=True).questions
        store.answer(question.question_id, "allow")

        run(*TESSERA, "up", "--drain", "--app", f"{HERE / 'workflow.py'}:app")

        changes = store.code_changes(queue="fixes").changes
        own = {each.change.change_id: each.change.ending for each in changes if not each.task.parent_id}
        assert own == dict.fromkeys(("held", "first", "second", "dependent"), "landed")
        assert store.task(workflow.task_id).state == "done"
        assert store.verify().findings == []
        assert len(store.task(workflow.task_id).children) == 6, "no call was repeated"
    assert [(project / name).read_text() for name in ("copy", "two")] == ["both\n", "3\n"]
    assert not (project / "tests/test_old.py").exists()
    log = run("git", "log", "--format=%B")
    assert "Wrote the second.\n\nTask: second\nAgent: sh\nModel: old\nRepaired-By: sh (new)\n" in log
    assert "Write two\n\nDrafted.\n\nRevised.\n\nFinished.\n" in log
