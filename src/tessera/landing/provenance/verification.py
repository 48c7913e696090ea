"""Verify commits against their signed provenance statements, using only a clone and public keys.

A statement is a signed record of one *landing*: the merge of a task's work, which may add several commits.
`Objects` also hashes every git object again, so that a valid signature covers the files' actual content.
"""

from __future__ import annotations

import hashlib
import os
import re
import subprocess
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from typing import IO, Final, Literal

import msgspec

from tessera.core.documents import lenient
from tessera.core.errors import InvalidRequest, NotFound
from tessera.landing.provenance import archive, statement
from tessera.landing.provenance.statement import Receipt, Statement
from tessera.library import Tessera
from tessera.repository.git.command import Git, GitError, environment

# Git must show the objects and the history as they are stored, and must not download missing objects.
_UNALTERED: Final = {
    "GIT_NO_REPLACE_OBJECTS": "1",
    "GIT_GRAFT_FILE": os.path.join(os.devnull, "none"),
    "GIT_NO_LAZY_FETCH": "1",
    "GIT_ALLOW_PROTOCOL": "",
}
_NO_BRANCH: Final = (
    "this repository has no statements. They are published if swarm.toml has a [provenance] section."
    f" To fetch them: git fetch origin {archive.BRANCH}:refs/remotes/origin/{archive.BRANCH}"
)
CHUNK_BYTES: Final = 1 << 20
_REPLACEMENTS: Final = "refs/replace/"
_KINDS: Final = {b"40000": "tree", b"040000": "tree", b"160000": None}  # by mode; a submodule has no object


class Signed(msgspec.Struct, frozen=True):
    """A provenance statement with a valid signature by a trusted key."""

    statement: Statement
    key: str


class Verdict(msgspec.Struct, frozen=True):
    """The result of verifying one commit's provenance."""

    commit: str
    status: Literal["verified", "missing", "failed"]
    problem: str | None = None
    part_of: str | None = None  # the commit whose statement lists this one as part of its landing
    statements: tuple[Signed, ...] = ()


class Verification(msgspec.Struct, frozen=True):
    """The results of verifying the provenance of a range of commits, newest first."""

    ok: bool
    commits: list[Verdict]
    keys: dict[str, str]  # why each key that has signed is trusted
    receipts_compared: bool
    advice: list[str]


class _Invalid(Exception):
    """A provenance statement failed verification."""


def verify(
    directory: Path, revision: str, given_keys: Sequence[str] = (), store: Tessera | None = None
) -> Verification:
    """Check that each commit in `revision` has a provenance statement signed by a trusted key.

    `revision` is a commit or a range. With `store`, also check that the task result named in each statement
    was really submitted to that store.

    Raise `InvalidRequest` if the revision names no commit, or one of `given_keys` is invalid.
    """
    git = Git(None, directory, environment() | _UNALTERED, settings=("core.commitGraph=false",))
    try:
        commits = _commits(git, revision)
        trusted = statement.trusted_keys(git, given_keys)
        index = archive.index(git)
        with closing(Objects(git)) as objects:
            verifier = _Verifier(objects, index, trusted, store)
            verdicts = verifier.verify_all(commits)
    except (GitError, FileNotFoundError) as error:
        raise InvalidRequest(f"cannot verify {revision} in {directory}: {error}") from None
    pin = "add it to --trust:" if given_keys else f"trust it: git config --add {statement.SETTING}"
    advice = [
        f"if `tessera signing-key` prints this key on a machine that lands your work, {pin} {key}"
        for key in sorted(verifier.signers - trusted.keys())
    ]
    return Verification(
        all(verdict.status == "verified" for verdict in verdicts),
        verdicts,
        {key: why for key, why in trusted.items() if key in verifier.signers},
        store is not None,
        advice if index else [_NO_BRANCH],
    )


def _commits(git: Git, revision: str) -> list[str]:
    """Return the commits that a revision names, children first."""
    names = [] if revision.startswith("-") else git.text("rev-parse", "--revs-only", revision).split()
    walk = "--topo-order" if len(names) > 1 else "--max-count=1"
    commits = git.text("rev-list", walk, *names, "--").split() if names else []
    if not commits:
        raise InvalidRequest(f"{revision} names no commit: expected a commit, or a range such as v1.0..main")
    return commits


