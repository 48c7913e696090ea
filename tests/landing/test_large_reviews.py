"""Reading and deciding a review whose diff is too large for the store."""

from __future__ import annotations

import json

import pytest

from tessera.repository.git import review_refs
from tessera.repository.git.command import Git
from tests.support.large_change import numbered_lines

pytestmark = pytest.mark.costly


def test_the_commands_read_the_trial_merge_from_the_clone(project, workers, cli, tmp_path, monkeypatch):
    monkeypatch.setattr(review_refs, "KEPT_MAX", 1)
    workers.sections["review"] = {"person": True}
    (source := tmp_path / "long.py").write_text(numbered_lines("long", 3_001))
    project.commit("shared", "\n".join(map(str, range(20))))
    workers.task("one", f"cp {source} long.py; sed -i s/^19$/agent/ shared", "echo 2 > second")
    workers.work()
    project.commit("shared", "\n".join(["user", *map(str, range(20))]))
    workers.land()
    clone = Git(project.state / "git")
    clone.run("gc", "--prune=now", "--quiet")

    shown = cli.run("review", "show", "one")
    assert all(part in shown for part in ("2 files, +3,002 -1", " 3001 +end_of_long", "   21 +agent"))
    assert "+agent" not in cli.run("review", "show", "one", "--file", "long.py")
    assert "lists no file README" in cli.run("review", "show", "one", "--file", "README", code=1)
    brief = cli.run("answer", "one")
    assert all(part in brief for part in ("(not loaded)", "To read every file: tessera review show one"))
    (file,) = json.loads(cli.run("review", "show", "one", "--json", "--file", "long.py"))["files"]
    assert file["patch"].endswith("+end_of_long = True\n")

    cli.run("review", "request-changes", "one", "--comment", "long.py:3001:Why?")
    workers.drain()
    revised = cli.run("review", "show", "one")
    assert ("+end_of_long" in revised, "+agent" in revised) == (True, False)
    assert len(clone.refs("refs/tessera/reviews/")) == 1

    commit = json.loads(cli.run("review", "show", "one", "--json"))["commit"]
    with monkeypatch.context() as patch:
        patch.setattr(project, "path", tmp_path)
        assert "To approve it, use the checkout" in cli.run("review", "show", "one")
        for command in (("review", "approve", "one"), ("answer", "one", "approve")):
            assert "cannot be approved here" in cli.run(*command, "--commit", commit, code=1)
    cli.run("review", "approve", "one", "--commit", commit)
    assert "landed: Do one" in workers.land()
