"""Create the commits that merge, squash or rebase an agent's branch onto the target branch.

The branch is a `Candidate`. `strategy` under `[landing]` in `swarm.toml` chooses the kind of commit.
If the agent has merged the target's base, the base's commit stays a parent whatever the strategy.
`candidate.causes` says why the work was sent back to an agent, if it ever was.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from tessera.changes import evidence
from tessera.changes.change import Cause, Phase, Work
from tessera.changes.git_history.presence import SOURCE_TRAILER
from tessera.changes.lookups import all_changes
from tessera.changes.problems import Kind
from tessera.landing.gates import findings
from tessera.landing.lifecycle.commit_message import (
    INTERIM_SUBJECTS,
    compose,
    trailers_of,
    with_subject,
    with_trailers,
    without_ci_markers,
)
from tessera.landing.lifecycle.outcomes import NeedsChanges
from tessera.landing.merging import merged_bases
from tessera.landing.merging.candidate import Candidate
from tessera.repository.blockers import Blocked
from tessera.repository.git import submodules
from tessera.repository.git.command import GitError
from tessera.repository.git.repository import Repository
from tessera.repository.git.worktree import SIGNING_SECONDS, Worktree

FILES_SHOWN_MAX: Final = 50
_CLAIMS_EVIDENCE: Final = re.compile(rf"(?im)^ *{evidence.TRAILER} *:")  # only Tessera may write that trailer
DROPPED_TRAILER: Final = "Dropped"
_ABOUT_WHOLE_CHANGE: Final = (
    SOURCE_TRAILER,
    findings.BEHAVIOR_TRAILER,
    evidence.TRAILER,
    evidence.PROOF_TRAILER,
    DROPPED_TRAILER,
)


class History:
    """Creates merge, squash and rebase commits in the private clone, without updating any branch."""

    def __init__(
        self, repository: Repository, say: Callable[[str], object], *, may_sign: bool = True
    ) -> None:
        self._repository = repository
        self._git = repository.clone.git
        self._say = say
        self._signs = may_sign and repository.signs

    def check_signer(self, commit: str) -> None:
        """Test commit signing on a throwaway commit, if signing is enabled.

        A failure raises `Blocked` if `swarm.toml` sets `sign = true`. Without that setting, a failure prints
        a warning and turns signing off.
        """
        if self._signs:
            self.commit(f"{commit}^{{tree}}", [], "Test the signer")

    def add(
        self, worktree: Callable[[], Worktree], onto: str, candidate: Candidate, *, squash: bool = False
    ) -> str | NeedsChanges:
        """Apply `candidate`'s own change on top of the commit `onto`, and return the resulting commit.

        Return `NeedsChanges` if there are conflicts or a submodule cannot be fetched. `worktree` is called
        only if files must be checked out, and must always return the same one.
        """
        squash |= Cause.GATES in candidate.causes  # its first commits may contain a secret
        work = candidate.work
        strategy = "squash" if squash else self._repository.landing.strategy
        excluded = candidate.excluded_commits(self._repository, onto)
        start = self.with_ancestors(onto, excluded)
        is_ahead = self._git.is_ancestor(start, work.commit) and not self._changes_submodule(
            start, work.commit
        )
        if not is_ahead:
            worktree().reset(start)
            if conflicts := worktree().merge(work.commit):
                cause = Cause.CONFLICT if self._has_lost_race(work, onto) else Cause.MERGE_QUEUE
                why = self._describe_conflicts(start, work.commit, conflicts)
                return NeedsChanges(why, cause, conflicts=tuple(conflicts))
        tree = self._git.tree(work.commit) if is_ahead else worktree().git.text("write-tree")
        message = message_of(candidate)
        included = [
            commit_id
            for commit_id in work.includes
            if commit_id not in excluded and not self._git.is_ancestor(commit_id, start)
        ]
        sources = source_trailers(candidate, [*included, work.commit])
        bases = merged_bases.find(self._repository, candidate, onto)
        if strategy in (None, "merge") and not excluded and self._can_keep_commits(onto, work.commit, bases):
            subject = "" if strategy else f"Merge {work.branch}\n\n"
            tip = self.commit(tree, [onto, work.commit], subject + message)
        elif tree == self._git.tree(onto) and not bases:
            return onto
        else:
            trailers = [*trailers_of(message), *sources]
            # The first commits of repaired work did not work, and one title needs one commit.
            # A rebase would also copy the commits of a merged base.
            is_one_commit = candidate.causes or _given_title(candidate) or bases
            rebased = (
                self._rebase(worktree(), onto, f"{start}..{work.commit}", tree, trailers)
                if strategy == "rebase" and not is_one_commit
                else None
            )
            tip = rebased or self.commit(tree, [onto, *bases], with_trailers(message, sources))
        problem = None if is_ahead else submodules.check_out(worktree(), tip, base=onto)
        return NeedsChanges(problem) if problem else tip

    def _changes_submodule(self, before: str, after: str) -> bool:
        lines = self._git.changed_entries(before, after)[::2]  # modes and ids alternate with paths
        return any(line.split()[1] == submodules.GITLINK for line in lines)

    def with_ancestors(self, commit: str, ancestors: Sequence[str]) -> str:
        """Return a throwaway commit with the files of `commit`, in which `ancestors` count as merged."""
        if not ancestors:
            return commit
        return self.commit(f"{commit}^{{tree}}", [commit, *ancestors], "Merge base", sign=False)

    def commit(
        self,
        tree: str,
        parents: Sequence[str],
        message: str,
        *,
        sign: bool = True,
        env: Mapping[str, str] | None = None,
    ) -> str:
        """Write a commit and return its id. It is signed if the user's settings ask for that."""
        args = ["commit-tree", tree, *(word for parent in parents for word in ("-p", parent))]
        stdin = without_ci_markers(message).encode(errors="replace").replace(b"\0", b"")
        if sign and self._signs:
            try:
                return self._git.text(*args, "--gpg-sign", stdin=stdin, env=env, timeout=SIGNING_SECONDS)
            except GitError as error:
                if self._repository.landing.sign:
                    advice = "Unlock your signing key, or set `sign = false` under [landing]."
                    raise Blocked(Kind.SETUP, f"git cannot sign commits: {error}\n{advice}") from error
                self._signs = False
                self._say(f"warning: commits land unsigned, because git cannot sign them: {error}")
        return self._git.text(*args, "--no-gpg-sign", stdin=stdin, env=env)

    def _has_lost_race(self, work: Work, onto: str) -> bool:
        """Return True if the target has changed since `work` started from it.

        Such repairs cannot continue forever, because each needs another change to the target.
        """
        if work.base is None or work.base == onto or not self._git.is_ancestor(work.base, work.commit):
            return False
        return self._git.is_ancestor(work.base, onto) or self._repository.was_in_target(work.base)

    def _can_keep_commits(self, onto: str, commit: str, bases: Sequence[str]) -> bool:
        """Return True unless a new commit switches CI off, claims evidence, or lacks a required signature.

        Those of `commit` are new, except the ones that `onto` or the merged `bases` have.
        """
        self.check_signer(onto)
        for text in self._git.fields("rev-list", "--header", commit, "--not", onto, *bases, "--"):
            lacks_signature = self._signs and "\ngpgsig" not in text.partition("\n\n")[0]
            if lacks_signature or text != without_ci_markers(text) or _CLAIMS_EVIDENCE.search(text):
                return False
        return True

    def _rebase(
        self, worktree: Worktree, onto: str, commits: str, tree: str, trailers: Sequence[tuple[str, str]]
    ) -> str | None:
        """Cherry-pick the range `commits` onto `onto`, adding `trailers`, and return the new tip.

        Return None if there is a conflict, or if the final files differ from the expected `tree`. Also return
        None if the range has one of Tessera's work-in-progress commits, which do not belong in the target
        branch.
        """
        log = ("log", "-z", "--reverse", "--topo-order", "--no-merges", "--date=raw")
        fields = self._git.fields(*log, "--format=%H%x00%an%x00%ae%x00%ad%x00%B", commits, "--")
        entries = [fields[start : start + 5] for start in range(0, len(fields), 5)]
        tip = onto
        if any(message.startswith(INTERIM_SUBJECTS) for *_, message in entries):
            return None
        if any(_CLAIMS_EVIDENCE.search(message) for *_, message in entries):
            return None
        for commit, name, email, date, message in entries:
            worktree.reset(tip)
            if worktree.cherry_pick(commit):
                return None
            is_last = commit == entries[-1][0]
            has_task = "Task" in dict(trailers_of(message))
            # Trailers about the whole change go on the last commit. The others go on each that lacks `Task`.
            added = [
                (key, value)
                for key, value in trailers
                if (is_last if key in _ABOUT_WHOLE_CHANGE else not has_task)
            ]
            author = {"GIT_AUTHOR_NAME": name, "GIT_AUTHOR_EMAIL": email, "GIT_AUTHOR_DATE": date}
            tip = self.commit(
                worktree.git.text("write-tree"), [tip], with_trailers(message, added), env=author
            )
        return tip if self._git.tree(tip) == tree else None

    def _describe_conflicts(self, target: str, branch: str, files: Sequence[str]) -> str:
        """List the conflicting files, and the commits that changed them on each side."""
        shown = files[:FILES_SHOWN_MAX]
        paragraphs = [f"Conflicts in {', '.join(shown)}{' and others' if shown != files else ''}."]
        for side, span in (
            ("the target branch", f"{branch}..{target}"),
            ("this task", f"{target}..{branch}"),
        ):
            paths = (f":(literal){name}" for name in shown)
            log = self._git.text(
                "log", "--format=- %h %s", "--no-merges", "--max-count=20", span, "--", *paths
            )
            paragraphs.append(f"Commits of {side} that changed these files:\n{log}")
        return "\n\n".join(paragraphs).encode(errors="replace").decode()


