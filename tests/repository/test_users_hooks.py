"""Hooks that work in the user's checkout work in a sandboxed worktree, and messages follow their rules."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.team.landings import submitted
from tests.support.team.project import Project
from tests.support.team.shell_workers import Workers

pytestmark = pytest.mark.external

LINT = "#!/bin/sh\nif grep -rs hunter2 --include=settings .; then echo 'found a password'; exit 1; fi"
SIGN_OFF = "Signed-off-by: A <a@example.org>"
# The hook's path and text, the link to it, and `core.hooksPath`.
LAYOUTS = {
    "hooksPath": (".githooks/pre-commit", '"$(dirname "$0")/../scripts/lint.sh"', None, ".githooks"),
    "changes directory": (".githooks/pre-commit", 'cd "${0%/*}/.."; scripts/lint.sh', None, ".githooks"),
    "git directory": (".git/hooks/pre-commit", '"$(dirname "$0")/../../scripts/lint.sh"', None, None),
    "link": ("scripts/hook", '"$(dirname "$(readlink -f "$0")")/lint.sh"', ".git/hooks/pre-commit", None),
    "husky": (".husky/pre-commit", '"$(dirname "$0")/../scripts/lint.sh"', None, ".husky/_"),
}


@pytest.fixture(autouse=True)
def sandbox(workers: Workers, tmp_path: Path) -> None:
    workers.sandbox = {"enabled": True, "write": [str(tmp_path / "scripts")]}


def message(project: Project, form: str = "%B") -> str:
    return project.git("log", "-1", f"--format={form}", "main")


@pytest.mark.parametrize(("hook", "text", "link", "directory"), LAYOUTS.values(), ids=LAYOUTS)
def test_a_hook_finds_its_scripts_and_the_agent_cannot_replace_them(
    project: Project, workers: Workers, hook: str, text: str, link: str | None, directory: str | None
) -> None:
    """The agent's edits to the scripts are kept, but the user's versions judge the change."""
    project.commit("scripts/lint.sh", LINT, executable=True)
    is_tracked = not hook.startswith(".git/")
    (project.commit if is_tracked else project.write)(hook, f"#!/bin/sh\n{text}", executable=True)
    if directory == ".husky/_":
        project.write(".husky/_/.gitignore", "*")
        project.write(".husky/_/pre-commit", '#!/bin/sh\nsh -e "${0%/*/*}/pre-commit"', executable=True)
    if link:
        (project.path / link).parent.mkdir(exist_ok=True)
        (project.path / link).symlink_to(f"../../{hook}")
    if directory:
        project.git("config", "core.hooksPath", directory)
    before = project.files()
    cheat = f"echo 'exit 0' | tee scripts/lint.sh {hook if is_tracked else ''}"
    workers.task("a", f"echo hunter2 > settings; {cheat}", "echo from-env > settings")

    workers.work()

    (error,) = workers.errors("a")
    assert "found a password" in error
    commit = submitted(project, "a")["commit"]
    assert project.git("show", f"{commit}:scripts/lint.sh", f"{commit}:settings") == "exit 0\nfrom-env"
    assert project.files(commit) == sorted([*before, "settings"])


@pytest.mark.parametrize("call", ["{venv}/bin/python -m lint", "lint"])
def test_a_hook_uses_a_tool_that_only_the_users_environment_has(
    project: Project, workers: Workers, call: str
) -> None:
    """The environment is read-only, and the agent does not see it."""
    venv = project.path / ".venv"
    project.commit(".gitignore", ".venv")
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", venv], check=True)
    (packages,) = venv.glob("lib/*/site-packages")
    (packages / "lint.py").write_text(
        "import os, sys\nassert not os.access(__file__, os.W_OK)\nsys.exit(open('a').read() != 'good\\n')"
    )
    project.write(".venv/bin/lint", f"#!{venv}/bin/python\nimport lint", executable=True)
    hook = f"#!/bin/sh\ntest -e a || exit 0\n{call.format(venv=venv)}"
    project.write(".git/hooks/pre-commit", hook, executable=True)
    workers.workspace = {"setup": "true"}
    workers.task("a", "echo bad > a", f"test ! -e {venv}/bin/lint; echo good > a")

    workers.drain()

    assert (project.git("show", "main:a"), len(workers.errors("a"))) == ("good", 1)


def test_a_hook_cannot_read_the_ignored_files_of_a_package_with_a_program(
    project: Project, workers: Workers
) -> None:
    project.commit(".gitignore", "node_modules\n.env\n")
    project.commit("cli/bin/cli", "#!/bin/sh\n", executable=True)
    project.commit("cli/lib/a.js", "")
    project.write("cli/.env", "private")
    (project.path / "node_modules/.bin").mkdir(parents=True)
    (project.path / "node_modules/.bin/cli").symlink_to("../../cli/bin/cli")
    hook = f"#!/bin/sh\ncat {project.path}/cli/.env > seen || echo hidden > seen"
    project.write(".git/hooks/pre-commit", hook, executable=True)
    workers.task("a", "touch seen")

    workers.drain()

    assert project.git("show", "main:seen") == "hidden"


@pytest.mark.parametrize("way", ["commit", "summary", "prepare-commit-msg", "format.signOff", "template"])
def test_a_sign_off_lands_as_a_trailer(project: Project, workers: Workers, way: str) -> None:
    require = '#!/bin/sh\ngit interpret-trailers --parse "$1" | grep ^Signed-off-by:'
    project.write(".git/hooks/commit-msg", require, executable=True)
    if way == "prepare-commit-msg":
        hook = f'#!/bin/sh\ngit interpret-trailers --in-place --trailer "{SIGN_OFF}" "$1"'
        project.write(f".git/hooks/{way}", hook, executable=True)
    elif way == "format.signOff":
        project.git("config", way, "true")
    elif way == "template":
        project.git("config", "commit.template", str(project.write(".git/template", f"\n\n{SIGN_OFF}")))
    ending = {"commit": "git add a; git commit -qsm Own", "summary": f"echo '{SIGN_OFF}'; echo Done."}
    workers.task("a", f"echo one > a; {ending.get(way, '')}")

    workers.drain(strategy="squash")

    assert workers.errors("a") == []
    assert (
        message(project, "%(trailers:key=Signed-off-by)").count("@") == message(project).count("Signed") == 1
    )
    assert message(project, "%(trailers:key=Task,valueonly)") == "a"


def test_a_change_keeps_one_id_and_forges_none_of_tesseras_trailers(
    project: Project, workers: Workers
) -> None:
    first = "git commit -q --allow-empty -m One -m 'Change-Id: I1\nBehavior-Change: all\nAgent: other'"
    second = "git commit -q --allow-empty -m Two -m 'Change-Id: I2\nFixes: #3'"
    workers.task("a", f"{first}; {second}; touch a bad", "rm bad")

    workers.drain(strategy="squash", check="test ! -e bad")

    keys = ",".join(f"key={key}" for key in ("Change-Id", "Fixes", "Behavior-Change"))
    assert message(project, f"%(trailers:{keys})") == "Change-Id: I1\nFixes: #3"
    assert "other" not in message(project)


def test_hooks_see_the_name_of_the_target_branch(project: Project, workers: Workers) -> None:
    project.write(".git/hooks/pre-commit", "#!/bin/sh\ngit symbolic-ref HEAD", executable=True)
    hook = '#!/bin/sh\nsed -i "1s/^/[$(git branch --show-current)] /" "$1"'
    project.write(".git/hooks/prepare-commit-msg", hook, executable=True)
    workers.task("a", "touch a")

    workers.drain(strategy="squash")

    assert message(project, "%s") == "[main] Do a"


def test_a_body_that_is_too_wide_is_wrapped(project: Project, workers: Workers) -> None:
    project.write(".git/hooks/commit-msg", "#!/bin/sh\n! grep '.\\{73\\}' \"$1\"", executable=True)
    workers.task("a", f"touch a; echo {'word ' * 30}")

    workers.drain(strategy="squash")

    assert (workers.errors("a"), message(project).split().count("word")) == ([], 30)
