"""Add to a landing's outcome the tests that it has changed, removed or skipped, and changed dependencies.

They are read from git afterwards, so it does not matter how the work landed, or who allowed it.
"""

from __future__ import annotations

import os
from typing import Final

import msgspec

from tessera.changes.stored import Excerpt, Landed
from tessera.core.text.safe_text import visible
from tessera.landing.gates import check_settings, excerpts, verdicts
from tessera.landing.gates.inspection import Inspection
from tessera.landing.merging import advances
from tessera.landing.merging.candidate import Candidate
from tessera.repository.git.command import GitError
from tessera.repository.git.repository import Repository
from tessera.repository.transcript import recording
from tessera.repository.workspace import manifests

EXCERPTS_LOGGED_MAX: Final = 3
MANIFESTS_MAX: Final = 10


def _with_worth_reading(landed: Landed, repository: Repository, candidate: Candidate) -> Landed:
    """Return `landed` with its `worth_reading` and `dependency_files` filled in."""
    git = repository.clone.git
    redactor = recording.of(candidate.context).redactor
    try:
        before, after = _landed_span(landed, repository, candidate)
        files = manifests.with_changed_dependencies(git, before, after)[:MANIFESTS_MAX]
        names = (visible(os.fsencode(name).decode(errors="replace")) for name in files)
        landed = msgspec.structs.replace(landed, dependency_files=tuple(names))
        verdict = verdicts.read_verdict(candidate.context)
        if not verdict.lost and not any(map(check_settings.may_check, git.changed_files(before, after))):
            return landed
        gates = Inspection(git, redactor, repository.landing.tests)
        found = excerpts.between(gates, before, after, redactor, verdict)
    except GitError:  # the work has landed nevertheless
        found = (Excerpt("Could not be inspected", f"see git show {landed.landed[:12]}"),)
    return msgspec.structs.replace(landed, worth_reading=found)


def _worth_reading_text(landed: Landed) -> str:
    """Return the text that follows a `landed:` line. It is empty if nothing needs attention."""
    lines = [", worth reading:"] if landed.worth_reading else []
    for index, excerpt in enumerate(landed.worth_reading):
        lines.append(f"  {excerpt.reason}: {excerpt.place}")
        if index < EXCERPTS_LOGGED_MAX:
            lines += [f"    {line}" for line in excerpt.lines.splitlines()]
    if landed.dependency_files:
        files = ", ".join(landed.dependency_files)
        lines = [*(lines or [""]), f"  It changes dependencies, in {files}. Install them in your checkout."]
    return "\n".join(lines)


def _landed_span(landed: Landed, repository: Repository, candidate: Candidate) -> tuple[str, str]:
    """Return two commits whose difference is the change that has landed."""
    advance = advances.read(candidate.context)
    work = candidate.work
    parent = f"{landed.landed}^"
    if advance and advance.base != advance.commit == landed.landed and not advance.only_ticks:
        return advance.base, advance.commit
    if landed.head and landed.head != landed.landed and repository.obtain(landed.head):
        return repository.clone.git.text("merge-base", parent, landed.head), landed.head
    if work.base and repository.obtain(work.commit):
        return work.base, landed.head or work.commit
    return parent, landed.landed
