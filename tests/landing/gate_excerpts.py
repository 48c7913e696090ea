"""Read the excerpts that a landing shows for a set of edits."""

from __future__ import annotations

from tessera.changes.stored import Excerpt
from tessera.core.redaction import Redactor
from tessera.landing.gates import excerpts
from tessera.landing.gates.findings import Verdict
from tessera.landing.gates.inspection import Inspection
from tessera.repository.git.command import Git
from tests.landing.gate_edits import sides
from tests.support.team.project import Project


def read(project: Project, files: dict[str, str]) -> tuple[Excerpt, ...]:
    """Commit both sides of the edits in `files`, and return the excerpts of their difference."""
    for side in (0, 1):
        for path, text in files.items():
            project.write(path, sides(text)[side])
        project.git("add", *files)
        project.git("commit", "-m", "Edit", *files)
    return excerpts.between(
        Inspection(Git(project.path / ".git"), Redactor()), "main^", "main", Redactor(), Verdict()
    )
