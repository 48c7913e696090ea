"""Sync a worktree's two git directories: the agent's untrusted one and Tessera's own.

A sync covers four things: HEAD, the task's branch, any merge in progress, and the index. If the agent has
changed one of them since the last sync, the agent's version is verified and copied to Tessera's directory.
Otherwise Tessera's version is copied to the agent's directory. Every step is idempotent, so the next sync
completes an interrupted one.

Why: docs/decisions/coding-agents.md#each-worktree-has-two-git-directories
"""

from __future__ import annotations

import hashlib
import os
import re
import shutil
import zlib
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

import msgspec

from tessera.core.system.disk_writes import atomic_write, write_atomically
from tessera.core.system.file_lock import locked
from tessera.repository import untrusted_files
from tessera.repository.git import ref_files
from tessera.repository.git.agent_repository import AgentRepository
from tessera.repository.git.checkout import HEADS
from tessera.repository.git.clone import Clone, content_of
from tessera.repository.git.command import DISK_FULL, Git, GitError, joined
from tessera.repository.git.large_files import SizeLimit
from tessera.repository.git.settings import quoted
from tessera.repository.git.state_directory import remove_tree

BRANCH_FILE: Final = "tessera-branch"  # names the attempt's branch, even if the agent has left it
RECORD: Final = "tessera-exchanged"
QUARANTINE: Final = "tessera-incoming"
_MUTEX: Final = "tessera-exchange.mutex"
_MERGE_FILES: Final = ("MERGE_HEAD", "MERGE_MSG", "MERGE_MODE")
_ENTRY: Final = re.compile(r"[A-Za-z] (100644|100755|120000|160000) [0-9a-f]+ [0-3]")
_CHECKSUM_BYTES: Final = 32  # at the end of an index
_OBJECT_FILE: Final = re.compile(r"objects/([0-9a-f]{2}/[0-9a-f]{38,62}|pack/[\w-]+\.(pack|idx))")
_LFS_FILE: Final = re.compile(r"lfs/objects/[0-9a-f]{2}/[0-9a-f]{2}/[0-9a-f]{64}")
# Old histories, which an agent may fetch and merge, have these harmless flaws.
_TOLERATED_FLAWS: Final = (
    "zeroPaddedFilemode",
    "badTimezone",
    "missingSpaceBeforeDate",
    "badEmail",
    "badDate",
)


class InvalidObjects(GitError):
    """Git objects from the agent's repository are missing, corrupt or malformed."""


class _TooLarge(InvalidObjects):
    """The agent's commits add an oversize file."""


class _Record(msgspec.Struct):
    """The state of the agent's and Tessera's git directories after they were last synced."""

    items: dict[bytes, bytes] = {}
    agents_index: str | None = None
    own_index: str | None = None
    excludes: int = 0  # a checksum of the agent's `info/exclude`


