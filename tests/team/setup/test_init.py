"""`tessera init`: what it detects in a repository, what it writes, and what it refuses."""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tessera.core.errors import InvalidRequest
from tessera.repository import config
from tessera.repository.permissions.rules import Request, Rules
from tessera.repository.sandbox.landlock import Landlock
from tests.support.long_runs import cases
from tests.support.team.init_repository import Repository, repository  # noqa: F401
from tests.support.team.project import TESSERA

# ruff: noqa: F811 - the imported fixture is an argument of the tests

PYTEST = ".venv/bin/python -m pytest -q"
PIP = ".venv/bin/python -m pip install --quiet"
VENV = f"python3 -m venv .venv && {PIP}"
POETRY = "env -u VIRTUAL_ENV -u CONDA_PREFIX poetry install --no-interaction"
NPM_CI = "npm ci --no-audit --no-fund"
NPM_INSTALL = "npm install --no-package-lock --no-audit --no-fund"
PLACEHOLDER = 'echo "Error: no test specified" && exit 1'
TESTS = {"tests/test_a.py": "def test(): pass"}
UV = {"pyproject.toml": "[project]\n[dependency-groups]\ndev = ['pytest']", "uv.lock": "", **TESTS}


def package(test: str | None = "mocha", **fields: object) -> str:
    return json.dumps({"scripts": {"test": test} if test else {}, **fields})


def workflow(
    *steps: str | dict[str, object], on: object = "pull_request", name: str = "test", **job: object
) -> dict[str, str]:
    """Return a workflow file with one job."""
    listed = [{"run": step} if isinstance(step, str) else step for step in steps]
    text = f"on: {json.dumps(on)}\njobs:\n  {name}: {json.dumps({'steps': listed, **job})}"
    return {f".github/workflows/{name}.yml": text}


CMAKE_SETUP = "mkdir -p cmake-build && echo '*' > cmake-build/.gitignore"
CMAKE = "cmake -S . -B cmake-build{} && cmake --build cmake-build --parallel 4"
CTEST = f"{CMAKE} && ctest --test-dir cmake-build --output-on-failure --no-tests=error"
BUILT = {
    "package.json": package(scripts={"test": "mocha", "build": "tsc", "build:cdn": "tsc && npm publish"})
}
BUILD_AND_TEST = ("npm run build", "npm test")
# Nothing may be adopted from these workflows.
NO_EVIDENCE = {
    "unsafe steps": workflow(
        "sudo npm run build",
        "npm run deploy",
        "npm publish",
        "npm run build:cdn",
        "npm run build ${{ secrets.A }}",
        "npm test",
    ),
    "conditional steps": workflow(
        {"run": "npm run build", "if": "a"}, "if a; then\nnpm run build\nfi", "npm test"
    ),
    "other directories": workflow(
        {"run": "npm run build", "working-directory": "a"}, "cd a && npm run build", "npm test"
    ),
    "a build after the tests": workflow("npm test", "npm run build"),
    "tags": workflow(*BUILD_AND_TEST, on={"push": {"tags": ["v*"]}}),
    "a deployment": workflow(*BUILD_AND_TEST, name="deploy") | workflow(*BUILD_AND_TEST, environment="live"),
    "invalid files": {
        ".gitlab-ci.yml": "a: [",
        **workflow({"run": {"a": []}, "env": 1}, "pip install 'a", services=[[]]),
    },
}

