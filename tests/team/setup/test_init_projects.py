"""`tessera init` in repositories with several projects, watch modes and another version of Python."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tessera.repository.permissions.rules import Request, Rules
from tests.support.team.init_repository import Repository, repository  # noqa: F401

# ruff: noqa: F811 - the imported fixture is an argument of the tests

PYTEST = ".venv/bin/python -m pytest -q"
ACTIVATED = f". .venv/bin/activate && {PYTEST}"
PIP = "python3 -m venv .venv && .venv/bin/python -m pip install --quiet -r requirements.txt"
NPM = "npm install --no-package-lock --no-audit --no-fund"


def python(path: str = ".") -> dict[str, str]:
    return {f"{path}/requirements.txt": "pytest", f"{path}/tests/test_a.py": ""}


def node(path: str = ".", test: str | None = "mocha", **fields: object) -> dict[str, str]:
    return {f"{path}/package.json": json.dumps({"scripts": {"test": test} if test else {}, **fields})}


def within(path: str, command: str) -> str:
    return f"(cd {path} && {command})"


UV_WORKSPACE = {
    "pyproject.toml": "[tool.uv.workspace]\nmembers = ['libs/*']\n",
    "libs/a/pyproject.toml": "[project]\n[dependency-groups]\ntest = ['pytest']",
    "libs/a/tests/test_a.py": "",
    "libs/b/pyproject.toml": "[project]",
}
OTHERS = ("examples/a", "test/fixtures/a", "__fixtures__/a", "vendor/a", "app-template", "{{name}}", "docs")
# The committed files, and the expected commands of the setup, and the check.
LAYOUTS: dict[str, tuple[dict[str, str], list[str], object]] = {
    "Python below JavaScript": (
        node() | python("backend"),
        [NPM, within("backend", PIP)],
        {".": "npm test", "backend": PYTEST},
    ),
    "services": (
        python("services/a") | python("services/b") | node("web app"),
        [within("services/a", PIP), within("services/b", PIP), within("'web app'", NPM)],
        {"services/a": PYTEST, "services/b": ACTIVATED, "web app": "npm test"},
    ),
    "a Makefile that tests one of two languages": (
        python() | node() | {"Makefile": "test:\n\tpytest"},
        [PIP, NPM],
        "npm test && make test",
    ),
    "Python below Python": (
        python() | python("tool"),
        [PIP, within("tool", PIP)],
        {".": f"{PYTEST} --ignore=tool", "tool": ACTIVATED},
    ),
    "tests that the root's settings include": (
        python() | python("tool") | {"pytest.ini": "[pytest]\ntestpaths = tests tool/tests"},
        [f"{PIP} -r tool/requirements.txt"],
        PYTEST,
    ),
    "tests beside their project": (
        {"api/requirements.txt": "pytest", "tests/test_a.py": ""},
        [PIP.replace("requirements", "api/requirements")],
        PYTEST,
    ),
    "tests without a manifest": (
        node() | {"api/tests/test_a.py": "import unittest"},
        [NPM],
        {".": "npm test", "api": "python3 -m unittest discover -s tests"},
    ),
    "uv workspace": (UV_WORKSPACE, ["uv sync --all-packages --group=test"], {"libs/a": f"../../{PYTEST}"}),
    "Go and Rust": (
        {"go.mod": "", "a_test.go": "", "cli/go.mod": "", "cli/a_test.go": "", "tools/go.mod": ""}
        | {"rs/Cargo.toml": "[workspace]", "rs/a/Cargo.toml": "", "rs/a/src/lib.rs": "#[cfg(test)]"},
        ["go mod download", within("cli", "go mod download"), within("rs", "cargo fetch")],
        {".": "go test ./...", "cli": "go test ./...", "rs": "cargo test --workspace"},
    ),
    "a package outside the workspace": (
        node(".", None, workspaces=["libs/*"]) | node("libs/a") | node("tools/b"),
        [NPM, within("tools/b", NPM)],
        {".": "npm test --workspaces --if-present", "tools/b": "npm test"},
    ),
    "a member that the root's script leaves out": (
        node(".", "node --test test", workspaces=["a"]) | node("a") | {"a/test/a.js": ""},
        [NPM],
        "npm test && npm test --workspace a",
    ),
    "a member that the root's runner finds": (
        node(".", "jest", workspaces=["a"]) | node("a", "jest") | {"a/a.test.js": ""},
        [NPM],
        "npm test",
    ),
    "other people's projects": (
        node() | {name: text for path in OTHERS for name, text in (node(path) | python(path)).items()},
        [NPM],
        "npm test",
    ),
    "projects that no test needs": (
        python() | node(".", None) | node("site", None) | {"Cargo.toml": ""},
        [PIP],
        PYTEST,
    ),
    "a project that a hook needs": (
        python() | node(".", None) | {".husky/pre-commit": "eslint ."},
        [PIP, NPM],
        PYTEST,
    ),
    "a project that a test links to": (
        node("app", dependencies={"lib": "file:../lib"}) | node("lib", None),
        [within("app", NPM), within("lib", NPM)],
        {"app": "npm test"},
    ),
    "a project that the Makefile needs": (
        python() | node(".", None) | {"Makefile": "test: css\n\tpytest\ncss:\n\tnpm run css"},
        [f"{PIP} && {NPM}"],
        "make test",
    ),
    "a Makefile that only calls the projects": (
        python("api") | node("web") | {"Makefile": "test: a\n\tnpm -C web test\na:\n\tcd api && pytest"},
        [within("api", PIP), within("web", NPM)],
        {"api": PYTEST, "web": "npm test"},
    ),
    "CI in a project's directory": (
        node()
        | python("api")
        | {
            ".github/workflows/a.yml": "on: push\njobs: {a: {steps: [{run: pytest, working-directory: api}]}}"
        },
        [NPM, within("api", PIP)],
        {".": "npm test", "api": ".venv/bin/python -m pytest"},
    ),
    "a comment in tox.ini": (
        python()
        | {"tox.ini": "[testenv]\ndeps =\n  pint  # latest: see below\ncommands = pytest  # all"}
        | {".github/workflows/a.yml": "on: push\njobs: {a: {steps: [{run: tox}]}}"},
        [PIP, ".venv/bin/python -m pip install --quiet pint"],
        ".venv/bin/python -m pytest",
    ),
}


@pytest.mark.parametrize(("files", "setup", "check"), LAYOUTS.values(), ids=LAYOUTS)
def test_each_project_with_tests_has_a_part(
    repository: Repository, files: dict[str, str], setup: list[str], check: object
) -> None:
    repository.commit(files)
    repository.write(node("scratch"))
    repository.init("--no-sandbox")
    settings = repository.settings
    assert (repository.whole_setup, settings.landing.check) == (" && ".join(setup), check)
    assert Rules(settings.agents[0].allow).allow(Request("execute", settings.landing.tests), "/")


@pytest.mark.parametrize(
    ("script", "check"),
    [
        ("jest --watchAll --ci", "jest --ci"),
        ("jest --watchAll=false", "npm test"),
        ("node --test --watch", "node --test"),
        ("vitest", "npm test -- --run"),
        ("vitest watch", "vitest --run"),
        ("vitest run", "npm test"),
        ("react-scripts test", "CI=true npm test"),
        ("ng test", "npm test -- --watch=false"),
    ],
)
def test_a_watch_mode_runs_once(repository: Repository, script: str, check: str) -> None:
    repository.commit(node(".", script))
    repository.init("--no-sandbox")
    assert repository.settings.landing.check == check


@pytest.mark.parametrize(
    "files",
    [
        {".venv/pyvenv.cfg": "home = HOME\nversion = 3.77.1"},
        {"venv/pyvenv.cfg": "home = HOME\nversion_info = 3.77"},
        {".python-version": "3.77.1"},
        {"pyproject.toml": "[project]\nrequires-python = '>=3.76'"},
    ],
)
def test_python_has_the_projects_version(
    repository: Repository, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, files: dict[str, str]
) -> None:
    """A Python that is not on PATH is named by its path, and made readable in the sandbox."""
    program = tmp_path / "python/bin/python3.77"
    (tmp_path / "python/lib").mkdir(parents=True)
    program.parent.mkdir()
    program.write_text("#!/bin/sh\necho Python 3.77.1")
    program.chmod(0o755)
    repository.commit(python() | {".gitignore": "*venv"})
    repository.write({name: text.replace("HOME", str(program.parent)) for name, text in files.items()})
    if "pyvenv.cfg" in str(files):
        settings = repository.init("--print")
        assert f'install = "{program} -m venv .venv' in settings
        assert f'\nread = ["{tmp_path}/python"]' in settings
    monkeypatch.setenv("PATH", str(program.parent), prepend=":")
    assert 'install = "python3.77 -m venv .venv' in repository.init("--print", "--no-sandbox")


def test_a_committed_environment_chooses_no_program(repository: Repository) -> None:
    repository.write({"bin/python3.77": "#!/bin/sh\ntouch ran; echo Python 3.77.1"})
    (repository.path / "bin/python3.77").chmod(0o755)
    repository.commit(python() | {"env/pyvenv.cfg": "home = bin\nversion = 3.77.1"})
    assert 'install = "python3 -m venv' in repository.init("--print", "--no-sandbox")
    assert not (repository.path / "ran").exists()


def test_worktrees_share_the_environments_of_pre_commit(repository: Repository) -> None:
    repository.commit({".pre-commit-config.yaml": "repos: []"})
    repository.init()
    assert repository.settings.workspace.env["PRE_COMMIT_HOME"] == "${TESSERA_CACHE_DOWNLOADS}/pre-commit"


def test_turborepo_keeps_its_cache_in_the_worktree(repository: Repository) -> None:
    repository.commit(node(test="turbo test") | {"turbo.json": "{}"})
    repository.init()
    assert repository.settings.workspace.env["TURBO_CACHE_DIR"] == ".turbo/cache"
