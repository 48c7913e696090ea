"""Read a project's CI, to complete the detected commands and to list what the check leaves out.

It reads GitHub, Gitea and Forgejo Actions, GitLab CI, and tox. A workflow can do anything, so only commands
of a known form are adopted.

The *check* is the test command that a change must pass, and a `Toolchain` has a project's setup and check
commands. A CI command is *portable* if it can run as it is outside CI.
"""

from __future__ import annotations

import configparser
import posixpath
import re
import shlex
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Any, Final, NamedTuple

import yaml
from msgspec.structs import replace

from tessera.agent_programs.record import table
from tessera.team.setup.python import PIP, PYTHON
from tessera.team.setup.toolchain import MAKEFILES, Directory, Toolchain, strings

_DELIVERY: Final = re.compile(r"deploy|publish|\bsudo\b|upload|\bpush\b|(?<![-=])\brelease\b|secrets\.", re.I)
_GITLAB: Final = ".gitlab-ci.yml"
_WORKFLOW: Final = re.compile(r"\.(github|gitea|forgejo)/workflows/[^/]+\.ya?ml|\.gitlab-ci\.yml")
_EVENTS: Final = frozenset(("push", "pull_request", "merge_group", "workflow_call"))
_OTHER_SYSTEM: Final = re.compile(r"windows|macos", re.I)
_CACHE_MISS: Final = re.compile(r"[${ ]*steps\.[\w-]+\.outputs\.cache-hit *!= *'true'[ }]*")
_CONTEXT: Final = re.compile(r"(^|&&|;)\s*(if|for|while|until|case|cd|pushd)\b|<<|\{$", re.M)
_LITERAL: Final = re.compile(r"""([\w ./=:,@+\[\]-]|'[\w ./=:,<>!~\[\]-]*'|"[\w ./=:,<>!~\[\]-]*")+""")
_VARIABLES: Final = ("DJANGO_SETTINGS_MODULE", "PYTHONPATH")  # others may describe only the CI machine
_RUNS_TOX: Final = re.compile(r"(python3? -I?m |uvx .*|(uv|poetry|pipx) run .*)?\btox( |$)")
_RUNS_RECIPE: Final = re.compile(r"^(?P<program>just|make) (\w+=.* )?(?P<name>\w[\w-]*)$", re.M)
_RECIPE_FILES: Final = {"just": ("justfile", "Justfile", ".justfile"), "make": MAKEFILES}
# A job's matrix usually selects uv's interpreter, which leaves the rest of the command usable.
_UV_INTERPRETER: Final = re.compile(
    r"(\buv (?:run|sync)(?: --[\w=-]+)*?) "
    r"(?:(?:-p|--python)[ =](?:\$?\{\{.*?\}\}|\S)+|\{\{[^}]*python.*?\}\})"
)
_RUNS_TESTS: Final = re.compile(
    r"(\b|_)(py|c|run|unit)?test(s|ing)?(\b|_)|\b[tn]ox\b"
    r"|(\b(make|just|task|poe|invoke)( -\S+)* |/)(all|check|ci|cov|coverage|verify)\b"
)
_HOUSEKEEPING: Final = re.compile(
    r"\b(install|sync|latest)\b|^(echo|export|cd|git|mkdir|cp|mv|rm|cat|(el)?if|for|curl|wget)\b|^\w+=\S*$"
)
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


class JobCommand(NamedTuple):
    """One shell command of a CI job."""

    command: str
    is_portable: bool  # it always runs, in the project's directory, and needs no expansion by CI or a shell
    variables: str = ""  # assignments to put before the command


class Job(NamedTuple):
    """A CI job that verifies changes."""

    file: str
    name: str
    steps: list[JobCommand]
    services: list[str]  # containers, such as a database
    calls: list[str]  # reusable workflows


def read_jobs(root: Directory, project: Directory | None = None) -> Iterator[Job]:
    """Yield the jobs that run for a change, except those that deliver it. Invalid files are skipped.

    Only the commands that run in the directory of `project` are portable. Default: the root.
    """
    project = project or root
    for file in sorted(filter(_WORKFLOW.fullmatch, root.files)):
        with suppress(yaml.YAMLError, RecursionError):
            # This loader builds only strings, lists and dicts. Others read the key `on` as True.
            workflow = table(yaml.load(root.text(file), yaml.BaseLoader))  # noqa: S506
            for name, job in _jobs(file, workflow).items():
                if table(job) and "environment" not in job and not _DELIVERY.search(name):
                    steps = list(_steps(project, workflow, job))
                    uses_tox = any(_RUNS_TOX.match(step.command) for step in steps)
                    yield Job(
                        file,
                        name,
                        [*steps, *(_tox(project) if uses_tox else ())],
                        strings(job.get("services")),
                        strings(job.get("uses")),
                    )


def jobs_in(root: Directory, project: Directory) -> list[Job]:
    """Return the jobs with commands for a project below the root, reduced to those commands."""
    return [
        job._replace(steps=steps)
        for job in read_jobs(root, project)
        if (steps := [step for step in job.steps if step.is_portable])
    ]


def _testing_jobs(jobs: Sequence[Job]) -> list[Job]:
    """Return the jobs whose name or commands show that they run tests, or else the only job."""
    return [
        job
        for job in jobs
        if len(jobs) == 1
        or _RUNS_TESTS.search(job.name)
        or any(
            _RUNS_TESTS.search(step.command) and not _HOUSEKEEPING.search(step.command) for step in job.steps
        )
    ]


