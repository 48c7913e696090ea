"""Check whether the work that the store lists as landed is in the target branch."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Final, NamedTuple

from tessera.features.user_tasks.chains import Status
from tessera.features.user_tasks.stored import Landed
from tessera.swarm.git import presence
from tessera.swarm.git.checkout import HEADS, Checkout
from tessera.swarm.git.command import GitError
from tessera.swarm.git.presence import Finding, Presence, Wanted
from tessera.swarm.git.remote import fetched_ref
from tessera.swarm.git.repository import Repository

COMMIT_CHARS: Final = 8
_BRANCHES_MAX: Final = 5  # earlier targets that are searched for missing work
TaskIds = tuple[str, ...]  # of a user's task, its requeues and its rounds


class Verdict(NamedTuple):
    """Where a task's landed work is.

    Attributes:
        commit: The target's commit that has the work, or None if there is none.
        detail: What git shows instead.
        is_lost: True if the work is certainly neither in the target nor in the branch in which it landed.
        is_unknown: True if this repository lacks the evidence, as before a fetch.
    """

    commit: str | None
    detail: str = ""
    is_lost: bool = False
    is_unknown: bool = False

    @property
    def status(self) -> Status:
        """The status to report for the task."""
        if self.commit:
            return Status.LANDED
        return Status.UNKNOWN if self.is_unknown else Status.MISSING


@dataclass(frozen=True)
class Target:
    """A target branch, and the remote to which landings are pushed, if any."""

    checkout: Checkout
    branch: str
    remote: str | None = None

    @classmethod
    def fetched(cls, repository: Repository) -> Target:
        """Return a repository's target, after fetching what other clones have landed."""
        if repository.remote is not None:
            with suppress(GitError):  # the preflight reports that
                repository.remote.fetch(repository.target)
        return cls(repository.checkout, repository.target, repository.landing.push)

    def check(self, landings: Mapping[TaskIds, Landed | None]) -> dict[TaskIds, Verdict]:
        """Look for the work of each task. Its landing is None if retention has removed the outcome."""
        findings = self._find(self.branch, landings)
        by_branch: dict[str, dict[TaskIds, Landed | None]] = {}
        for ids, landed in landings.items():
            if landed and landed.into != self.branch and findings[ids].commit is None:
                by_branch.setdefault(landed.into, {})[ids] = landed
        elsewhere: dict[TaskIds, Finding] = {}
        for branch in list(by_branch)[-_BRANCHES_MAX:]:
            elsewhere |= self._find(branch, by_branch[branch])
        return {
            ids: self._verdict(landed, findings[ids], elsewhere.get(ids)) for ids, landed in landings.items()
        }

    def _verdict(self, landed: Landed | None, found: Finding, elsewhere: Finding | None) -> Verdict:
        if found.presence is Presence.PRESENT:
            return Verdict(found.commit)
        if found.commit:
            return Verdict(None, f"was reverted by {found.commit[:COMMIT_CHARS]}")
        if landed is None:
            return Verdict(
                None, "has no recorded outcome since retention, and no commit names it", is_unknown=True
            )
        past = f"landed in {landed.into} as {landed.landed[:COMMIT_CHARS]}"
        if elsewhere and elsewhere.presence is Presence.PRESENT:
            return Verdict(None, f"{past}; merge that branch to get it")
        if found.presence is Presence.UNSEEN:
            return Verdict(None, f"{past}, which this clone does not have", is_unknown=bool(landed.pushed_to))
        if found.presence is Presence.UNCLEAR:
            return Verdict(None, f"{past}; {self.branch} may have an edited version")
        origin = found if landed.into == self.branch else elsewhere
        is_lost = origin is not None and origin.presence is Presence.ABSENT
        return Verdict(None, f"{past}, which {self.branch} does not contain", is_lost)

    def _find(self, branch: str, landings: Mapping[TaskIds, Landed | None]) -> dict[TaskIds, Finding]:
        """Look for pushed work in the remote's branch, and for other work in the local one."""
        if not landings:
            return {}
        git = self.checkout.git
        local = git.resolve(HEADS + branch)
        remote = self._remote_tip(branch)
        if branch == self.branch and not (local or remote):  # it is about to be created there
            local = git.resolve("HEAD")
        by_tip: dict[str | None, list[Wanted]] = {}
        for ids, landed in landings.items():
            is_pushed = landed is None or landed.pushed_to
            tip = (remote or local) if is_pushed else (local or remote)
            by_tip.setdefault(tip, []).append(Wanted(landed.landed if landed else "", ids))
        findings = dict.fromkeys(landings, Finding(Presence.ABSENT))
        for tip, wanted in by_tip.items():
            if tip:
                findings |= {each.task_ids: found for each, found in presence.find(git, tip, wanted).items()}
        return findings

    def _remote_tip(self, branch: str) -> str | None:
        """Return the remote's branch as Tessera or the user last saw it, whichever was later."""
        if self.remote is None:
            return None
        refs = (f"refs/remotes/{self.remote}/{branch}", fetched_ref(self.remote, branch))
        tips = {ref: tip for ref in refs if (tip := self.checkout.git.resolve(ref))}
        return tips[max(tips, key=self._updated_at)] if tips else None

    def _updated_at(self, ref: str) -> int:
        entry = self.checkout.git.text(
            "log", "--walk-reflogs", "-1", "--date=unix", "--format=%gd", ref, "--"
        )
        return int(entry.rpartition("{")[2].rstrip("}") or 0)