# The committed files, and the expected setup and check.
PROJECTS: dict[str, tuple[dict[str, str], str | None, str | None]] = {
    "empty": ({}, None, None),
    "only tests": (TESTS, None, "python3 -m pytest -q"),
    "uv": (UV, "uv sync --locked", PYTEST),
    "uv with a test group": (
        {**UV, "pyproject.toml": "[dependency-groups]\ndev = ['ruff']\ntests = ['pytest']\ndocs = []"},
        "uv sync --locked --group=tests",
        PYTEST,
    ),
    "uv with a default group": (
        {**UV, "pyproject.toml": "[dependency-groups]\nqa = ['pytest']\n[tool.uv]\ndefault-groups = 'all'"},
        "uv sync --locked",
        PYTEST,
    ),
    "uv workspace without a lock file": (
        {
            "pyproject.toml": "[project.optional-dependencies]\ntest = ['pytest']\n[tool.uv.workspace]",
            **TESTS,
        },
        "uv sync --all-packages --extra=test",
        PYTEST,
    ),
    "uv without pytest": (
        {**UV, "pyproject.toml": "[project]"},
        "uv sync --locked && uv pip install --quiet --python .venv pytest",
        PYTEST,
    ),
    "uv with unittest": (
        {**UV, "pyproject.toml": "[project]", "tests/test_a.py": "import unittest"},
        "uv sync --locked",
        ".venv/bin/python -m unittest discover -s tests",
    ),
    "uv with a Makefile": ({**UV, "Makefile": "lint test: venv\n\tpytest"}, "uv sync --locked", "make test"),
    "Poetry": ({"pyproject.toml": "[tool.poetry.dev-dependencies]\npytest = '*'", **TESTS}, POETRY, PYTEST),
    "Poetry with an optional group": (
        {"pyproject.toml": "[tool.poetry.group.test]\noptional = true\ndependencies.pytest = '*'", **TESTS},
        f"{POETRY} --with=test",
        PYTEST,
    ),
    "pip with extras": (
        {"pyproject.toml": "[project.optional-dependencies]\ndev = ['pytest']\ngpu = ['torch']", **TESTS},
        f"{VENV} -e '.[dev]'",
        PYTEST,
    ),
    "pip with groups": (
        {"pyproject.toml": "[project]\n[dependency-groups]\ntest = ['pytest']", **TESTS},
        f"{VENV} 'pip>=25.1' && {PIP} -e . --group=test",
        PYTEST,
    ),
    "pip with requirements": (
        {"requirements.txt": "", "requirements-dev.txt": "a\npytest", "requirements-docs.txt": "", **TESTS},
        f"{VENV} -r requirements.txt -r requirements-dev.txt",
        PYTEST,
    ),
    "setup.py": (
        {"setup.py": "setup(extras_require={'tests': ['mock']})", "requirements/ci.txt": "pytest", **TESTS},
        f"{VENV} -e '.[tests]' -r requirements/ci.txt",
        PYTEST,
    ),
    "setup.cfg": (
        {"setup.py": "", "setup.cfg": "[options.extras_require]\ntesting =\n  pytest", **TESTS},
        f"{VENV} -e '.[testing]'",
        PYTEST,
    ),
    "Django": (
        {"requirements.txt": "django", "manage.py": "", "shop/tests.py": ""},
        f"{VENV} -r requirements.txt",
        ".venv/bin/python manage.py test",
    ),
    "npm": ({"package.json": package(), "package-lock.json": ""}, NPM_CI, "npm test"),
    "npm with an ignored lock file": (
        {"package.json": package(), "package-lock.json": "", ".gitignore": "package-lock.json"},
        NPM_INSTALL,
        "npm test",
    ),
    "npm's placeholder": ({"package.json": package(PLACEHOLDER), "tests/a.js": ""}, NPM_INSTALL, None),
    "npm workspace": (
        {"package.json": package(None, workspaces=["./packages/*"]), "packages/a/package.json": package()},
        NPM_INSTALL,
        "npm test --workspaces --if-present",
    ),
    "npm workspace with a placeholder": (
        {
            "package.json": package(PLACEHOLDER, workspaces=["packages/*"]),
            "packages/a/package.json": package(),
            "packages/a/fixture/package.json": package(),
            "packages/b/package.json": package(PLACEHOLDER),
        },
        NPM_INSTALL,
        "npm test --workspace packages/a",
    ),
    "npm workspace that imports build output": (
        {
            "package.json": package(scripts={"test": "mocha", "build": "tsc -b"}, workspaces=["a", "b"]),
            "a/package.json": package(name="a", main="dist/index.js"),
            "b/package.json": package(dependencies={"a": "*"}),
        },
        NPM_INSTALL,
        "npm run build && npm test",
    ),
    "pnpm": (
        {"package.json": package(), "pnpm-lock.yaml": "", "package-lock.json": ""},
        "pnpm install --frozen-lockfile",
        "pnpm test",
    ),
    "pnpm workspace": (
        {
            "package.json": package(None),
            "pnpm-workspace.yaml": "packages:\n  # all\n  - 'libs/**'\n  - \"!libs/old\"\ncatalog:\n  a: 1",
            "libs/x/y/package.json": package(),
            "libs/old/package.json": package(PLACEHOLDER),
        },
        "pnpm install --no-lockfile",
        "pnpm --recursive --if-present test",
    ),
    "Yarn classic workspace": (
        {
            "package.json": package(None, workspaces={"packages": ["a"]}),
            "yarn.lock": "",
            "a/package.json": package(),
        },
        "yarn install --frozen-lockfile",
        "yarn --cwd a test",
    ),
    "Yarn Berry by its lock file": (
        {"package.json": package(), "yarn.lock": "# generated\n__metadata:\n"},
        "yarn install --immutable",
        "yarn test",
    ),
    "Yarn Berry by packageManager": (
        {"package.json": package(packageManager="yarn@4.5.0"), "package-lock.json": ""},
        "yarn install --no-immutable",
        "yarn test",
    ),
    "Bun": ({"package.json": package(), "bun.lock": ""}, "bun install --no-save", "bun run test"),
    "Cargo workspace": (
        {"Cargo.toml": "[workspace]", "pyproject.toml": "[tool.ruff]", "tests/a.rs": ""},
        "cargo fetch",
        "cargo test --workspace",
    ),
    "Go": ({"go.mod": "", "Makefile": "test := 1\ncheck:\n"}, "go mod download", "go build ./..."),
    "Go workspace with vendored modules": (
        {"go.work": "use .\nuse (\n\t./a // first\n\t./b\n)", "vendor/modules.txt": ""},
        None,
        "go build ./... ./a/... ./b/...",
    ),
    "Make with submodules": (
        {"GNUmakefile": "check: all", ".gitmodules": ""},
        "git submodule update --init --recursive",
        "make check",
    ),
    "two languages": (
        {**UV, "package.json": package(), "package-lock.json": ""},
        f"uv sync --locked && {NPM_CI}",
        f"{PYTEST} && npm test",
    ),
    "workspace with exports, and a commit hook that tests": (
        {
            "package.json": package(scripts={"test": "mocha", "build": "tsc -b"}, workspaces=["a", "b"]),
            "a/package.json": package(name="a", exports={".": {"import": "./dist/index.js"}}),
            "b/package.json": package(dependencies={"a": "*"}),
            ".husky/pre-commit": "npm test",
        },
        f"{NPM_INSTALL} && npm run build",
        "npm run build && npm test",
    ),
    "Cargo with a lock file": ({"Cargo.toml": "", "Cargo.lock": ""}, "cargo fetch --locked", "cargo build"),
    "CMake without tests": ({"CMakeLists.txt": "# enable_testing()"}, CMAKE_SETUP, CMAKE.format("")),
    "CMake with options and a Makefile": (
        {
            "CMakeLists.txt": "option(A_BUILD_TESTS)\noption(NO_TESTS)\noption(UTILS)\noption(ASAN)\n"
            "include(CTest)",
            "Makefile": "test:",
            **workflow("cmake -DUTILS=ON -DASAN=ON .", "cmake -DUTILS=ON ."),
        },
        CMAKE_SETUP,
        CTEST.format(" -DA_BUILD_TESTS=ON -DUTILS=ON"),
    ),
    "CMake in a Python package": ({**UV, "CMakeLists.txt": ""}, "uv sync --locked", PYTEST),
    "Meson": (
        {"meson.build": "test('a', a)"},
        "meson setup meson-build",
        "meson compile -C meson-build && meson test -C meson-build --print-errorlogs",
    ),
    "CI builds first": (BUILT | workflow(*BUILD_AND_TEST), NPM_INSTALL, "npm run build && npm test"),
    "GitLab CI": (
        {**BUILT, ".gitlab-ci.yml": "before_script: [npm run build]\nunit:\n  script: npm test"},
        NPM_INSTALL,
        "npm run build && npm test",
    ),
    **{f"CI with {name}": (BUILT | files, NPM_INSTALL, "npm test") for name, files in NO_EVIDENCE.items()},
    "CI prepares Django": (
        {"requirements.txt": "", "manage.py": "", "a/tests.py": ""}
        | workflow(
            "pip install -U pip 'mock>=5' -r requirements.txt\npip install --index-url private a",
            "python manage.py migrate\npython manage.py collectstatic --noinput",
            "coverage run manage.py test",
        ),
        f"{VENV} -r requirements.txt && {PIP} 'mock>=5'",
        ".venv/bin/python manage.py collectstatic --noinput && .venv/bin/python manage.py test",
    ),
    "CI selects extras and tests": (
        UV | workflow("uv sync --all-extras", "uv run pytest --cov=a -m 'not online'"),
        "uv sync --locked --all-extras",
        ".venv/bin/python -m pytest -m 'not online'",
    ),
    **{
        f"CI selects groups for {command}": (
            {"pyproject.toml": "[tool.poetry]\nname = 'a'", "Makefile": "test:"}
            | workflow("poetry install --with lint", "poetry run ruff check", name="a")
            | workflow("poetry install --with docs -E 'a b'", command, name="b"),
            f"{POETRY} --with=docs --extras=a --extras=b",
            "make test",
        )
        for command in ("make test", "poetry run poe ci", "./scripts/run_tests.sh $SHARD")
    },
    "CI selects groups with uv run": (
        UV | workflow("uv run --group docs just everything --extra other"),
        "uv sync --locked --group=docs",
        PYTEST,
    ),
    "CI runs a recipe": (
        UV
        | {"Justfile": 'cov *args="unit":\n  uv run {{ python }} --all-extras pytest {{args}}'}
        | workflow("just python=${{ matrix.python }} cov"),
        "uv sync --locked --all-extras",
        ".venv/bin/python -m pytest unit",
    ),
    "CI installs with Make": (
        UV
        | {"Makefile": "deps:\n\t@uv sync -p $(V) --group a\ntest:\n\tpytest"}
        | workflow("make deps\nmake test"),
        "uv sync --locked --group=a",
        "make test",
    ),
    "only a recipe tests": ({"justfile": "test:\n  prove"} | workflow("just test"), None, "just test"),
    "CI defines CMake variables": (
        {"CMakeLists.txt": "if(ENABLE_TESTS)\nenable_testing()\nendif()"}
        | workflow("cmake .", name="a")
        | workflow("cmake -DENABLE_TESTS=1 -DGUI=OFF -DCMAKE_C_COMPILER=icc -DA=$A .", "ctest", name="b"),
        CMAKE_SETUP,
        CTEST.format(" -DENABLE_TESTS=ON -DGUI=OFF"),
    ),
    "CI sets Meson options": (
        {"meson.build": "test('a', a)"} | workflow("meson setup out -Dtests=enabled", "ninja -C out test"),
        "meson setup meson-build -Dtests=enabled",
        "meson compile -C meson-build && meson test -C meson-build --print-errorlogs",
    ),
    "CI splits the tests": (
        UV | workflow("pytest a") | workflow("pytest b", name="b"),
        "uv sync --locked",
        PYTEST,
    ),
    "CI runs tox": (
        {
            "setup.py": "",
            "tox.ini": "[testenv]\ndeps =\n a\n old: b\nsetenv = PYTHONPATH={toxinidir}\n"
            "commands = django-admin test {posargs}",
        }
        | workflow("tox"),
        f"{VENV} -e . && {PIP} a",
        "PYTHONPATH=. .venv/bin/python -m django test",
    ),
    "only CI knows the tests": (workflow("./mvnw -B deploy", "./mvnw -B verify"), None, "./mvnw -B verify"),
    "invalid manifests": (
        {"package.json": '{"scripts": 1, "workspaces": 2}', "Cargo.toml": "[", "pyproject.toml": "tool = 1"},
        f"{NPM_INSTALL} && cargo fetch",
        "cargo build",
    ),
}