class _Verifier:
    """Verifies the provenance of commits, and collects the signing keys it sees in `signers`."""

    def __init__(
        self,
        objects: Objects,
        index: Mapping[str, Mapping[str, Sequence[str]]],
        trusted: Mapping[str, str],
        store: Tessera | None,
    ) -> None:
        self._objects = objects
        self._index = index
        self._trusted = trusted
        self._store = store
        self._landings: dict[str, str] = {}  # verified commits, by the other commits that they added
        self.signers: set[str] = set()

    def verify_all(self, commits: Sequence[str]) -> list[Verdict]:
        verdicts = [self._verify(commit) for commit in commits]
        if missing := {verdict.commit for verdict in verdicts if verdict.status == "missing"}:
            for landed in self._landings_with(missing, self._index.keys() - commits):
                self._verify(landed)
            verdicts = [
                self._verify(result.commit) if result.commit in missing else result for result in verdicts
            ]
        return verdicts

    def _verify(self, commit: str) -> Verdict:
        try:
            tree = self._objects.tree_of(commit)
            signed = tuple(self._statements(commit, tree))
            predicates = [
                one.statement.predicate for one in signed if one.statement.predicate.method != "found"
            ]
            covering_commit = None if predicates else self._landings.get(commit)
            if not predicates and covering_commit is None:
                only_found = "Tessera found a task's work in this commit, but has no record of making it"
                return Verdict(commit, "missing", only_found if signed else "no statement", statements=signed)
            self._objects.check_tree(tree)
        except (Tampered, _Invalid) as error:
            return Verdict(commit, "failed", str(error))
        self._landings |= {part: commit for predicate in predicates for part in predicate.commits}
        return Verdict(commit, "verified", part_of=covering_commit, statements=signed)

    def _landings_with(self, parts: set[str], others: Iterable[str]) -> Iterator[str]:
        """Yield each commit in `others` whose provenance statement also covers a commit in `parts`.

        When several commits are merged at once, only the last gets a statement, which lists them all. This
        method does not check signatures.
        """
        for commit in others:
            for blobs in self._index[commit].values():
                with suppress(Tampered, ValueError, msgspec.DecodeError):
                    payload = statement.unverified_payload(self._objects.read(blobs[0], "blob"))
                    if not parts.isdisjoint(msgspec.json.decode(payload, type=Statement).predicate.commits):
                        yield commit

    def _statements(self, commit: str, tree: str) -> Iterator[Signed]:
        for path, blobs in self._index.get(commit, {}).items():
            try:
                copies = [self._open(blob, commit, tree) for blob in blobs]
            except _Invalid as error:
                raise _Invalid(f"the provenance statement {path} is not valid: {error}") from None
            yield copies[0]

    def _open(self, blob: str, commit: str, tree: str) -> Signed:
        try:
            payload, key = statement.open_envelope(self._objects.read(blob, "blob"))
        except ValueError as error:
            raise _Invalid(error) from None
        self.signers.add(key)
        if key not in self._trusted:
            raise _Invalid(
                f"it is signed by the untrusted key {key}."
                " Pass that key to --trust only if its owner is someone you trust"
            )
        signed = lenient.decode(payload, Statement)
        if not signed or (signed.type, signed.predicate_type) != (statement.TYPE, statement.PREDICATE_TYPE):
            raise _Invalid("the statement's format is unknown. Try a newer version of Tessera")
        if signed != statement.about(commit, tree, signed.predicate):
            raise _Invalid(
                f"the signed provenance is about another commit or tree, so it cannot vouch for {commit[:12]}"
            )
        if self._store is not None:
            _compare(self._store, signed.predicate.receipt)
        return Signed(signed, key)


def _compare(store: Tessera, receipt: Receipt | None) -> None:
    """Raise `_Invalid` unless `store` has a record of the task result that `receipt` describes.

    This also works after the retention policy has removed the task.
    """
    if receipt is None:
        raise _Invalid(
            "the statement has no receipt (proof of a submitted result) to compare with the store."
            " To check only its signature, omit --store and --receipts"
        )
    kept: list[tuple[int, str | None]]
    try:
        kept = [(result.fencing_token, result.sha256) for result in store.results(receipt.task_id)]
    except NotFound:
        try:
            kept = [(one.fencing_token, one.sha256) for one in store.removed_task(receipt.task_id).receipts]
        except NotFound:
            raise _Invalid(
                f"the store has no task {receipt.task_id}, which the statement names."
                " Check that --store is the store that ran this task"
            ) from None
    if (receipt.fencing_token, receipt.sha256) not in kept:
        raise _Invalid(
            "the commit's provenance and the store each have a different receipt (result hash) for task"
            f" {receipt.task_id}. Check that --store is the store that ran this task"
        )


