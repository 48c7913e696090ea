"""One seeded history of a user who runs real git commands while a lander updates their checkout.

This is a program, because it needs a mount namespace for a small disk: `python -m … DIRECTORY SEED COUNT`.
The lander is another process, which is slowed down and killed at random steps of the update.
"""

from __future__ import annotations

import multiprocessing
import os
import random
import shutil
import signal
import subprocess
import sys
import time
from collections import Counter
from pathlib import Path

import tessera
from tessera.core.locations import checkout_update
from tessera.core.runtime import real_runtime
from tessera.core.system.file_lock import locked
from tessera.landing.merging import destinations, turns
from tessera.repository import blockers
from tessera.repository.config import Landing, Sandbox
from tessera.repository.git import checkout_recovery
from tessera.repository.git.target_branch import TargetBranch
from tessera.repository.worker_spec import WorkerSpec
from tessera.team.supervisor.lander import create_worker
from tests.support.team.landings import QUEUE, finish, outcome
from tests.support.team.project import Project
from tests.system.agents.waiting import until

SIDE_BRANCHES = ("release", "topic")
STEPS = {"open", "os.rename", "os.remove", "os.mkdir", "subprocess.Popen"}  # audit events
UNFINISHED = ("MERGE_HEAD", "rebase-merge", "rebase-apply")


def run_lander(path, env, seed, is_updating):
    os.environ.update(env)
    rng = random.Random(seed)
    blockers.RETRY_SECONDS = turns.POLL_SECONDS = 0.05
    blockers.Blocked.__init__.__defaults__ = (0.05,)
    destinations.QUIET_SECONDS_MAX = 0
    checkout_recovery.BUSY_SECONDS = 0.5
    checkout_recovery.LATE_COMMAND_SECONDS = 60  # a busy machine may pause any process
    fast_forward = TargetBranch.fast_forward

    def announced(*arguments):
        is_updating.value = True
        try:
            return fast_forward(*arguments)
        finally:
            is_updating.value = False

    def disturb(event, arguments):
        if event in STEPS and is_updating.value and not str(arguments[0]).startswith("/proc"):
            if rng.random() < (0.06 if event == "os.rename" else 0.002):
                os.kill(os.getpid(), signal.SIGKILL)
            if event == "subprocess.Popen":
                time.sleep(rng.uniform(0, 0.02))

    TargetBranch.fast_forward = announced
    sys.addaudithook(disturb)
    landing = Landing(
        check="true", into="main", strategy=rng.choice(["merge", "squash", "rebase"]), gates=False
    )
    spec = WorkerSpec(
        "lander", path, (QUEUE,), landing=landing, poll_seconds=0.05, sandbox=Sandbox(enabled=False)
    )
    with tessera.open(env["TESSERA_STORE"]) as store:
        create_worker(spec, store, lambda _: None, real_runtime()).run()


