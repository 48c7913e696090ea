"""Detect Python projects. With uv, Poetry and pip alike, each worktree gets its own `.venv`.

`detect` returns a `Toolchain`: the commands that create that environment, and the *check* that runs the tests
in it.
"""

from __future__ import annotations

import os
import posixpath
import re
import shlex
from collections.abc import Mapping
from itertools import pairwise
from typing import Final

from msgspec.structs import replace

from tessera.agent_programs.record import table
from tessera.repository.languages.python import interpreters
from tessera.repository.languages.python.interpreters import DEFAULT_INTERPRETER
from tessera.repository.languages.toolchain import (
    NOT_PROJECTS,
    Directory,
    SetupCommands,
    Toolchain,
    matches,
    strings,
)

_PYPROJECT: Final = "pyproject.toml"
PYTHON: Final = ".venv/bin/python"
PIP: Final = f"{PYTHON} -m pip install --quiet"
_REGISTRY_FILES: Final = {
    "uv": (".config/uv/uv.toml",),
    "Poetry": (".config/pypoetry/config.toml", ".config/pypoetry/auth.toml"),
    "pip": (".config/pip/pip.conf", ".pip/pip.conf"),
}
_PYTEST: Final = re.compile(r"\bpytest\b")
_TEST_FILE: Final = re.compile(r"(^|/)(test_[^/]*|[^/]*_test|tests)\.py$")
_TEST_SET: Final = re.compile(r"tests?|testing")
_DEV_SET: Final = re.compile(r"dev|develop|development")
_REQUIREMENTS: Final = re.compile(r"requirements[-_/]([\w-]+)\.txt|([\w-]+)[-_/]requirements\.txt")
# An extra of `setup.py` ("test": […]) or of `setup.cfg` (test = …), with its requirements.
_SETUPTOOLS_EXTRA: Final = re.compile(r"""["'](\w+)["']\s*:\s*(\[[^]]*)|^(\w+) *=(.*(?:\n[ \t]+.*)*)""", re.M)


def detect(directory: Directory) -> Toolchain | None:
    """Return the directory's Python toolchain, or None if it is not a Python project."""
    runner = _test_runner(directory)
    python = interpreters.choose(directory)
    found = _uv(directory, python) or _poetry(directory, python) or _pip(directory, python)
    if found is None:
        return _without_manifest(directory, runner)
    toolchain, has_pytest = found
    runners = [runner, *(_test_runner(directory.subdirectory(path)) for path in toolchain.members)]
    if "-m pytest -q" in runners and not has_pytest:
        install = "uv pip install --quiet --python .venv" if toolchain.name == "uv" else PIP
        toolchain = replace(toolchain, setup=(*toolchain.setup, f"{install} pytest"))
    venv = f"{directory.in_worktree}/.venv"
    return replace(
        toolchain,
        check=(f"{PYTHON} {runner}",) if runner else (),
        test_commands=_test_commands(runner, toolchain.program) if runner else (),
        path=(f"{venv}/bin",),
        env={"VIRTUAL_ENV": venv, **toolchain.env},  # replaces an environment that the user has activated
        downloads={f"{toolchain.name.upper()}_CACHE_DIR": toolchain.name.lower()},
        registry_files=_REGISTRY_FILES[toolchain.name],
        covers=tuple(pattern for path in _test_paths(directory) for pattern in _around(path)),
        activation=". .venv/bin/activate",
        interpreter=python,
    )


def below(toolchain: Toolchain, parent: Toolchain) -> Toolchain | None:
    """Return what a project needs besides the one above it. A uv workspace's member uses its environment."""
    if posixpath.relpath(toolchain.directory, parent.directory) not in parent.members:
        is_part_of_parent = parent.setup and not toolchain.setup
        return None if is_part_of_parent else toolchain
    python = posixpath.relpath(f"{parent.directory}/{PYTHON}", toolchain.directory)
    check = tuple(re.sub(r"^\S+", python, command) for command in toolchain.check)
    return Toolchain(
        "uv", "uv", _PYPROJECT, check=check, directory=toolchain.directory, language=parent.language
    )


