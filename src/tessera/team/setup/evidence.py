"""Complete the detected commands with what the project's CI runs, and list what the check leaves out.

A workflow can do anything, so only commands of a known form are adopted.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Sequence
from typing import Final

from msgspec.structs import replace

from tessera.team.setup.ci import _DELIVERY, _HOUSEKEEPING, Job, JobCommand, _testing_jobs
from tessera.team.setup.python import PIP, PYTHON
from tessera.team.setup.toolchain import Directory, Toolchain, table

# Each replacement removes a difference between two ways to write the same command.
_SPELLINGS: Final = (
    (r"\.venv/bin/", ""),
    (r"^(uv|poetry|pipenv|pdm) run (--(extra|group) \S+ |--[\w=-]+ )*", ""),
    (r"^python[\d.]* (-W ?\S+ |-X ?\S+ |-[bIu]+ )*", "python "),
    (r"^(python -m )?coverage run (--(source|rcfile|omit|include) \S+ |--\S+ |-[ap] )*", "python "),
    (r"^py\.?test(?= |$)", "python -m pytest"),
    (r"^django-admin\b", "python -m django"),
    (r"^(python )?\./(?=\S+\.py\b)", "python "),
    (r"^(python -m |uv )?pip3? ", "pip "),
    (r" --(cov|junit)[\w-]*(=[^\s'\"]*| [\w.][^\s'\"]*)?(?= |$)| (-[qv]+|--verbose)(?= |$)", ""),
    (r" --(workspaces|if-present)(?= |$)", ""),
    (r"^(npm|pnpm|yarn|bun) (run(-script)? )?", "run "),
)
_PYTHON_TEST: Final = re.compile(
    r"python (-m (pytest|unittest|django test)|\S*manage\.py test|(\S*/)?(run_?)?tests?\.py)( |$)"
)
_PYTHON_BUILD: Final = re.compile(r"python \S+\.py (collectstatic|compilemessages|build_ext)\b")
_SCRIPT_TEST: Final = re.compile(r"run (tests?|unit|spec|cover(age)?|vitest|jest|mocha)\b")
_SCRIPT_BUILD: Final = re.compile(r"run (build|compile|generate|codegen)([:-](?!doc|site)\S+)?$")
_OTHER_TEST: Final = re.compile(
    r"((\./)?(mvnw?|gradlew?)|make|just|dotnet|mix|swift|deno)( -\S+)* (tests?|check|verify)( -\S+)*$"
    r"|((ba)?sh |\./)(\S*/)?(run[-_]?|unit)?tests?(\.sh)?$"
)
_REQUIREMENT: Final = re.compile(r"\.\[[\w,-]+\]|[A-Za-z][\w.-]*(\[[\w,-]+\])?([<>=!~]=?[\w.,<>=!]+)?")
_CI_TOOL: Final = re.compile(
    r"(pip|wheel|uv|poetry|pipenv|tox|nox|build|twine|codecov|coveralls|flake8|ruff|black|mypy)\b"
)
# For each package manager: its commands that install, and their options that select groups or extras.
_SELECTION: Final = {
    "uv": (r"uv (sync.*|run( --(extra|group) \S+| --\S+)*)", "--extra|--group"),
    "poetry": (r"poetry (install|sync).*", "--extras|--with|-E"),
}
_VERIFIES: Final = re.compile(
    r"test|lint|check(?!out)|\b(mypy|pyright|ruff|flake8|black|isort|format|fmt|prettier|clippy|vet|tsc|types"
    r"|[tn]ox|pre-commit|e2e|valgrind|verify)\b"
)


def complete_toolchain(toolchain: Toolchain, root: Directory, jobs: Sequence[Job]) -> Toolchain:
    """Return `toolchain` with the setup, build and test commands of the first CI job that runs its tests.

    If no job runs them directly, use one that runs tests by any other command, such as `make test`.
    """
    is_python = "VIRTUAL_ENV" in toolchain.env
    if not is_python and toolchain.language != "JavaScript":
        return toolchain
    pattern, complete = (
        (_PYTHON_TEST, _complete_python) if is_python else (_SCRIPT_TEST, _complete_javascript)
    )
    commands = (_canonical(step.command) for job in jobs for step in job.steps)
    pytest_runs = {command for command in commands if command.startswith("python -m pytest")}
    direct = [job for job in jobs if any(pattern.match(_canonical(step.command)) for step in job.steps)]
    for job in direct or _testing_jobs(jobs):
        steps = [step._replace(command=_canonical(step.command)) for step in job.steps]
        end = max(
            (index + 1 for index, step in enumerate(steps) if pattern.match(step.command)), default=None
        )
        usable = [step for step in steps[:end] if step.is_portable]
        if pytest_runs - {step.command for step in usable}:  # this job may run only a part of the tests
            usable = [step for step in usable if step.command not in pytest_runs]
        completed = complete(_with_selection(toolchain, job.steps[:end]), root, usable)
        if direct or completed != toolchain:
            return replace(completed, workflow=job.file)
    return toolchain


def other_tests(jobs: Sequence[Job]) -> list[Toolchain]:
    """Return a toolchain for CI's first test command, if any, for a project whose tools were not detected."""
    return [
        Toolchain("CI", step.command.split()[0], job.file, check=(step.command,))
        for job in jobs
        for step in job.steps
        if step.is_portable and _OTHER_TEST.match(step.command)
    ][:1]


