"""Complete a stored diff from git, so that a person can read the whole change.

The store keeps only a part of a large diff. The rest is read on demand from a repository that has the
change's commits. Without one, the diff has a *gap*, and cannot be approved from there.

Why: docs/decisions/coding-agents.md#a-review-is-a-question-about-one-commit
"""

from __future__ import annotations

import heapq
import os
from collections.abc import Generator, Iterator, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from operator import itemgetter
from typing import Final

from tessera.changes.git_history.git_diffs import GitDiff
from tessera.changes.git_history.reader import COMMAND_SECONDS_MAX, OBJECT_ID, Reader, Unreadable
from tessera.changes.reviews.diffs import Diff, File, Line
from tessera.changes.reviews.verdicts import COMMIT_CHARS_SHOWN, Review
from tessera.changes.work import Work
from tessera.core.errors import InvalidState

REVIEW_REFS: Final = "refs/tessera/reviews/"  # in Tessera's private clone


@dataclass(frozen=True)
class WholeDiff:
    """A diff that lists every file if it can. The hunks that the store lacks are in `source`."""

    diff: Diff
    command: str  # shows the change in its repository
    source: GitDiff | None = None
    has_totals: bool = True  # False if neither the store nor git has the numbers of lines

    @property
    def gap(self) -> str:
        """Sentences on what cannot be shown here, and why. Empty if everything can be."""
        if not self.diff.truncation:
            return ""
        return (
            f"{self.diff.truncation} The rest is only in its git repository, which cannot be read from here."
        )

    def require_no_gap(self, task_id: str) -> None:
        """Raise `InvalidState` if a part of the change cannot be shown, so that nobody approves it unseen."""
        if self.gap:
            raise InvalidState(
                "this change cannot be approved here, because a part of it is only in its git repository",
                next=f"In the checkout where its agents run, use: tessera review show {task_id}",
            )

    def has_lines(self, file: File) -> bool:
        """Return True if a file has lines that can be shown."""
        return bool(file.patch or (self.source and (file.added or file.removed or file.sections > 1)))

    def with_patch(self, index: int) -> File:
        """Return a file with all its hunks in memory."""
        file = self.diff.files[index]
        return file if file.patch or not self.source else file.with_patch(self.source.patch(index))

    def lines(
        self, indexes: Sequence[int], timeout: float | None = COMMAND_SECONDS_MAX
    ) -> Generator[tuple[int, Line]]:
        """Yield the lines of the files with these ascending indexes, each with its file's index.

        A very long line comes in pieces. Raise `Unreadable` if git fails, or runs for `timeout` seconds.
        """
        files = self.diff.files
        stored = ((index, line) for index in indexes for line in files[index].pieces())
        if self.source is None:
            yield from stored
            return
        missing = [index for index in indexes if self.has_lines(files[index]) and not files[index].patch]
        with closing(self.source.lines(missing, timeout)) as fetched:
            yield from heapq.merge(stored, fetched, key=itemgetter(0))


def review_ref(review: Review) -> str:
    """Return the ref of a large review's trial merge. That commit's parent has what was last reviewed.

    If the change merges the target's base, a second parent has the files from which its diff starts.
    """
    return f"{REVIEW_REFS}{review.commit}-{review.digest}"


def of_review(review: Review, repositories: Sequence[Reader]) -> WholeDiff:
    """Return the diff that a review decides on. Git runs only if the stored one is truncated."""
    stored = review.diff
    if stored.truncation and _has_plain_ids(review):
        ref = review_ref(review)
        for source in _sources(repositories, f"{ref}^2" if review.merged_bases else review.onto, ref):
            return WholeDiff(_completed(stored, source), review.git_command, source)
        # Only the clone that made the trial merge has it. Usually, the branch alone makes the same changes.
        for source in _sources(repositories, review.onto, review.commit, from_merge_base=True):
            whole = _completed(stored, source)
            if _outline(whole, len(stored.files)) == _outline(stored, len(stored.files)):
                return WholeDiff(whole, review.git_command, source)
    return WholeDiff(stored, review.git_command)


def of_revision(review: Review, repositories: Sequence[Reader]) -> WholeDiff | None:
    """Return the changes since a person's last review, or None unless all of them can be shown."""
    if review.revision is None:
        return None
    stored = review.revision.diff
    if not stored.truncation:
        return WholeDiff(stored, review.git_command)
    ref = review_ref(review)
    for source in _sources(repositories if _has_plain_ids(review) else (), f"{ref}^", ref):
        return WholeDiff(_completed(stored, source), review.git_command, source)
    return None


def of_work(work: Work, repositories: Sequence[Reader]) -> WholeDiff:
    """Return the diff of an agent's branch. Git runs only if the stored one is truncated."""
    command = f"git diff {work.base[:COMMIT_CHARS_SHOWN]}..{work.commit[:COMMIT_CHARS_SHOWN]}"
    if work.diff.truncation and OBJECT_ID.fullmatch(work.base) and OBJECT_ID.fullmatch(work.commit):
        for source in _sources(repositories, work.base, work.commit):
            return WholeDiff(_completed(work.diff, source), command, source)
    return WholeDiff(work.diff, command, has_totals=work.has_totals)


def _has_plain_ids(review: Review) -> bool:
    """Return True if a review names its commits by full ids. A worker could have stored any revision."""
    return review.digest.isalnum() and all(map(OBJECT_ID.fullmatch, (review.onto, review.commit)))


def _sources(
    repositories: Sequence[Reader], old: str, new: str, *, from_merge_base: bool = False
) -> Iterator[GitDiff]:
    """Yield the diff between two commits, from each repository that can list it."""
    for git in repositories:
        with suppress(Unreadable):
            first, last = os.fsdecode(git.run("rev-parse", f"{old}^{{commit}}", f"{new}^{{commit}}")).split()
            if from_merge_base:
                first = os.fsdecode(git.run("merge-base", first, last)).strip()
            source = GitDiff(git, first, last)
            source.files()
            yield source


def _completed(stored: Diff, source: GitDiff) -> Diff:
    """Return git's files and totals, with the hunks that the store has."""
    patches = {(file.old_path, file.path): file.patch for file in stored.files}
    return Diff.of([file.with_patch(patches.get((file.old_path, file.path), "")) for file in source.files()])


def _outline(diff: Diff, file_count: int) -> tuple[str, list[File]]:
    return diff.size, [file.with_patch("") for file in diff.files[:file_count]]
