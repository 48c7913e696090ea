"""Which files that git ignores go back to their author, which are announced, and which are caches."""

from __future__ import annotations

import subprocess

import pytest

from tessera.core.runtime import real_runtime
from tessera.repository.git.repository import Repository
from tessera.team.agents.committing import ignored_files
from tests.support.team.project import Project

pytestmark = pytest.mark.costly

RULES = "lib/ build/ dist/ bin/ data/ gen/ .env* *.log *.sql .* !.gitignore node_modules __pycache__ env tool"
TRACKED = ("web/page.js", "web/index.js", "src/fare.ts", "app/main.py", "local.ini", "package.json")
SETUP = "put gen/schema.py; put dist/old.js"
# What the agent does, the files that it is asked about, and any others that are announced.
CASES = {
    "imported": (
        "put web/lib/stops.js; echo \"import './lib/stops'\" >> web/page.js",
        "web/lib/stops.js",
        None,
    ),
    "not imported": ("put app/lib/stops.py", "app/lib/stops.py", None),
    "entry point": ("put web/lib/index.js; echo \"import './lib'\" >> web/page.js", "web/lib/index.js", None),
    "namesake": ("put app/lib/main.py", "app/lib/main.py", None),
    "nested build directory": ("put app/build/steps.py", "app/build/steps.py", None),
    "imported from build": (
        "put build/steps.py; echo 'import build.steps' >> app/main.py",
        "build/steps.py",
        None,
    ),
    "script": ("put bin/export", "bin/export", None),
    "fixture": ("put data/stops.csv; echo 'read(\"stops.csv\")' >> app/main.py", "data/stops.csv", None),
    "template": ("put .env.example", ".env.example", None),
    "beside generated files": ("put gen/extra.py", "gen/extra.py", None),
    "edit of a generated file": ("echo more >> gen/schema.py", "gen/schema.py", None),
    "new language": ("put 001.sql", None, "001.sql"),
    "settings": ("put .vscode/launch.json", None, ".vscode/launch.json"),
    "secrets": ("put .env", None, ".env"),
    "log": ("put run.log; echo 'open(\"run.log\")' >> app/main.py", None, "run.log"),
    "program": ("printf 'ELF\\0' > tool", None, "tool"),
    "compiled": ("put lib/fare.js; put lib/page.js", None, "lib/"),
    "bundle": ("put dist/all.js; echo 'bundle --out dist/all.js' > make.sh", None, "dist/all.js"),
    "copied by a build": ("put build/lib/app/main.py", None, "build/lib/app/main.py"),
    "caches": ("put node_modules/a/b.js; put app/__pycache__/main.pyc; put .ruff_cache/a", None, None),
    "virtual environment": ("put env/pyvenv.cfg; put env/lib/site.py", None, None),
    "added by force": ("put web/lib/stops.js; git add -f web/lib", None, None),
    "untracked": ("git rm -q --cached local.ini; echo local.ini >> .gitignore", None, None),
}


@pytest.mark.parametrize("case", CASES)
def test_what_becomes_of_an_ignored_file(project: Project, case: str) -> None:
    script, asked, announced = CASES[case]
    for name in TRACKED:
        (project.path / name).parent.mkdir(exist_ok=True)
        project.write(name, "text")
    project.git("add", *TRACKED)
    project.git("commit", "--quiet", "-m", "Add the sources")
    project.commit(".gitignore", RULES.replace(" ", "\n"))
    repository = Repository(project.path, real_runtime())
    worktree, place = repository.worktrees.begin("task", 1, repository.starting_point())

    def run(commands: str) -> None:
        put = 'put() { mkdir -p "$(dirname "$1")"; echo text > "$1"; }'
        subprocess.run(["sh", "-ec", f"{put}; {commands}"], cwd=worktree.path, env=project.env, check=True)

    run(SETUP)
    ignored_files.record(worktree)
    run(f"git status > /dev/null; {script}")
    worktree.stage()
    found = ignored_files.IgnoredFiles(worktree, place.base)

    assert (found.request().partition("worktree: ")[2].partition(". If")[0] or None) == asked
    assert (found.warning(has_commit=True).partition(": ")[2] or None) == (asked or announced)
