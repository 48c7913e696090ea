"""Runs the commands of the last release, and of this version with one more column, on one store."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import tessera
from tessera.storage.sqlite.migrate import newest_version
from tests.support.last_release import released_source


class Installations:
    """Starts `tessera` as the "old" or the "new" version."""

    def __init__(self, directory, old_source, new_source):
        self.directory = directory
        self.processes = []
        self._sources = {"old": old_source, "new": new_source}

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


@pytest.fixture(scope="session")
def new_source(tmp_path_factory):
    """A copy of this version with a further migration, which adds a column to `tasks`."""
    source = tmp_path_factory.mktemp("source")
    package = shutil.copytree(Path(tessera.__file__).parent, source / "tessera")
    migration = package / "storage" / "migrations" / f"{newest_version() + 1:04}_added_column.sql"
    migration.write_text("alter table tasks add column added text;\n")
    return source


@pytest.fixture
def installations(tmp_path, new_source):
    shutil.copy(Path(__file__).with_name("tasks.py"), tmp_path)
    installations = Installations(tmp_path, released_source(), new_source)
    yield installations
    for process in installations.processes:
        process.kill()
        process.wait()
        sys.stdout.write(f"{process.log.name}\n{process.log.read_text()[-1_500:]}\n")  # shown on failure