def build_options(jobs: Sequence[Job], configures: str) -> dict[str, str]:
    """Return the literal `-DNAME=VALUE` options that all of CI's test builds share.

    `configures` is a regular expression for the commands that configure a build.
    """
    builds = [
        dict(re.findall(r""" ["']?-D ?([\w-]+)(?::\w+)?=["']?([\w+-]+)["']?(?= |$)""", step.command))
        for job in _testing_jobs(jobs) or jobs
        for step in job.steps
        if re.search(configures, step.command)
    ]
    return {
        name: value
        for build in builds
        for name, value in build.items()
        if all(other.get(name) == value for other in builds)
    }


def _jobs(file: str, workflow: dict[str, Any]) -> dict[str, Any]:
    """Return a workflow's jobs by name, or none if it does not run for changes."""
    if file == _GITLAB:
        return {name: job for name, job in workflow.items() if not name.startswith(".")}
    events = _EVENTS.intersection(strings(workflow.get("on")))
    has_delivery_name = _DELIVERY.search(file.replace("push", ""))
    is_delivery = has_delivery_name or list(table(workflow, "on", "push")) == ["tags"]
    return table(workflow, "jobs") if events - ({"push", "workflow_call"} if is_delivery else set()) else {}


def _steps(root: Directory, workflow: dict[str, Any], job: dict[str, Any]) -> Iterator[JobCommand]:
    before = (workflow | table(workflow, "default") | job).get("before_script")
    listed = (
        job["steps"]
        if isinstance(job.get("steps"), list)
        else [{"run": strings(before) + strings(job.get("script"))}]
    )
    for step in map(table, listed):
        settings = table(workflow, "defaults", "run") | table(job, "defaults", "run") | step
        is_portable = (
            "continue-on-error" not in step
            and ("if" not in step or bool(_CACHE_MISS.fullmatch(str(step["if"]))))
            and posixpath.normpath(str(settings.get("working-directory", "."))) == root.name
            and not any(map(_OTHER_SYSTEM.match, strings(job.get("runs-on"))))
            and not any(map(_DELIVERY.search, strings(step.get("name"))))
        )
        env = table(workflow, "env") | table(job, "variables") | table(job, "env") | table(step, "env")
        script = "\n".join(strings(step.get("run")))
        script = _RUNS_RECIPE.sub(lambda call: _with_recipe(root, call), script)
        yield from _commands(_UV_INTERPRETER.sub(r"\1", script), env, is_portable=is_portable)


def _with_recipe(root: Directory, call: re.Match[str]) -> str:
    """Put a recipe's commands before its call. Make can be the check itself, so it adds only installs."""
    file = root.first(*_RECIPE_FILES[call["program"]]) or ""
    recipe = re.search(rf"(?m)^@?{call['name']}( .*)?:(?!=).*((?:\n[ \t].*)+)", root.text(file))
    if recipe is None:
        return call[0]
    body = re.sub(r"(?m)^\s+@?", "", recipe[2].replace("\\\n", " "))
    for name, default in re.findall(r"""(\w+)=["']([^"']*)""", recipe[1] or ""):
        body = default.join(re.split(rf"\{{\{{ *{name} *\}}\}}", body))
    if _CONTEXT.search(body):
        return call[0]
    added = [body] if call["program"] == "just" else re.findall(r".*\b(?:install|sync)\b.*", body)
    return "\n".join([*added, call[0]])


def _tox(root: Directory) -> Iterator[JobCommand]:
    """Yield what tox does in all of its environments, as shell commands."""
    parser = configparser.ConfigParser(interpolation=None, inline_comment_prefixes=("#",))
    with suppress(configparser.Error, KeyError):
        parser.read_string(
            re.sub(
                r"\{posargs:?([^{}]*)\}",
                r"\1",
                root.text("tox.ini").replace("{toxinidir}", ".").replace("{envpython}", "python"),
            )
        )
        section = parser["testenv"]
        needed = [
            *section.get("deps", "").split("\n"),
            *(f".[{name}]" for name in section.get("extras", "").split("\n") if name),
        ]
        installs = [
            f"pip install {line if line[0] == '-' else repr(line.replace(' ', ''))}"
            for line in needed
            if line and ":" not in line
        ]
        env = dict(re.findall(r"^(\w+) *= *(.*)", section.get("setenv", section.get("set_env", "")), re.M))
        script = "\n".join([*installs, section.get("commands", "")])
        yield from _commands(script, env, is_portable=not {"changedir", "change_dir"} & set(section))


def _commands(script: str, env: dict[str, Any], *, is_portable: bool) -> Iterator[JobCommand]:
    values = ((name, value) for name in _VARIABLES for value in strings(env.get(name)))
    variables = "".join(f"{name}={value} " for name, value in values if re.fullmatch(r"[\w./:]+", value))
    is_portable = is_portable and not _CONTEXT.search(script)
    for line in re.split(r"\n|&&", re.sub(r"(?m)(^|\s)#.*|\\\n", " ", script)):
        command = " ".join(line.split())
        if command and command.isprintable():
            is_safe = bool(_LITERAL.fullmatch(command)) and not _DELIVERY.search(command)
            yield JobCommand(command, is_portable and is_safe, variables)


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
    """Normalize a command, so that different ways to write it compare equal."""
    for pattern, replacement in _SPELLINGS:
        command = re.sub(pattern, replacement, command)
    return command


def _with_selection(toolchain: Toolchain, steps: Sequence[JobCommand]) -> Toolchain:
    """Add the dependency groups and extras that `steps` install to the setup of uv or Poetry."""
    if toolchain.program not in _SELECTION:
        return toolchain
    installs, selects = _SELECTION[toolchain.program]
    commands = " ".join(
        match[0] for step in steps if step.is_portable and (match := re.search(installs, step.command))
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
