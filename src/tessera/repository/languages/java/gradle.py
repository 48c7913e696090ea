"""Run Gradle with an init script that records the result of each test."""

from __future__ import annotations

import re
from typing import Final

import msgspec

from tessera.repository.languages.java import results
from tessera.repository.languages.language import observer_file
from tessera.repository.runners.outcomes import Status
from tessera.repository.runners.report_files import UnreadableReport
from tessera.repository.runners.wrappers import Call, Outcome

_SCRIPT: Final = "tests.gradle"
_TEST_TASK: Final = re.compile(r"(\S*:)?(test|check|build)")
# A daemon or a cache could supply the result of another run.
_FRESH: Final = ("--no-daemon", "--no-build-cache", "-Dorg.gradle.configuration-cache=false")
_STATUS_OF: Final = {"SUCCESS": Status.PASSED, "FAILURE": Status.FAILED, "SKIPPED": Status.SKIPPED}


class _Result(msgspec.Struct):
    """A line that the init script has written."""

    directory: str
    task: str
    suite: str
    title: str
    status: str
    error: str


def run(call: Call) -> Outcome:
    """Run Gradle, and return the results of its test tasks."""
    script = call.scratch / _SCRIPT
    # A unique text keeps `--configuration-cache` from restoring an earlier call's directory.
    script.write_bytes(observer_file(_SCRIPT) + f"// {call.scratch.name}\n".encode())
    continues = results.has_known_failures(call)
    if continues:
        (call.scratch / "continue").touch()
    code = call.run([*call.arguments, *_FRESH, "--init-script", str(script)])
    try:
        files = sorted(call.scratch.glob("*.jsonl"))
        found = [
            each for file in files for each in msgspec.json.Decoder(_Result).decode_lines(file.read_bytes())
        ]
    except msgspec.MsgspecError as error:
        raise UnreadableReport(f"it is damaged: {error}") from error
    only_builds = call.option("-x", "--exclude-task") in ("test", "check")
    if not files and (only_builds or not any(map(_TEST_TASK.fullmatch, call.arguments))):
        return Outcome(code, None)
    modules = {path: results.Module(call.root, call.relative(path)) for path in {e.directory for e in found}}
    tests = [
        modules[each.directory].test(each.suite, each.title, _STATUS_OF[each.status], each.error, each.task)
        for each in found
    ]
    if not continues:
        return Outcome(code, tests)
    return results.after_ignoring_failures(code, tests, is_complete=not (call.scratch / "broken").exists())