class User:
    """Runs git commands on files below `mine/`. A command that fails at a lock must change nothing."""

    def __init__(self, project, rng, seen, keep_lander_running):
        self.keep_lander_running = keep_lander_running
        self.project = project
        self.rng = rng
        self.seen = seen
        self.serial = 0
        self.tips = self.side_tips()

    def git(self, *args):
        before = self.state()
        env = {**self.project.env, "GIT_EDITOR": "sleep 0.2; echo Mine >"}
        result = subprocess.run(
            ["git", *args], cwd=self.project.path, env=env, capture_output=True, text=True, check=False
        )
        self.seen["commands"] += 1
        if result.returncode:
            self.seen["refused commands"] += 1
            if args[0] == "merge" and (self.project.path / ".git/index.lock").exists():
                self.project._git("merge", "--quit")  # git's fault, which a killed lander cannot repair
            assert self.state() == before, f"git {args} stopped halfway: {result.stderr}"
        self.tips = self.side_tips()
        return result.returncode == 0

    def insist(self, *args):
        until(lambda: self.git(*args) or self.keep_lander_running(), f"git {args}", 60)

    def state(self):
        git_dir = self.project.path / ".git"
        files = {file.name: file.read_text() for file in self.project.path.glob("mine/*")}
        unfinished = [name for name in UNFINISHED if (git_dir / name).exists()]
        return (git_dir / "HEAD").read_text(), files, unfinished, self.project._git("stash", "list")

    def side_tips(self):
        return self.project._git("rev-parse", *SIDE_BRANCHES)

    def new_file(self):
        self.serial += 1
        name = f"mine/{self.serial}.slow"
        self.project.write(name, name)
        self.insist("add", name)
        return name

    def act(self, task):
        assert self.side_tips() == self.tips, "another branch has moved"
        actions = [self.switch] * 4 + [self.commit, self.reset, self.stash, self.rebase, self.merge]
        self.rng.choice([*actions, self.branch_off, lambda: self.edit(f"changed/{task}")])()

    def switch(self):
        self.git("switch", "--quiet", self.rng.choice(["main", "main", *SIDE_BRANCHES]))

    def branch_off(self):
        self.serial += 1
        self.git("switch", "--quiet", "--create", f"idea-{self.serial}")

    def commit(self):
        name = self.new_file()
        self.insist("commit", "--quiet", *self.rng.choice([["-m", "Mine"], ["-am", "Mine"], [], ["-a"]]))
        assert self.project.holds(f"HEAD:{name}")

    def reset(self):
        self.commit()
        self.git("reset", "--quiet", "--hard", "HEAD~1")

    def stash(self):
        name = self.new_file()
        self.insist("stash", "--quiet")
        assert self.project._git("stash", "show", "--name-only") == name
        self.insist("stash", "pop", "--quiet")
        self.insist("commit", "--quiet", "-am", "Mine")
        assert self.project.holds(f"HEAD:{name}")

    def rebase(self):
        self.git("rebase", "--quiet", "--force-rebase", "--rebase-merges", "HEAD~1")

    def merge(self):
        if self.project._git("branch", "--show-current") == "main":
            self.git("merge", "--quiet", "--no-ff", "--no-edit", "topic")

    def edit(self, name):
        """Edit a file that the landing changes, and take the edit back."""
        file = self.project.path / name
        with file.open("a") as opened:
            opened.write("mine\n")
        time.sleep(self.rng.uniform(0, 0.3))
        assert file.read_text().endswith("mine\n"), "an edit was lost"
        self.insist("checkout", "--quiet", "HEAD", "--", name)