def without_inner(toolchain: Toolchain, directory: Directory) -> Toolchain:
    """Keep pytest from collecting the tests of the projects inside this one, which run separately."""
    if directory.apart and directory.name != "." and not test_files(directory):
        return replace(toolchain, check=())
    options = "".join(f" {shlex.quote(f'--ignore={path}')}" for path in directory.apart)
    check = (command + options if " -m pytest" in command else command for command in toolchain.check)
    return replace(toolchain, check=tuple(check))


def split_setup(toolchain: Toolchain) -> SetupCommands:
    """Separate the installation of the dependencies from that of the project."""
    commands = toolchain.setup
    if toolchain.name == "pip":  # it cannot leave out the project, but always installs that again
        words = shlex.split(" ".join(commands))
        paths = [re.sub(r"\[.*", "", path) for option, path in pairwise(words) if option == "-e"]
        editable = " ".join(f"-e {shlex.quote(path)}" for path in dict.fromkeys(paths))
        return SetupCommands(commands, [f"{PIP} --no-deps {editable}"] if editable else [])
    if toolchain.name == "uv" and commands:
        sync, *additions = commands
        install = [f"{sync} --no-install-workspace", *additions]
        return SetupCommands(install, [f"{sync} --inexact" if additions else sync])
    if toolchain.name == "Poetry":
        whole = next(command for command in commands if "poetry install" in command)
        return SetupCommands([f"{each} --no-root" if each == whole else each for each in commands], [whole])
    return SetupCommands([], commands)


def _test_paths(directory: Directory) -> list[str]:
    """Return the paths in which pytest is configured to search."""
    settings = table(directory.toml(_PYPROJECT), "tool", "pytest")
    listed = strings((table(settings, "ini_options") or settings).get("testpaths"))
    for name in ("pytest.ini", "tox.ini", "setup.cfg"):
        listed += re.findall(r"(?m)^testpaths *=(.*(?:\n[ \t]+.*)*)", directory.text(name))
    return " ".join(listed).split()


def _around(test_path: str) -> list[str]:
    """Return patterns for the projects whose tests a search of `test_path` finds."""
    return [test_path, f"{test_path}/**", re.sub(r"/tests?/?$", "", test_path)]


def _uv(directory: Directory, python: str) -> tuple[Toolchain, bool] | None:
    """Return `(toolchain, installs_pytest)` for a uv project, or None for any other project."""
    pyproject = directory.toml(_PYPROJECT)
    settings = table(pyproject, "tool", "uv")
    is_used = (directory.path / "uv.lock").exists() or (settings and "poetry.lock" not in directory.files)
    if _PYPROJECT not in directory.files or not is_used:
        return None
    workspace = table(settings, "workspace")
    members = tuple(
        path
        for path in directory.holding(_PYPROJECT)
        if matches(path, strings(workspace.get("members")))
        and not matches(path, strings(workspace.get("exclude")))
    )
    groups = _groups(directory)
    extras = _extras(directory)
    for member in map(directory.subdirectory, members):
        groups = _groups(member) | groups
        extras = _extras(member) | extras
    defaults = settings.get("default-groups", ["dev"])
    defaults = defaults if isinstance(defaults, list) else list(groups)  # "all"
    test_groups = _for_tests(groups)
    test_extras = _for_tests(extras)
    words = ["uv", "sync"]
    # With another index than the lock file's, `--locked` always fails.
    index = os.environ.get("UV_DEFAULT_INDEX") or os.environ.get("UV_INDEX_URL", "")
    is_mirrored = index.rpartition("@")[2].rstrip("/") not in directory.text("uv.lock")
    words += ["--frozen" if is_mirrored else "--locked"] if "uv.lock" in directory.committed else []
    words += ["--all-packages"] if "workspace" in settings else []
    words += [f"--group={name}" for name in test_groups if name not in defaults]
    words += [f"--extra={name}" for name in test_extras]
    is_chosen = python == DEFAULT_INTERPRETER or ".python-version" in directory.committed
    words += [] if is_chosen else [f"--python={python}"]
    env = {"UV_PROJECT_ENVIRONMENT": ".venv"}
    installed = [groups.get(str(name)) for name in defaults], test_groups, test_extras
    has_pytest = _has_pytest(installed, settings.get("dev-dependencies"), _dependencies(directory))
    gaps = ("a stale uv.lock, because you use another package index",) if "--frozen" in words else ()
    toolchain = Toolchain("uv", "uv", _PYPROJECT, (shlex.join(words),), env=env, gaps=gaps, members=members)
    return toolchain, has_pytest