def not_covered(check: str, jobs: Sequence[Job]) -> Iterator[str]:
    """Yield the services, external workflows and verifying commands of CI that `check` does not name."""
    parts = (re.sub(r"^(\w+=\S* )+| --ignore=\S+", "", part.strip("() ")) for part in check.split("&&"))
    covered = set(map(_canonical, parts))
    for job in jobs:
        yield from (f"tests that need the service {name!r}" for name in job.services)
        yield from (f"the workflow {name.split('@')[0]!r}" for name in job.calls if "@" in name)
        uses_cmake = "ctest" in check and any(step.command.startswith("cmake") for step in job.steps)
        for step in job.steps:
            command = _canonical(step.command)
            is_covered = command in covered or (uses_cmake and re.match(r"ctest|cmake|make test$", command))
            if _VERIFIES.search(command) and not _HOUSEKEEPING.search(command) and not is_covered:
                yield step.command


def _canonical(command: str) -> str:
    for pattern, replacement in _SPELLINGS:
        command = re.sub(pattern, replacement, command)
    return command


def _with_selection(toolchain: Toolchain, steps: Sequence[JobCommand]) -> Toolchain:
    """Add the dependency groups and extras that `steps` install to the setup of uv or Poetry."""
    if toolchain.program not in _SELECTION:
        return toolchain
    installs, selects = _SELECTION[toolchain.program]
    commands = " ".join(
        found[0] for step in steps if step.is_portable and (found := re.search(installs, step.command))
    )
    options = re.findall(r"--all-(?:extras|groups|packages)", commands) + [
        f"{option.replace('-E', '--extras')}={name}"
        for option, names in re.findall(rf""" ({selects})[ =]("[^"]*"|'[^']*'|\S+)""", commands)
        for name in re.findall(r"[\w.-]+", names)
    ]
    install, *others = toolchain.setup
    install += "".join(f" {option}" for option in dict.fromkeys(options) if option not in install.split())
    if "--all-extras" in install:  # it cannot be combined with single extras
        install = re.sub(r" --extras?=\S+", "", install)
    if "--all-groups" in install:
        install = re.sub(r" --(with|group)=\S+", "", install)
    return replace(toolchain, setup=(install, *others))


def _complete_python(toolchain: Toolchain, root: Directory, steps: Sequence[JobCommand]) -> Toolchain:
    def matching(pattern: re.Pattern[str]) -> list[str]:
        return [
            step.variables + PYTHON + step.command.removeprefix("python")
            for step in steps
            if pattern.match(step.command)
        ]

    setup = list(toolchain.setup)
    needed = [
        item
        for step in steps
        for item in _requirements(step.command, root)
        if f" {item} " not in f"{' '.join(setup)} "
    ]
    if needed and toolchain.name == "pip":
        setup.append(" ".join([PIP, *dict.fromkeys(needed)]))
    tests = matching(_PYTHON_TEST) or toolchain.check
    check = dict.fromkeys([*matching(_PYTHON_BUILD), *tests] if tests else [])
    return replace(toolchain, setup=tuple(setup), check=tuple(check))


def _requirements(command: str, root: Directory) -> Iterator[str]:
    """Yield pip's arguments for what `command` installs, unless it has options such as an index."""
    command = re.sub(
        r" (-r ?|--requirement[ =])(\./)?| (-U|--upgrade|-e|--user|--system|--quiet)\b", " ", command
    )
    words = shlex.split(command) if command.startswith("pip ") else []
    if words[:2] == ["pip", "install"] and not any(word.startswith("-") for word in words):
        for word in words[2:]:
            if word.endswith((".txt", ".in", ".pip", ".lock", ".toml", ".whl", ".gz")):
                yield from (
                    [f"-r {shlex.quote(word)}"] if word in root.committed and word.endswith(".txt") else []
                )
            elif _REQUIREMENT.fullmatch(word) and not _CI_TOOL.match(word):
                yield shlex.join(["-e", word] if word.startswith(".") else [word])


def _complete_javascript(toolchain: Toolchain, root: Directory, steps: Sequence[JobCommand]) -> Toolchain:
    scripts = table(root.json("package.json"), "scripts")

    def matching(pattern: re.Pattern[str]) -> list[str]:
        return [
            f"{toolchain.program} run {name}"
            for name in (step.command.split()[1] for step in steps if pattern.match(step.command))
            if name in scripts
            and not any(_DELIVERY.search(str(scripts.get(hook + name))) for hook in ("pre", "", "post"))
        ]

    tests = toolchain.check or matching(_SCRIPT_TEST)
    return replace(toolchain, check=tuple(dict.fromkeys([*matching(_SCRIPT_BUILD), *tests] if tests else [])))