class Exchange:
    """Syncs a worktree's two git directories: an untrusted one for the agent, and Tessera's own."""

    def __init__(self, clone: Clone, git: Git, agent: AgentRepository) -> None:
        assert git.git_dir is not None
        self._clone = clone
        self._git = git
        self._own = git.git_dir
        self._agent = agent
        self._mutex = self._own / _MUTEX
        self._size_limit = SizeLimit(self._own)

    def branch_ref(self) -> str | None:
        """Return the ref of the task's branch, or None if the worktree has no branch.

        This is the only branch that the agent can update in Tessera's clone.
        """
        if ref := ref_files.head_ref(self._own):
            return ref
        branch = ref_files.text(self._own, BRANCH_FILE)
        return HEADS + branch if branch else None

    def synchronize(self) -> None:
        """Sync the worktree's two git directories: the agent's untrusted one and Tessera's own.

        The sync covers HEAD, the task's branch and the index, in both directions. If the agent's new commits
        have missing or corrupt objects, discard those commits and raise `GitError`. The working files are
        kept. Commits with an oversize file are discarded too, but only `SizeLimit` reports that.
        """
        with locked(self._mutex):
            stored = untrusted_files.read(self._own, RECORD, ref_files.TEXT_BYTES_MAX) or b""
            record = _Record()
            with suppress(msgspec.DecodeError):
                record = msgspec.msgpack.decode(stored, type=_Record)
            if not record.items or not os.path.lexists(f"{self._agent.path}/HEAD"):
                self._agent.create()
            problem = self._exchange_refs(record)
            self._exchange_index(record)
            self._receive_excludes(record)
            content = msgspec.msgpack.encode(record)
            if content != stored:
                write_atomically(self._own / RECORD, content, sync=False)
        if problem and not isinstance(problem, _TooLarge):
            raise GitError(
                f"the worktree's new commits are invalid, so Tessera dropped them: {problem}\n"
                "The changes are still in the worktree's files, and can be committed again."
            )

    def receive_commit(self, commit: str) -> None:
        """Copy one of the agent's commits to the clone. Raise `InvalidObjects` if it is damaged."""
        with locked(self._mutex):
            self._receive_commits([commit], list(filter(None, [self._git.resolve("HEAD")])))

    def _exchange_refs(self, record: _Record) -> InvalidObjects | None:
        """Sync HEAD, the branch and a merge in progress. Return the error if the agent's commits are invalid.

        `theirs` is the state of the agent's git directory, and `ours` that of Tessera's.
        """
        ref = self.branch_ref()
        agent = self._agent.path
        problem = None
        last = {os.fsdecode(name): os.fsdecode(value) for name, value in record.items.items()}
        theirs = _items(agent, agent, ref)
        ours = _items(self._own, self._clone.git_dir, ref)
        changed = {
            name: value
            for name, value in theirs.items()
            if value not in (last.get(name), ours[name]) and (value is not None or name in _MERGE_FILES)
        }
        try:
            self._receive(changed, ours)
            ours |= changed
        except InvalidObjects as error:
            problem = error
        for name, value in ours.items():
            if value is None and name in _MERGE_FILES:
                untrusted_files.remove(agent, name)
            elif value is not None and value != theirs[name]:
                self._agent.write(name, os.fsencode(f"{value}\n"))
        record.items = {
            os.fsencode(name): os.fsencode(value) for name, value in ours.items() if value is not None
        }
        return problem

    def _receive(self, changed: dict[str, str | None], ours: dict[str, str | None]) -> None:
        if commits := _commits(changed):
            self._receive_commits(commits, _commits(ours))
        for name, value in changed.items():
            if value is None:
                (self._own / name).unlink(missing_ok=True)
            elif name in _MERGE_FILES:
                untrusted_files.write(self._own, name, os.fsencode(f"{value}\n"))
            elif value.startswith(ref_files.SYMBOLIC):
                self._git.run("symbolic-ref", name, value.removeprefix(ref_files.SYMBOLIC))
            else:
                self._git.run("update-ref", "--no-deref", name, value)

    def _receive_commits(self, commits: list[str], known: list[str]) -> None:
        """Copy commits to the clone, unless they add an oversize file. It already has those in `known`."""
        revisions = [*(f"{commit}^{{commit}}" for commit in commits), *(f"^{commit}" for commit in known)]
        with _quarantined(self._clone, self._agent.path, self._own / QUARANTINE) as incoming:
            large = self._size_limit.exceeded_by_objects(self._clone.git, incoming.objects)
            paths = incoming.paths(revisions) if large else {}
            files = {paths[blob]: size for blob, size in large.items() if blob in paths}
            if files := self._size_limit.without_tracked(self._git, files):
                self._size_limit.record_committed(files)
                raise _TooLarge("a file is larger than `max_file_mb`")
            incoming.accept(revisions)

    def _receive_blobs(self, blobs: list[tuple[str, str]]) -> Collection[str]:
        """Copy the blobs of `(path, id)` pairs to the clone. Return the paths left out for their size."""
        if not blobs:
            return ()
        with _quarantined(self._clone, self._agent.path, self._own / QUARANTINE) as incoming:
            large = self._size_limit.exceeded_by_objects(self._clone.git, incoming.objects)
            files = {name: large[blob] for name, blob in blobs if blob in large}
            refused = self._size_limit.without_tracked(self._git, files)
            incoming.accept([f"{blob}^{{blob}}" for name, blob in blobs if name not in refused])
        return refused

    def _exchange_index(self, record: _Record) -> None:
        theirs = _signature(self._agent.path)
        ours = _signature(self._own)
        has_changed = theirs not in (record.agents_index, ours)
        if has_changed and self._receive_index():
            record.agents_index = theirs
            record.own_index = _signature(self._own)
        elif has_changed or theirs is None or ours != record.own_index:
            if has_changed:  # it is missing or invalid, and ours may be older than HEAD
                self._git.run("read-tree", "--reset", "HEAD")
            self._send_index(record)

    def _send_index(self, record: _Record) -> None:
        directory = self._own / QUARANTINE
        directory.mkdir(exist_ok=True)
        if copy_index(self._own, directory / "index"):
            record.agents_index = record.own_index = _signature(directory)
            if os.path.isdir(self._agent.path / "index"):
                untrusted_files.remove(self._agent.path, "index")
            untrusted_files.move_into(self._agent.path, "index", directory / "index")

    def _receive_index(self) -> bool:
        """Copy what the agent has staged into the git index that Tessera keeps for this worktree.

        Return False if the agent's index is missing or invalid.

        The agent could have forged its index file, for example with a path such as `../file`. Git trusts the
        content of an index file, so the entries are added one by one instead of copying the file.
        """
        copy = self._own / "tessera-agents-index"
        ours = self._entries(self._own / "index")
        try:
            if not copy_index(self._agent.path, copy):
                return False
            theirs = self._entries(copy)
            names = [name for name in ours | theirs if ours.get(name) != theirs.get(name)]
            added = [(*entry.split(" ", 1), name) for name in names for entry in theirs.get(name, ())]
            # `info` is "MODE ID STAGE". The mode 160000 is a submodule, which has no blob.
            blobs = [(name, info.split()[1]) for _, info, name in added if not info.startswith("16")]
            refused = self._receive_blobs(blobs)
        except GitError as error:
            if DISK_FULL.search(str(error)):
                raise
            return False
        self._size_limit.record_staged(refused)
        names = [name for name in names if name not in refused]
        added = [(tag, info, name) for tag, info, name in added if name not in refused]
        removed = [f"0 {ours[name][0].split()[2]}\t{name}" for name in names if name in ours]
        self._update_index(["--index-info"], [*removed, *(f"{info}\t{name}" for _, info, name in added)])
        # In the tags of `git ls-files -v`, "S" means skip-worktree, and lower case means assume-unchanged.
        flagged = [(tag, name) for tag, info, name in added if info.endswith(" 0") and is_plain_path(name)]
        self._update_index(["--skip-worktree", "--stdin"], (name for tag, name in flagged if tag in "Ss"))
        self._update_index(["--assume-unchanged", "--stdin"], (name for tag, name in flagged if tag in "hs"))
        return True

    def _entries(self, index: Path) -> dict[str, list[str]]:
        """Map each path in an index to the flag, mode, object id and stage of its entries."""
        entries = defaultdict(list)
        for line in self._git.fields("ls-files", "--stage", "-v", "-z", env={"GIT_INDEX_FILE": str(index)}):
            entry, _, name = line.partition("\t")
            if _ENTRY.fullmatch(entry):
                entries[name].append(entry)
        return dict(entries)

    def _update_index(self, options: list[str], lines: Iterable[str]) -> None:
        if stdin := joined(lines):
            self._git.run("update-index", "-z", *options, stdin=stdin)

    def _receive_excludes(self, record: _Record) -> None:
        """Make Tessera's git commands honor the ignore rules added to the agent's `info/exclude`."""
        rules = os.fsencode(ref_files.text(self._agent.path, "info/exclude") or "")
        if zlib.crc32(rules) != record.excludes:
            users = set(content_of(self._clone.git_dir / "info/exclude").splitlines())
            self._agent.ignore(rule for rule in rules.splitlines() if rule not in users)
            record.excludes = zlib.crc32(rules)


