"""From `tessera init` to a rejected change and a landed one, with the real uv, npm and Cargo.

The projects have no external dependencies, so nothing is downloaded.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.support.long_runs import cases
from tests.support.team.in_process import invoke
from tests.support.team.project import AGENT, AGENT_SCRIPT, Project

pytestmark = pytest.mark.external


class Shape(NamedTuple):
    """A small project. Its tests import a function `one` from `library`, and need the ignored `.env`."""

    files: dict[str, str]
    install: str  # what the user has run in the checkout
    test: str  # how an agent runs the tests
    test_file: str
    library: str
    failure: str  # in the check's output after `one` is renamed
    fixed: str  # the library with both names


UV = Shape(
    files={
        "pyproject.toml": '[project]\nname = "shop"\nversion = "1"\nrequires-python = ">=3.11"\n'
        '[build-system]\nrequires = ["uv_build"]\nbuild-backend = "uv_build"',
        "src/shop/__init__.py": "one = lambda: 1",
        "tests/__init__.py": "",
        "tests/test_shop.py": "import os, sys, unittest\nfrom shop import one\n"
        "class Test(unittest.TestCase):\n"
        "    def test(self): assert os.path.exists('.env') and os.path.samefile(sys.prefix, '.venv')",
    },
    install="uv sync",
    test="python -m unittest -v",
    test_file="tests/test_shop.py",
    library="src/shop/__init__.py",
    failure="cannot import name 'one'",
    fixed="uno = one = lambda: 1",
)
NPM_WORKSPACE = Shape(
    files={
        "package.json": json.dumps({"name": "shop", "workspaces": ["packages/*"]}),
        "packages/lib/package.json": json.dumps({"name": "shop-lib", "version": "1.0.0"}),
        "packages/lib/index.js": "exports.one = () => 1",
        "packages/app/package.json": json.dumps(
            {"name": "shop-app", "dependencies": {"shop-lib": "1.0.0"}, "scripts": {"test": "node test.js"}}
        ),
        "packages/app/test.js": "require('fs').statSync('../../.env'); require('shop-lib').one()",
    },
    install="npm install --no-audit --no-fund",
    test="npm test --workspace packages/app",
    test_file="packages/app/test.js",
    library="packages/lib/index.js",
    failure="one is not a function",
    fixed="exports.uno = exports.one = () => 1",
)
CARGO = Shape(
    files={
        "Cargo.toml": '[package]\nname = "shop"\nversion = "1.0.0"\nedition = "2021"\n'
        "[lib]\ntest = false\ndoctest = false\n[profile.dev]\ndebug = false",
        "src/lib.rs": "pub fn one() -> u8 { 1 }",
        "tests/shop.rs": '#[test] fn test() { shop::one(); std::fs::metadata(".env").unwrap(); }',
    },
    install="cargo generate-lockfile",
    test="cargo test --quiet",
    test_file="tests/shop.rs",
    library="src/lib.rs",
    failure="cannot find function `one`",
    fixed="pub fn uno() -> u8 { 1 } pub use uno as one;",
)


@cases(
    "shape",
    pytest.param(UV, id="uv"),
    pytest.param(NPM_WORKSPACE, id="npm workspace"),
    pytest.param(CARGO, id="Cargo"),
)
def test_from_init_to_landing(project: Project, tmp_path: Path, shape: Shape) -> None:
    """The detected check rejects a renamed function, although the packages in the checkout still have it.

    The agent then restores the old name and runs the tests without a question, and its change lands.
    """
    shared_build = tmp_path / "shared-build"
    project.env |= {
        "PATH": os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"]]),
        "UV_CACHE_DIR": str(tmp_path / "uv"),
        "UV_OFFLINE": "1",
        "UV_PYTHON": os.path.realpath(sys.executable),
        "npm_config_cache": str(tmp_path / "npm"),
        "npm_config_offline": "true",
        "npm_config_update_notifier": "false",
        "CARGO_HOME": str(tmp_path / "cargo"),
        "CARGO_TARGET_DIR": str(shared_build),
    }
    ignored = "\n".join([".env", ".venv", "__pycache__", "node_modules", "target"])
    for name, text in {**shape.files, ".env": "MODE=test", ".gitignore": ignored}.items():
        project.write(name, text)
    subprocess.run(shape.install.split(), cwd=project.path, env=project.env, check=True)
    project.git("add", "--", ".", ":!user")
    project.git("commit", "--quiet", "-m", "Add the project", "--", ".", ":!user")
    start = project.git("rev-parse", "main")
    installed = _ignored_files(project)

    assert "warning" not in invoke(project, "init", "--agent", AGENT)
    # The scripted agent is not a known program, so the sandbox must be told what it needs.
    settings = project.path / "swarm.toml"
    needs = {
        "read": [str(AGENT_SCRIPT)],
        "write": [project.env["SCRIPTED_SESSIONS"]],
        "env": ["SCRIPTED_*", "npm_config_update_notifier"],
    }
    lines = "".join(f"{name} = {json.dumps(value)}\n" for name, value in needs.items())
    settings.write_text(settings.read_text().replace("enabled = true\n", f"enabled = true\n{lines}"))
    assert "`copy` under [workspace]" in project.run("up", "--drain", code=1)
    no_review = "review.by_default = false\n"  # the scripted agent gives no verdict
    settings.write_text(no_review + settings.read_text().replace("# copy =", "copy ="))
    project.store.define_queue("tasks", max_attempts=1)
    renamed = shape.files[shape.library].replace("one", "uno")
    steps = f"write {shape.library} {renamed}", f"fix write {shape.library} {shape.fixed}"
    project.task("rename", *steps, f"fix run {shape.test}", queue="tasks")
    output = project.run("up", "--drain")

    rejected, _ = project.store.code_change("rename").rounds
    assert shape.failure in rejected.why
    assert "landed: Do rename (1 file" in output
    assert project.git("log", "--format=%s", f"{start}..main") == "Do rename"
    assert project.git("diff", "--name-only", start, "main") == shape.library
    assert project.git("show", f"main:{shape.library}") == shape.fixed
    assert project.status() == ["?? swarm.toml"]
    assert _ignored_files(project) == installed
    assert list(project.path.glob(f"**/{shape.test_file}")) == [project.path / shape.test_file]
    assert not shared_build.exists()
    assert "sandbox: bubblewrap" in output


def _ignored_files(project: Project) -> dict[str, int]:
    """Map the checkout's ignored files, such as installed dependencies, to their modification times."""
    names = project.git("ls-files", "--others", "--ignored", "--exclude-standard", ":!.tessera").splitlines()
    return {name: (project.path / name).lstat().st_mtime_ns for name in names}