@pytest.mark.parametrize(("files", "setup", "check"), PROJECTS.values(), ids=PROJECTS)
@pytest.mark.costly
def test_detection(
    repository: Repository, files: dict[str, str], setup: str | None, check: str | None
) -> None:
    """The setup and the check suit the project, and agents may run the check."""
    repository.commit(files)
    output = repository.init("--no-sandbox")
    settings = repository.settings
    assert (repository.whole_setup, settings.landing.check) == (setup, check)
    assert settings.landing.preflight == ("require" if check else "warn")
    assert ("each change will wait for your approval" in output) == (check is None)
    assert check is None or Rules(settings.agents[0].allow).allow(Request("execute", check), "/")
    assert str(repository.path) not in (repository.path / config.FILE).read_text()


SYNC = "uv sync --locked"
ONLY_DEPENDENCIES = "--no-install-workspace"
WITH_SCRIPT = {"workspaces": ["a"], "scripts": {"test": "mocha", "prepare": "husky"}}
MEMBER = {"a/package.json": package(scripts={"postinstall": "tsc"})}
# The committed files, and the expected `install` and `setup`.
SPLITS = {
    "uv": (UV, f"{SYNC} {ONLY_DEPENDENCIES}", SYNC),
    "uv without pytest": (
        UV | {"pyproject.toml": "[project]"},
        f"{SYNC} {ONLY_DEPENDENCIES} && uv pip install --quiet --python .venv pytest",
        f"{SYNC} --inexact",
    ),
    "Poetry": (
        {"pyproject.toml": "[tool.poetry.dev-dependencies]\npytest = '*'", **TESTS},
        f"{POETRY} --no-root",
        POETRY,
    ),
    "requirements": ({"requirements.txt": "pytest", **TESTS}, f"{VENV} -r requirements.txt", None),
    "a package": (
        {"pyproject.toml": "[project.optional-dependencies]\ntest = ['pytest']", **TESTS},
        f"{VENV} -e '.[test]'",
        f"{PIP} --no-deps -e .",
    ),
    "npm and Cargo": (
        {"package.json": package(), "Cargo.toml": "", "a.rs": "#[test]"},
        NPM_INSTALL,
        "cargo fetch",
    ),
    "install scripts": (
        {"package.json": json.dumps(WITH_SCRIPT), **MEMBER},
        NPM_INSTALL,
        "npm run postinstall --workspaces --if-present && npm run prepare",
    ),
    "install scripts that Yarn cannot rerun": (
        {"package.json": json.dumps(WITH_SCRIPT), "yarn.lock": "", **MEMBER},
        None,
        "yarn install --frozen-lockfile",
    ),
    "an install script that may not run twice": (
        {"package.json": package(scripts={"postinstall": "mkdir out"})},
        None,
        NPM_INSTALL,
    ),
    "install scripts that are turned off": (
        {"package.json": json.dumps(WITH_SCRIPT), ".npmrc": "ignore-scripts=true"},
        None,
        NPM_INSTALL,
    ),
    "submodules": (
        {"package.json": package(), ".gitmodules": ""},
        None,
        f"git submodule update --init --recursive && {NPM_INSTALL}",
    ),
}


