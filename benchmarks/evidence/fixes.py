"""Choose a repository's bug fixes by a fixed rule, without running a change through Tessera."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Iterator
from itertools import islice
from pathlib import PurePosixPath

from msgspec import Struct
from msgspec.structs import replace

from benchmarks.change import copies
from benchmarks.change.copies import Copy
from benchmarks.evidence.inert import INERT_CODE
from tessera.repository import config

CANDIDATES_MAX = 30  # whose check is tried
CHECK_SECONDS_MAX = 600
_FIX = re.compile(r"\b(fix(es|ed)?|bug)\b", re.IGNORECASE)
_NOT_A_BUG = re.compile(r"\b(typos?|lint\w*|style|tests?|docs?|ci)\b", re.IGNORECASE)
# Not Tessera's own pattern, because a file that it overlooks must count against it.
_TEST = re.compile(r"(^|/)(tests?|specs?|__tests__|testdata)/|(^|/)test_|[._](test|spec)\.\w+$")
_NOT_CODE = re.compile(r"(^|/)(benchmarks?|benches|docs?|examples?|scripts)/")


class Fix(Struct, frozen=True):
    """A commit that changes both code and tests."""

    commit: str
    subject: str
    code_file: str  # the first one that it modifies
    test_files: tuple[str, ...]  # those that it adds or modifies
    fails_by_hand: bool = False  # the parent's check fails with these test files; no condition for the choice

    @property
    def parent(self) -> str:
        """The commit that has the bug."""
        return f"{self.commit}^"


def choose(copy: Copy, count: int) -> list[Fix]:
    """Return the newest fixes at which the detected check passes, as it does at their parents."""
    chosen: list[Fix] = []
    for fix in islice(_candidates(copy), CANDIDATES_MAX):
        check_out(copy, fix.parent)
        settings = config.parse(detected_settings(copy).encode(), copy.root / config.FILE)
        if not _passes(copy, settings):
            continue
        copy.run("git", "checkout", fix.commit, "--", *fix.test_files)
        fails_by_hand = not _passes(copy, settings)
        check_out(copy, fix.commit)
        if _passes(copy, settings):
            chosen.append(replace(fix, fails_by_hand=fails_by_hand))
        if len(chosen) == count:
            break
    return chosen


def check_out(copy: Copy, commit: str) -> None:
    """Give the index and the working tree the files of `commit`, without moving the branch."""
    copy.run("git", "read-tree", "-u", "--reset", commit)


def detected_settings(copy: Copy) -> str:
    """Return the settings that `tessera init` generates for the current files, which this commits."""
    commit(copy)
    (copy.root / config.FILE).unlink(missing_ok=True)
    return copies.settings_of(copy, None)


def commit(copy: Copy) -> None:
    """Commit the index."""
    copy.run("git", "commit", "--quiet", "--allow-empty", "--message", "Return to an earlier state")


def _candidates(copy: Copy) -> Iterator[Fix]:
    for line in copy.run("git", "log", "--min-parents=1", "--no-merges", "--format=%H %s").splitlines():
        commit_id, _, subject = line.partition(" ")
        if not _FIX.search(subject) or _NOT_A_BUG.search(subject):
            continue
        tests = tuple(filter(_TEST.search, _files(copy, commit_id, "AM")))
        code = next(filter(_is_code, _files(copy, commit_id, "M")), None)
        if tests and code:
            yield Fix(commit_id, subject, code, tests)


def _files(copy: Copy, commit_id: str, statuses: str) -> list[str]:
    options = ("-z", "--name-only", "--no-renames", f"--diff-filter={statuses}")
    return copy.run("git", "diff", *options, f"{commit_id}^", commit_id).split("\0")[:-1]


def _is_code(path: str) -> bool:
    return PurePosixPath(path).suffix in INERT_CODE and not (_TEST.search(path) or _NOT_CODE.search(path))


def _passes(copy: Copy, settings: config.TeamConfig) -> bool:
    """Run the setup and the check on the current files, without a sandbox."""
    if not settings.landing.tests:
        return False
    commands = filter(None, (settings.workspace.commands, settings.landing.tests))
    script = " && ".join(f"({command})" for command in commands)
    done = subprocess.run(
        ("timeout", str(CHECK_SECONDS_MAX), "sh", "-c", script),
        cwd=copy.root,
        env=copies.environment_in(copy, settings, copy.root),
        stdin=subprocess.DEVNULL,
        capture_output=True,
        check=False,
    )
    return done.returncode == 0