def copy_index(git_dir: Path, destination: Path) -> bool:
    """Copy the index file in `git_dir` to `destination`. Return False if it is unreadable.

    The modification time is preserved, because git uses it to detect recent edits.
    """
    try:
        file = untrusted_files.open_file(git_dir, "index")
    except OSError:
        return False
    with file, destination.open("wb") as output:
        shutil.copyfileobj(file, output)
        modified_ns = os.fstat(file.fileno()).st_mtime_ns
    os.utime(destination, ns=(modified_ns, modified_ns))
    return True


def _items(git_dir: Path, common_dir: Path, ref: str | None) -> dict[str, str | None]:
    """Read the values of the branch `ref`, HEAD and the `MERGE_*` files from a git directory.

    HEAD is returned as a symbolic ref if `ref` is checked out, and as a commit id otherwise.
    """
    items = {ref: ref_files.resolve(common_dir, ref)} if ref else {}
    is_on_branch = ref is not None and ref_files.head_ref(git_dir) == ref
    items["HEAD"] = f"{ref_files.SYMBOLIC}{ref}" if is_on_branch else ref_files.head_commit(git_dir)
    items |= {name: ref_files.text(git_dir, name) for name in _MERGE_FILES}
    if not all(map(ref_files.OBJECT_ID.fullmatch, (items["MERGE_HEAD"] or "").split("\n"))):
        items["MERGE_HEAD"] = None
    return items


def _commits(items: dict[str, str | None]) -> list[str]:
    values = (value for name, value in items.items() if value and name not in ("MERGE_MSG", "MERGE_MODE"))
    return [line for value in values for line in value.split("\n") if ref_files.OBJECT_ID.fullmatch(line)]


