"""Read a change from git, and apply the gates to it.

The gates are rules that find what needs a person's approval, such as a removed test, a weakened check or a
secret. The rules are pure functions, here and in the other modules of this package. `Inspection` gives them
the files that they need, and builds the mixtures of old and new files on which `experiments` runs the check.
"""

from __future__ import annotations

import posixpath
import re
import tempfile
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from functools import cache, partial
from pathlib import Path
from typing import Final

from tessera.core.redaction import Redactor
from tessera.landing.gates import check_definition, removed_tests
from tessera.landing.gates.edits import Edit, applied, split
from tessera.landing.gates.findings import Change, Finding, Rule
from tessera.landing.gates.patterns import DOCUMENTS, PROGRAM, SYNTAXES, TEST_FILES
from tessera.repository.git import trees
from tessera.repository.git.command import Git
from tessera.repository.processes.known_secrets import is_env_file
from tessera.repository.workspace.included_files import ignored_among

FILES_SHOWN_MAX: Final = 50
INVALID_CODE: Final = ")\n"  # in any language
_LINK_MODE: Final = "120000"
_LOSSES: Final = {Rule.REMOVED, Rule.SKIPPED}
_UNSHOWN_RULES: Final = (Rule.SECRET, Rule.DEPENDENCIES, Rule.IGNORED, Rule.SCRATCH)  # content is not quoted
_CONDITIONAL_SKIP: Final = r"(?i)skip(if|unless)|runif|importorskip"
_PLACEHOLDER: Final = (
    r"(?i:example|placeholder|your[_-]|dummy|fake|sample|redacted|change_?me|passw|secret)|(.)\1{7}|\.\.\."
    r"|[<{$*]|%[s(]|^.{0,7}$|^[a-z_:-]+$|^[A-Z_-]+$"
)
_KEY_MATERIAL: Final = r"[A-Za-z0-9+/]{20}"
_BARE_BASE64: Final = r"(?m)^(?=[A-Za-z0-9+/]{64,70}\r?$)"  # certificates and test data have such lines too
_KEY_FILE: Final = r"(^|/)(id_(rsa|dsa|ecdsa|ed25519)|\.netrc)$|\.(p12|pfx|jks)$"
# Group 1 is the directory, which is known by its name or by a file in it.
_DIRECTORIES: Final = (
    r"(.+?/)(?:pyvenv\.cfg|CACHEDIR\.TAG|CMakeCache\.txt|\.rustc_info\.json|conda-meta/|maven-status/"
    r"|lib/python[\d.]+/site-packages/)",
    r"((?:.*?/)??(?:node_modules|bower_components|\.pnpm-store|\.venv|site-packages|__pycache__|\.[tn]ox"
    r"|\.(?:pytest|mypy|ruff)_cache|[^/]+\.(?:egg|dist)-info|\.gradle|\.m2|CMakeFiles|\.nyc_output|htmlcov"
    r"|vendor/bundle|target/(?:debug|release|classes))/)",
    r"((?:.*/)?vendor/)(?:modules\.txt|autoload\.php|[^/]+/\.cargo-checksum\.json)",
)
_SCRATCH: Final = (
    r"(?!(.*/)?(testdata|fixtures?|tests?/[^/]+)/)"
    r"(.*(\.(orig|rej|bak|tmp|log|sw[op]|pid|pyc|o|class)|~)"
    r"|(.*/)?(\.DS_Store|nohup\.out|a\.out|\.coverage|core\.\d+)|(scratch|tmp|temp)([_/].*|\.\w+))"
)


