"""An application that marks its failures. As a program, it runs the ready tasks, under any release."""

import os
import signal
import sys
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial
from pathlib import Path
from uuid import uuid4

import tessera
from tessera.testing import World


class Invoices:
    """The application. A file `fail NAME` or `kill NAME` in its directory breaks the effect of that name."""

    def __init__(self, store, directory):
        self.app, self.directory = tessera.App(store, queue="invoices"), directory
        effect = self._effect

        @self.app.task(name="page", retries=0)
        def page(context, number: int):
            context.step("read", effect, f"read {number}")

        @self.app.task(name="invoice")
        def invoice(context):
            try:
                context.map(page, range(3))
                context.step("merge", int)
                self._break("between")
                context.step("status", lambda: effect("parse"))
            except Exception:
                context.step("status", lambda: effect("mark"))
                raise
            finally:
                context.step("delete", effect, "delete")

        self.invoice = invoice

    def work(self):
        """Run the ready tasks in another thread, because a browser test's own has an event loop."""
        with ThreadPoolExecutor() as pool:
            pool.submit(list, iter(self.app.worker().run_once, None)).result()

    def take_effects(self):
        """Return the effects since the last call."""
        log = self.directory / "effects"
        log.touch()
        effects = log.read_text().splitlines()
        log.unlink()
        return effects

    def fail(self):
        """Let an invoice fail of its second page, repair that page, and return the invoice's handle."""
        bug, handle = self.directory / "fail read 1", self.invoice.enqueue()
        bug.touch()
        self.work()
        bug.unlink()
        assert (handle.state(), self.take_effects()[3:]) == ("dead", ["mark", "delete"])
        return handle

    def _effect(self, name):
        with (self.directory / "effects").open("a") as log:
            print(name, file=log)
        self._break(name)

    def _break(self, name):
        if (self.directory / f"kill {name}").exists():
            os.kill(os.getpid(), signal.SIGKILL)
        if (self.directory / f"fail {name}").exists():
            raise ValueError(name)


def work_at(directory, read_hour):
    """Open the store, and then run its ready tasks at the simulated hour that `read_hour` returns.

    An empty store gets a failed invoice.
    """
    world = World()
    runtime = replace(world.runtime(), new_id=lambda prefix: prefix + uuid4().hex)
    with tessera.open(directory / "store.db", runtime=runtime) as store:
        world.pass_seconds(int(read_hour()) * 3_600)
        invoices = Invoices(store, directory)
        if store.tasks().tasks:
            invoices.work()
        else:
            invoices.fail()


if __name__ == "__main__":
    work_at(Path(sys.argv[1]), partial(input, "open\n"))
