"""Runs the commands of an earlier release, and of this version, on one store."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import tessera
from tests.support.last_release import released_source


class Installations:
    """Starts `tessera` as the "old" or the "new" version."""

    def __init__(self, directory, old_source):
        self.directory = directory
        self.processes = []
        self._sources = {"old": old_source, "new": Path(tessera.__file__).parents[1]}

    def start(self, version, store, *arguments, **environment):
        """Start a command. Its output is in the file `process.log`."""
        log = self.directory / f"{len(self.processes)}-{version}-{arguments[0]}.log"
        environment |= {"PYTHONPATH": str(self._sources[version]), "TESSERA_STORE": store}
        with log.open("w") as output:
            process = subprocess.Popen(
                [sys.executable, "-P", "-m", "tessera.cli.main", *arguments],
                cwd=self.directory,
                env=os.environ | environment,
                stdout=output,
                stderr=output,
            )
        process.log = log
        self.processes.append(process)
        return process

    def run(self, version, store, *arguments, fails=False):
        """Run a command, and return its output."""
        process = self.start(version, store, *arguments)
        assert bool(process.wait()) == fails, process.log.read_text()
        return process.log.read_text()


@pytest.fixture(params=["0781d31c", "03a7432c"], ids=["0.5", "0.6"])
def old_source(request):
    return released_source(request.param)


@pytest.fixture
def installations(tmp_path, old_source):
    shutil.copy(Path(__file__).with_name("tasks.py"), tmp_path)
    installations = Installations(tmp_path, old_source)
    yield installations
    for process in installations.processes:
        process.kill()
        process.wait()
        sys.stdout.write(f"{process.log.name}\n{process.log.read_text()[-1_500:]}\n")  # shown on failure