@pytest.mark.parametrize(("files", "install", "setup"), SPLITS.values(), ids=SPLITS)
def test_the_project_is_built_apart_from_its_dependencies(repository, files, install, setup):
    repository.commit(files)
    repository.init("--no-sandbox")
    assert (repository.settings.workspace.install, repository.settings.workspace.setup) == (install, setup)
    assert "install =" not in repository.init("--print", "--setup", "make")


@pytest.mark.external
def test_what_the_check_leaves_out_is_listed(repository: Repository) -> None:
    repository.commit(
        BUILT | workflow("npm install eslint", "npm run lint", "npm run test", services={"redis": {}})
    )
    assert "`check`:\n  tests that need the service 'redis'\n  npm run lint\nNext" in repository.init(
        "--no-sandbox"
    )
    assert "# Not covered: npm run lint\n" in (repository.path / config.FILE).read_text()
    assert "Not covered: npm" not in repository.init("--print", "--check", "npm run lint && npm test")
    repository.commit(workflow(uses="team/shared/ci.yml@v1"))
    assert "Not covered: the workflow 'team/shared/ci.yml'" in repository.init("--print")


@pytest.mark.parametrize(
    ("setting", "choices"),
    [
        ("effect_classes = ['x']", "Must be one of read, write"),
        ("[landing]\nstrategy = 'SQUASH'", "landing.strategy: Must be one of merge, squash, rebase"),
        ("[landing]\npreflight = false", "require, warn, skip"),
        ("[sandbox]\nbackend = 'x'", "auto, bubblewrap"),
        ("[sandbox]\nnetwork = 'x'", '"none" or a list of hosts'),
        ("[forge]\nkind = 'x'", "github, gitea, forgejo"),
    ],
)
def test_an_invalid_setting_lists_its_choices(setting: str, choices: str) -> None:
    with pytest.raises(InvalidRequest, match=choices):
        config.parse(f"[[agents]]\ncommand = 'a'\n{setting}".encode(), Path(config.FILE))