def _signature(git_dir: Path) -> str | None:
    """Return a fingerprint of the git index in `git_dir`, or None if there is no index."""
    with suppress(OSError), untrusted_files.open_file(git_dir, "index") as file:
        status = os.fstat(file.fileno())
        file.seek(max(0, status.st_size - _CHECKSUM_BYTES))
        return f"{status.st_size} {status.st_mtime_ns} {file.read(_CHECKSUM_BYTES).hex()}"
    return None


def is_plain_path(name: str) -> bool:
    """Return True if the relative path `name` stays inside the worktree and out of `.git`."""
    return {"", ".", "..", ".git"}.isdisjoint(name.lower().split("/"))


class _Incoming:
    """A copy of the agent's git objects, in the directory `quarantine` that only Tessera can write."""

    def __init__(self, clone: Clone, quarantine: Path) -> None:
        self.objects = quarantine / "objects"
        self._clone = clone
        self._quarantine = quarantine
        self._env = {
            "GIT_OBJECT_DIRECTORY": str(self.objects),
            "GIT_ALTERNATE_OBJECT_DIRECTORIES": quoted(str(clone.git_dir / "objects")),
        }

    def paths(self, revisions: list[str]) -> dict[str, str]:
        """Map the id of each object in `revisions` to a path that it has there."""
        lines = self._run(revisions, "rev-list", "--objects", "--stdin").split("\n")
        return {object_id: name for object_id, _, name in (line.partition(" ") for line in lines)}

    def accept(self, revisions: list[str]) -> None:
        """Add the objects in `revisions`, and all that they refer to, to the clone in one verified pack."""
        command = (
            "-c",
            "pack.packSizeLimit=0",
            "pack-objects",
            "--quiet",
            "--revs",
            "--local",
            "--non-empty",
        )
        name = self._run(revisions, *command, str(self._quarantine / "new")).strip()
        if name:  # this computes every id again, and checks that nothing is missing
            strict = "--strict=" + ",".join(f"{flaw}=ignore" for flaw in _TOLERATED_FLAWS)
            self._clone.git.run("index-pack", "--stdin", strict, stdin=self._quarantine / f"new-{name}.pack")
        for file in self._quarantine.glob("new-*"):
            file.unlink()

    def _run(self, revisions: list[str], *command: str) -> str:
        stdin = "".join(f"{line}\n" for line in revisions).encode()
        return os.fsdecode(self._clone.git.run(*command, stdin=stdin, env=self._env))


@contextmanager
def _quarantined(clone: Clone, source: Path, quarantine: Path) -> Iterator[_Incoming]:
    """Copy the objects of the agent's git directory `source`. They stay for the next call, unless this fails.

    Raise `InvalidObjects` if git finds one missing, corrupt or malformed. The clone is then unchanged.
    """
    _copy_lfs_files(source, clone.lfs_store)
    _copy_object_files(source, quarantine)
    try:
        yield _Incoming(clone, quarantine)
    except GitError as error:
        remove_tree(quarantine)
        if isinstance(error, InvalidObjects) or DISK_FULL.search(str(error)):
            raise
        raise InvalidObjects(error) from None


def _copy_object_files(source: Path, quarantine: Path) -> None:
    """Copy the agent's loose objects and packs to `quarantine`, skipping links and git alternates."""
    for name in ("info", "pack"):
        (quarantine / "objects" / name).mkdir(parents=True, exist_ok=True)
    for name in filter(_OBJECT_FILE.fullmatch, untrusted_files.files(source, "objects")):
        copy = quarantine / name
        if not copy.exists():
            copy.parent.mkdir(exist_ok=True)
            with (
                suppress(FileNotFoundError),  # the agent's git has packed it meanwhile
                untrusted_files.open_file(source, name) as file,
                atomic_write(copy, sync=False) as output,
            ):
                shutil.copyfileobj(file, output)


def _copy_lfs_files(source: Path, store: Path) -> None:
    """Copy the agent's Git LFS files to the LFS directory `store`, skipping any with a wrong hash."""
    for name in filter(_LFS_FILE.fullmatch, untrusted_files.files(source, "lfs/objects")):
        copy = store / name.removeprefix("lfs/")
        if not copy.exists():
            copy.parent.mkdir(parents=True, exist_ok=True)
            with (
                suppress(FileNotFoundError, InvalidObjects),
                untrusted_files.open_file(source, name) as file,
                atomic_write(copy, mode=0o666) as output,
            ):
                digest = hashlib.sha256()
                while chunk := file.read(1 << 20):
                    digest.update(chunk)
                    output.write(chunk)
                if digest.hexdigest() != copy.name:
                    raise InvalidObjects(name)