def message_of(candidate: Candidate) -> str:
    """Return the commit message to use when merging `candidate`, an agent's finished branch.

    If the agent stored no message, as in older releases, one is composed from the task's title and the
    agent's final reply. A title that a workflow has given to `land` replaces the subject.
    """
    answer = candidate.answer
    message = candidate.work.message or compose(candidate.title, [answer], [("Task", candidate.change_id)])
    if tests := findings.read_verdict(candidate.context).behavior:
        message = with_trailers(message, [(findings.BEHAVIOR_TRAILER, tests)])
    known = candidate.evidence()
    proof = known.proof.command if known.proof else None
    message = with_trailers(message, [(evidence.TRAILER, known.line), (evidence.PROOF_TRAILER, proof)])
    message = with_trailers(message, [(DROPPED_TRAILER, each.text) for each in candidate.compared.dropped])
    title = _given_title(candidate)
    return without_ci_markers(with_subject(message, title) if title else message)


def source_trailers(candidate: Candidate, commits: Sequence[str]) -> list[tuple[str, str]]:
    """Return the trailers that name the `commits` which a landed commit replaces.

    The change's own earlier rounds are left out, unless other work may build on them. Any call of a workflow
    can, and so could a dependent task in version 0.9.
    """
    omitted = set() if candidate.change.source else candidate.earlier_commits() - {candidate.work.commit}
    if omitted.intersection(commits):
        store = candidate.context.store
        for other in all_changes(store, candidate.task.queue, phase=Phase.LANDING, unfinished=True):
            if other.change.work and other.change.change_id != candidate.change.change_id:
                omitted -= set(other.change.work.includes)
    return [(SOURCE_TRAILER, commit) for commit in commits if commit not in omitted]


def _given_title(candidate: Candidate) -> str:
    """Return the title that a workflow has given to `land`, or ""."""
    return candidate.context.lease.brief.get("title", "") if candidate.change.source else ""