@pytest.mark.external
def test_a_command_as_the_agent(repository: Repository) -> None:
    assert "do not apply to --command" in repository.init("--command", "a", "--live", agent=None, code=2)
    assert "agents[0].command" in repository.init("--command", "", agent=None, code=1)
    assert "not installed" not in repository.init("--command", 'A="b" ./fix', agent=None)
    assert [block.command for block in repository.settings.agents] == ['A="b" ./fix']


@cases("real", False, True)
def test_ctest_decides_and_leaves_nothing_to_commit(repository: Repository, real: bool) -> None:
    """Only the long form needs CMake. Otherwise, shell functions write and test in the build directory."""
    stand_ins = 'cmake() { [ $1 = --build ] || touch "$4/cache"; }; ctest() (cd "$2" && grep good ../value); '
    repository.commit({"CMakeLists.txt": "project(a NONE)\nenable_testing()\nadd_test(a grep good ../value)"})
    repository.init("--no-sandbox")
    script = "" if real else stand_ins
    script += f"{repository.settings.workspace.setup} && {repository.settings.landing.check}"
    for value in ("good", "bad"):
        repository.commit({"value": value})
        assert (subprocess.call(["sh", "-c", script]) == 0) == (value == "good")
        assert repository.git("status", "--porcelain") == ""


