"""Find landed commits in a branch that the user may have rewritten since.

A *landed* commit is one that the merge queue has added. A rebase or a squash changes its id, so it is also
recognized by its message and by its changed lines. In this module, a commit's `name` is its id.

A search needs at most four git processes, however many commits it looks for.

Why: docs/decisions/coding-agents.md#landed-is-checked-against-git
"""

from __future__ import annotations

import io
import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from enum import Enum, auto
from itertools import islice
from typing import Final, NamedTuple

from tessera.changes.git_history.reader import OBJECT_ID, Reader, Unreadable
from tessera.core.limits import DAY_SECONDS

SOURCE_TRAILER: Final = "Source-Commit"  # names the commit that a squashed or rebased one replaces
COMPARED_COMMITS_MAX: Final = 2_000  # of the branch, whose changed lines are read
# `git merge --squash` indents the messages that it combines.
_TASK: Final = re.compile(r"^ *Task: (\S+)", re.MULTILINE)
_SOURCE: Final = re.compile(rf"^ *{SOURCE_TRAILER}: ([0-9a-f]+)", re.MULTILINE)
_REVERT: Final = re.compile(r"^This reverts commit ([0-9a-f]{7,})", re.MULTILINE)
_Line = int  # a hash of a file's name and a line's text, which is negated if the line was removed


class Presence(Enum):
    """What a branch's history shows about a landed change."""

    PRESENT = auto()
    REVERTED = auto()
    ABSENT = auto()  # no commit of the branch has any part of it
    UNCLEAR = auto()  # it was not found, but may be there in an edited form
    UNSEEN = auto()  # the repository lacks the commit, and no message names its task


class Wanted(NamedTuple):
    """A landed commit, or "" if its id is no longer known, and the ids by which messages name its task."""

    commit: str
    task_ids: tuple[str, ...] = ()


class Finding(NamedTuple):
    """The result of a search. `commit` has the change today, or has reverted it."""

    presence: Presence
    commit: str | None = None


class _Commit(NamedTuple):
    parents: list[str]
    committed_at: int
    authored_at: int
    message: str

    @property
    def identity(self) -> str:
        """The parts of a commit that survive a rebase."""
        return f"{self.authored_at} {self.message}"


def find(git: Reader, tip: str, wanted: Collection[Wanted]) -> dict[Wanted, Finding]:
    """Look for each of `wanted` in the history of the commit `tip`."""
    if not wanted:
        return {}
    search = _Search(git, tip, {sought.commit for sought in wanted})
    return {sought: search.finding(sought) for sought in wanted}


