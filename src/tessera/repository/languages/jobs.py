"""A project's CI jobs, and what a language can take from them.

A CI command is *portable* if it can run as it is outside CI. `ci.py` reads the jobs.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

DELIVERY: Final = re.compile(r"deploy|publish|\bsudo\b|upload|\bpush\b|(?<![-=])\brelease\b|secrets\.", re.I)
_RUNS_TESTS: Final = re.compile(
    r"(\b|_)(py|c|run|unit)?test(s|ing)?(\b|_)|\b[tn]ox\b"
    r"|(\b(make|just|task|poe|invoke)( -\S+)* |/)(all|check|ci|cov|coverage|verify)\b"
)
HOUSEKEEPING: Final = re.compile(
    r"\b(install|sync|latest)\b|^(echo|export|cd|git|mkdir|cp|mv|rm|cat|(el)?if|for|curl|wget)\b|^\w+=\S*$"
)


class Script(NamedTuple):
    """Shell commands that CI runs, with their variables."""

    text: str
    env: Mapping[str, Any]
    is_portable: bool


class JobCommand(NamedTuple):
    """One shell command of a CI job."""

    command: str
    canonical: str  # the same for different ways to write it
    is_portable: bool  # it always runs, in the project's directory, and needs no expansion by CI or a shell
    variables: str = ""  # assignments to put before the command


class Job(NamedTuple):
    """A CI job that verifies changes."""

    file: str
    name: str
    steps: list[JobCommand]
    services: list[str]  # containers, such as a database
    calls: list[str]  # reusable workflows
    is_ordinary: bool  # every change must pass it, and it needs only what a developer's machine has

    def matching(self, pattern: str) -> list[JobCommand]:
        """Return the commands whose canonical form starts with a match of `pattern`."""
        return [step for step in self.steps if re.match(pattern, step.canonical)]

    def up_to_last(self, pattern: str) -> list[JobCommand]:
        """Return the commands up to the last one that matches `pattern`, or else all of them."""
        ends = [index + 1 for index, step in enumerate(self.steps) if re.match(pattern, step.canonical)]
        return self.steps[: max(ends, default=None)]


def testing_jobs(jobs: Sequence[Job]) -> list[Job]:
    """Return the jobs whose name or commands show that they run tests, or else the only job."""
    return [
        job
        for job in jobs
        if len(jobs) == 1
        or _RUNS_TESTS.search(job.name)
        or any(
            _RUNS_TESTS.search(step.command) and not HOUSEKEEPING.search(step.command) for step in job.steps
        )
    ]


def build_options(jobs: Sequence[Job], configures: str) -> dict[str, str]:
    """Return the literal `-DNAME=VALUE` options that all of CI's test builds share.

    `configures` is a regular expression for the commands that configure a build.
    """
    builds = [
        dict(re.findall(r""" ["']?-D ?([\w-]+)(?::\w+)?=["']?([\w+-]+)["']?(?= |$)""", step.command))
        for job in testing_jobs(jobs) or jobs
        for step in job.steps
        if re.search(configures, step.command)
    ]
    return {
        name: value
        for build in builds
        for name, value in build.items()
        if all(other.get(name) == value for other in builds)
    }