@pytest.mark.costly
def test_a_stale_lock_file_fails_the_setup(repository: Repository, monkeypatch: pytest.MonkeyPatch) -> None:
    """With a mirror, uv would take every lock file for stale, so `init` reports the gap instead."""
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=":")
    monkeypatch.setenv("UV_OFFLINE", "1")
    monkeypatch.setenv("TESSERA_PORT", "0")
    repository.write({"pyproject.toml": "[project]\nname = 'a'\nversion = '1'"})
    subprocess.run(["uv", "lock"], check=True)
    repository.commit({})
    repository.init("--no-sandbox")
    repository.commit({"pyproject.toml": "[project]\nname = 'a'\nversion = '2'"})
    result = subprocess.run([*TESSERA, "up", "--drain"], capture_output=True, text=True, check=False)
    assert "The lock file is stale" in result.stderr, result.stderr
    monkeypatch.setenv("UV_DEFAULT_INDEX", "https://mirror.example/simple")
    assert "Not covered: a stale uv.lock" in repository.init("--print")


def test_defaults_for_a_new_project(repository: Repository, tmp_path: Path) -> None:
    """Each worktree has its own environment and build output. Only `swarm.toml` is created."""
    repository.commit({**UV, "Cargo.toml": "", "src/lib.rs": "#[test]"})
    repository.git("remote", "add", "origin", "../origin")
    repository.git("remote", "add", "team", "../team")
    repository.git("config", "branch.main.remote", "team")
    repository.git("config", "branch.main.merge", "refs/heads/main")
    repository.git("config", "commit.gpgsign", "true")

    assert "detected: uv (pyproject.toml), Cargo (Cargo.toml)" in repository.init("--no-sandbox")
    settings = repository.settings
    assert settings.sandbox == config.Sandbox(enabled=False)
    assert settings.workspace.env == {
        "PATH": "${TESSERA_WORKTREE}/.venv/bin:${PATH}",
        "VIRTUAL_ENV": "${TESSERA_WORKTREE}/.venv",
        "UV_PROJECT_ENVIRONMENT": ".venv",
        "CARGO_TARGET_DIR": "${TESSERA_WORKTREE}/target",
    }
    assert settings.landing == config.Landing(
        check=f"{PYTEST} && cargo test",
        strategy="squash",
        timeout_seconds=1800,
        preflight="require",
        sign=True,
        hooks=True,
        max_file_mb=10,
        gates=True,
    )
    assert '\n# push = "team" ' in (repository.path / config.FILE).read_text()
    rules = Rules(settings.agents[0].allow)
    for command in (
        "pytest",
        "pytest -k a",
        "uv run pytest -x",
        ".venv/bin/python -m pytest a",
        "cargo test a",
        "git commit -m Fix",
    ):
        assert rules.allow(Request("execute", command), "/"), command
    for command in ("pytest-watch", "uv run rm", "cargo publish", "python3 -m pip install a"):
        assert not rules.allow(Request("execute", command), "/"), command
    assert repository.git("status", "--porcelain", "--ignored") == "?? swarm.toml\n"
    assert not (tmp_path / "state").exists()