class Inspection:
    """Applies the gates to commits. It caches the files that it reads, so use one for each branch.

    In all methods, `tip` is a commit of the target branch, and `merged` is the result of merging the branch
    into it.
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
        `starts` lists the target's commits from which the agent began each round of that work.
        """
        self._git = git
        self._redactor = redactor
        self._check = check or ""
        self._ci = ci
        self._failed = failed
        self._starts = starts
        self._texts = {"": ""}  # by blob id
        self._differences = cache(partial(trees.differences, git))
        self.edits = cache(self._find_edits)
        self.tree_id = cache(git.tree)

    def changes(self, before: str, after: str) -> list[Change]:
        """Return the files that differ between two commits."""
        differences = sorted(self._differences(before, after).items())
        self._read(entry for _, entries in differences for entry in entries)  # one git process for all files
        return [Change(path, *self._read(entries)) for path, entries in differences]

    def text(self, commit: str, path: str) -> str:
        """Return the text of a file, which is empty if the file does not exist."""
        return self._read([self._files(commit).get(path, "")])[0]

    def fork(self, commit: str, tip: str) -> str:
        """Return the target's commit from which `commit` has forked, even if `tip` no longer has it."""
        git = self._git
        fork = git.text("merge-base", commit, tip, exit_codes=(0, 1))
        for start in self._starts:
            if git.is_ancestor(start, commit) and (not fork or git.is_ancestor(fork, start)):
                fork = start
        return fork or tip

    def findings(self, tip: str, merged: str) -> set[Finding]:
        """Return the findings that need no run of the check, apart from removed and skipped tests."""
        findings = set(check_definition.findings_in(self.changes(tip, merged), ci=self._ci, has_failed=False))
        findings |= self._changed_ci_scripts(tip, merged)
        for edit in self.edits(tip, merged):
            # Other edits of settings are judged by running the check.
            if edit.is_relevant and edit.is_setting and (edit.ignores_failure or not self._check):
                findings.add(edit.finding(Rule.CHECK))

        new_paths = {path for path, (old, _) in self._differences(tip, merged).items() if not old}
        findings.update(find_clutter(new_paths, self._files(tip)))
        findings.update(
            Finding(Rule.IGNORED, path) for path in self._links_in_place_of_directories(tip, merged)
        )
        findings |= self.secrets(tip, merged)

        stricter_rules = partial(check_definition.findings_in, ci=self._ci, has_failed=True)
        for failed_commit in self._failed:
            findings |= self._findings_since(failed_commit, stricter_rules, tip, merged)
        return findings

    def disabled_tests(self, tip: str, merged: str, ran: Collection[str] = ()) -> set[Finding]:
        """Return the removed and skipped tests that the diff shows. The check has run the files in `ran`."""
        rules = partial(removed_tests.removed_or_skipped, ran=ran)
        findings = set(rules(self.changes(tip, merged)))
        if not self._ci:  # the check's results show whether a skip's condition holds here, but not in CI
            conditional = {each for each in findings if re.search(_CONDITIONAL_SKIP, each.evidence)}
            findings -= {each for each in conditional if each.path in ran}
        for failed_commit in self._failed:
            findings |= self._findings_since(failed_commit, rules, tip, merged)
        return findings

    def possible_findings(self, tip: str, merged: str) -> set[Finding]:
        """Return every finding that runs of the check could yield."""
        rules = (Rule.WEAKENED, Rule.EXPECTATION, Rule.REWRITTEN, Rule.CHECK)
        edits = (each for edit in self.edits(tip, merged) for each in (edit, edit.whole))
        return {edit.finding(rule) for edit in edits for rule in rules}

    def repairs(self, tip: str, merged: str) -> list[Edit]:
        """Return the edits of existing tests and settings that followed the first failed check."""
        if not self._failed:
            return []
        first_failed = self._failed[0]
        before_failure = self.possible_findings(self.fork(first_failed, tip), first_failed)
        relevant = (edit for edit in self.edits(tip, merged) if edit.is_relevant)
        return [edit for edit in relevant if edit.finding(Rule.CHECK) not in before_failure]

    def changed_lines(self, findings: Collection[Finding], tip: str, merged: str) -> str:
        """Return the redacted lines that `findings` are about, by file. Files with a secret are left out."""
        paths = {each.path for each in findings}
        paths -= {each.path for each in findings if each.rule in _UNSHOWN_RULES}
        about_edits = self.possible_findings(tip, merged)  # their evidence is the edit's lines
        output = []
        for path in sorted(paths)[:FILES_SHOWN_MAX]:
            in_file = {each for each in findings if each.path == path}
            change = Change(path, self.text(tip, path), self.text(merged, path))
            # A secret can span lines, so whole files are redacted before they are compared.
            redacted = Change(path, self._redactor.redact(change.before), self._redactor.redact(change.after))
            if in_file <= about_edits and redacted == change:
                lines = sorted({each.evidence for each in in_file})
            elif {each.rule for each in in_file} <= _LOSSES and not re.search(TEST_FILES, path):
                # As in Rust, the file's other edits may be the task's real work.
                parts = dict.fromkeys(
                    removed_tests.narrowed(redacted, each.detail) for each in sorted(in_file)
                )
                lines = [line for part in parts for line in part.lines.splitlines()]
            else:
                lines = redacted.lines.splitlines()
            if lines:
                output += [f"{path}:", *lines]
        return self._redactor.redact("\n".join(output))

    def texts_with(self, tip: str, merged: str, chosen: Mapping[Edit, str]) -> dict[str, str]:
        """Return the text of each edited file as it would be if only the `chosen` edits were made.

        `chosen` maps each of those edits to the text that it inserts.
        """
        chosen_by_path: dict[str, dict[Edit, str]] = {edit.path: {} for edit in self.edits(tip, merged)}
        for edit, text in chosen.items():
            chosen_by_path[edit.path][edit] = text
        return {path: applied(self.text(tip, path), edits) for path, edits in chosen_by_path.items()}

    def tree_with(self, commit: str, texts: Mapping[str, str], sources: Sequence[str]) -> str:
        """Return the tree of `commit` with some files replaced by `texts`.

        Each file must exist in one of the commits in `sources`. If one of them has the same text, its tree
        entry is reused, which also works for a binary or a missing file.
        """
        entries = {}
        for path, text in texts.items():
            entry_by_text = {self.text(each, path): self._files(each).get(path, "") for each in sources}
            if text in entry_by_text:
                entries[path] = entry_by_text[text]
            else:
                mode = max(entry_by_text.values()).split()[0]  # the entry of a missing file is empty
                blob = self._git.text("hash-object", "-w", "--no-filters", "--stdin", stdin=text.encode())
                entries[path] = f"{mode} blob {blob}"
        return trees.edited(self._git, commit, entries)

    def tests_on_old_code(self, tip: str, merged: str) -> str:
        """Return the tree of `tip` with the change's tests, their data and their settings."""
        tests = {edit: edit.new for edit in self.edits(tip, merged) if not edit.is_product}
        return self.tree_with(tip, self.texts_with(tip, merged, tests), (tip, merged))

    def with_invalid_tests(self, commit: str) -> str | None:
        """Return the tree of `commit` with a syntax error in place of each test file, if it has any."""
        blob = self._git.text("hash-object", "-w", "--stdin", stdin=INVALID_CODE.encode())
        runnable = "|".join([PROGRAM, *(syntax.files for syntax in SYNTAXES)])
        paths = [
            path for path in self._files(commit) if re.search(TEST_FILES, path) and re.search(runnable, path)
        ]
        return trees.edited(self._git, commit, dict.fromkeys(paths, f"100644 blob {blob}")) if paths else None

    def secrets(self, tip: str, merged: str) -> set[Finding]:
        """Return the secrets that any commit in `tip..merged` adds, even if a later one removes them."""
        findings: set[Finding] = set()
        for log_entry in self._git.fields("log", "-z", "--format=%H %P%n%B", f"{tip}..{merged}", "--"):
            commit, *parents = log_entry.partition("\n")[0].split()
            message = Change("a commit message", "", log_entry)
            new_since_parent = [
                set(find_secrets([*self.changes(parent, commit), message], self._redactor))
                for parent in parents or [tip]
            ]
            findings |= set.intersection(*new_since_parent)  # a merge adds only what none of its parents has
        return findings

    def _find_edits(self, tip: str, merged: str) -> list[Edit]:
        """Return the edits of the files in which tests, or the check's settings or scripts change.

        `self.edits` is the cached form of this method.
        """
        changed_scripts = {path for path, _, _ in self._changed_scripts(self._check, tip, merged)}

        def checking_part(path: str, text: str) -> object:
            """Return all that matters to the check in one version of a file, for comparison with another."""
            scripts = None
            if path in changed_scripts:
                scripts = self._scripts_run_by(self._check, merged, {path: text})
            return check_definition.checking_part(path, text), scripts

        edits = []
        for change in self.changes(tip, merged):
            path = change.path
            if checking_part(path, change.before) == checking_part(path, change.after):
                continue
            # Rust keeps tests inside the module that they test, so they are deleted together with it.
            is_deleted_module = not change.after and path.endswith(".rs") and not re.search(TEST_FILES, path)
            if not (is_deleted_module or re.search(DOCUMENTS, path)):
                edits += split(change, partial(checking_part, path))
        return edits

    def _changed_ci_scripts(self, tip: str, merged: str) -> set[Finding]:
        """Return findings about edited scripts that CI runs and the check does not. No run can judge them."""
        paths = self._files(tip) if self._ci else ()
        workflows = sorted(path for path in paths if re.fullmatch(check_definition.WORKFLOWS, path))
        ci_commands = "\n".join(self.text(tip, path) for path in workflows)
        scripts = self._changed_scripts(ci_commands, tip, merged)
        scripts -= self._changed_scripts(self._check, tip, merged)
        edited_paths = self._differences(tip, merged)
        return {Finding(Rule.CHECK, path, name, text) for path, name, text in scripts if path in edited_paths}

    def _links_in_place_of_directories(self, tip: str, merged: str) -> set[str]:
        """Return the new symbolic links that git would ignore if they were directories.

        The `.gitignore` files of both commits count.
        """
        differences = self._differences(tip, merged).items()
        new_links = {path for path, (old, new) in differences if not old and new.startswith(_LINK_MODE)}
        if not new_links:
            return set()
        ignore_files = [path for path in self._files(merged) if path.rpartition("/")[2] == ".gitignore"]
        old_rules = {path: self.text(tip, path) for path in ignore_files}
        new_rules = {path: self.text(merged, path) for path in ignore_files}
        ignored = _ignored_as_directories(self._git, new_links, old_rules)
        if new_rules != old_rules:
            ignored |= _ignored_as_directories(self._git, new_links, new_rules)
        return ignored

    def _findings_since(
        self, failed: str, rules: Callable[[list[Change]], Iterable[Finding]], tip: str, merged: str
    ) -> set[Finding]:
        """Return the findings of `rules` about what has changed since the commit `failed` failed the check.

        Changes that came from the target branch pass, and so does restoring a file to its state there.
        """

        def between(before: str, after: str) -> set[Finding]:
            return set(rules(self.changes(before, after)))

        start = self.fork(failed, tip)
        from_target = between(start, tip)
        before_failure = between(start, failed)
        findings = between(failed, merged) - from_target
        findings |= (
            between(tip, merged) - before_failure
        )  # edits of lines that the target has added meanwhile
        edited_paths = self._differences(tip, merged)
        return {each for each in findings if each.path in edited_paths or each.rule is Rule.REMOVED}

    def _changed_scripts(self, command: str, tip: str, merged: str) -> set[check_definition.Part]:
        """Return the old and the new version of each changed script or recipe that `command` runs."""
        return self._scripts_run_by(command, tip, {}) ^ self._scripts_run_by(command, merged, {})

    def _scripts_run_by(
        self, command: str, commit: str, texts: Mapping[str, str]
    ) -> set[check_definition.Part]:
        """Return the scripts and recipes that `command` runs in `commit`, with files replaced by `texts`."""
        paths = {*self._files(commit), *texts} if texts else self._files(commit)
        return check_definition.reached_by(
            command, paths, lambda path: texts.get(path, self.text(commit, path))
        )

    def _files(self, commit: str) -> Mapping[str, str]:
        """Return the tree entry ("MODE blob ID") of each file in `commit`, by its path."""
        return trees.files(self._git, commit)

    def _read(self, entries: Iterable[str]) -> list[str]:
        """Return the texts of tree entries. A binary or empty file is represented by its blob's id."""
        blob_ids = [entry.rpartition(" ")[2] for entry in entries]
        if unread := set(blob_ids) - self._texts.keys():
            for blob_id, content in self._git.blobs(unread).items():
                data = content.replace(b"\r\n", b"\n")
                is_text = bool(data) and b"\0" not in data
                self._texts[blob_id] = data.decode(errors="replace") if is_text else blob_id
        return [self._texts[blob_id] for blob_id in blob_ids]


