"""Explain why the check fails in a worktree, by comparing that with the user's own checkout and shell.

The *check* is the project's test command. The likely causes are suggestions, and decide nothing. They name
variables, but never show a value.
At the user's request, the check also runs in their checkout, so that its tests can be compared.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import tempfile
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from pathlib import Path, PurePath
from typing import Final

from msgspec.structs import replace

from tessera.core.error_causes import error_summary
from tessera.core.system.child_process import ChildProcess
from tessera.core.text.safe_text import one_line
from tessera.repository import untrusted_files
from tessera.repository.checks.observation import Observation
from tessera.repository.checks.results import CheckResult, PartResult, listed
from tessera.repository.config import FILE, Part, TeamConfig
from tessera.repository.git.checkout import CONTROL_DIRECTORY
from tessera.repository.git.clone import content_of
from tessera.repository.git.worktree import Worktree
from tessera.repository.processes import environment, strays
from tessera.repository.runners.outcomes import Status
from tessera.repository.workspace import included_files
from tessera.repository.workspace.workspaces import Workspaces
from tessera.team.started.records import Verification

NAMES_SHOWN_MAX: Final = 8
CANDIDATES_MAX: Final = 300  # of one kind
TEST_FILES_MAX: Final = 30
FILE_BYTES_MAX: Final = 500_000
PROBE_SECONDS: Final = 60
_WORD: Final = re.compile(r"[\w.+-]*\w")
_QUOTED: Final = re.compile(r"""["'`]([\w.+-]+)["'` ]""")
_NOT_FOUND: Final = re.compile(
    r"([\w.+-]+)[`']?:? (?:(?:command )?not found|No such file or directory)$", re.M
)
_STALE_LOCK: Final = re.compile(r"--locked`?\s+was\s+(provided|passed)")
_VERSION: Final = re.compile(r"\d+\.\d+")
BY_PRODUCTS: Final = re.compile(
    r"__pycache__|.*\.pyc|\.\w*_?cache|\.coverage|\.DS_Store|\.idea|\.vscode|\.claude|\.codex|\.opencode"
    rf"|\.husky|tessera\.db.*|{re.escape(CONTROL_DIRECTORY)}|{re.escape(FILE)}"
)
_OF_ANY_SHELL: Final = re.compile(r".|OLDPWD|SHLVL|HOSTNAME|EDITOR|PAGER|VIRTUAL_ENV.*|(TESSERA|XDG|GIT)_.*")
_CHANGE_INSTALLS: Final = ("NODE_ENV", "NODE_OPTIONS", "PYTHONPATH")
_INTERPRETERS: Final = {"Python": "python3", "Node": "node"}
OUTPUT_BYTES_MAX: Final = 4_000
# These would make tools create environments and caches in the checkout, instead of using the user's.
_FOR_WORKTREES: Final = re.compile(
    r"^(VIRTUAL_ENV|POETRY_VIRTUALENVS_|UV_PROJECT_ENVIRONMENT)|TESSERA_CACHE_"
)


def likely_causes(
    workspaces: Workspaces, worktree: Worktree, commit: str, result: CheckResult, hook_failure: str
) -> list[str]:
    """Return a sentence for each likely cause of the failures and skipped tests in `result`."""
    search = _Search(workspaces, worktree, commit, result, hook_failure)
    kinds = (search.commands, search.hosts, search.tools, search.interpreters, search.siblings)
    return [one_line(cause) for kind in (*kinds, search.variables, search.files) for cause in kind()]


class _Search:
    """Compares a worktree with the checkout, guided by the output and by the files of the affected tests."""

    def __init__(
        self, workspaces: Workspaces, worktree: Worktree, commit: str, result: CheckResult, hook_failure: str
    ) -> None:
        self._workspaces = workspaces
        self._checkout = workspaces.repository.checkout
        self._root = self._checkout.root
        self._worktree = worktree
        self._commit = commit
        self._result = result
        self._has_failed = bool(result.failure or hook_failure)
        self._launcher = workspaces.launcher(worktree)
        outputs = (result.setup_error or "", hook_failure, *(each.output for each in result.parts))
        self._output = "\n".join(outputs)
        files = dict.fromkeys(test.file for test in result.tests if test.status is not Status.PASSED)
        self._tests = "\n".join(map(self._text_of, list(files)[:TEST_FILES_MAX]))
        self._words = set(_WORD.findall(f"{self._output}\n{self._tests}"))

    def commands(self) -> Iterator[str]:
        """Yield what is wrong with how the commands are run."""
        if any(each.code is None for each in self._result.parts):
            yield f"If the check needs more time, raise timeout_seconds under [landing] in {FILE}."
        if _STALE_LOCK.search(self._result.setup_error or ""):
            yield "The lock file is stale. Renew and commit it, or remove `--locked` under [workspace]."
        if not self._workspaces.settings.commands and self._result.cannot_run and self._lacks_packages():
            yield 'Nothing installs the dependencies. Set an `install` command, such as "npm ci".'

    def hosts(self) -> Iterator[str]:
        """Yield the blocked connections that no failure has reported, as a test may skip itself instead."""
        blocked = self._workspaces.blocked_hosts(self._worktree)
        reasons = [line for line in self._output.splitlines() if "skip" in line.lower()]
        suspects = blocked.suspects("\n".join([self._tests, *reasons]), has_failed=self._has_failed)
        yield from filter(None, [suspects.note])

    def tools(self) -> Iterator[str]:
        """Yield the programs that the output or a test names, and that the worktree does not find."""
        reported = set(_NOT_FOUND.findall(self._output))
        project_directories = [str(self._root / name) for name in (".venv/bin", "node_modules/.bin")]
        path = os.pathsep.join([*project_directories, *os.get_exec_path()])
        places = {name: shutil.which(name, path=path) for name in {*reported, *_QUOTED.findall(self._tests)}}
        names = [name for name, place in places.items() if place or self._is_reported_command(name)]
        probe = 'PATH=".venv/bin:node_modules/.bin:$PATH" command -v "$name"'
        for name in self._lacking(probe, names)[:NAMES_SHOWN_MAX]:
            if place := places[name]:
                yield f"The program {name} is missing. You have {place}. Install it in `setup`."
            else:
                yield f"The program {name} is missing, also in your shell. Install it, or fix the command."

    def interpreters(self) -> Iterator[str]:
        """Yield the interpreters whose minor version is not the user's."""
        for language, program in _INTERPRETERS.items():
            command = f'PATH=".venv/bin:$PATH" {program} --version 2>/dev/null'
            in_worktree = _VERSION.search(self._launcher.run(command, timeout=PROBE_SECONDS).output)
            users = _VERSION.search(self._users_version(program))
            if users and in_worktree and users[0] != in_worktree[0]:
                yield (
                    f"The worktree has {language} {in_worktree[0]}, and you use {users[0]}. Choose it in"
                    " `setup`."
                )

    def siblings(self) -> Iterator[str]:
        """Yield the directories beside the checkout that the project names, and the worktree lacks."""
        with suppress(OSError):
            paths = (each for each in self._root.parent.iterdir() if each != self._root and each.is_dir())
            if missing := self._lacking('test -e "$name"', self._in_project(f"../{p.name}" for p in paths)):
                yield (
                    f"The project names {_shown(missing)}, beside your checkout, which a worktree lacks. List"
                    " it in `read` under [sandbox]."
                )
        if self._workspaces.sandbox and (links := included_files.outside_links(self._worktree)):
            yield (
                f"The sandbox may hide the targets of copied links, such as {_shown(links)}. List the targets"
                " in `read` under [sandbox]."
            )

    def variables(self) -> Iterator[str]:
        """Yield the names of the shell's variables that the project uses, and that do not reach it."""
        passed = self._launcher.environment()
        names = [name for name in os.environ if name not in passed and not _OF_ANY_SHELL.fullmatch(name)]
        names = [name for name in names if name != "TMPDIR"]  # a sandbox has its own
        if missing := [*sorted(self._words.intersection(names)), *self._in_project(names)]:
            yield (
                f"Your shell sets {_shown(missing)}, which the project names, but the sandbox leaves out."
                " List what the tests need in `env` under [sandbox]."
            )
        overridden = self._workspaces.settings.env
        if present := [name for name in _CHANGE_INSTALLS if os.environ.get(name) and name not in overridden]:
            yield (
                f"Your shell sets {_shown(present)}, which can change what `setup` installs and the check"
                " loads. Override it in `env` under [workspace]."
            )

    def files(self) -> Iterator[str]:
        """Yield the checkout's ignored and uncommitted files, first those that the evidence names."""
        options = ("--porcelain", "-z", "--ignored=matching", "--untracked-files=normal", "--no-renames")
        entries = self._checkout.git.fields("--no-optional-locks", "status", *options)
        # Each entry is a two-letter status, a space and a path. "!!" means ignored.
        entries = [entry for entry in entries if self._may_matter(entry[:2], PurePath(entry[3:]))]
        entries.sort(key=lambda entry: not self._is_named(PurePath(entry[3:])))
        if missing := [entry[3:] for entry in entries if entry.startswith("!!")]:
            yield (
                f"A worktree lacks your ignored {_shown(missing)}. Generate what the tests need in `setup`,"
                " or, if agents may read it, list it in `copy` under [workspace]."
            )
        if uncommitted := [entry[3:] for entry in entries if not entry.startswith("!!")]:
            yield f"The check runs without your uncommitted changes to {_shown(uncommitted)}."

    def _may_matter(self, status: str, path: PurePath) -> bool:
        """Return True if a worktree differs in `path`. Most suites skip tests, so that needs evidence."""
        is_generated = status in ("!!", "??") and os.path.lexists(self._worktree.path / path)
        is_environment = (self._root / path / "pyvenv.cfg").exists()  # a copy would not work
        if is_generated or is_environment or any(map(BY_PRODUCTS.fullmatch, path.parts)):
            return False
        return self._has_failed or self._is_named(path)

    def _is_named(self, path: PurePath) -> bool:
        return not self._words.isdisjoint([path.name, path.stem])

    def _lacks_packages(self) -> bool:
        return bool(re.search("No module named|Cannot find (module|package)|not found", self._output))

    def _is_reported_command(self, name: str) -> bool:
        return bool(re.search(rf"(sh|: (line )?\d+|make(\[\d+\])?): {re.escape(name)}:", self._output))

    def _text_of(self, name: str) -> str:
        with suppress(OSError, ValueError):
            return (untrusted_files.read(self._worktree.path, name, FILE_BYTES_MAX) or b"").decode()
        return ""

    def _lacking(self, test: str, names: Iterable[str]) -> list[str]:
        """Return the names for which a shell command about `$name` fails in the worktree."""
        names = sorted(names)[:CANDIDATES_MAX]
        script = f'for name; do {test} >/dev/null || echo "$name"; done'
        result = names and self._launcher.run(["/bin/sh", "-c", script, "sh", *names], timeout=PROBE_SECONDS)
        return [name for name in names if result and name in result.output.splitlines()]

    def _in_project(self, words: Iterable[str]) -> list[str]:
        """Return the words that the committed files contain, apart from their documents."""
        patterns = [f"-e{word}" for word in words][:CANDIDATES_MAX]
        query = ("grep", "-IFwho", *patterns, self._commit, "--", ":!*.md", ":!*.rst")
        git = self._workspaces.repository.clone.git
        return sorted(set(git.text(*query, exit_codes=(0, 1)).splitlines())) if patterns else []

    def _users_version(self, program: str) -> str:
        """Return the version of the user's interpreter, without running any file of the checkout."""
        environment = Path(os.environ.get("VIRTUAL_ENV") or self._root / ".venv")
        stated = re.search(rb"^version\w* *=(.*)", content_of(environment / "pyvenv.cfg"), re.M)
        if stated and program == "python3":
            return stated[1].decode(errors="replace")
        path = shutil.which(program)
        with suppress(OSError, subprocess.TimeoutExpired):
            if path and not Path(path).absolute().is_relative_to(self._root):
                return subprocess.run(  # noqa: S603 - the user's own interpreter
                    [path, "--version"],
                    cwd="/",
                    capture_output=True,
                    text=True,
                    timeout=PROBE_SECONDS,
                    check=False,
                ).stdout
        return ""


def _shown(names: list[str]) -> str:
    names = list(dict.fromkeys(names))
    more = len(names) - NAMES_SHOWN_MAX
    return ", ".join(names[:NAMES_SHOWN_MAX]) + (f" and {more:,} more" if more > 0 else "")


def can_run_in_checkout(team_config: TeamConfig) -> bool:
    """Return True unless the check needs what Tessera gives a worktree, such as the port of its database."""
    needs_port = any("TESSERA_PORT" in value for value in team_config.workspace.env.values())
    return (
        bool(team_config.landing.parts)
        and not needs_port
        and "TESSERA_" not in (team_config.landing.tests or "")
    )


def run_in_checkout(root: Path, team_config: TeamConfig, say: Callable[[str], object]) -> CheckResult:
    """Run the check as the user would: without a sandbox, and without the setup command."""
    results = []
    for part in team_config.landing.parts:
        adapted = _with_users_python(root, part)
        say(f"your checkout: running the check `{adapted.text}`")
        results.append(_run_part(root, adapted, team_config))
    return CheckResult(tuple(results))


def with_comparison(verification: Verification, own: CheckResult) -> Verification:
    """Add the difference from the checkout's result. Where there is none, drop the likely causes."""
    if own.failure and not own.named(Status.PASSED):
        cause = error_summary(own.failure.output) or own.failure.headline
        line = f"The check does not pass in your checkout, so nothing was compared: {cause}"
        return replace(verification, comparison=(line,))
    differences = list(_differences(verification, own))
    lines = [f"The check in your checkout: {own.summary if own.tests else 'it passes'}.", *differences]
    is_same = own.tests and not (differences or verification.obstacle)
    if is_same:
        lines.append("No test does better there, so the worktree is not the cause.")
    elif verification.failing and {*verification.failing} <= {*own.named(Status.FAILED)}:
        lines.append("The tests that fail in a worktree fail there too, so the worktree is not their cause.")
    passed = set(own.named(Status.PASSED))
    return replace(
        verification,
        comparison=tuple(lines),
        causes=() if is_same else verification.causes,
        only_in_worktree=tuple(name for name in verification.failing if name in passed or not own.tests),
    )


def _differences(verification: Verification, users: CheckResult) -> Iterator[str]:
    passed = set(users.named(Status.PASSED))
    for what, names in (("failing", verification.failing), ("skipped", verification.skipped)):
        if different := [name for name in names if name in passed]:
            yield f"Passing in your checkout, but {what} in a worktree, {listed(different)}"
    if verification.test_count and len(users.tests) > verification.test_count:
        yield f"Your checkout runs {len(users.tests):,} tests, and a worktree {verification.test_count:,}."


def _with_users_python(root: Path, part: Part) -> Part:
    """Adapt a command to a checkout whose environment is not the `.venv` that `setup` creates."""
    directory = root / part.directory
    if any((each / ".venv").exists() for each in (root, directory)):
        return part
    prefixes = {"venv": "venv/bin/", "poetry.lock": '"$(poetry env info --path)"/bin/'}
    prefix = next((text for name, text in prefixes.items() if (directory / name).exists()), "")
    return Part(part.directory, re.sub(r"(?<!\S)\.venv/bin/", prefix, part.command))


def _run_part(root: Path, part: Part, team_config: TeamConfig) -> PartResult:
    settings = team_config.workspace.env.items()
    variables = {name: value for name, value in settings if not _FOR_WORKTREES.search(f"{name}={value}")}
    env = environment.extended({**os.environ, "TESSERA_WORKTREE": str(root)}, variables)
    seconds = team_config.landing.timeout_seconds
    with tempfile.TemporaryDirectory() as scratch, tempfile.TemporaryFile() as output:
        observation = Observation(root, part, Path(scratch).resolve(), team_config.landing.junit)
        env |= observation.start(env)
        process = ChildProcess(["/bin/sh", "-c", part.text], env=env, cwd=root, stdout=output, stderr=output)
        try:
            has_exited = process.wait(seconds)
        finally:
            code = process.stop(strays.GRACE_SECONDS)
        output.seek(max(0, output.tell() - OUTPUT_BYTES_MAX))
        text = output.read().decode(errors="replace")
        return observation.result(code if has_exited else None, text, seconds)
