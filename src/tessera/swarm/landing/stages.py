"""The stages that a branch passes before it reaches the merge queue."""

from __future__ import annotations

from dataclasses import dataclass

from tessera.swarm.blockers import Blocked, Kind
from tessera.swarm.git import provenance
from tessera.swarm.git.command import Git
from tessera.swarm.git.repository import Repository
from tessera.swarm.landing.destinations import Destination
from tessera.swarm.landing.outcomes import NeedsApproval, Outcome, Refused
from tessera.swarm.landing.pipeline import Candidate
from tessera.swarm.runners.earlier_work import missing
from tessera.swarm.runners.permissions import ALLOW


@dataclass(frozen=True)
class FetchWork:
    """Gets the branch's commit, which another machine may have made."""

    repository: Repository
    destination: Destination

    def __call__(self, candidate: Candidate) -> Outcome | None:
        """Raise `Blocked` if the commit is unavailable and has not landed."""
        work, repository = candidate.work, self.repository
        if repository.obtain(work.commit):
            return None
        if provenance.landed_as(
            repository.clone.git, work.commit, self.destination.base().commit, *work.bases
        ):
            return None
        raise Blocked(Kind.REMOTE, missing(repository, work))


def hold_foreign_commits(git: Git, candidate: Candidate, base: str, target: str) -> Outcome | None:
    """Ask a person if the work started from commits that the target lacks, because they would land too.

    That happens when the work started on another branch, or the target was rewritten. The merge queue applies
    this each time it merges, since the target can be rewritten while a branch waits.
    """
    work, answers = candidate.work, candidate.context.lease.inputs
    log = ("log", "--format=%h %s", "--max-count=5", *work.bases, f"^{base}", "--")
    foreign = git.text(*log) if work.bases else ""
    if not foreign or (answers and answers[-1].input == ALLOW):
        return None
    if answers:
        return Refused(work.branch, "a person has refused it")
    return NeedsApproval(
        f"May {work.branch} land in {target}? It started from commits that would land with it:\n{foreign}"
    )
