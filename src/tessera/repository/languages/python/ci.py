"""Complete a Python project's setup and check from its CI jobs, and from tox."""

from __future__ import annotations

import configparser
import re
import shlex
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Final

from msgspec.structs import replace

from tessera.repository.languages.jobs import Job, JobCommand, Script, testing_jobs
from tessera.repository.languages.language import CI
from tessera.repository.languages.python.projects import PIP, PYTHON
from tessera.repository.languages.toolchain import Directory, Toolchain

_RUNS_TOX: Final = re.compile(r"(python3? -I?m |uvx .*|(uv|poetry|pipx) run .*)?\btox( |$)")
# A job's matrix usually selects uv's interpreter, which leaves the rest of the command usable.
_UV_INTERPRETER: Final = (
    r"(\buv (?:run|sync)(?: --[\w=-]+)*?) "
    r"(?:(?:-p|--python)[ =](?:\$?\{\{.*?\}\}|\S)+|\{\{[^}]*python.*?\}\})"
)
_SPELLINGS: Final = (
    (r"\.venv/bin/", ""),
    (r"^(uv|poetry|pipenv|pdm) run (--(extra|group) \S+ |--[\w=-]+ )*", ""),
    (r"^python[\d.]* (-W ?\S+ |-X ?\S+ |-[bIu]+ )*", "python "),
    (r"^(python -m )?coverage run (--(source|rcfile|omit|include) \S+ |--\S+ |-[ap] )*", "python "),
    (r"^py\.?test(?= |$)", "python -m pytest"),
    (r"^django-admin\b", "python -m django"),
    (r"^(python )?\./(?=\S+\.py\b)", "python "),
    (r"^(python -m |uv )?pip3? ", "pip "),
)
_TEST: Final = r"python (-m (pytest|unittest|django test)|\S*manage\.py test|(\S*/)?(run_?)?tests?\.py)( |$)"
_BUILD: Final = r"python \S+\.py (collectstatic|compilemessages|build_ext)\b"
_REQUIREMENT: Final = re.compile(r"\.\[[\w,-]+\]|[A-Za-z][\w.-]*(\[[\w,-]+\])?([<>=!~]=?[\w.,<>=!]+)?")
_CI_TOOL: Final = re.compile(
    r"(pip|wheel|uv|poetry|pipenv|tox|nox|build|twine|codecov|coveralls|flake8|ruff|black|mypy)\b"
)
# For each package manager: its commands that install, and their options that select groups or extras.
_SELECTION: Final = {
    "uv": (r"uv (sync.*|run( --(extra|group) \S+| --\S+)*)", "--extra|--group"),
    "poetry": (r"poetry (install|sync).*", "--extras|--with|-E"),
}


def _follow(toolchain: Toolchain, root: Directory, jobs: Sequence[Job]) -> Toolchain:
    """Return `toolchain` with the setup, build and test commands of the first CI job that runs its tests.

    If no job runs them directly, use one that runs tests by any other command, such as `make test`.
    """
    if "VIRTUAL_ENV" not in toolchain.env:
        return toolchain
    pytest_runs = {step.canonical for job in jobs for step in job.matching("python -m pytest")}
    direct = [job for job in jobs if job.matching(_TEST)]
    for job in direct or testing_jobs(jobs):
        steps = job.up_to_last(_TEST)
        usable = [step for step in steps if step.is_portable]
        if pytest_runs - {step.canonical for step in usable}:  # this job may run only a part of the tests
            usable = [step for step in usable if step.canonical not in pytest_runs]
        completed = _complete(_with_selection(toolchain, steps), root, usable)
        if direct or completed != toolchain:
            return replace(completed, workflow=job.file)
    return toolchain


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


def _complete(toolchain: Toolchain, root: Directory, steps: Sequence[JobCommand]) -> Toolchain:
    def matching(pattern: str) -> list[str]:
        return [
            step.variables + PYTHON + step.canonical.removeprefix("python")
            for step in steps
            if re.match(pattern, step.canonical)
        ]

    setup = list(toolchain.setup)
    needed = [
        item
        for step in steps
        for item in _requirements(step.canonical, root)
        if f" {item} " not in f"{' '.join(setup)} "
    ]
    if needed and toolchain.name == "pip":
        setup.append(" ".join([PIP, *dict.fromkeys(needed)]))
    tests = matching(_TEST) or toolchain.check
    check = dict.fromkeys([*matching(_BUILD), *tests] if tests else [])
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


def _tox(root: Directory, commands: Sequence[str]) -> Iterator[Script]:
    """Yield what tox does in all of its environments, if one of the `commands` runs it."""
    if not any(map(_RUNS_TOX.match, commands)):
        return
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
        yield Script(script, env, is_portable=not {"changedir", "change_dir"} & set(section))


COMMANDS: Final = CI(
    tests=_TEST,
    spellings=_SPELLINGS,
    rewrites=[(_UV_INTERPRETER, r"\1")],
    variables=("DJANGO_SETTINGS_MODULE", "PYTHONPATH"),
    expand=_tox,
    follow=_follow,
)