def _poetry(directory: Directory, python: str) -> tuple[Toolchain, bool] | None:
    """Return `(toolchain, installs_pytest)` for a Poetry project, or None for any other project."""
    settings = table(directory.toml(_PYPROJECT), "tool", "poetry")
    if _PYPROJECT not in directory.files or not (settings or "poetry.lock" in directory.files):
        return None
    groups = _groups(directory) | table(settings, "group")
    optional = [name for name in groups if table(settings, "group", name).get("optional")]
    test_groups = _for_tests(groups)
    test_extras = _for_tests(_extras(directory) | table(settings, "extras"))
    # Poetry installs into an active environment, and fails if that does not exist yet.
    words = ["env", "-u", "VIRTUAL_ENV", "-u", "CONDA_PREFIX", "poetry", "install", "--no-interaction"]
    words += [f"--with={name}" for name in test_groups if name in optional]
    words += [f"--extras={name}" for name in test_extras]
    env = {"POETRY_VIRTUALENVS_CREATE": "true", "POETRY_VIRTUALENVS_IN_PROJECT": "true"}
    installed = [groups[name] for name in groups if name not in optional], test_groups, test_extras
    has_pytest = _has_pytest(installed, settings.get("dev-dependencies"), _dependencies(directory))
    create = [] if python == DEFAULT_INTERPRETER else [f"{shlex.quote(python)} -m venv .venv"]
    return Toolchain("Poetry", "poetry", _PYPROJECT, (*create, shlex.join(words)), env=env), has_pytest


def _pip(directory: Directory, python: str) -> tuple[Toolchain, bool] | None:
    """Return `(toolchain, installs_pytest)` for a pip project, or None if nothing is installable."""
    has_metadata = {"project", "build-system"} & directory.toml(_PYPROJECT).keys()
    package = _PYPROJECT if has_metadata else directory.first("setup.py")
    groups = _for_tests(_groups(directory))
    extras = _for_tests(_extras(directory))
    requirements = _requirements_files(directory)
    if not package and _own_tests(directory) and "requirements.txt" not in requirements:
        inner = (name for name in sorted(directory.own_files) if name.endswith("/requirements.txt"))
        requirements += [name for name in inner if name not in requirements and not NOT_PROJECTS.search(name)]
    manifest = package or next(iter(requirements), _PYPROJECT if groups else None)
    if manifest is None:
        return None
    words = ["-e", f".[{','.join(extras)}]" if extras else "."] if package else []
    words += [word for name in requirements for word in ("-r", name)]
    words += [f"--group={name}" for name in groups]
    upgrade = [f"{PIP} 'pip>=25.1'"] if groups else []  # the first version with `--group`
    setup = (f"{shlex.quote(python)} -m venv .venv", *upgrade, f"{PIP} {shlex.join(words)}")
    has_pytest = _has_pytest(groups, extras, _dependencies(directory), *map(directory.text, requirements))
    return Toolchain("pip", "python3", manifest, setup), has_pytest


def _without_manifest(directory: Directory, runner: str | None) -> Toolchain | None:
    """Return the test settings for a Python project with no `pyproject.toml` or similar file.

    The tests run with the installed `python3`. Return None if there are no tests.
    """
    tests = _own_tests(directory)
    if not runner or not tests:
        return None
    commands = _test_commands(runner, "python3")
    return Toolchain("Python", "python3", tests[0], check=(f"python3 {runner}",), test_commands=commands)


