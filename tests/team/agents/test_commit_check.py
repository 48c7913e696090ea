"""The git hooks for an agent's own commits, combined with the repository's hooks."""

from __future__ import annotations

import subprocess
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from tessera.core.runtime import real_runtime
from tessera.repository.config import Workspace
from tessera.repository.git.repository import Repository
from tessera.repository.processes.launcher import Launcher
from tessera.team.agents.agent_tools import ToolSocket
from tests.support.team.project import Project

# Like husky with lint-staged: the hook is in a relative `core.hooksPath`, and keeps a backup in the stash.
INSTALL_HUSKY = """
mkdir -p .husky/_ && git config core.hooksPath .husky/_
printf '#!/bin/sh\\ngit stash store "$(git stash create)" && echo linted >&2\\n' > .husky/_/pre-commit
chmod +x .husky/_/pre-commit
"""


@pytest.mark.costly
@pytest.mark.parametrize("installed_by", ["setup", "agent"])
def test_hooks_work_together_with_husky(
    project: Project, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, installed_by: str
) -> None:
    """Both Tessera's checks and husky's hook run, and the user's git config does not change."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "it's [state]"))
    config = (project.path / ".git" / "config").read_bytes()
    repository = Repository(project.path, real_runtime())
    worktree, _ = repository.worktrees.begin("a", 1, repository.local_target())
    env = {**project.env, "TESSERA_STORE": "unreachable://"}
    project.task("a", alone=["path:src"])
    context: Any = SimpleNamespace(store=project.store, lease=project.store.claim("fixes", "w"))

    def shell(script: str, code: int = 0) -> str:
        result = subprocess.run(
            ["/bin/sh", "-c", script], cwd=worktree.path, env=env, capture_output=True, text=True, check=False
        )
        assert result.returncode == code, result.stderr
        return result.stderr

    if installed_by == "setup":
        shell(INSTALL_HUSKY)
    (scratch := tmp_path / "agent's hooks").mkdir()
    with ToolSocket(scratch) as tools, tools.serving(context):
        env |= tools.environment(Launcher(repository, Workspace(), worktree), {})
        if installed_by == "agent":
            shell(INSTALL_HUSKY)

        assert "README is not in src" in shell("echo more >> README && git commit -am Outside", code=1)
        assert (
            shell("mkdir src && touch src/a && git add src && git -c a.b=c commit -qm Inside") == "linted\n"
        )
    assert (project.path / ".git" / "config").read_bytes() == config
