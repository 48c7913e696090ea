"""Run a command as the check does, in a directory without git."""

import os
import subprocess

from tessera.repository.checks.observation import Observation
from tessera.repository.config import Part


class Observed:
    """A project's files, and runs of commands on them."""

    def __init__(self, directory, files, env=None):
        self.root = directory / "my project"
        self._scratch = directory / "scratch"
        self._scratch.mkdir()
        self._env = os.environ | (env or {})
        self.write(files)

    def write(self, files):
        for name, text in files.items():
            (self.root / name).parent.mkdir(parents=True, exist_ok=True)
            (self.root / name).write_text(text)

    def run(self, command, excused=(), junit=()):
        """Return the `PartResult` of a command."""
        observation = Observation(self.root, Part(".", command), self._scratch, junit)
        env = self._env | observation.start(self._env, excused)
        done = subprocess.run(
            ["sh", "-c", f"exec 2>&1\n{command}"], cwd=self.root, env=env, stdout=subprocess.PIPE, check=False
        )
        return observation.result(done.returncode, done.stdout.decode(errors="replace"), 600)


def statuses(result):
    """Map the names of a result's tests to their statuses."""
    assert result.tests is not None, result.output
    return {test.name: test.status.value for test in result.tests}