def find_secrets(changes: Sequence[Change], redactor: Redactor) -> Iterator[Finding]:
    """Yield a finding for each secret that `changes` add. Placeholders and moved secrets pass."""
    for path, before, after in changes:
        if after and not before and (is_env_file(path) or re.search(_KEY_FILE, path)):
            yield Finding(Rule.SECRET, path, evidence=after)
        text = re.sub(_BARE_BASE64, " ", after)
        for start, end in redactor.known_spans(text):
            value = text[start:end]
            if not _is_placeholder(value) and not _was_present(value, changes):
                yield Finding(Rule.SECRET, path, evidence=value)


def _ignored_as_directories(git: Git, added: Collection[str], rules: Mapping[str, str]) -> set[str]:
    """Return those of the paths `added` that git would ignore if they were directories, but not as they are.

    `rules` has the text of each `.gitignore` by its path. The user's private rules apply too.
    """
    with tempfile.TemporaryDirectory() as scratch:
        git = Git(git.git_dir, Path(scratch), git.env)
        for path, text in rules.items():
            Path(scratch, path).parent.mkdir(parents=True, exist_ok=True)
            Path(scratch, path).write_bytes(text.encode())
        candidates = set(added).difference(rules, ignored_among(git, added))
        for path in candidates:
            Path(scratch, path).mkdir(parents=True, exist_ok=True)
        return set(ignored_among(git, candidates))


