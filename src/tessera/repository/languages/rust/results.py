"""Report the tests of `cargo test` and `cargo nextest run`.

Stable Rust prints results only as text. Cargo's own messages name the source of each test program.
"""

from __future__ import annotations

import json
import os
import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

import msgspec

from tessera.repository.runners.outcomes import Status, Test
from tessera.repository.runners.report_files import parse_junit
from tessera.repository.runners.wrappers import Call, Outcome

TEST_FAILED_CODE: Final = 101
NEXTEST_FAILED_CODE: Final = 100
NEXTEST_NO_TESTS_CODE: Final = 4
_COMMAND: Final = re.compile(
    r"(?:[+-]\S*\0|(?<=--color\0)\w+\0)*(?:t|test|(?P<nextest>nextest\0(?:r|run)))\0"
)
_WITHOUT_TESTS: Final = ("--no-run", "--list", "--help", "-h", "--message-format")
_COLOR: Final = re.compile(r"\x1b(\[[\d;]*m|\(B)")
_MODE: Final = r"(?: - (?:should panic|compile fail|compile))?"
# What a test's child process prints can come between its name and its result.
_RESULT: Final = re.compile(rf"\btest (?P<name>\S.*?){_MODE} +\.\.\. (?P<word>(?:ok|FAILED|ignored)\b)?")
_FAILURES: Final = re.compile(r"(?m)^failures:\n((?:    .+\n)+)\ntest result: ")
_CAPTURED: Final = re.compile(r"(?ms)^---- ([^\n]+) stdout ----\n(.*?)(?=^---- |^failures:$)")
_PASSED_COUNT: Final = re.compile(r"(?m)^test result: \w+\. (\d+) passed")
_HAS_FAILED: Final = re.compile(r"error: (doc)?test failed, to rerun")  # may follow an unfinished line
_DOCTEST: Final = re.compile(r"(?P<file>.+?) - (?P<item>.*?) ?\(line (?P<line>\d+)\)")


class _Target(msgspec.Struct):
    name: str
    kind: list[str]
    src_path: str


class _Message(msgspec.Struct):
    reason: str
    target: _Target | None = None
    executable: str | None = None


def cargo(call: Call) -> Outcome | None:
    """Return the outcome of a command that runs tests, or None for any other call."""
    arguments = [word for word in call.arguments if word not in ("-q", "--quiet")]  # these hide the names
    command = _COMMAND.match("\0".join([*arguments, ""]))
    if command is None or call.has(*_WITHOUT_TESTS):
        return None
    end = command[0].count("\0")
    has_choice = call.has("--no-fail-fast", "--fail-fast", "--max-fail", "--nff", "--ff")
    start = [*arguments[:end], *([] if has_choice else ["--no-fail-fast"])]
    return (_nextest if command["nextest"] else _cargo_test)(call, start, arguments[end:])


def _cargo_test(call: Call, start: list[str], options: list[str]) -> Outcome:
    output = _Output()
    arguments = [*start, "--message-format=json-render-diagnostics", *options]
    code = call.read(arguments, output.add, with_stderr=True)
    tests = []
    for program in output.programs:
        own = list(program.tests(call, " ".join(options)))
        if sum(test.status is Status.PASSED for test in own) < program.passed_count:
            return Outcome(code, None)  # the user has chosen another format
        tests += own
    return Outcome(code, tests if output.programs else None, only_tests_failed=code == TEST_FAILED_CODE)


@dataclass
class _Program:
    """What one test program, or the run of a crate's documentation tests, has printed."""

    source: Path
    lines: list[str] = field(default_factory=list)

    @property
    def passed_count(self) -> int:
        """How many tests have passed, by its own summaries."""
        return sum(map(int, _PASSED_COUNT.findall("".join(self.lines))))

    def tests(self, call: Call, group: str) -> Iterator[Test]:
        """Yield its tests. A failure that they do not explain, or that has cut them short, is one more."""
        text = "".join(self.lines)
        has_failed = bool(_HAS_FAILED.search(text))
        has_finished = bool(_PASSED_COUNT.search(text))
        failed = {line.strip() for listed in _FAILURES.findall(text) for line in listed.splitlines()}
        errors = dict(_CAPTURED.findall(text))
        # Doctests of one item share a name, and are distinguished by their order.
        for name, word in sorted(
            _RESULT.findall(_CAPTURED.sub("", text)), key=lambda each: _line_in(each[0])
        ):
            if not word and not re.fullmatch(r"[\w:#]+", name):
                continue
            status = Status.SKIPPED if word == "ignored" else Status.PASSED
            is_unfinished = not (word or has_finished)
            if is_unfinished or (has_failed and (name in failed or word == "FAILED")):
                status = Status.FAILED
            yield _test(call, self.source, name, status, group, errors.get(name, ""))
        file = call.relative(self.source)
        if not re.search(r"(?m)^running \d+ tests?$", text):  # it has its own harness
            yield Test(f"{file}::main", Status.FAILED if has_failed else Status.PASSED, file, group=group)
        elif has_failed and not failed:
            yield Test(file, Status.FAILED, file, group=group, error=text)