@pytest.mark.external
def test_the_sandbox_is_on_where_it_works(
    repository: Repository, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Downloads are shared, and registry settings are mentioned but stay hidden. Only a flag disables it."""
    repository.commit({**UV, "package.json": package()})
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / ".npmrc").write_text("token")
    output = repository.init()
    assert "sandbox:  on (bubblewrap), with a closed network" in output
    assert "the sandbox hides private settings in ~/.npmrc." in output
    settings = repository.settings
    assert (settings.sandbox, settings.agents[0].allow) == (config.Sandbox(), ())
    assert settings.workspace.caches == {"downloads": ""}
    assert settings.workspace.env["UV_CACHE_DIR"] == "${TESSERA_CACHE_DOWNLOADS}/uv"
    assert settings.workspace.env["npm_config_cache"] == "${TESSERA_CACHE_DOWNLOADS}/npm"
    assert '\n# read = ["~/.npmrc"] ' in (repository.path / config.FILE).read_text()

    (repository.path / config.FILE).unlink()
    _install_only(tmp_path, monkeypatch, git=None)
    monkeypatch.setattr(Landlock, "problem", lambda _: "it needs a newer kernel")
    assert "the sandbox is not available" in repository.init("--sandbox", code=1)
    assert "bubblewrap: it is not installed (for example: sudo apt-get" in repository.init()
    assert repository.settings.sandbox == config.Sandbox()
    (repository.path / config.FILE).unlink()
    repository.init("--no-sandbox")
    settings = repository.settings
    assert (settings.sandbox, settings.workspace.caches) == (config.Sandbox(enabled=False), {})
    assert "execute pytest *" in settings.agents[0].allow


def test_options_override_detection(repository: Repository) -> None:
    repository.commit(UV)
    repository.git("remote", "add", "origin", "../origin")
    check = 'test "a && rm -r b" = \U0001f600\\'
    options = ["--agent", "codex", "--model", "codex=small", "--count", "3", "--live", "--setup", "make deps"]
    repository.init(*options, "--check", check, "--into", "agents", "--push", "origin", "--no-sandbox")
    settings = repository.settings
    blocks = [(block.program, block.model, block.count, block.live) for block in settings.agents]
    assert blocks == [("sh", None, 3, True), ("codex", "small", 3, True)]
    assert (settings.workspace.setup, settings.landing.check) == ("make deps", check)
    assert (settings.landing.into, settings.landing.push, settings.landing.preflight) == (
        "agents",
        "origin",
        "warn",
    )
    assert [rule for rule in settings.agents[0].allow if "rm" in rule] == [f"execute {check}"]

    printed = repository.init("--print", "--setup", "", "--model", "large")
    assert 'model = "large"' in printed
    assert "\nsetup =" not in printed
    assert repository.settings == settings


def test_warnings(repository: Repository, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Missing programs, uncommitted manifests and a detached HEAD are reported, and the file is written."""
    repository.commit({})
    repository.git("switch", "--quiet", "--detach")
    repository.write({"go.mod": ""})
    _install_only(tmp_path, monkeypatch, git=None)
    assert "no agent program found: install one of claude" in repository.init(agent=None, code=1)

    _install_only(tmp_path, monkeypatch, git=None, codex="true")
    output = repository.init("--no-sandbox", agent=None)
    warnings = [line for line in output.splitlines() if line.startswith("warning: ")]
    assert warnings[:2] == [
        "warning: go is not installed, or not in the PATH",
        "warning: go.mod is not committed, so agents will not see it: commit it first",
    ]
    assert "is not on a branch: run `git switch`" in warnings[2]
    assert [block.program for block in repository.settings.agents] == ["codex"]
    assert "warning: claude is not installed" in repository.init("--print", agent="claude")


def test_refusals(repository: Repository, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each error names its cause, and no file is written or replaced."""
    assert "has no remote 'origin'" in repository.init("--push", "origin", code=1)
    assert "as in sh=large" in repository.init("--agent", "codex", "--model", "large", code=2)
    assert "For a plain script, use --command" in repository.init("--agent", " ", code=1)
    assert "agents[1].program" in repository.init("--agent", " ", code=1)
    assert not (repository.path / config.FILE).exists()
    repository.write({config.FILE: "mine"})
    assert "already exists: edit or remove it" in repository.init(code=1)
    assert (repository.path / config.FILE).read_text() == "mine"

    repository.git("clone", "--quiet", "--bare", ".", str(tmp_path / "bare"))
    monkeypatch.chdir(tmp_path / "bare")
    assert "is a bare repository" in repository.init(code=1)
    _install_only(tmp_path, monkeypatch, git="echo git version 2.30.2")
    assert "agents need git 2.31 or newer, but this is git version 2.30.2" in repository.init(code=1)


def test_new_repository_on_a_branch_named_tessera(
    repository: Repository, monkeypatch: pytest.MonkeyPatch
) -> None:
    """From a subdirectory too, the file goes in the root. The first commit leaves staged files staged."""
    repository.git("switch", "--quiet", "--create", "tessera")
    repository.write({"src/a.txt": ""})
    repository.git("add", "src")
    monkeypatch.chdir(repository.path / "src")
    repository.init()
    assert repository.git("log", "--format=%s", "tessera") == "Initial commit\n"
    assert repository.git("status", "--porcelain") == "A  src/a.txt\n?? swarm.toml\n"


def _install_only(directory: Path, monkeypatch: pytest.MonkeyPatch, **programs: str | None) -> None:
    """Leave only these programs in the PATH. Each is a shell script, or None for the real program."""
    (directory / "bin").mkdir(exist_ok=True)
    for name, script in programs.items():
        file = directory / "bin" / name
        if script is not None:
            file.unlink(missing_ok=True)
            file.write_text(f"#!/bin/sh\n{script}\n")
            file.chmod(0o755)
        elif not file.exists():
            file.symlink_to(shutil.which(name))
    monkeypatch.setenv("PATH", str(directory / "bin"))
