"""Find the copies of a task's attachments that an agent has put into its commits."""

from __future__ import annotations

from collections.abc import Sequence

from tessera.repository import untrusted_files
from tessera.repository.git.worktree import Worktree


def among_commits(worktree: Worktree, revisions: Sequence[str], base: str) -> set[str]:
    """Return the paths at which `revisions` add an attachment. Content that `base` has does not count."""
    git = worktree.git
    attached = {path.read_bytes() for path in worktree.agent.attachments.glob("*/*")} - {b""}
    if not attached:
        return set()
    existing = {entry.split(None, 3)[2] for entry in git.fields("ls-tree", "-r", "-z", base)}
    by_id = {git.text("hash-object", "--stdin", stdin=content): content for content in attached}
    new = {blob: content for blob, content in by_id.items() if blob not in existing}
    objects = (
        line.partition(" ") for line in git.text("rev-list", "--objects", *revisions, "--").split("\n")
    )
    copies = {path for blob, _, path in objects if blob in new}
    # Git LFS and the conversion of line endings give a copy another id.
    options = ("-z", "--format=", "--name-only", "--no-renames", "--diff-filter=A", "-c")
    size_max = max(map(len, attached))
    added = git.fields("log", *options, *revisions, "--")
    return copies | {
        path for path in added if untrusted_files.read(worktree.path, path, size_max) in new.values()
    }
