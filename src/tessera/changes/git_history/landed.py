"""Check whether the work that the store lists as landed is still in its branch. Every report uses this.

Work has *landed* once the merge queue has merged it, but the user may then rebase, revert or delete the
branch. `presence.py` searches git's history and returns a `Finding`, and `applied.py` examines uncommitted
files. This module chooses where to search, and returns a `Verdict` for each change.

Why: docs/decisions/coding-agents.md#landed-is-checked-against-git
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import cache, cached_property, lru_cache
from pathlib import Path
from typing import Final, NamedTuple

from tessera.changes.git_history import applied, presence, reflog
from tessera.changes.git_history.presence import Finding, Presence, Wanted
from tessera.changes.git_history.reader import HEADS, Reader, Unreadable
from tessera.changes.state import Status
from tessera.changes.stored import UNCOMMITTED, Landed
from tessera.core.grouping import group_by

COMMIT_CHARS: Final = 8
MISSING: Final = "missing"  # replaces the stage `landed` if the work has left its branch
FETCHED_REFS: Final = "refs/tessera/fetched/"  # in the user's repository
_BRANCHES_MAX: Final = 20  # the newest branches in which work has landed are searched
TaskIds = tuple[str, ...]  # by which commit messages may name a change, such as `StoredChange.task_ids`
Landings = Mapping[TaskIds, Landed | None]  # None if an old release's retention has removed the outcome
_find = lru_cache(maxsize=_BRANCHES_MAX)(presence.find)  # pages and `top` ask again every few seconds


class Verdict(NamedTuple):
    """Where a task's landed work is.

    Attributes:
        commit: The branch's commit that has the work, or None if there is none.
        detail: What git shows instead.
        is_lost: True if the work is certainly neither in that branch nor in the one in which it landed.
        is_unknown: True if this repository lacks the evidence, as before a fetch.
        may_be_edited: True if the branch has a part of the work.
        moved_to: The branch that has the work, after its own was renamed or deleted.
    """

    commit: str | None
    detail: str = ""
    is_lost: bool = False
    is_unknown: bool = False
    may_be_edited: bool = False
    moved_to: str = ""

    @property
    def status(self) -> Status:
        """The status to report for the task."""
        if self.commit:
            return Status.LANDED
        return Status.UNKNOWN if self.is_unknown else Status.MISSING


NOT_RECORDED: Final = Verdict(
    None, "has no recorded outcome since retention, and no commit names it", is_unknown=True
)


def shown_stage(stage: str, verdict: Verdict | None) -> str:
    """Return a change's stage, after checking landed work against git's `verdict`."""
    return MISSING if stage == "landed" and verdict and not verdict.commit else stage


def fetched_ref(remote: str, branch: str) -> str:
    """Return the local ref that tracks a remote's `branch`. Its reflog lists the earlier tips."""
    return FETCHED_REFS + hashlib.sha256(f"{remote} {branch}".encode()).hexdigest()[:12]


def in_branch(
    git_dir: Path, branch: str, landings: Landings, remote: str | None = None, *, in_files: bool = False
) -> dict[TaskIds, Verdict]:
    """Look for each task's work in `branch`, which is pushed to `remote`. Raise `Unreadable` if git fails.

    With `in_files`, the branch's uncommitted files count as a part of it.
    """
    search = _Search(Reader(git_dir), remote)
    verdicts = {
        ids: _applied_verdict(search.git, landed, branch, in_files=in_files)
        for ids, landed in landings.items()
        if landed and landed.is_uncommitted
    }
    landings = {ids: landed for ids, landed in landings.items() if ids not in verdicts}
    findings = search.in_branch(branch, landings) or search.at(search.git.head()[0], landings)
    origins = search.in_own_branches(
        {
            ids: landed
            for ids, landed in landings.items()
            if landed and landed.into != branch and findings[ids].commit is None
        }
    )
    return verdicts | {
        ids: _verdict(branch, outcome, findings[ids], origins.get(ids)) for ids, outcome in landings.items()
    }


def in_own_branches(
    git: Reader | None, landings: Mapping[TaskIds, Landed], *, is_their_repository: bool = False
) -> dict[TaskIds, Verdict]:
    """Look for each task's work in the branch in which it landed. Omit what git cannot show.

    A commit that the repository lacks may have landed in another one, unless `is_their_repository`.
    """
    if git is None:
        return {}
    verdicts = {
        ids: _applied_verdict(git, landed, landed.into.removesuffix(UNCOMMITTED), in_files=True)
        for ids, landed in landings.items()
        if landed.is_uncommitted
    }
    committed = [ids for ids in landings if ids not in verdicts]
    for remote, group in group_by(committed, lambda ids: landings[ids].pushed_to).items():
        with suppress(Unreadable):
            search = _Search(git, remote)
            searchable = {
                ids: landings[ids] for ids in group if not remote or search.remote_tip(landings[ids].into)
            }
            for ids, (branch, finding) in search.in_own_branches(searchable).items():
                if is_their_repository or finding.presence is not Presence.UNSEEN:
                    verdict = _verdict(branch, searchable[ids], finding, (branch, finding))
                    verdicts[ids] = verdict._replace(
                        moved_to="" if branch == searchable[ids].into else branch
                    )
    return verdicts


