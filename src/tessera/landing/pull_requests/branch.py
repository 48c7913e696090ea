"""The git side of a pull request: build its commits, check them, push them and clean up.

The `Candidate` is the agent's finished work. The *check* is the project's test command, which runs on this
machine, and the *gates* are the rules that find weakened tests and secrets.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from contextlib import suppress
from dataclasses import replace

import msgspec

from tessera.changes.git_history.presence import SOURCE_TRAILER
from tessera.changes.problems import Kind
from tessera.changes.stored import Tested
from tessera.core.errors import TesseraError
from tessera.core.runtime import Runtime
from tessera.core.text.safe_text import visible
from tessera.landing.gates import findings
from tessera.landing.lifecycle import other_clones
from tessera.landing.lifecycle.commit_message import with_trailers
from tessera.landing.lifecycle.outcomes import Held, NeedsChanges, Outcome
from tessera.landing.merging import branch_check, check_gaps, gating
from tessera.landing.merging.branch_check import BranchCheck
from tessera.landing.merging.candidate import Candidate
from tessera.landing.merging.merge_commits import FILES_SHOWN_MAX, History, message_of
from tessera.landing.pull_requests import texts
from tessera.repository.blockers import Blocked
from tessera.repository.checks.checker import Checker
from tessera.repository.checks.results import CheckResult
from tessera.repository.git import submodules
from tessera.repository.git.command import GitError
from tessera.repository.git.repository import Repository
from tessera.repository.git.worktree import Worktree
from tessera.repository.git.worktrees import name_of
from tessera.repository.sandbox.blocked_hosts import HostsNeeded
from tessera.worker import Failed, Stopped


class Branches:
    """Builds, checks, pushes and deletes the branches of pull requests.

    In all methods, `tip` is the latest commit of the target branch, and `head` is the latest commit of the
    pull request.
    """

    def __init__(
        self, repository: Repository, checker: Checker, say: Callable[[str], object], runtime: Runtime
    ) -> None:
        assert repository.remote is not None
        self._repository = repository
        self._remote = repository.remote
        self._git = repository.clone.git
        self._checker = checker
        self._history = History(repository, say)
        self._runtime = runtime
        self._say = say

    def fetch(self, branch: str) -> str | None:
        """Fetch `branch` from the remote and return its commit, or None if it does not exist.

        Raise `Blocked` if the remote is unreachable.
        """
        try:
            return self._remote.fetch(branch)
        except GitError as error:
            raise Blocked(Kind.REMOTE, f"cannot fetch {branch} on {self._remote.label}: {error}") from error

    def tip(self) -> str:
        """Fetch the target branch from the remote, and return its commit.

        Raise `Blocked` if the remote is unreachable or does not have the branch.
        """
        target = self._repository.target
        remote = self._remote
        tip = self.fetch(target)
        if tip is None:
            advice = f"Run: git push {remote.argument} {target}"
            raise Blocked(Kind.REMOTE, f"{remote.label} has no branch {target} for pull requests. {advice}")
        return tip

    def push(self, commit: str, branch: str, head: str | None) -> bool:
        """Push `commit` to the remote `branch`, which is expected to be at `head`.

        Return False if another push came first.
        """
        try:
            self._remote.push(commit, branch)
        except GitError as error:
            current = self.fetch(branch)
            if current == head:
                raise Blocked(
                    Kind.REMOTE, f"cannot push {branch} to {self._remote.label}: {error}"
                ) from error
            return current == commit
        return True

    def tree(self, commit: str) -> str:
        """Return the id of `commit`'s git tree."""
        return self._git.tree(commit)

    def first_commit(self, candidate: Candidate, tip: str) -> str | NeedsChanges:
        """Build the first commit to push for a new pull request, based on the target branch's `tip`.

        Return `tip` itself if the work changes nothing, and `NeedsChanges` if there are conflicts.
        """
        work = msgspec.structs.replace(candidate.work, message=texts.without_actions(message_of(candidate)))
        messages = self._git.text("log", "--format=%B", f"{tip}..{work.commit}", "--")
        closes_issues = texts.without_actions(messages) != messages
        with self._checker.worktree(tip) as worktree:
            added = self._history.add(
                lambda: worktree, tip, replace(candidate, work=work), squash=closes_issues
            )
        if not isinstance(added, str):
            return added
        if self.tree(added) == self.tree(tip):
            return tip
        is_needless_merge = self._git.is_ancestor(work.commit, added) and self._git.is_ancestor(
            tip, work.commit
        )
        return (
            work.commit
            if is_needless_merge and not findings.read_verdict(candidate.context).behavior
            else added
        )

    def next_commit(
        self, candidate: Candidate, tip: str, head: str, known: str | None, message: str
    ) -> str | NeedsChanges:
        """Build the commit that adds an agent's fixes to an existing pull request.

        Args:
            candidate: The agent's fixes.
            tip: The target branch's latest commit, which is merged in too.
            head: The pull request's latest commit, on which the new commit is built.
            known: The pull request's latest commit at the time when the agent started.
            message: The new commit's message.

        Returns:
            The new commit, `head` if the agent changed nothing, or `NeedsChanges` if there are conflicts.
        """
        work = candidate.work
        with self._checker.worktree(head) as worktree:
            with_fixes = self._merge(worktree, self._replacing(head, known, work.commit), work.commit)
            if isinstance(with_fixes, list):
                return NeedsChanges(
                    describe_conflicts("commits that were pushed to the pull request", with_fixes)
                )
            excluded = candidate.excluded_commits(self._repository, tip)
            with_target = self._merge(worktree, with_fixes, self._history.with_ancestors(tip, excluded))
            if isinstance(with_target, list):
                return NeedsChanges(describe_conflicts(self._repository.target, with_target))
            # The target is merged separately, so that the fix is easy to read.
            updated = self._merge(worktree, head, tip, sign=True)
            if isinstance(updated, str) and self.tree(updated) == self.tree(with_target):
                return head
            source = [(SOURCE_TRAILER, work.commit)]
            message = with_trailers(texts.without_actions(message), source)
            parents = [updated] if isinstance(updated, str) else [head, tip]
            commit = self._history.commit(self.tree(with_target), parents, message)
            problem = submodules.check_out(worktree, commit, base=tip)
            return NeedsChanges(problem) if problem else commit

    def require_current_history(self, branch: str, head: str, tip: str) -> None:
        """Raise `Blocked` if merging a pull request would restore commits that a force-push has removed.

        Tessera never rewrites the pull request's `branch`, because people push to it too.
        """
        target = self._repository.target
        remote = self._remote.argument
        if dropped := self._remote.last_dropped_commit(target, head, tip):
            raise Blocked(
                Kind.REMOTE,
                f"its pull request has commits that were removed from {target}. To drop them, run:"
                f" git checkout {head[:12]} && git rebase --onto {tip[:12]} {dropped[:12]}"
                f" && git push --force-with-lease={branch}:{head[:12]} {remote} HEAD:{branch}"
                " && git checkout -",
            )

    def updated(self, head: str, tip: str) -> str | list[str]:
        """Merge the target branch's `tip` into a pull request's `head`, and return the new commit.

        If there are conflicts, return the list of conflicting files instead.
        """
        if self._git.is_ancestor(tip, head):
            return head
        with self._checker.worktree(head) as worktree:
            return self._merge(worktree, head, tip, sign=True)

    def conflicts(self, head: str, tip: str) -> list[str] | str:
        """Return the files in which a pull request's `head` conflicts with the target branch's `tip`.

        If only additions to a changelog conflict, return a merge commit to push, because the forge cannot
        resolve them.
        """
        if self._git.merges_cleanly(tip, head):  # needs no worktree, which a check may be using
            return []
        with self._checker.worktree(head) as worktree:
            files = worktree.merge(tip)
            if files or not worktree.git.text("ls-files", "--resolve-undo"):
                return files
        return self.updated(head, tip)

    def has_all_of(self, tip: str, commit: str, known: str | None) -> bool:
        """Return True if the target branch's `tip` already contains every change in `commit`.

        Use this after a pull request is merged, to find out whether the agent's latest fix, `commit`, was
        included. `known` is the pull request commit that the fix is based on.
        """
        with self._checker.worktree(tip) as worktree:
            merged = self._merge(worktree, self._replacing(tip, known, commit), commit)
        return isinstance(merged, str) and self.tree(merged) == self.tree(tip)

    def judge(self, candidate: Candidate, tip: str, commit: str) -> bool:
        """Save the verdict and evidence for `commit`, which has passed. Return True if it needs rewording."""
        repository = self._repository
        if not repository.landing.tests:
            return False
        check = BranchCheck(repository, self._checker, [candidate], tip, lambda: candidate.is_withdrawn)
        result = self._checker.run(commit, check.should_stop, reuses=lambda _: True)
        return gating.judge(check, commit, result)

    def hold_for_tests(self, candidate: Candidate, tip: str, commit: str, head: str | None) -> Outcome | None:
        """Return None unless `commit`, which has been judged, weakens tests in another way than `head`."""
        result = self._checker.stored(commit) or CheckResult()
        return gating.hold_for_tests(self._repository, candidate, tip, commit, result, head)

    def check(self, candidate: Candidate, commit: str, tip: str) -> str | Tested:
        """Run the local check on `commit`. Return a description of the failure, or what a pass has shown.

        Raise `Blocked` if the failure seems to come from the target branch, because `tip` also fails the
        check. Raise `Held` if the user must agree to tests that fail on `tip` too, or that have not run.
        """
        repository = self._repository
        check = BranchCheck(repository, self._checker, [candidate], tip, lambda: candidate.is_withdrawn)
        target_failure = None
        if failure := check.failure(commit):
            target_failure = check.target_failure(failure)
            failure = failure if target_failure else check.failure(commit)  # it may be flaky
        if failure:
            decision = branch_check.blame(candidate, failure, repository.target, target_failure)
            if isinstance(decision, Blocked):
                raise decision
            return decision.why
        if check.result.flaky:
            self._say(branch_check.flaky_warning(commit, check.result))
        held = check_gaps.hold_for_known_failures(repository, candidate, commit, check.result)
        if not (held or repository.is_judged_on_forge):
            held = check_gaps.hold_for_unchecked_projects(repository, candidate, tip, commit, check.result)
        if held:
            raise Held(held)
        return check_gaps.report(repository, tip, commit, check.result)

    def check_in_advance(self, candidate: Candidate, is_cancelled: Callable[[], bool]) -> None:
        """Check the merge of `candidate` and the target while it is reviewed. `check` reports any problem."""
        if not self._repository.landing.tests:
            return
        with suppress(Stopped, Blocked, Failed, GitError, HostsNeeded, TesseraError):
            tip = self.tip()
            commit = self.first_commit(candidate, tip)
            if not isinstance(commit, str) or commit == tip:
                return
            check = BranchCheck(
                self._repository,
                self._checker,
                [candidate],
                tip,
                lambda: is_cancelled() or candidate.is_withdrawn,
            )
            gating.fails_in_advance(check, commit)

    def share(self, candidate: Candidate, commit: str) -> None:
        """Keep a pull request's `commit` available wherever its work is, even if its branch is rewritten."""
        work = candidate.work
        push = work.commit != work.base and not other_clones.is_private(self._repository, work.commit)
        self._repository.clone.export_commit(commit)
        try:
            other_clones.offer_commit(self._repository, candidate.task.task_id, commit, push=push)
        except GitError as error:
            raise Blocked(Kind.REMOTE, f"cannot push to {self._remote.label}: {error}") from error

    def clean_up(self, candidate: Candidate, branch: str, head: str, sources: Collection[str]) -> None:
        """Delete a finished pull request's remote branch, provided that it is still at `head`.

        Also delete the local task branches and temporary remote refs that hold `sources`, the agents' commits
        that went into the pull request.
        """
        self._remote.delete_branch(branch, head)
        self._remote.delete_work(sources)
        local = self._repository.branches
        for task_id in {candidate.change_id, *candidate.task_ids, *candidate.subtask_ids()}:
            for name, commit in local.of_task(name_of(task_id)).items():
                if any(self._git.is_ancestor(commit, source) for source in sources):
                    local.delete(name, if_part_of=commit)

    def _replacing(self, commit: str, known: str | None, work: str) -> str:
        """Return a commit with the same files as `commit`, but with `known` among its ancestors.

        A squash or rebase drops `known` from the history. Merging a branch that is based on `known`, such as
        `work`, would then cause false conflicts. If `work` does not have this problem, return `commit`
        itself.
        """
        if known is None or self._git.is_ancestor(known, commit) or not self._git.is_ancestor(known, work):
            return commit
        return self._history.with_ancestors(commit, [known])

    def _merge(self, worktree: Worktree, onto: str, commit: str, *, sign: bool = False) -> str | list[str]:
        """Merge `commit` into `onto`. Return the new commit, or the list of conflicting files."""
        if self._git.is_ancestor(commit, onto):
            return onto
        worktree.reset(onto)
        if conflicts := worktree.merge(commit):
            return conflicts
        message = f"Merge branch '{self._repository.target}'\n"
        return self._history.commit(worktree.git.text("write-tree"), [onto, commit], message, sign=sign)


def describe_conflicts(other: str, files: list[str]) -> str:
    """Return a message that tells the agent which `files` conflict with `other`."""
    names = ", ".join(files[:FILES_SHOWN_MAX]).encode(errors="replace").decode()
    return (
        f"Conflicts with {other} in {visible(names)}{' and others' if len(files) > FILES_SHOWN_MAX else ''}."
    )
