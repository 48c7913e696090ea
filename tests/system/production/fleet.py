"""`tessera work` processes for the workload, and stores that can be taken away from them."""

import os
import signal
import subprocess
import sys
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path

import tessera
from tessera.testing import serving
from tessera.testing_postgres import Server
from tests.support import raw_sql

ROOT = Path(__file__).parents[3]


class Fleet(ExitStack):
    """A store of one `kind` ("file", "http" or "postgres"), and its workers."""

    def __init__(self, kind, directory):
        super().__init__()
        directory.mkdir(exist_ok=True)
        self.kind, self.log, self.key_file = kind, directory / "workers.log", directory / "key"
        self._effects, self._path = directory / "effects", str(directory / "store.db")
        self._effects.touch()
        self._server = self.enter_context(Server()) if kind == "postgres" else None
        url = self._server.dsn if self._server else self._path
        self.store = self.enter_context(tessera.open(url))
        self.env = {**os.environ, "EFFECTS": str(self._effects), "TESSERA_STORE": url}
        if kind == "http":
            self._server = self.enter_context(serving(url))
            self.env["TESSERA_STORE"] = self._server.url
            self.issue_key()

    def issue_key(self):
        """Write a new key to the workers' key file, and return its id."""
        issued = self.store.issue_key(scopes=["admin"])
        self.key_file.write_text(issued.key)
        self.env["TESSERA_KEY_FILE"] = str(self.key_file)
        return issued.grant.key_id

    def start(self, *flags):
        command = [sys.executable, "-m", "tessera.cli.main", "work", f"{__package__}.workload:app", *flags]
        with self.log.open("ab") as log:
            process = subprocess.Popen(
                command, cwd=ROOT, env=self.env, stdout=log, stderr=log, process_group=0
            )
        self.callback(_kill, process)
        return process

    def effects(self, what):
        """Return the process id and the numbers of each logged "step" or "death"."""
        lines = map(str.split, self._effects.read_text().splitlines())
        return [(pid, *map(float, numbers)) for pid, word, *numbers in lines if word == what]

    @contextmanager
    def outage(self):
        """Lock the file, kill the service or crash PostgreSQL."""
        if self.kind == "file":
            with closing(raw_sql.connect(self._path)) as connection:
                connection.execute("begin immediate")
                yield
        elif self.kind == "http":
            self._server.end(signal.SIGKILL)
            yield
            self.enter_context(serving(self._path, port=int(self._server.url.rpartition(":")[2])))
        else:
            self._server.end(signal.SIGQUIT)
            yield
            self._server.start()


def _kill(process):
    if process.poll() is None:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()