class History:
    def __init__(self, directory, seed, count):
        self.project = project = Project(directory)
        self.rng = random.Random(seed)
        self.seen = Counter()
        self.tasks = [f"t{number:03}" for number in range(count)]
        self.processes = multiprocessing.get_context("forkserver")
        self.processes.set_forkserver_preload(["tests.support.team.landings"])
        self.is_updating = self.processes.RawValue("b", False)
        self.state = project.path / ".git/tessera"

        copy = project.path.rename(directory / "copy")
        project.path.mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=48m", "tmpfs", project.path], check=True)
        shutil.copytree(copy, project.path, dirs_exist_ok=True)
        project.write(".gitattributes", "*.slow filter=slow")
        for task in self.tasks:
            project.write(f"changed/{task}", "old")
        project._git("add", ".")
        project._git("commit", "-m", "Start")
        self.start = project._git("rev-parse", "main")
        project._git("commit", "--allow-empty", "-m", "Mine")
        for branch in SIDE_BRANCHES:
            project._git("branch", branch)
        # Only the checkout has a slow filter.
        smudge = f"case $PWD in {project.path}*) sleep 0.02; esac; cat"
        project._git("config", "filter.slow.smudge", smudge)
        project.user.verify = lambda: None  # this user changes everything
        project.user.record = lambda: None
        self.user = User(project, self.rng, self.seen, self.keep_lander_running)
        self.start_lander()

    def start_lander(self):
        self.is_updating.value = False
        arguments = (str(self.project.path), self.project.env, self.rng.random(), self.is_updating)
        self.lander = self.processes.Process(target=run_lander, args=arguments, daemon=True)
        self.lander.start()

    def run(self):
        for task in self.tasks:
            files = {f"changed/{task}": "new", f"added/{task}.slow": task, f"large/{task}": "x" * 200_000}
            if self.rng.random() < 0.15:
                self.land_on_a_full_disk(task, files)
            else:
                finish(self.project, {task: files}, self.start)
            for _ in range(self.rng.randrange(1, 5)):
                until(lambda task=task: self.is_updating.value or self.has_ended(task), "an update", 120)
                time.sleep(self.rng.uniform(0, 0.15))
                if not self.has_ended(task):
                    self.user.act(task)
                if self.rng.random() < 0.6:
                    self.user.git("switch", "--quiet", "main")
            until(lambda task=task: self.has_ended(task), f"{task} to land", 120)
            assert self.project._git("status", "--porcelain") == "", "the files do not match HEAD"
            assert {line[0] for line in self.project._git("ls-files", "-v").splitlines()} == {"H"}
        self.lander.kill()
        self.verify()

    def has_ended(self, task):
        if self.lander.exitcode is not None and self.rng.random() < 0.5:
            self.work_without_the_lander()
        self.keep_lander_running()
        return self.project.store.task(task).state not in ("ready", "leased")

    def work_without_the_lander(self):
        """Delete the locks, as git advises, and commit."""
        for lock in checkout_recovery.locks_in([self.project.path / ".git"]):
            lock.unlink(missing_ok=True)
        self.user.insist("commit", "--quiet", "-m", "Mine", "--", self.user.new_file())
        until(lambda: self.keep_lander_running() or not checkout_update.read(self.state), "the recovery", 120)

    def keep_lander_running(self):
        if self.lander.exitcode is None:
            return
        assert self.lander.exitcode == -signal.SIGKILL
        self.seen["kills"] += 1
        self.seen["incomplete updates"] += bool(checkout_update.incomplete(self.state))
        store = self.project.store
        for leased in store.tasks(QUEUE, "leased").tasks:
            store.release(leased.task_id, store.task(leased.task_id).fencing_token, 0)
        self.start_lander()

    def land_on_a_full_disk(self, task, files):
        """Leave too little room for the change, which may run out at any step."""
        self.seen["full disks"] += 1
        project = self.project
        self.user.insist("switch", "--quiet", "main")
        filler = project.path / ".git/filler"
        self.state.mkdir(exist_ok=True)
        with locked(self.state / checkout_update.LOCK):  # which delays the landing
            finish(project, {task: files}, self.start)
            room = self.rng.randrange(0, 190_000, 4096)
            filler.write_bytes(bytes(shutil.disk_usage(project.path).free - room))
        until(lambda: blockers.open_questions(project.store, QUEUE) or self.lander.exitcode, "a report", 120)
        assert project._git("--no-optional-locks", "status", "--porcelain") == ""
        for question in blockers.open_questions(project.store, QUEUE):
            assert "is full" in question.question, question.question
        filler.unlink()

    def verify(self):
        git = self.project._git
        landed = Counter()
        for file in (self.project.path / ".git/logs/refs/heads").glob("*"):
            for line in file.read_text().splitlines()[1:] if file.is_file() else ():
                (old, new, *_), reason = line.split("\t")[0].split(), line.split("\t")[1]
                names = git("diff", "--name-only", "--no-renames", old, new).split()
                if reason.startswith("tessera"):
                    assert file.name == "main", f"{file.name} was moved"
                    assert not git("rev-list", f"{new}..{old}"), "a commit was lost"
                    assert "Mine" not in git("log", "--format=%s", f"{old}..{new}"), "a commit was revived"
                    assert not [name for name in names if name.startswith("mine/")]
                    landed.update(Path(name).name for name in names if name.startswith("changed/"))
                elif reason.startswith("reset"):
                    assert new == git("rev-parse", f"{old}~1"), "a reset was not wholly before or after"
                elif new != self.start:
                    assert all(name.startswith("mine/") for name in names), f"{reason} changed {names}"
        assert landed == Counter(self.tasks), "each change must land exactly once"
        moves = git("log", "--walk-reflogs", "--grep-reflog=^tessera", "--format=%H", "main").split()
        for task in self.tasks:
            result = outcome(self.project, task)
            assert git("show", f"{result['landed']}:changed/{task}") == "new"
            assert result["landed"] in git("rev-list", *moves), "the reported commit was never in main"
        assert not checkout_update.read(self.state)
        self.seen["landings"] += len(self.tasks)


if __name__ == "__main__":
    history = History(Path(sys.argv[1]), *map(int, sys.argv[2:]))
    with history.project.store:
        history.run()
    sys.stdout.write(f"{dict(history.seen)}\n")
