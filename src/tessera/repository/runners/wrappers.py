"""Record the tests of a program that cannot load an observer, such as `go test`.

A script with the program's name comes first on the check's PATH, so that Makefiles call it too. It starts the
`Wrapper`, which runs the real program with the options that make it report its tests. The results go into a
file like an observer's. A test is *excused* if it already fails on the target branch.
"""

from __future__ import annotations

import os
import select
import shlex
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from typing import Final, NamedTuple

import defusedxml
import msgspec
from msgspec.structs import replace

from tessera.repository.runners.outcomes import Status, Test
from tessera.repository.runners.report_files import ERROR_CHARS_MAX, UnreadableReport

POLL_SECONDS: Final = 0.1
CHUNK_BYTES: Final = 1 << 20  # more than a pipe holds
RESULTS: Final = "results"  # in the observers' directory; it has a file for each run of a test runner
_ENTRY: Final = Path(__file__).with_name("wrapper_entry.py")


class Addition(NamedTuple):
    """Text that is put at the front of a variable, and removed again before any test sees it."""

    name: str
    text: str
    separator: str


class Settings(msgspec.Struct, frozen=True):
    """The content of `settings.json` in the observers' directory."""

    root: str  # of the worktree, without symbolic links
    excused: list[str]
    added: list[Addition]
    libraries: list[str]  # the directories from which a wrapper imports packages

    @classmethod
    def of(cls, root: Path, excused: Iterable[str], added: Sequence[Addition]) -> Settings:
        """Return the settings for a run in `root`."""
        libraries = {str(Path(package.__path__[0]).parent) for package in (msgspec, defusedxml)}
        return cls(os.path.realpath(root), sorted(excused), list(added), sorted(libraries))


class Outcome(NamedTuple):
    """How a wrapped program has ended."""

    code: int
    tests: list[Test] | None  # None if it has not reported any, as after a usage error
    only_tests_failed: bool = False  # nothing but failed `tests` explains `code`, so it may become 0
    has_continued: bool = False  # it ignored failed tests on request, and ran the rest


@dataclass(frozen=True)
class Call:
    """A call of a wrapped program."""

    program: str  # the path of the real one
    arguments: list[str]
    root: Path  # of the worktree
    scratch: Path  # an empty directory for reports
    env: dict[str, str]  # without what would make a nested runner report its tests
    excused: frozenset[str] = frozenset()

    def relative(self, path: str | Path) -> str:
        """Return a path relative to the repository's root, as in the name of a test."""
        return os.path.relpath(os.path.realpath(path), self.root)

    def option(self, *names: str) -> str | None:
        """Return the value of the last option with one of these names, or None."""
        value = None
        for word, following in pairwise([*self.arguments, ""]):
            name, has_value, attached = word.partition("=")
            if name in names:
                value = attached if has_value else following
        return value

    def has(self, *names: str) -> bool:
        """Return True if one of these options is given."""
        return self.option(*names) is not None

    def run(self, arguments: Sequence[str]) -> int:
        """Run the real program, and return its exit code."""
        return subprocess.call([self.program, *arguments], env=self.env)  # noqa: S603 - the user's command

    def output(self, arguments: Sequence[str]) -> str:
        """Return what the real program prints for a query."""
        argv = [self.program, *arguments]
        return os.fsdecode(subprocess.run(argv, env=self.env, capture_output=True, check=False).stdout)  # noqa: S603

    def read(
        self, arguments: Sequence[str], on_line: Callable[[str], str], *, with_stderr: bool = False
    ) -> int:
        """Run the real program, and return its exit code. `on_line` returns what to print for each line."""
        stderr = subprocess.STDOUT if with_stderr else None
        argv = [self.program, *arguments]
        with subprocess.Popen(argv, env=self.env, stdout=subprocess.PIPE, stderr=stderr) as process:  # noqa: S603
            for lines in _lines(process):
                printed = "".join(on_line(line.decode(errors="replace")) for line in lines)
                sys.stdout.buffer.write(printed.encode(errors="replace"))
                sys.stdout.buffer.flush()
        return process.returncode