class _Search:
    """Looks for a commit by its id, then by its message, and then by its changed lines."""

    def __init__(self, git: Reader, tip: str, commits: set[str]) -> None:
        self._git = git
        self._landed = _log(git, filter(OBJECT_ID.fullmatch, commits), "--no-walk")
        # The commits that lead to the landed ones, but are not in the branch.
        self._outside = _log(git, [*self._landed, f"^{tip}"])
        limits = []
        if commits == self._landed.keys():  # older commits cannot replace or revert them
            oldest = min(landed.committed_at for landed in self._landed.values())
            limits.append(f"--max-age={max(oldest - DAY_SECONDS, 0)}")
        self._history = _log(git, [tip], *limits)
        # A commit's position in the history, newest first, or the position at which it branches off.
        self._ages = {name: age for age, name in enumerate(self._history)}
        for name, commit in reversed(self._outside.items()):
            self._ages[name] = self._ages.get("".join(commit.parents[:1]), len(self._history))
        self._named: dict[str, str] = {}  # the newest commit with each id, identity, source or task
        self._reverts: dict[str, str] = {}  # by the id, or the start of the id, of the reverted commit
        for name, commit in self._history.items():
            trailers = (*_SOURCE.findall(commit.message), *_TASK.findall(commit.message))
            for key in (name, commit.identity, *trailers):
                self._named.setdefault(key, name)
            reverted = _REVERT.findall(commit.message)
            if reverted and not self._revert_of(name):
                self._reverts |= dict.fromkeys(reverted, name)
        lost = [name for name in self._outside if name in self._landed and not self._successor(name)]
        self._compared = self._compare(lost) if lost else {}

    def finding(self, wanted: Wanted) -> Finding:
        if wanted.commit not in self._landed:
            named = self._first_named(reversed(wanted.task_ids))
            finding = Finding(Presence.PRESENT if named else Presence.UNSEEN, named)
        elif wanted.commit in self._compared:
            finding = self._compared[wanted.commit]
        else:
            finding = Finding(Presence.PRESENT, self._successor(wanted.commit))
        if finding.commit and (revert := self._revert_of(finding.commit) or self._revert_of(wanted.commit)):
            return Finding(Presence.REVERTED, revert)
        return finding

    def _successor(self, name: str) -> str | None:
        """Return a landed commit if the branch has it, or else the commit that has taken over its message."""
        commit = self._outside.get(name)
        if commit is None:
            return name
        sources = _SOURCE.findall(commit.message)[-1:]
        keys = [commit.identity, *sources]
        # A rebase drops a merge, and copies the agent's commits. A squash's further parents are others' work.
        for merged in () if sources else commit.parents[1:]:
            keys.append(self._outside[merged].identity if merged in self._outside else merged)
        copy = self._first_named(keys)
        return None if copy and self._ages[copy] >= self._ages[name] else copy

    def _first_named(self, keys: Iterable[str]) -> str | None:
        return next((self._named[key] for key in keys if key in self._named), None)

    def _revert_of(self, name: str) -> str | None:
        prefixes = (name[: length + 1] for length in range(len(name)))
        return next((self._reverts[prefix] for prefix in prefixes if prefix in self._reverts), None)

    def _compare(self, lost: list[str]) -> dict[str, Finding]:
        """Look for the changed lines of the `lost` commits, newest first, in the branch's later commits."""
        names = list(self._history)
        ages = self._ages
        later = islice(self._history.items(), max(ages[name] for name in lost))
        others = [name for name, commit in later if name not in self._landed and len(commit.parents) < 2]
        candidates = others[-COMPARED_COMMITS_MAX:]
        if not candidates:
            return dict.fromkeys(lost, Finding(Presence.ABSENT))
        commits = self._history | self._outside
        parents = {name: commits[name].parents for name in (*lost, *candidates)}
        try:
            changes = _changed_lines(self._git, parents)
        except Unreadable:  # a partial clone lacks the contents of old files
            return dict.fromkeys(lost, Finding(Presence.UNCLEAR))
        changed_at: dict[_Line, list[int]] = defaultdict(list)  # the ages of the commits with each line
        for name in candidates:
            for line in changes[name]:
                changed_at[line].append(ages[name])
        # A squash has no trace of a line that one of its parts adds and another one removes.
        undone_by = {-line: name for name in reversed(lost) for line in changes[name]}
        findings: dict[str, Finding] = {}
        for name in lost:
            lines = changes[name]
            matched_ages = {line: age for line in lines for age in changed_at[line] if age < ages[name]}
            is_covered = all(line in matched_ages or line in undone_by for line in lines)
            overwritten = (findings.get(undone_by[line]) for line in lines if is_covered)
            if is_covered and matched_ages:
                findings[name] = Finding(Presence.PRESENT, names[min(matched_ages.values())])
            elif matched_ages or len(others) > len(candidates):
                findings[name] = Finding(Presence.UNCLEAR)
            else:
                default = Finding(Presence.UNCLEAR if is_covered else Presence.ABSENT)
                findings[name] = next(filter(None, overwritten), default)
        return findings


def _log(git: Reader, revisions: Iterable[str], *options: str) -> dict[str, _Commit]:
    """Read commits, children before their parents. Revisions that the repository lacks are ignored."""
    stdin = "".join(f"{revision}\n" for revision in revisions).encode()
    log = ("log", "-z", "--format=%H %ct %at %P%n%B", "--topo-order", "--ignore-missing", *options)
    commits = {}
    for entry in git.fields(*log, "--stdin", "--", stdin=stdin) if stdin else ():
        header, _, message = entry.partition("\n")
        name, committed_at, authored_at, *parents = header.split(" ")
        times = int(committed_at or 0), int(authored_at or 0)
        commits[name] = _Commit(list(filter(None, parents)), *times, message.strip())
    return commits


def _changed_lines(git: Reader, parents: Mapping[str, Sequence[str]]) -> dict[str, set[_Line]]:
    """Compare each commit in `parents` with its first parent, using one git process."""
    pairs = "".join(" ".join([commit, *others[:1]]) + "\n" for commit, others in parents.items())
    options = ("--stdin", "--root", "--patch", "--unified=0", "--no-renames", "--full-index")
    changes: dict[str, set[_Line]] = {commit: set() for commit in parents}
    for commit, file, line in _parse_patches(git.run("diff-tree", *options, stdin=pairs.encode())):
        value = abs(hash((file, line[1:])))
        changes[commit].add(value if line.startswith("+") else -value)
    return changes


def _parse_patches(patches: bytes) -> Iterator[tuple[str, str, str]]:
    """Yield the commit, the file and each changed line. A mode or a binary content counts as a line."""
    commit = file = blobs = ""
    is_header = False
    for raw in io.BytesIO(patches):
        line = raw.decode("latin-1").rstrip("\n")
        if line.startswith(("+", "-")):
            if not is_header:
                yield commit, file, line
        elif line.startswith("diff "):
            file = line
            is_header = True
        elif line.startswith("@@"):
            is_header = False
        elif line.startswith("index "):
            blobs = line.split()[1]
        elif line.startswith("Binary "):
            for sign, blob in zip("-+", blobs.split(".."), strict=True):
                yield commit, file, sign + blob
        elif line.startswith(("new ", "old ", "deleted ")):
            sign = "+" if line.startswith("new ") else "-"
            yield commit, file, f"{sign}mode {line.split()[-1]}"
        elif OBJECT_ID.fullmatch(line):
            commit = line
