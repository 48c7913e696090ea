"""Run `go test` with `-json`, and print what it would have printed without that."""

from __future__ import annotations

import os
import re
from collections import defaultdict
from pathlib import Path
from typing import Final

import msgspec

from tessera.repository.runners.outcomes import Status, Test
from tessera.repository.runners.wrappers import Call, Outcome

_STATUS_OF: Final = {"pass": Status.PASSED, "fail": Status.FAILED, "skip": Status.SKIPPED}
_WITHOUT_TESTS: Final = ("-c", "-n", "-h", "-help", "-list", "-bench", "-fuzz")
_NOT_BUILT: Final = re.compile(r"FAIL\s+(\S+) \[(?:build|setup) failed\]")  # is not JSON before Go 1.24
_FUNCTION: Final = re.compile(rb"(?m)^func (\w+)\(")


class _Event(msgspec.Struct, rename="pascal"):
    action: str
    package: str = ""
    test: str = ""  # empty for the whole package
    output: str = ""


def go_test(call: Call) -> Outcome | None:
    """Return the outcome of `go test`, or None for any other call."""
    start = re.match(r"(-C[\0=][^\0]*\0)?test\0(-C[\0=][^\0]*\0)?", "\0".join([*call.arguments, ""]))
    if start is None or call.has(*_WITHOUT_TESTS):
        return None
    end = start[0].count("\0")  # `-C` must be the first option
    options = call.arguments[end:]
    events = _Events(prints_json=call.has("-json"), is_verbose=call.has("-v", "-test.v"))
    code = call.read([*call.arguments[:end], "-json", *options], events.add)
    if not events.packages:
        return Outcome(code, None if code else [])
    listed = call.output(
        ["list", "-C", call.option("-C") or ".", "-e", "-f", "{{.ImportPath}} {{.Dir}}", *events.packages]
    )
    directories = dict(line.partition(" ")[::2] for line in listed.splitlines())
    tests = [
        test
        for name, package in events.packages.items()
        for test in package.tests(call, Path(directories.get(name) or "."), " ".join(options))
    ]
    return Outcome(code, tests, only_tests_failed=code == 1 and not call.has("-failfast"))


class _Package:
    """What has been reported about one package. The test named "" stands for the package itself."""

    def __init__(self) -> None:
        self.ended: list[tuple[str, Status]] = []
        self.running: dict[str, None] = {}
        self.output = defaultdict[str, list[str]](list)

    def tests(self, call: Call, directory: Path, group: str) -> list[Test]:
        """Return its tests. A failure that they do not explain, or that has cut them short, is one more."""
        own = call.relative(directory)
        files = {
            os.fsdecode(function): call.relative(path)
            for path in sorted(directory.glob("*_test.go"), reverse=True)
            for function in _FUNCTION.findall(path.read_bytes())
        }
        tests = []
        for name, status in [*self.ended, *((name, Status.FAILED) for name in self.running)]:
            if name:
                file = files.get(name.partition("/")[0], own)
                error = "".join(self.output[name]) if status is Status.FAILED else ""
                tests.append(Test(f"{file}::{name}", status, file, group=group, error=error))
        has_finished = "FAIL\n" in self.output[""] and any(test.status is Status.FAILED for test in tests)
        if ("", Status.FAILED) in self.ended and not has_finished:
            tests.append(Test(own, Status.FAILED, own, group=group))
        return tests


class _Events:
    """Collects the events of one run by package."""

    def __init__(self, *, prints_json: bool, is_verbose: bool) -> None:
        self.packages = defaultdict[str, _Package](_Package)
        self._prints_json = prints_json
        self._is_verbose = is_verbose

    def add(self, line: str) -> str:
        """Take note of a line of output, and return the text to print for it."""
        try:
            event = msgspec.json.decode(line, type=_Event)
        except msgspec.MsgspecError:
            if not_built := _NOT_BUILT.match(line):
                self.packages[not_built[1]].ended.append(("", Status.FAILED))
            return line
        quiet = self._apply(event, self.packages[event.package]) if event.package else event.output
        if self._prints_json:
            return line
        return event.output if self._is_verbose else quiet

    def _apply(self, event: _Event, package: _Package) -> str:
        """Update a package, and return what Go prints for the event without `-v`."""
        if event.action == "run":
            package.running[event.test] = None
        elif event.output and not event.output.startswith("=== "):
            package.output[event.test].append(event.output)
        elif status := _STATUS_OF.get(event.action):
            package.ended.append((event.test, status))
            package.running.pop(event.test, None)
            if status is Status.FAILED:
                names = [event.test] if event.test else package.running
                return "".join(text for name in names for text in package.output[name])
            package.output.pop(event.test, None)
        return "" if event.test or event.output == "PASS\n" else event.output