class Tampered(Exception):
    """A git object is missing, is overridden by `git replace`, or does not match its hash."""


class Objects:
    """Reads and verifies a repository's git objects. Each tree and file is verified only once."""

    def __init__(self, git: Git) -> None:
        """Create a reader for the repository's git objects. Call `close` when done.

        The environment of `git` must include `GIT_NO_REPLACE_OBJECTS=1`.
        """
        self._git = git
        self._replaced = {ref.removeprefix(_REPLACEMENTS).lower() for ref in git.refs(_REPLACEMENTS)}
        self._intact: set[bytes] = set()  # entries of trees, with everything below them
        self._stack = ExitStack()
        self._pipes: tuple[IO[bytes], IO[bytes]] | None = None

    def close(self) -> None:
        """Stop the git process."""
        self._pipes = None
        self._stack.close()

    def tree_of(self, commit: str) -> str:
        """Return the id of a commit's tree. Raise `Tampered` unless the commit itself is intact."""
        return self.read(commit, "commit")[len("tree ") :][: len(commit)].decode(errors="replace")

    def check_tree(self, tree: str) -> None:
        """Raise `Tampered` unless a tree and everything in it is intact."""
        size = len(tree) // 2  # of an object id in bytes
        entry_pattern = re.compile(rb"[0-7]+ [^\0]*\0.{%d}" % size, re.DOTALL)
        todo = [tree]
        seen = set[bytes]()
        while todo:
            entries = set(entry_pattern.findall(self.read(todo.pop(), "tree"))) - self._intact - seen
            seen |= entries
            for entry in entries:
                kind = _KINDS.get(entry.partition(b" ")[0], "blob")
                if kind == "tree":
                    todo.append(entry[-size:].hex())
                elif kind:
                    self.read(entry[-size:].hex(), kind, keep=False)
        self._intact |= seen

    def read(self, name: str, kind: str, *, keep: bool = True) -> bytes:
        """Verify the git object `name` against its hash and return its content.

        With `keep=False`, only verify the object and return empty bytes. Raise `Tampered` if the object is
        missing, replaced or modified.
        """
        if name in self._replaced:
            raise Tampered(
                f"the {kind} {name} is replaced by another object through `git replace`."
                f" To undo that: git replace --delete {name}"
            )
        requests, responses = self._pipes = self._pipes or self._stack.enter_context(self._start())
        with suppress(BrokenPipeError):
            requests.write(f"{name}\n".encode())
            requests.flush()
        header = responses.readline().split()
        if len(header) != 3:  # git sends the id, the type and the size
            self.close()
            raise Tampered(
                f"the {kind} {name} is missing or unreadable. Run this command again in a fresh clone"
                " that is neither shallow nor partial"
            )
        left = int(header[2])
        chunks = []
        digest = hashlib.new("sha1" if len(name) == 40 else "sha256", b"%b %d\0" % (kind.encode(), left))
        while left and (chunk := responses.read(min(left, CHUNK_BYTES))):
            left -= len(chunk)
            digest.update(chunk)
            chunks += [chunk] if keep else []
        if responses.read(1) != b"\n" or header[1] != kind.encode() or digest.hexdigest() != name:
            self.close()  # git may have sent more or less than it announced
            raise Tampered(f"the content of the {kind} {name} was changed and no longer matches its hash")
        return b"".join(chunks)

    @contextmanager
    def _start(self) -> Iterator[tuple[IO[bytes], IO[bytes]]]:
        with (
            suppress(BrokenPipeError),
            subprocess.Popen(
                ["git", "cat-file", "--batch"],  # noqa: S607
                cwd=self._git.work_tree,
                env=self._git.env,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.DEVNULL,
            ) as process,
        ):
            assert process.stdin is not None
            assert process.stdout is not None
            yield process.stdin, process.stdout
