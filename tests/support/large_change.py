"""A real change that is far too large for the store, with every unusual kind of file."""

from __future__ import annotations

import hashlib
import os
from pathlib import Path

from tessera.changes.change import Work
from tessera.changes.git_history.reader import Reader
from tessera.changes.reviews import diffs
from tessera.core.task_addresses import ORIGIN, SENDER, origin_of
from tessera.landing.lifecycle.work import output_for
from tessera.landing.review.preview import CONTENT_CHARS_MAX
from tessera.library import Tessera
from tessera.repository.git.command import Git
from tests.support.git_repositories import git, new_repository
from tests.support.reviews import park_for_review

LONG_LINE = "var é=1;" * 80_000 + "end_of_line()"
TOKEN = "ghp_" + "aB3" * 12
ODD_NAME = ':(glob)* "<b>"\t\n.txt'
SMALL_FILES = 120


def numbered_lines(name: str, count: int) -> str:
    """Return lines that do not compress well. The last is `end_of_NAME = True`."""
    values = (hashlib.sha256(f"{name}{number}".encode()).hexdigest()[:48] for number in range(count - 1))
    return "".join(f'value = "{value}"\n' for value in values) + f"end_of_{name} = True\n"


class LargeChange:
    """A repository whose last commit is the change."""

    def __init__(self, root: Path, small_files: int = SMALL_FILES) -> None:
        self.root = new_repository(root)
        self._write({"old name": numbered_lines("old", 20), "link": "text\n", "tool": "", "was_file": "a\n"})
        self.base = self._commit()
        for name in ("old name", "link", "was_file"):
            (root / name).unlink()
        (root / "link").symlink_to("tool")
        (root / "tool").chmod(0o755)
        (root / os.fsdecode(b"z caf\xe9.txt")).write_bytes(b"caf\xe9\r\nno newline")
        self._write(
            {
                ".gitattributes": "*.py -diff\n",
                "a_long.py": numbered_lines("long", 3_001),
                "bundle.js": LONG_LINE + "\n",
                "image.png": "a\0b",
                "new name": numbered_lines("old", 20) + "diff --git a/x b/x\n",
                "was_file/inside": f"@@ -1 +1 @@\n{TOKEN}\n",
                ODD_NAME: "<script>alert(1)</script>\n",
            }
            | {f"many/{number:05}.py": numbered_lines(f"m{number}", 9) for number in range(small_files)}
        )
        self.commit = self._commit("--add", "--cacheinfo", f"160000,{self.base},vendor")
        self.size = f"{small_files + 12:,} files, +{9 * small_files + 3_011:,} -2"

    @property
    def reader(self) -> Reader:
        """A reader for the repository."""
        return Reader(self.root / ".git")

    def diff(self) -> diffs.Diff:
        """Return the complete diff, as the review stage makes it."""
        return diffs.parse(self._git.run("diff-tree", *diffs.GIT_OPTIONS, self.base, self.commit))

    def output(self) -> dict[str, object]:
        """Return the output of the agent's task."""
        return output_for(self._git, Work("tessera/large/1", self.commit, self.base), "Done.", str)

    def review_fields(self) -> dict[str, str]:
        """Return the fields of its `Review`."""
        packed = diffs.pack(self.diff(), CONTENT_CHARS_MAX)
        return {"commit": self.commit, "onto": self.base, "packed_diff": packed}

    def park(self, store: Tessera, task_id: str) -> str:
        """Ask for its review, as a task that a lead has delegated, and return the question's id."""
        labels = {SENDER: "lead", ORIGIN: origin_of("conversation")}
        return park_for_review(
            store, "code", task_id, labels=labels, output=self.output(), **self.review_fields()
        )

    @property
    def _git(self) -> Git:
        return Git(self.root / ".git", env={"PATH": os.environ["PATH"], "GIT_INDEX_FILE": "none"})

    def _write(self, files: dict[str, str]) -> None:
        for name, text in files.items():
            (self.root / name).parent.mkdir(exist_ok=True)
            (self.root / name).write_text(text, encoding="utf-8")

    def _commit(self, *index_update: str) -> str:
        git(self.root, "add", "--all")
        git(self.root, "update-index", *index_update)
        git(self.root, "commit", "-m", "Change")
        return self.reader.head()[0]
