"""Remove landed work from the target branch, as a user would."""

from __future__ import annotations

from tests.support.team.project import Project


def drop(project: Project, name: str) -> None:
    """Remove the last commit of `main`, which added the file `name`."""
    project.git("rm", "--quiet", name)
    project.git("update-ref", "HEAD", "HEAD~1")
