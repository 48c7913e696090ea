"""Store signed provenance statements in a separate git history, and publish it as a branch.

A statement is a signed record of one merge. Each has its own file, whose path is derived from the commit and
task. Files are only ever added, so the histories of several machines merge without conflicts.
"""

from __future__ import annotations

import hashlib
import re
from collections import defaultdict
from collections.abc import Mapping
from typing import Final

from tessera.core.runtime import Runtime
from tessera.repository.git.checkout import HEADS
from tessera.repository.git.command import Git, GitError
from tessera.repository.git.remote import PushRejected, Remote

REF: Final = "refs/tessera/provenance"
BRANCH: Final = "tessera-provenance"  # outside the prefixes of task branches, which clean-up deletes
PORTABLE: Final = ".intoto.jsonl"  # replaces ".json" in the name of a statement's copy for other verifiers
PUSH_TRIES: Final = 8
_MESSAGE: Final = b"Record provenance [skip ci]\n"
_PATH: Final = re.compile(r"[0-9a-f]{2}/([0-9a-f]{40}|[0-9a-f]{64})\.[0-9a-f]{16}\.json")


def file_name(commit: str, task_id: str) -> str:
    """Return the file name for the signed record of a task that was merged as `commit`."""
    return f"{commit}.{hashlib.sha256(task_id.encode()).hexdigest()[:16]}.json"


def add(git: Git, envelopes: Mapping[str, bytes]) -> None:
    """Commit signed provenance statements to `refs/tessera/provenance`.

    `envelopes` maps file names to signed statements. An existing file is never replaced.
    """
    paths = {f"{name[:2]}/{name}": envelope for name, envelope in envelopes.items()}
    names = "".join(f"{name}\n" for name in (REF, *(f"{REF}:{path}" for path in paths)))
    lines = git.text("cat-file", "--batch-check=%(objectname)", stdin=names.encode()).splitlines()
    tip, *blobs = (None if line.endswith(" missing") else line for line in lines)
    changes = [
        b"M 100644 inline %b\ndata %d\n%b" % (path.encode(), len(paths[path]), paths[path])
        for path, blob in zip(paths, blobs, strict=True)
        if blob is None
    ]
    if changes:
        _commit(git, parent=tip, merged=None, changes=changes)


def push(git: Git, remote: Remote, runtime: Runtime) -> None:
    """Push the local provenance statements to the `tessera-provenance` branch of `remote`.

    Statements that other machines have pushed are kept. Raise `GitError` on failure.
    """
    merged = None
    for attempt in range(1, PUSH_TRIES + 1):
        try:
            remote.push_ref(REF, BRANCH)
        except PushRejected:
            theirs = remote.fetch(BRANCH)
            if attempt == PUSH_TRIES or (theirs == merged and attempt > 1):  # no other machine was faster
                raise
            if attempt > 1:
                runtime.sleep(runtime.uniform(0, 0.1 * attempt))
            merged = theirs
            if merged:
                _merge(git, merged)
        else:
            return


def update_branch(git: Git) -> bool:
    """Copy the provenance statements to the local `tessera-provenance` branch, so clones get them.

    Return True if the branch had to be created.
    """
    theirs = git.resolve(HEADS + BRANCH)
    if theirs is not None:
        _merge(git, theirs)
    git.run("fetch", "--quiet", "--no-tags", "--no-write-fetch-head", ".", f"{REF}:{HEADS}{BRANCH}")
    return theirs is None


def index(git: Git) -> dict[str, dict[str, list[str]]]:
    """List the signed merge records (provenance statements) in the repository, by commit.

    The result has the form `{commit: {file path: [blob ids]}}`. A file has several blob ids if its content
    differs between local and remote-tracking branches.
    """
    by_commit: dict[str, dict[str, list[str]]] = defaultdict(dict)
    for tip in dict.fromkeys(git.refs(REF, HEADS + BRANCH, f"refs/remotes/*/{BRANCH}").values()):
        for entry in git.fields("ls-tree", "-r", "-z", "--full-tree", tip):
            details, _, path = entry.partition("\t")
            if match := _PATH.fullmatch(path):
                blobs = by_commit[match[1]].setdefault(path, [])
                blob = details.split()[2]
                if blob not in blobs:
                    blobs.append(blob)
    return dict(by_commit)


def _merge(git: Git, theirs: str) -> None:
    """Merge the published provenance history, at commit `theirs`, into the local history.

    If both histories contain the same file, the published version is kept.
    """
    ours = git.resolve(REF)
    if ours is None:
        raise GitError(
            f"cannot sync the signed merge records: the local git ref {REF} has been deleted."
            " Tessera creates it again at the next merge"
        )
    if git.is_ancestor(theirs, ours):
        return
    if git.is_ancestor(ours, theirs):
        git.run("update-ref", REF, theirs, ours)
        return
    fields = git.fields("diff-tree", "-r", "-z", "--no-renames", "--diff-filter=A", theirs, ours)
    changes = [
        f"M 100644 {details.split()[3]} {path}\n".encode()
        for details, path in zip(fields[::2], fields[1::2], strict=True)
        if _PATH.fullmatch(path.replace(PORTABLE, ".json"))
    ]
    _commit(git, theirs, ours, changes)


def _commit(git: Git, parent: str | None, merged: str | None, changes: list[bytes]) -> None:
    """Create a commit with `changes`, and move `refs/tessera/provenance` to it.

    `parent` and `merged` are the first and second parents. Git rejects the update unless it is a
    fast-forward.
    """
    committer = f"{git.env['GIT_COMMITTER_NAME']} <{git.env['GIT_COMMITTER_EMAIL']}>"
    stream = [
        f"commit {REF}\ncommitter {committer} now\n".encode(errors="replace"),
        b"data %d\n%b" % (len(_MESSAGE), _MESSAGE),
        f"from {parent}\n".encode() if parent else b"",
        f"merge {merged}\n".encode() if merged else b"",
        *changes,
        b"done\n",
    ]
    git.run("fast-import", "--quiet", "--done", "--date-format=now", stdin=b"".join(stream))