def in_own_branch(
    git: Reader | None, task_ids: Sequence[str], landed: Landed, *, is_their_repository: bool = False
) -> Verdict:
    """Look for one change's work in the branch in which it landed. Trust the store if git cannot show it."""
    ids = tuple(task_ids)
    verdicts = in_own_branches(git, {ids: landed}, is_their_repository=is_their_repository)
    return verdicts.get(ids, Verdict(landed.landed))


def _applied_verdict(git: Reader, landed: Landed, branch: str, *, in_files: bool) -> Verdict:
    """Look for work that went into the user's files."""
    if applied.is_absent(git, landed.landed, branch, in_files=in_files):
        return Verdict(None, "was applied to uncommitted files, and is not there", is_lost=in_files)
    return Verdict(landed.landed)


def _verdict(
    branch: str, landed: Landed | None, finding: Finding, origin: tuple[str, Finding] | None
) -> Verdict:
    """Describe what was `finding` in `branch`. `origin` is the result for the branch in which it landed."""
    if finding.presence is Presence.PRESENT:
        return Verdict(finding.commit)
    if finding.commit:
        return Verdict(None, f"was reverted by {finding.commit[:COMMIT_CHARS]}")
    if landed is None:
        return NOT_RECORDED
    home, at_home = origin or (landed.into, finding if landed.into == branch else Finding(Presence.UNCLEAR))
    is_elsewhere = at_home.presence is Presence.PRESENT
    landed_text = f"landed in {home if is_elsewhere else landed.into} as {landed.landed[:COMMIT_CHARS]}"
    if is_elsewhere:
        may_be_edited = finding.presence is Presence.UNCLEAR
        return Verdict(None, f"{landed_text}; merge that branch to get it", may_be_edited=may_be_edited)
    if finding.presence is Presence.UNSEEN:
        return Verdict(
            None, f"{landed_text}, which this clone does not have", is_unknown=bool(landed.pushed_to)
        )
    if finding.presence is Presence.UNCLEAR:
        return Verdict(None, f"{landed_text}; {branch} may have an edited version", may_be_edited=True)
    return Verdict(
        None, f"{landed_text}, which {branch} does not contain", is_lost=at_home.presence is Presence.ABSENT
    )


class _Search:
    """Searches the branches of a repository as they are at its first use."""

    def __init__(self, git: Reader, remote: str | None) -> None:
        self.git = git
        self._remote = remote
        self.remote_tip = cache(self._remote_tip)

    @cached_property
    def _refs(self) -> dict[str, str]:
        return self.git.refs(HEADS, *(("refs/remotes/", FETCHED_REFS) if self._remote else ()))

    def at(self, tip: str, landings: Landings) -> dict[TaskIds, Finding]:
        """Look for work in the history of a commit."""
        wanted = tuple(Wanted(landed.landed if landed else "", ids) for ids, landed in landings.items())
        return {sought.task_ids: finding for sought, finding in _find(self.git, tip, wanted).items()}

    def in_branch(self, branch: str, landings: Landings) -> dict[TaskIds, Finding]:
        """Look for pushed work in the remote's branch, and for other work in the local one, if any."""
        local = self._refs.get(HEADS + branch)
        remote = self.remote_tip(branch)
        findings: dict[TaskIds, Finding] = {}
        is_pushed = {ids: landed is None or bool(landed.pushed_to) for ids, landed in landings.items()}
        tips = {ids: (remote or local) if is_pushed[ids] else (local or remote) for ids in landings}
        for tip, group in group_by(landings, tips.get).items():
            findings |= self.at(tip, {ids: landings[ids] for ids in group}) if tip else {}
        return findings

    def in_own_branches(self, landings: Mapping[TaskIds, Landed]) -> dict[TaskIds, tuple[str, Finding]]:
        """Look for work where it has landed. Return the branch's current name with each finding."""
        results: dict[TaskIds, tuple[str, Finding]] = {}
        groups = group_by(landings, lambda ids: landings[ids].into)
        for name, group in list(groups.items())[-_BRANCHES_MAX:]:
            of_branch = {ids: landings[ids] for ids in group}
            results |= {ids: (name, finding) for ids, finding in self.in_branch(name, of_branch).items()}
            unfound = {
                ids: of_branch[ids] for ids in group if ids not in results or not results[ids][1].commit
            }
            for rename in reflog.renames_of(self.git, name)[-1:] if unfound else ():
                for ids, finding in self.in_branch(rename.branch, unfound).items():
                    if finding.commit or ids not in results:
                        results[ids] = rename.branch, finding
            if group[0] not in results:  # the branch was deleted, usually after a merge
                tip, current = self.git.head()
                results |= {ids: (current, finding) for ids, finding in self.at(tip, of_branch).items()}
        return results

    def _remote_tip(self, branch: str) -> str | None:
        """Return the remote's branch as Tessera or the user last saw it, whichever was later."""
        if self._remote is None:
            return None
        names = (f"refs/remotes/{self._remote}/{branch}", fetched_ref(self._remote, branch))
        refs = [ref for ref in names if ref in self._refs]
        return self._refs[max(refs, key=self._updated_at)] if refs else None

    def _updated_at(self, ref: str) -> int:
        """Return the time of a ref's last reflog entry, which git prints as `REF@{SECONDS}`."""
        entry = self.git.run("log", "--walk-reflogs", "-1", "--date=unix", "--format=%gd", ref, "--")
        return int(entry.rpartition(b"{")[2].rstrip(b"}\n") or 0)
