"""Land changes in a sample project, and run its commands in a new clone for comparison."""

import itertools
import os
import re
import shutil
import subprocess
import tempfile
from pathlib import Path

from tessera.core.runtime import real_runtime
from tessera.repository.checks import results
from tessera.repository.config import Workspace
from tessera.repository.git.repository import Repository
from tessera.repository.git.state_directory import remove_tree
from tessera.repository.processes import environment
from tessera.repository.processes.launcher import never
from tessera.repository.workspace.installations import Reuse
from tessera.repository.workspace.workspaces import Workspaces
from tests.landing.caches import projects
from tests.landing.target_runs import check_target, checker_of
from tests.support.team.landings import finish, land, outcome


class Scenario:
    """A project with shared caches, as `tessera init` declares them."""

    def __init__(self, project, sample, outside, compiled_go):
        self.project = project
        self.sample = sample
        self.outage = outside / "outage"
        self._outside = outside
        self._compiled_go = compiled_go
        self._numbers = itertools.count()
        self.workspace = Workspace(
            install=sample.install, setup=sample.setup, env=sample.env, caches={"downloads": ""}
        )
        good = {name: versions[0] for name, versions in sample.versions.items()}
        self.commit({".gitignore": projects.IGNORED} | sample.files | good)
        self._repository = Repository(project.path, real_runtime())
        results.accept_failures(project.state, [projects.SERVICE_TEST])
        self.empty_caches()

    def commit(self, files):
        """Commit files to `main` as the user."""
        for name, content in files.items():
            path = self.project.write(name, content)
            if isinstance(content, bytes):
                path.write_bytes(content)
        self.project._git("add", "--", *files)
        self.project.git("commit", "--quiet", "--allow-empty", "-m", "Edit", "--", *files)

    def lands(self, files):
        """Submit a change. Return its commit, and whether it has landed."""
        name = f"change-{next(self._numbers)}"
        finish(self.project, {name: files | {name: "text"}})
        commit = self.project.git("rev-parse", f"tessera/{name}/1")
        land(self.project, check=self.sample.check, workspace=self.workspace)
        repair = outcome(self.project, name).get("sent_back")
        if repair:
            self.project.store.cancel(name, "not needed")
        return commit, not repair

    def failures_in_new_clone(self, commit):
        """Return the tests that fail on `commit` with empty caches, or a word for any other failure."""
        directory = Path(tempfile.mkdtemp(dir=self._outside))
        clone = directory / "clone"
        self.project.git("clone", "--quiet", "--no-checkout", "--shared", ".", str(clone))
        self.project.git("-C", str(clone), "checkout", "--quiet", commit)
        self._create_caches(directory / "caches")
        base = os.environ | {"TESSERA_CACHE_DOWNLOADS": str(directory / "caches")}
        command = " && ".join(filter(None, (self.workspace.commands, self.sample.check)))
        env = environment.extended(base, self.sample.env)
        run = subprocess.run(
            ["sh", "-c", command], cwd=clone, env=env, capture_output=True, text=True, check=False
        )
        remove_tree(directory)
        if run.returncode == 0:
            return set()
        return set(re.findall(r"(?m)^(?:FAIL|ERROR): (test_\w+)", run.stderr)) or {"failed"}

    # These change the state of the caches.

    def empty_caches(self):
        self._create_caches(self.project.state / "caches/downloads")

    def check_target(self):
        return check_target(self.project, self.sample.check, self.workspace)

    def prepare_target(self):
        checker_of(self.project, self.sample.check, self.workspace).prepare_target(never)

    def run_agent(self, command="true"):
        """Set up an agent's worktree, run `command` and the check there, and remove it."""
        repository = self._repository
        workspaces = Workspaces(repository, self.workspace, print)
        worktree, _ = repository.worktrees.begin(f"agent-{next(self._numbers)}", 1, repository.local_target())
        workspaces.prepare(worktree, reuse=Reuse(lambda: True))
        workspaces.launcher(worktree).run(f"{command}; {self.sample.check}", timeout=500)
        workspaces.remove(worktree, None)

    def _create_caches(self, directory):
        remove_tree(directory)
        directory.mkdir(parents=True)
        if self._compiled_go:
            shutil.copytree(self._compiled_go, directory / "go", copy_function=os.link)
