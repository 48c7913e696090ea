"""Prepare a sandboxed worktree, and scripts to run in it."""

from tessera.core.runtime import real_runtime
from tessera.repository import config
from tessera.repository.git.repository import Repository
from tessera.repository.sandbox.sandbox import Sandbox
from tessera.repository.workspace.workspaces import Workspaces


def prepared(project, sandbox=None, **settings):
    repository = Repository(project.path, real_runtime())
    opened = Sandbox.open(config.Sandbox(backend="bubblewrap", **(sandbox or {})), print)
    workspaces = Workspaces(repository, config.Workspace(**settings), print, opened)
    worktree = repository.worktrees.begin("a", 1, repository.local_target())[0]
    workspaces.prepare(worktree)
    return workspaces, worktree


def script(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)
