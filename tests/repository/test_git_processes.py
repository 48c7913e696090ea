"""How many git processes a team starts."""

from __future__ import annotations

import os
import shutil
from unittest import mock

import pytest

from tessera.core.runtime import real_runtime
from tessera.repository.git.command import Git
from tessera.repository.git.repository import Repository

PROCESSES_MAX = 84  # four check the report and two prune the clone, however many tasks there are


@pytest.mark.costly
def test_one_task_from_start_to_landing(project, cli, tmp_path):
    """The count covers every process of `tessera up`, but not the helpers that git itself starts."""
    log = tmp_path / "log"
    wrapper = tmp_path / "bin" / "git"
    wrapper.parent.mkdir()
    wrapper.write_text(f'#!/bin/sh\necho "$*" >> {log}\nPATH=${{PATH#*:}} exec {shutil.which("git")} "$@"\n')
    wrapper.chmod(0o700)
    project.write_config({"command": "touch a"}, landing={"check": "exit 0"})
    project.task("a")
    with mock.patch.dict(project.env, PATH=f"{wrapper.parent}:{os.environ['PATH']}"):
        cli.run("up", "--drain")
    commands = [line.rpartition(os.devnull)[2] for line in log.read_text().splitlines()]
    assert project.files() == ["README", "a"]
    assert PROCESSES_MAX / 2 < len(commands) <= PROCESSES_MAX, "\n".join(commands)


def test_only_results_that_cannot_change_are_reused(project):
    clone = Repository(project.path, real_runtime()).clone
    old = project.git("rev-parse", "main")
    project.commit("a", "text")
    git = clone.git
    new = project.git("rev-parse", "main")
    assert (git.is_ancestor(old, new), git.changed_files(old, "main")) == (False, [])
    clone.refresh()
    assert (git.is_ancestor(old, new), git.changed_files(old, "main")) == (True, ["a"])
    with mock.patch.object(Git, "run", side_effect=AssertionError("git was started")):
        assert git.is_ancestor(old, new)
