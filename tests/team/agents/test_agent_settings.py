"""The user's agent settings and trust in worktrees, and `tessera open` for a task's conversation."""

from __future__ import annotations

import json
import os
from pathlib import Path

import msgspec
import pytest

from tessera.core.errors import NotFound
from tessera.core.runtime import real_runtime
from tessera.landing.lifecycle.agent_checkpoint import Checkpoint
from tessera.repository import config
from tessera.repository.git.repository import Repository
from tessera.repository.git.worktrees import TaskBranch
from tessera.repository.roots import root_of
from tessera.repository.workspace import agent_settings
from tessera.team.open_session import open_session
from tests.support.team.project import Project


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """An empty directory that holds the settings of Claude Code and Codex."""
    directory = tmp_path / "agent-home"
    directory.mkdir()
    monkeypatch.setenv("CLAUDE_CONFIG_DIR", str(directory))
    monkeypatch.setenv("CODEX_HOME", str(directory))
    return directory


def test_trust_applies_only_if_the_user_has_given_it(project: Project, home: Path) -> None:
    """An untrusted checkout gets neither trust nor its own allow rules. Invalid files are ignored."""
    project.commit(".claude/settings.json", json.dumps({"permissions": {"allow": ["Bash"]}}))
    repository = Repository(project.path, real_runtime())
    worktree, _ = repository.worktrees.begin("a", 1, repository.local_target())
    local_settings = worktree.path / ".claude" / "settings.local.json"

    def grants(claude: str, codex: str) -> tuple[bool, bool]:
        (home / ".claude.json").write_text(claude)
        (home / "config.toml").write_text(codex)
        agent_settings.copy(repository, worktree)
        return (
            local_settings.exists(),
            '"trusted"'
            in "".join(agent_settings.trust_arguments("codex", repository.checkout, worktree.path)),
        )

    def configs(path: Path, is_trusted: bool) -> tuple[str, str]:
        claude = json.dumps({"projects": {str(path): {"hasTrustDialogAccepted": is_trusted}}})
        return claude, f'[projects."{path}"]\ntrust_level = "{"trusted" if is_trusted else "untrusted"}"'

    assert grants("{", "[") == (False, False)
    assert grants('{"projects": []}', "projects = 1") == (False, False)
    assert grants(*configs(home, True)) == (False, False)
    assert grants(*configs(repository.root, False)) == (False, False)
    assert grants(*configs(repository.root, True)) == (True, True)
    assert json.loads(local_settings.read_text()) == {"permissions": {"allow": ["Bash"]}}


def test_copied_settings_are_not_committed(project: Project, home: Path) -> None:
    """A linked skill is copied, and the agent can still add files with the names of the user's own."""
    (home / "SKILL.md").write_text("A skill.")
    project.write(".claude/settings.local.json", '{"model": "mine"}')
    project.write("CLAUDE.md", "My instructions.")
    (project.path / ".claude" / "skills").mkdir()
    (project.path / ".claude" / "skills" / "linked").symlink_to(home)
    repository = Repository(project.path, real_runtime())
    worktree, _ = repository.worktrees.begin("a", 1, repository.local_target())

    agent_settings.copy(repository, worktree)

    assert (worktree.path / ".claude" / "skills" / "linked" / "SKILL.md").read_text() == "A skill."
    assert (repository.clone.state / "CLAUDE.md").read_text() == "My instructions.\n"
    for name in ("CLAUDE.md", ".claude/settings.json"):
        (worktree.path / name).write_text("{}")
    worktree.stage()
    assert worktree.staged_files() == [".claude/settings.json", "CLAUDE.md"]

    (project.path / "CLAUDE.md").unlink()
    agent_settings.copy(repository, worktree)
    assert not (repository.clone.state / "CLAUDE.md").exists()