def _own_tests(directory: Directory) -> list[str]:
    return [name for name in test_files(directory) if name.startswith(("tests/", "test_"))]


def _test_runner(directory: Directory) -> str | None:
    """Return the arguments with which Python runs the tests, or None if there are no tests."""
    tests = test_files(directory)
    configuration = [_PYPROJECT, "setup.py", "setup.cfg", "tox.ini", *_requirements_files(directory)]
    uses_pytest = _has_pytest(*map(directory.text, configuration)) or directory.first(
        "pytest.ini", "conftest.py", "tests/conftest.py"
    )
    if not tests:
        has_others = any(re.fullmatch(r"tests?/.*\.py", name) for name in directory.files)
        return "-m pytest -q" if uses_pytest and has_others else None
    if not uses_pytest and "manage.py" in directory.files:
        return "manage.py test"
    if not uses_pytest and all("unittest" in directory.text(name) for name in tests):
        for start in ("", "tests/", "test/"):  # discovery skips subdirectories that are not packages
            if all(re.fullmatch(rf"{start}test\w*\.py", name) for name in tests):
                is_package = not start or f"{start}__init__.py" in directory.files
                return "-m unittest" if is_package else f"-m unittest discover -s {start.rstrip('/')}"
    return "-m pytest -q"


def test_files(directory: Directory) -> list[str]:
    """Return the files whose names mark them as Python tests."""
    return sorted(filter(_TEST_FILE.search, directory.own_files))


def _test_commands(runner: str, program: str) -> tuple[str, ...]:
    """Return the common ways to invoke a test runner, such as `pytest` and `python -m pytest`."""
    arguments = " ".join(runner.split()[:2])
    commands = [f"{python} {arguments}" for python in ("python", "python3", PYTHON)]
    short = "pytest" if arguments == "-m pytest" else commands[0]
    return (short, *commands, *([f"{program} run {short}"] if program in ("uv", "poetry") else []))


def _for_tests(sets: Mapping[str, object]) -> dict[str, object]:
    """Select the extras, dependency groups or requirements files that the tests need."""
    for pattern in (_TEST_SET, _DEV_SET):
        if selected := {name: sets[name] for name in sets if pattern.fullmatch(name)}:
            return selected
    return next(({name: sets[name]} for name in sets if _has_pytest(sets[name])), {})


def _has_pytest(*declarations: object) -> bool:
    return any(_PYTEST.search(str(declaration).replace("\\n", " ")) for declaration in declarations)


def _dependencies(directory: Directory) -> object:
    return table(directory.toml(_PYPROJECT), "project").get("dependencies")


def _groups(directory: Directory) -> dict[str, object]:
    return table(directory.toml(_PYPROJECT), "dependency-groups")


def _extras(directory: Directory) -> dict[str, object]:
    """Return the extras that `pyproject.toml`, `setup.py` or `setup.cfg` declares."""
    extras = table(directory.toml(_PYPROJECT), "project", "optional-dependencies")
    for name in ("setup.py", "setup.cfg"):
        for match in _SETUPTOOLS_EXTRA.finditer(directory.text(name).partition("extras_require")[2]):
            extra = match[1] or match[3]
            if _TEST_SET.fullmatch(extra) or _DEV_SET.fullmatch(extra):
                extras.setdefault(extra, match[2] or match[4])
    return extras


def _requirements_files(directory: Directory) -> list[str]:
    """Return `requirements.txt` and the requirements files that the tests need."""
    matches = filter(None, map(_REQUIREMENTS.fullmatch, sorted(directory.own_files)))
    files = {match[1] or match[2]: match[0] for match in matches}
    files = {key: name for key, name in files.items() if _TEST_SET.match(key) or not NOT_PROJECTS.search(key)}
    selected = _for_tests({purpose: directory.text(name) for purpose, name in files.items()})
    main = directory.first("requirements.txt", "requirements/base.txt")
    return list(dict.fromkeys([*([main] if main else []), *(files[purpose] for purpose in selected)]))