def _lines(process: subprocess.Popen[bytes]) -> Iterator[list[bytes]]:
    """Yield lines until a process exits. A server that its tests have left running may keep the pipe open."""
    assert process.stdout
    pending = bytearray()
    has_exited = False
    while not has_exited:
        has_exited = process.poll() is not None
        if not select.select([process.stdout], [], [], 0 if has_exited else POLL_SECONDS)[0]:
            continue
        chunk = os.read(process.stdout.fileno(), CHUNK_BYTES)
        if not chunk:
            break
        pending += chunk
        if b"\n" in chunk:
            *lines, pending = pending.split(b"\n")
            yield [bytes(line + b"\n") for line in lines]
    yield [bytes(pending)] if pending else []


class Wrapper(NamedTuple):
    """Reports the tests of one program."""

    run: Callable[[Call], Outcome | None]  # returns None, without running anything, if the call runs no tests
    words: tuple[str, ...] = ()  # only a call with one of these arguments can run tests; by default, any

    def script(self, module: str) -> bytes:
        """Return the shell script that stands in for the program. `module` has the language."""
        entry = [os.path.realpath(sys.executable), "-I", "-S", os.path.realpath(_ENTRY), module]
        pattern = "|".join(f'*" {word} "*' for word in self.words) or "*"
        template = Path(__file__).with_name("wrapper.sh").read_text()
        return os.fsencode(template.replace("@PATTERN@", pattern).replace("@ENTRY@", shlex.join(entry)))


def run(wrappers: Mapping[str, Wrapper], directory: str, argv: Sequence[str]) -> int:
    """Run `argv` through its wrapper, record its tests in `directory`, and return the exit code."""
    settings = msgspec.json.decode(Path(directory, "settings.json").read_bytes(), type=Settings)
    program = os.path.basename(argv[0])
    recording = Path(directory, RESULTS, f"{time.time_ns()}-{os.getpid()}-{program}")
    with tempfile.TemporaryDirectory(dir=directory) as scratch:
        env = _hidden(settings.added)
        call = Call(
            argv[0], list(argv[1:]), Path(settings.root), Path(scratch), env, frozenset(settings.excused)
        )
        try:
            outcome = wrappers[program].run(call)
        except UnreadableReport as error:
            sys.exit(f"Cannot read the test report of {program}: {error}")
    if outcome is None:
        outcome = Outcome(subprocess.call(argv), None)  # noqa: S603 - the user's command
    code = outcome.code if outcome.tests is None else _record(outcome, set(settings.excused), recording)
    return code if code >= 0 else 128 - code  # as a shell reports a signal


def _hidden(added: Sequence[Addition]) -> dict[str, str]:
    """Return this process's variables without the additions."""
    env = dict(os.environ)
    for name, text, separator in added:
        if text in env.get(name, ""):
            value = (env.pop(name) + separator).replace(text + separator, "").removesuffix(separator)
            env |= {name: value} if value else {}
    return env


def _record(outcome: Outcome, excused: set[str], path: Path) -> int:
    """Write the tests to a file. Return 0 if only excused ones have failed, or else the program's code."""
    failed = {test.name for test in outcome.tests or () if test.status is Status.FAILED}
    continued = failed & excused if outcome.only_tests_failed or outcome.has_continued else set()
    lines: list[object] = []
    for test in outcome.tests or ():
        is_excused = test.status is Status.FAILED and test.name in continued
        lines.append({"test": replace(test, is_excused=is_excused, error=test.error[-ERROR_CHARS_MAX:])})
    path.parent.mkdir(exist_ok=True)
    path.write_bytes(msgspec.json.Encoder().encode_lines([*lines, {"event": "finished"}]))
    return 0 if outcome.only_tests_failed and failed and failed == continued else outcome.code