@pytest.mark.usefixtures("home")
def test_the_local_instructions_of_every_program_are_copied(project: Project) -> None:
    copied = ["AGENTS.md", "AGENTS.override.md", "GEMINI.md", "QWEN.md", ".qwen/QWEN.local.md"]
    copied += [".claude/rules/style.md", "web/AGENTS.override.md", "web/CLAUDE.local.md"]
    project.commit(".gitignore", "/AGENTS.md\nGEMINI.md\nQWEN.md\n.claude/\nnode_modules/")
    project.commit("web/AGENTS.md", "Shared.")
    for name in (*copied, "web/AGENTS.md", "web/CONTEXT.md", "node_modules/a/AGENTS.md"):
        project.write(name, "Mine.")
    repository = Repository(project.path, real_runtime())
    worktree, _ = repository.worktrees.begin("a", 1, repository.local_target())

    agent_settings.copy(repository, worktree)

    files = (file for file in worktree.path.rglob("*.md") if "Mine." in file.read_text())
    assert {str(file.relative_to(worktree.path)) for file in files} == set(copied)
    (worktree.path / "web/CONTEXT.md").write_text("The task's.")
    worktree.stage()
    assert worktree.staged_files() == ["web/CONTEXT.md"]


@pytest.mark.costly
@pytest.mark.usefixtures("home")
def test_open_finds_a_worktree_by_its_name(
    project: Project, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A checkpoint may have the path that an earlier release used. A removed worktree is recreated."""
    program = tmp_path / "bin" / "claude"
    report = tmp_path / "report"
    program.parent.mkdir()
    program.write_text(f'#!/bin/sh\necho "$(pwd -P) $(cat work) $*" > {report}\n')
    program.chmod(0o700)
    monkeypatch.setenv("PATH", f"{program.parent}{os.pathsep}{os.environ['PATH']}")
    assert root_of(project.path) is None
    repository = Repository(project.path, real_runtime())
    worktree, attempt = repository.worktrees.begin("a", 1, repository.local_target())
    (worktree.path / "work").write_text("unfinished")
    project.task("a")
    lease = project.store.claim("fixes", "w")
    assert lease is not None

    def open_from(directory: Path) -> str:
        recorded = TaskBranch(str(directory / worktree.name), attempt.branch, attempt.base)
        saved = msgspec.to_builtins(Checkpoint("claude", "s1", recorded, 0, 0))
        project.store.heartbeat("a", lease.fencing_token, checkpoint=saved)
        open_session(project.store, root_of(project.path), "a", real_runtime())
        return report.read_text().strip()

    old_location = repository.root / ".tessera" / "worktrees"
    assert open_from(old_location) == f"{worktree.path} unfinished --fork-session --resume s1"
    repository.worktrees.remove(worktree, "Unfinished", lambda: None)
    for directory in (old_location, worktree.path.parent):
        assert open_from(directory).startswith(f"{worktree.path.parent}/opened.{os.getpid()} unfinished")
    assert repository.worktrees.all() == []
    repository.clone.set_sandboxed(True)
    with pytest.raises(NotFound, match="was not found in the sandbox"):
        open_from(old_location)
    repository.clone.set_sandboxed(False)
    with pytest.raises(NotFound, match="in another repository"):
        open_from(tmp_path / "elsewhere")


def test_a_sandbox_gets_only_the_variables_that_it_may_have(project: Project, home: Path) -> None:
    passed = {"ANTHROPIC_BASE_URL": "https://gateway.invalid", "NODE_ENV": "test", "NAMED": "by the user"}
    project.write(".claude/settings.local.json", json.dumps({"env": passed | {"STRIPE_KEY": "private"}}))
    repository = Repository(project.path, real_runtime())
    worktree, _ = repository.worktrees.begin("a", 1, repository.local_target())

    agent_settings.copy(repository, worktree, config.Sandbox(env=("NAMED",)))

    assert json.loads((worktree.path / ".claude/settings.local.json").read_text()) == {"env": passed}
