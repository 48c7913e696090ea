"""Build an update of the user's checkout, and interrupt it."""

from __future__ import annotations

import subprocess
from contextlib import contextmanager

import pytest

from tessera.core.locations import checkout_update
from tessera.core.runtime import real_runtime
from tessera.repository.blockers import Blocked
from tessera.repository.config import Landing
from tessera.repository.git import checkout_recovery
from tessera.repository.git.repository import Repository
from tessera.repository.git.target_branch import TargetBranch, UncommittedFiles


class Killed(BaseException):
    """Stands for `kill -9`."""


class Update:
    """A commit on top of `main` that a shell script makes, and the fast-forward to it."""

    def __init__(self, project, script):
        self.project = project
        self.before = project.git("rev-parse", "main")
        work = project.path.with_name("work")
        project.git("clone", "--quiet", "--branch", "main", ".", str(work))
        shell(project, f"{script}\ngit add --all; git commit --quiet -m Change", work)
        self.after = project.git("-C", str(work), "rev-parse", "HEAD")
        repository = Repository(project.path, real_runtime(), Landing(into="main"))
        repository.clone.git.fetch(work, self.after)
        self.checkout = repository.checkout
        self.target = TargetBranch(self.checkout, repository.clone, "main", real_runtime())

    def without_commit(self):
        self.target = UncommittedFiles(self.checkout, self.target.clone, "main", real_runtime())

    def run(self, agreed=()):
        return self.target.fast_forward(self.before, self.after, agreed=agreed)

    def obstacle(self):
        with pytest.raises(Blocked) as blocked:
            self.run()
        assert self.project.git("rev-parse", "main") == self.before
        return str(blocked.value)

    def recover(self):
        checkout_recovery.recover(self.checkout, real_runtime())

    def incomplete(self):
        return checkout_update.incomplete(self.checkout.state)


def shell(project, script, directory=None):
    subprocess.run(["sh", "-ec", script], cwd=directory or project.path, env=project.env, check=True)


@contextmanager
def killed_at(project, owner, name, call=1):
    """Stop an update at a call of a method, and leave its journal and locks as a kill does."""
    original = getattr(owner, name)
    locks = {}
    calls = []

    def stop(*arguments):
        calls.append(arguments)
        if len(calls) < call:
            return original(*arguments)
        locks.update({lock: lock.read_bytes() for lock in project.path.glob(".git/*.lock")})
        raise Killed

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(owner, name, stop)
        patch.setattr(checkout_recovery, "undo_unless_finished", lambda *_: None)
        yield
    assert locks
    for lock, content in locks.items():
        lock.write_bytes(content)
