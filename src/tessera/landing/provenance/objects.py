"""Read git objects and check each one against its hash, which git does not do on every read."""

from __future__ import annotations

import hashlib
import re
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import IO, Final

from tessera.repository.git.command import Git

CHUNK_BYTES: Final = 1 << 20
_REPLACEMENTS: Final = "refs/replace/"
_KINDS: Final = {b"40000": "tree", b"040000": "tree", b"160000": None}  # by mode; a submodule has no object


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
        size = len(tree) // 2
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
        if len(header) != 3:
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