def _line_in(name: str) -> int:
    doctest = _DOCTEST.fullmatch(name)
    return int(doctest["line"]) if doctest else 0


class _Output:
    """Divides Cargo's output among the test programs."""

    def __init__(self) -> None:
        self.programs: list[_Program] = []
        self._sources: dict[str, Path] = {}  # by the name of an executable, or the heading of doctests
        self._is_built = False

    def add(self, line: str) -> str:
        """Take note of a line, and return the text to print for it."""
        if not self._is_built and line.startswith('{"reason":'):
            self._add_message(msgspec.json.decode(line, type=_Message))
            return ""
        plain = _COLOR.sub("", line)
        heading = re.search(r" {3,}(?:Running .*?/([\w.-]+-[0-9a-f]{16})\b|(Doc-tests \S+))", plain)
        source = self._sources.get((heading[1] or heading[2]).replace("-", "_")) if heading else None
        if self._is_built and source:
            self.programs.append(_Program(source))
        elif self.programs:
            self.programs[-1].lines.append(plain)
        return line

    def _add_message(self, message: _Message) -> None:
        self._is_built = message.reason == "build-finished"
        target = message.target
        if target is None:
            return
        if message.executable:
            self._sources[os.path.basename(message.executable).replace("-", "_")] = Path(target.src_path)
        if any(kind.endswith(("lib", "proc-macro")) for kind in target.kind):
            self._sources[f"Doc-tests {target.name}".replace("-", "_")] = Path(target.src_path)


class _Package(msgspec.Struct):
    name: str
    targets: list[_Target]


class _Metadata(msgspec.Struct):
    packages: list[_Package]


def _nextest(call: Call, start: list[str], options: list[str]) -> Outcome:
    report = call.scratch / "junit.xml"
    settings = call.scratch / "nextest.toml"
    profile = call.option("--profile", "-P") or call.env.get("NEXTEST_PROFILE", "default")
    settings.write_text(f"profile.{json.dumps(profile)}.junit.path = {json.dumps(str(report))}")
    code = call.run([*start, "--tool-config-file", f"tessera:{settings}", *options])
    if not report.exists():  # the project's own settings may name another file
        return Outcome(code, [] if code == NEXTEST_NO_TESTS_CODE else None)
    sources = _sources_by_binary(call)
    tests = [
        _test(
            call, sources.get(case.classname, Path()), case.name, case.status, " ".join(options), case.error
        )
        for case in parse_junit(report.read_bytes())
    ]
    stops = call.has("--fail-fast", "--max-fail", "--ff")
    return Outcome(code, tests, only_tests_failed=code == NEXTEST_FAILED_CODE and not stops)


def _sources_by_binary(call: Call) -> dict[str, Path]:
    """Map the names that nextest gives to test programs to their main source files."""
    manifest = call.option("--manifest-path")
    query = [
        "metadata",
        "--no-deps",
        "--format-version=1",
        *(["--manifest-path", manifest] if manifest else []),
    ]
    sources = {}
    for package in msgspec.json.decode(call.output(query) or '{"packages": []}', type=_Metadata).packages:
        for target in package.targets:
            kind = target.kind[0]
            suffix = {"test": f"::{target.name}"}.get(kind, f"::{kind}/{target.name}")
            is_library = kind.endswith(("lib", "proc-macro"))
            sources[package.name if is_library else package.name + suffix] = Path(target.src_path)
    return sources


def _test(call: Call, source: Path, name: str, status: Status, group: str, error: str) -> Test:
    """Return a test of the crate whose main file is `source`, with the file that declares it."""
    if doctest := _DOCTEST.fullmatch(name):
        paths = (parent / doctest["file"] for parent in reversed(source.parents))
        path = next((each for each in paths if each.is_relative_to(source.parent) and each.exists()), source)
        name = f"{doctest['item'] or 'crate'} (doc)"  # its line changes with other edits
    else:
        path = _module_file(source, name.split("::")[:-1])
    file = call.relative(path)
    return Test(f"{file}::{name}", status, file, group=group, error=error if status is Status.FAILED else "")


def _module_file(source: Path, modules: list[str]) -> Path:
    """Return the file of the innermost of the nested `modules` that has one."""
    directory = source.parent
    for module in modules:
        directory /= module
        files = (directory.parent / f"{module}.rs", directory / "mod.rs")
        source = next(filter(os.path.isfile, files), source)
    return source
