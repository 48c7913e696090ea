"""`tessera work` processes for the workload, and stores that can be taken away from them."""

import os
import signal
import subprocess
import sys
from collections import defaultdict
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path

import tessera
from tessera.core.errors import Unavailable
from tessera.testing import serving
from tessera.testing.postgres import Server
from tests.support import raw_sql

ROOT = Path(__file__).parents[3]


class Fleet(ExitStack):
    """A store of one `kind` ("file", "http" or "postgres"), and its workers."""

    def __init__(self, kind, directory):
        super().__init__()
        directory.mkdir(exist_ok=True)
        self.kind = kind
        self.log = directory / "workers.log"
        self.key_file = directory / "key"
        self._effects = directory / "effects"
        self._path = str(directory / "store.db")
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
    def explaining_failures(self):
        """If the block fails, print the effects, the workers' log and each task's events."""
        try:
            yield
        except BaseException:  # including pytest's timeout
            sys.stdout.write(f"Effects (process, what, number, stage, seconds):\n{self._effects.read_text()}")
            sys.stdout.write(f"Workers:\n{self.log.read_text()}")
            with suppress(Unavailable):
                self._print_events()
            raise

    def _print_events(self):
        by_task = defaultdict(list)
        after = 0
        while events := self.store.events(after, 1_000):
            after = events[-1].seq
            for event in events:
                if event.task_id and event.type != "heartbeat":
                    by_task[event.task_id].append(event)
        for task_id, events in by_task.items():
            task = self.store.task(task_id)
            sys.stdout.write(f"Events of {task_id}, {task.kind} {task.brief}:\n")
            for event in events:
                sys.stdout.write(f"  {event.at} {event.type} {event.worker} token {event.fencing_token}\n")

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
