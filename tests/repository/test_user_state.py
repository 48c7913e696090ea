"""The guard that every team test applies to the user's repository detects each kind of damage."""

from __future__ import annotations

import subprocess

import pytest

from tests.support.team.project import Project


@pytest.mark.costly
@pytest.mark.parametrize(
    "damage",
    [
        "git add user/private",
        "git reset --quiet",
        "git checkout user/edited",
        "git clean -fX",
        "git stash drop",
        "git config user.name Agent",
        "git worktree prune",
        "git branch --force user-topic main",
        "git update-ref refs/heads/main main~",
        "git switch --detach",
        "git tag v1",
    ],
)
def test_the_guard_detects_damage(project: Project, damage: str) -> None:
    """Anything but a fast-forward fails the check."""
    project.commit("a.txt", "one")
    assert (project.files(), project.status(), project.branches()) == (["README", "a.txt"], [], ["main"])

    subprocess.run(damage.split(), cwd=project.path, check=True, capture_output=True)

    with pytest.raises(AssertionError):
        project.user.verify()
    project.user.record()
