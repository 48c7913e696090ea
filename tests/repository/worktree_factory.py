"""Create and prepare worktrees."""

from __future__ import annotations

import sys
from typing import Any

import msgspec

from tessera.core.runtime import real_runtime
from tessera.core.system.child_process import ChildProcess
from tessera.repository.config import Workspace
from tessera.repository.git.repository import Repository
from tessera.repository.git.worktree import Worktree
from tessera.repository.workspace.workspaces import Workspaces
from tests.support.team.project import Project

# Starts a process in its own session and prints its id.
DAEMON = (
    f"{sys.executable} -S -c 'import subprocess;"
    ' print(subprocess.Popen(["sleep", "600"], start_new_session=True).pid)\''
)


class WorktreeFactory:
    """A project's repository, with helpers that create and prepare worktrees."""

    def __init__(self, project: Project) -> None:
        self.project = project
        self.repository = Repository(project.path, real_runtime())
        self.log = project.path.parent / "log"
        self.log.touch()
        self.warnings: list[str] = []
        self.configure()

    def configure(self, **settings: Any) -> None:
        self.workspaces = Workspaces(self.repository, Workspace(**settings), self.warnings.append)

    def add(self, name: str = "a") -> Worktree:
        return self.repository.worktrees.begin(name, 1, self.repository.local_target())[0]

    def prepared(self, name: str = "a", **env: str) -> Worktree:
        worktree = self.add(name)
        self.workspaces.prepare(worktree, env=env)
        return worktree

    def run(self, worktree: Worktree, command: str) -> str:
        result = self.workspaces.launcher(worktree).run(command, timeout=500)
        assert result.ok, result.output
        return result.output

    def remove(self, worktree: Worktree) -> list[str]:
        """Remove a worktree, and return the files that its branch changes."""
        branch = worktree.branch()
        self.workspaces.remove(worktree, "Work")
        assert not worktree.path.exists()
        return self.repository.clone.git.changed_files(self.repository.local_target(), str(branch))

    def logged(self) -> list[str]:
        return self.log.read_text().splitlines()

    def prepare_in_another_process(self, worktree: Worktree) -> int:
        """Prepare a worktree in a process that then exits, and return its exit code."""
        script = (
            "import msgspec, pathlib, sys\n"
            "from tessera.repository.workspace.workspaces import Repository, Workspace, Workspaces\n"
            "from tessera.core.runtime import real_runtime\n"
            "repository = Repository(pathlib.Path.cwd(), real_runtime())\n"
            "workspaces = Workspaces(repository, msgspec.json.decode(sys.argv[1], type=Workspace), print)\n"
            "workspaces.prepare(repository.worktrees.find(sys.argv[2]))"
        )
        settings = msgspec.json.encode(self.workspaces.settings).decode()
        with ChildProcess(
            [sys.executable, "-c", script, settings, worktree.name], cwd=self.project.path
        ) as other:
            assert other.wait()
            return other.reap()