def find_clutter(added: Collection[str], existing: Collection[str]) -> Iterator[Finding]:
    """Yield the dependency directories and scratch files among the paths `added`.

    A link or file counts as the directory whose name it has.
    A directory that the project already tracks passes, and so does a file next to others of its kind.
    """
    directories = {
        match[1] for path in added for rule in _DIRECTORIES if (match := re.match(rule, f"{path}/"))
    }
    for directory in directories:
        is_nested = directory.startswith(tuple(directories - {directory}))
        if not is_nested and not any(path.startswith(directory) for path in existing):
            yield Finding(Rule.DEPENDENCIES, directory)
    for path in added:
        if re.fullmatch(_SCRATCH, path) and not path.startswith(tuple(directories)):
            siblings = (other for other in existing if posixpath.dirname(other) == posixpath.dirname(path))
            # Files are of one kind if their last four characters, such as ".log", are equal.
            if not any(other[-4:] == path[-4:] and re.fullmatch(_SCRATCH, other) for other in siblings):
                yield Finding(Rule.SCRATCH, path)


def _is_placeholder(secret: str) -> bool:
    if "PRIVATE KEY" in secret:
        return not re.search(_KEY_MATERIAL, secret)
    return bool(re.search(_PLACEHOLDER, secret))


def _was_present(secret: str, changes: Sequence[Change]) -> bool:
    """Return True if one of the changed files already had `secret`, perhaps with another layout."""
    return any(all(word in change.before for word in secret.split()) for change in changes)
