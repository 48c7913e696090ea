"""Read commits from git and apply the gates to them. The rules themselves are pure functions."""

from __future__ import annotations

import io
import re
from collections.abc import Iterable

from tessera.core.redaction import Redactor
from tessera.swarm.gates import check_commands, check_settings, unwanted_files, weakened_tests
from tessera.swarm.gates.findings import Change, Finding, Rule
from tessera.swarm.git.command import Git, GitError


class Inspection:
    """Applies the gates to commits. It caches the files that it reads, so use one for each branch."""

    def __init__(self, git: Git, redactor: Redactor, check: str | None = None, *, ci: bool = False) -> None:
        """Prepare to protect the command `check`, and also the CI workflows if `ci` is True."""
        self._git, self._redactor, self._check, self._ci = git, redactor, check or "", ci
        self._texts = {"": ""}  # by blob id
        self._trees: dict[str, dict[str, str]] = {}

    def findings(self, tip: str, merged: str, failed: Iterable[str] = ()) -> set[Finding]:
        """Return the findings about moving the target branch from `tip` to its descendant `merged`.

        `failed` lists earlier commits of the same work that failed the check or CI.
        """
        changes = self._changes(tip, merged)
        parts = self._reached(tip, tip) ^ self._reached(merged, tip)
        edited = {change.path for change in changes}
        found = {
            *weakened_tests.removed_or_skipped(changes),
            *check_settings.changed(changes, ci=self._ci, has_failed=False),
            *(Finding(Rule.CHECK, *part) for part in parts if part[0] in edited),
            *unwanted_files.clutter(edited - self._tree(tip).keys(), self._tree(tip)),
        }
        return found.union(self.secrets(tip, merged), *(self._since_failure(c, tip, merged) for c in failed))

    def secrets(self, tip: str, merged: str) -> set[Finding]:
        """Return the secrets that any commit in `tip..merged` adds, even if a later one removes them."""
        found: set[Finding] = set()
        for entry in self._git.fields("log", "-z", "--format=%H %P%n%B", f"{tip}..{merged}", "--"):
            commit, *parents = entry.partition("\n")[0].split()
            diffs = (
                [*self._changes(parent, commit), Change("a commit message", "", entry)]
                for parent in parents or [tip]
            )
            found |= set.intersection(*(set(unwanted_files.secrets(diff, self._redactor)) for diff in diffs))
        return found

    def _since_failure(self, failed: str, tip: str, merged: str) -> set[Finding]:
        """Return the findings of the strict rules about changes since the commit `failed` failed the check.

        Changes that came from the target branch pass, and so does restoring a file to its state there.
        """
        fork = self.fork(failed, tip)
        own = self._strict(failed, merged) - self._strict(fork, tip)
        own |= self._strict(tip, merged) - self._strict(fork, failed)  # lines that the target added meanwhile
        old, new = self._tree(tip), self._tree(merged)
        return {
            found._replace(evidence=new.get(found.path, "")) if found.rule is Rule.EXPECTATION else found
            for found in own
            if old.get(found.path) != new.get(found.path) or found.rule is Rule.REMOVED
        }

    def fork(self, commit: str, tip: str) -> str:
        """Return the last commit that `commit` shares with `tip`, or `tip` if they are unrelated."""
        return self._git.text("merge-base", commit, tip, exit_codes=(0, 1)) or tip

    def _strict(self, before: str, after: str) -> set[Finding]:
        changes = self._changes(before, after)
        return {
            *weakened_tests.removed_or_skipped(changes),
            *weakened_tests.rewritten(changes),
            *check_settings.changed(changes, ci=self._ci, has_failed=True),
        }

    def _reached(self, commit: str, tip: str) -> set[check_commands.Part]:
        """Return what the check, and the workflows of `tip`, run in `commit`."""
        tree = self._tree(commit)
        blobs = [
            blob
            for path, blob in self._tree(tip).items()
            if self._ci and re.fullmatch(check_settings.WORKFLOWS, path)
        ]
        command = "\n".join([self._check, *self._read(blobs)])
        return check_commands.reached(command, tree, lambda path: self._read([tree[path]])[0])

    def _changes(self, before: str, after: str) -> list[Change]:
        old, new = self._tree(before), self._tree(after)
        paths = sorted({path for path, _ in old.items() ^ new.items()})
        texts = self._read(tree.get(path, "") for path in paths for tree in (old, new))
        return list(map(Change, paths, texts[::2], texts[1::2]))

    def _tree(self, commit: str) -> dict[str, str]:
        """Map the paths of a commit's files to their blob ids."""
        if commit not in self._trees:
            entries = (entry.split("\t", 1) for entry in self._git.fields("ls-tree", "-rz", commit))
            self._trees[commit] = {path: about.split()[2] for about, path in entries if " blob " in about}
        return self._trees[commit]

    def _read(self, blobs: Iterable[str]) -> list[str]:
        """Return the texts of blobs. A binary or empty file is represented by its id."""
        blobs = list(blobs)
        if missing := set(blobs) - self._texts.keys():
            output = io.BytesIO(self._git.run("cat-file", "--batch", stdin="\n".join(missing).encode()))
            for blob in missing:
                size = output.readline().split()[-1]
                if not size.isdigit():
                    raise GitError(f"the gates cannot read the object {blob}")
                data = output.read(int(size) + 1)[:-1].replace(b"\r\n", b"\n")
                self._texts[blob] = data.decode(errors="replace") if data and b"\0" not in data else blob
        return [self._texts[blob] for blob in blobs]
