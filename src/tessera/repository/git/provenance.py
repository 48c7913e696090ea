"""Find out whether a task's commit is in the target branch, even if it was squashed or rebased.

A squashed or rebased commit is not an ancestor of the target branch, so the replacement commit names the
original in a `Source-Commit` trailer. The branch's history alone then shows what was merged, on any machine
and after any crash.

A commit has *landed* once its changes are in the target branch. `tip` is that branch's latest commit.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from tessera.changes.git_history.presence import SOURCE_TRAILER
from tessera.repository.git.command import Git

_TREE_TRAILER: Final = "Merged-Tree"
LANDED_SUFFIX: Final = ", which has landed"  # ends the subject of a merge that takes no changes
_SOURCE: Final = re.compile(rf"^{SOURCE_TRAILER}: ([0-9a-f]+)$", re.MULTILINE)


def replacements(git: Git, tip: str, *since: str) -> dict[str, str]:
    """Map the ids of agents' original commits to the squashed or rebased commits that replaced them.

    The pairs are read from `Source-Commit` trailers in `git log tip ^since`. An id in `since` that the
    repository does not have is ignored.
    """
    if tip in since:
        return {}
    entries = git.fields(
        *("log", "-z", "--format=%H%n%B", "--fixed-strings", f"--grep={SOURCE_TRAILER}: "),
        *("--ignore-missing", tip, *(f"^{commit}" for commit in since), "--"),
    )
    return {source: entry.partition("\n")[0] for entry in entries for source in _SOURCE.findall(entry)}


def automatic_merge_message(subject: str, tree: str) -> str:
    """Return the commit message for an automatic merge, one with no manual changes.

    A trailer records `tree`. If the commit is later amended, its tree no longer matches the trailer.
    """
    return f"{subject}\n\n{_TREE_TRAILER}: {tree}"


def automatic_merges(git: Git, commit: str, tip: str, landed: Sequence[str]) -> list[str]:
    """Return Tessera's merges in `tip..commit` that add nothing to `tip` and the `landed` commits.

    Git cannot reproduce these merges, so merging `commit` needs them as its base. A merge with manual
    changes is omitted.
    """
    merges: list[str] = []
    log = ("log", "-z", "--merges", "--reverse", "--topo-order", "--format=%H %T %P%n%B")
    for entry in git.fields(*log, f"{tip}..{commit}", "--"):
        ids, subject, *body = entry.split("\n")
        merge, tree, *parents = ids.split()
        sources = parents[:1] if subject.endswith(LANDED_SUFFIX) else parents
        if f"{_TREE_TRAILER}: {tree}" in body and all(
            source in (*landed, *merges) or git.is_ancestor(source, tip) for source in sources
        ):
            merges.append(merge)
    return merges


def landed_as(git: Git, commit: str, tip: str, *since: str) -> str | None:
    """Return the commit that brought `commit` into the history of `tip`, or None if it is unmerged.

    `since` lists commits that predate `commit`, such as its base, so that older history can be skipped.
    """
    if not git.is_ancestor(commit, tip):
        return replacements(git, tip, commit, *since).get(commit)
    descendants = set(git.text("rev-list", "--ancestry-path", f"{commit}..{tip}", "--").split())
    mainline = git.text("rev-list", "--first-parent", "--parents", f"{commit}..{tip}", "--").splitlines()
    for merge, *parents in map(str.split, reversed(mainline)):
        if merge in descendants:
            return commit if parents[0] == commit else merge
    return commit
