"""Read commits from git and apply the gates to them. The rules themselves are pure functions."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from functools import cache, partial
from typing import Final

from tessera.core.credentials.redaction import Redactor
from tessera.landing.gates import check_definition, removed_tests, unwanted_files
from tessera.landing.gates.edits import Edit, applied, split
from tessera.landing.gates.findings import Change, Finding, Rule
from tessera.landing.gates.languages import DOCUMENTS, LANGUAGES, PROGRAM, TEST_FILES
from tessera.repository.git import trees
from tessera.repository.git.command import Git

FILES_SHOWN_MAX: Final = 50
INVALID_CODE: Final = ")\n"  # in any language
_LINK_MODE: Final = "120000"
_CONDITIONAL: Final = r"(?i)skip(if|unless)|runif|importorskip"


class Inspection:
    """Applies the gates to commits. It caches the files that it reads, so use one for each branch.

    In all methods, `tip` is a commit of the target branch, and `merged` is its descendant with the branch.
    """

    def __init__(
        self,
        git: Git,
        redactor: Redactor,
        check: str | None = None,
        *,
        ci: bool = False,
        failed: Sequence[str] = (),
        starts: Sequence[str] = (),
    ) -> None:
        """Prepare to protect the command `check`, and also the CI workflows if `ci` is True.

        `failed` lists earlier commits of the same work that failed the check or CI, oldest first.
        `starts` lists the target's commits from which its rounds started.
        """
        self._git = git
        self._redactor = redactor
        self._check = check or ""
        self._ci = ci
        self._failed = failed
        self._starts = starts
        self._texts = {"": ""}  # by blob id
        self._differences = cache(partial(trees.differences, git))
        self.edits = cache(self._edits)
        self.tree_id = cache(git.tree)

    def findings(self, tip: str, merged: str) -> set[Finding]:
        """Return the findings that need no run of the check, apart from removed and skipped tests."""
        changes = self.changes(tip, merged)
        edited = {change.path for change in changes}
        added = {path for path, (old, _) in self._differences(tip, merged).items() if not old}
        paths = self._tree(tip) if self._ci else ()
        workflows = sorted(path for path in paths if re.fullmatch(check_definition.WORKFLOWS, path))
        only_in_ci = self._changed_parts("\n".join(self.text(tip, path) for path in workflows), tip, merged)
        only_in_ci -= self._changed_parts(self._check, tip, merged)
        settings = [edit for edit in self.edits(tip, merged) if edit.is_relevant and edit.is_setting]
        found = {
            *check_definition.findings_in(changes, ci=self._ci, has_failed=False),
            *(Finding(Rule.CHECK, *part) for part in only_in_ci if part[0] in edited),
            *(edit.finding(Rule.CHECK) for edit in settings if edit.ignores_failure or not self._check),
            *unwanted_files.clutter(added, self._tree(tip)),
            *(Finding(Rule.IGNORED, path) for path in self._in_place_of_directories(tip, merged)),
        }
        strict = partial(check_definition.findings_in, ci=self._ci, has_failed=True)
        late = (self._since_failure(strict, commit, tip, merged) for commit in self._failed)
        return found.union(self.secrets(tip, merged), *late)

    def disabled_tests(self, tip: str, merged: str, ran: Collection[str] = ()) -> set[Finding]:
        """Return the removed and skipped tests that the diff shows. The check has run the files in `ran`."""
        rules = partial(removed_tests.removed_or_skipped, ran=ran)
        late = (self._since_failure(rules, commit, tip, merged) for commit in self._failed)
        found = set(rules(self.changes(tip, merged)))
        if not self._ci:  # the results show whether a condition holds here, but not whether it does in CI
            found -= {each for each in found if each.path in ran and re.search(_CONDITIONAL, each.evidence)}
        return found.union(*late)

    def _edits(self, tip: str, merged: str) -> list[Edit]:
        """Return the edits of the files in which tests, or the check's settings or scripts change."""
        scripts = {path for path, _, _ in self._changed_parts(self._check, tip, merged)}

        def checking_part(path: str, text: str) -> object:
            reached = self._reached(self._check, merged, {path: text}) if path in scripts else None
            return check_definition.checking_part(path, text), reached

        return [
            edit
            for change in self.changes(tip, merged)
            if checking_part(change.path, change.before) != checking_part(change.path, change.after)
            if not re.search(DOCUMENTS, change.path)
            # A Rust module is deleted together with its own tests.
            if change.after or not change.path.endswith(".rs") or re.search(TEST_FILES, change.path)
            for edit in split(change, partial(checking_part, change.path))
        ]

    def possible_findings(self, tip: str, merged: str) -> set[Finding]:
        """Return every finding that runs of the check could yield."""
        rules = (Rule.WEAKENED, Rule.EXPECTATION, Rule.REWRITTEN, Rule.CHECK)
        edits = (each for edit in self.edits(tip, merged) for each in (edit, edit.whole))
        return {edit.finding(rule) for edit in edits for rule in rules}

    def repairs(self, tip: str, merged: str) -> list[Edit]:
        """Return the edits of existing tests and settings that followed the first failed check."""
        if not self._failed:
            return []
        known = self.possible_findings(self.fork(self._failed[0], tip), self._failed[0])
        return [e for e in self.edits(tip, merged) if e.is_relevant and e.finding(Rule.CHECK) not in known]

    def changed_lines(self, findings: Collection[Finding], tip: str, merged: str) -> str:
        """Return the redacted lines that `findings` are about, by file. Files with a secret are left out."""
        hidden = {
            each.path
            for each in findings
            if each.rule in (Rule.SECRET, Rule.DEPENDENCIES, Rule.IGNORED, Rule.SCRATCH)
        }
        exact = self.possible_findings(tip, merged)
        blocks = []
        for path in sorted({each.path for each in findings} - hidden)[:FILES_SHOWN_MAX]:
            own = {each for each in findings if each.path == path}
            texts = self.text(tip, path), self.text(merged, path)
            change = Change(path, *map(self._redactor.redact, texts))  # a secret can span lines
            is_exact = own <= exact and change[1:] == texts
            if lines := sorted({each.evidence for each in own}) if is_exact else change.lines.splitlines():
                blocks += [f"{path}:", *lines]
        return self._redactor.redact("\n".join(blocks))

    def text(self, commit: str, path: str) -> str:
        """Return the text of a file, which is empty if the file does not exist."""
        return self._read([self._tree(commit).get(path, "")])[0]

    def texts_with(self, tip: str, merged: str, chosen: Mapping[Edit, str]) -> dict[str, str]:
        """Return the text of each file with edits, if only the `chosen` ones are made, with those texts."""
        files: dict[str, dict[Edit, str]] = {edit.path: {} for edit in self.edits(tip, merged)}
        for edit, text in chosen.items():
            files[edit.path][edit] = text
        return {path: applied(self.text(tip, path), files[path]) for path in files}

    def tree_with(self, commit: str, texts: Mapping[str, str], sources: Sequence[str]) -> str:
        """Return the tree of `commit` with other `texts`, for files that some commit in `sources` has."""
        entries = {}
        for path, text in texts.items():
            known = {self.text(source, path): self._tree(source).get(path, "") for source in sources}
            if text not in known:
                blob = self._git.text("hash-object", "-w", "--no-filters", "--stdin", stdin=text.encode())
                known[text] = f"{max(known.values()).split()[0]} blob {blob}"
            entries[path] = known[text]
        return trees.edited(self._git, commit, entries)

    def with_invalid_tests(self, commit: str) -> str | None:
        """Return the tree of `commit` with a syntax error in place of each test file, if it has any."""
        blob = self._git.text("hash-object", "-w", "--stdin", stdin=INVALID_CODE.encode())
        runnable = "|".join([PROGRAM, *(language.files for language in LANGUAGES)])
        paths = [
            path for path in self._tree(commit) if re.search(TEST_FILES, path) and re.search(runnable, path)
        ]
        return trees.edited(self._git, commit, dict.fromkeys(paths, f"100644 blob {blob}")) if paths else None

    def secrets(self, tip: str, merged: str) -> set[Finding]:
        """Return the secrets that any commit in `tip..merged` adds, even if a later one removes them."""
        found: set[Finding] = set()
        for entry in self._git.fields("log", "-z", "--format=%H %P%n%B", f"{tip}..{merged}", "--"):
            commit, *parents = entry.partition("\n")[0].split()
            diffs = (
                [*self.changes(parent, commit), Change("a commit message", "", entry)]
                for parent in parents or [tip]
            )
            found |= set.intersection(*(set(unwanted_files.secrets(diff, self._redactor)) for diff in diffs))
        return found

    def _in_place_of_directories(self, tip: str, merged: str) -> set[str]:
        """Return the new links that the rules of either commit ignore only as directories."""
        changed = self._differences(tip, merged).items()
        added = {path for path, (old, new) in changed if not old and new.startswith(_LINK_MODE)}
        if not added:
            return set()
        paths = [path for path in self._tree(merged) if path.rpartition("/")[2] == ".gitignore"]
        versions = {tuple((path, self.text(commit, path)) for path in paths) for commit in (tip, merged)}
        return {
            path
            for each in versions
            for path in unwanted_files.ignored_as_directories(self._git, added, dict(each))
        }

    def _since_failure(
        self, rules: Callable[[list[Change]], Iterable[Finding]], failed: str, tip: str, merged: str
    ) -> set[Finding]:
        """Return the findings of `rules` about changes since the commit `failed` failed the check.

        Changes that came from the target branch pass, and so does restoring a file to its state there.
        """

        def between(before: str, after: str) -> set[Finding]:
            return set(rules(self.changes(before, after)))

        fork = self.fork(failed, tip)
        own = between(failed, merged) - between(fork, tip)
        own |= between(tip, merged) - between(fork, failed)  # lines that the target added meanwhile
        changed = self._differences(tip, merged)
        return {found for found in own if found.path in changed or found.rule is Rule.REMOVED}

    def fork(self, commit: str, tip: str) -> str:
        """Return the target's last commit in the history of `commit`, even if `tip` no longer has it."""
        git = self._git
        fork = git.text("merge-base", commit, tip, exit_codes=(0, 1))
        for start in self._starts:
            if git.is_ancestor(start, commit) and (not fork or git.is_ancestor(fork, start)):
                fork = start
        return fork or tip

    def _changed_parts(self, command: str, tip: str, merged: str) -> set[check_definition.Part]:
        return self._reached(command, tip, {}) ^ self._reached(command, merged, {})

    def _reached(self, command: str, commit: str, texts: Mapping[str, str]) -> set[check_definition.Part]:
        """Return what `command` runs in `commit`, if some files have other `texts`."""
        paths = {*self._tree(commit), *texts} if texts else self._tree(commit)
        return check_definition.reached_by(
            command, paths, lambda path: texts.get(path, self.text(commit, path))
        )

    def changes(self, before: str, after: str) -> list[Change]:
        """Return the files that differ between two commits."""
        changed = self._differences(before, after)
        paths = sorted(changed)
        texts = self._read(entry for path in paths for entry in changed[path])
        return list(map(Change, paths, texts[::2], texts[1::2]))

    def _tree(self, commit: str) -> Mapping[str, str]:
        return trees.files(self._git, commit)

    def _read(self, entries: Iterable[str]) -> list[str]:
        """Return the texts of tree entries. A binary or empty file is represented by its id."""
        blobs = [entry.rpartition(" ")[2] for entry in entries]
        for blob, content in self._git.blobs(set(blobs) - self._texts.keys()).items():
            data = content.replace(b"\r\n", b"\n")
            self._texts[blob] = data.decode(errors="replace") if data and b"\0" not in data else blob
        return [self._texts[blob] for blob in blobs]
