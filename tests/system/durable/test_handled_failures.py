"""Retries from the failure and clean-up after crashes, with each engine, real kills and releases."""

import multiprocessing
import os
import signal
import sys
from contextlib import closing, contextmanager
from functools import partial
from subprocess import PIPE, Popen

import pytest

import tessera
from tessera.errors import InvalidState
from tessera.testing import World, temporary_store
from tests.support.last_release import released_source
from tests.support.raw_sql import open_sqlite
from tests.system.durable import invoices as program
from tests.system.durable.conftest import EVERYWHERE
from tests.system.durable.invoices import Invoices

RELEASES = {"0.4": "ce57eb98", "0.5": "0781d31c"}
LATER_COLUMNS = [
    ("tasks", "app_attempts", "integer"),
    ("tasks", "own_uses", "text"),
    ("workers", "only_addressed", "integer not null default 0"),
    ("queues", "pinned_settings", "text"),
]
CONTINUATION = ["read 1", "parse", "delete"]
D1 = pytest.param("d1", marks=[pytest.mark.external, pytest.mark.slow])


class Workers:
    """Runs the application in processes, each one simulated hour after the last."""

    def __init__(self, directory, store, world, released):
        self.invoices, self.store, self.world = Invoices(store, directory), store, world
        self._directory, self._hours, self._released = directory, 0, released

    def run(self, is_released=False):
        """Run the ready tasks, and return True if that killed the process."""
        if is_released:
            with self._without_later_columns():
                self._released.communicate(str(self._hours + 1))
            code = self._released.returncode
        else:
            forks = multiprocessing.get_context("forkserver")
            forks.set_forkserver_preload(["tests.system.durable.preload"])
            process = forks.Process(
                target=program.work_at, args=(self._directory, partial(int, self._hours + 1))
            )
            process.start()
            process.join()
            code = process.exitcode
            process.close()
        assert code in (0, -signal.SIGKILL)
        for _ in ("the worker's hour", "its lease expires", "and so does any extension"):
            self._hours += 1
            self.world.pass_seconds(3_600)
            self.store.reap()
        return code != 0

    @contextmanager
    def _without_later_columns(self):
        """Hide the columns that would break the rows of a worker that is several releases old."""
        with closing(open_sqlite(self._directory / "store.db")) as file:
            file.execute("drop trigger if exists route_kept")  # it reads one of them
            for table, column, _ in LATER_COLUMNS:
                file.execute(f"alter table {table} drop column {column}")
            yield
            for table, column, type in LATER_COLUMNS:
                file.execute(f"alter table {table} add column {column} {type}")

    def crash(self, *names):
        """Let an invoice die of crashes at `names`, and return its handle."""
        for name in names:
            (self._directory / f"kill {name}").touch()
        handle = self.invoices.invoice.enqueue()
        while handle.state() != "dead":
            assert self.run()
        self.invoices.take_effects()
        return handle


@pytest.fixture
def released(request, tmp_path):
    """A worker of the release that the test names. It opens the store before that is upgraded."""
    if not getattr(request, "param", None):
        yield None
        return
    environment = os.environ | {"PYTHONPATH": str(released_source(RELEASES[request.param]))}
    command = [sys.executable, "-P", program.__file__, tmp_path]
    with Popen(command, env=environment, stdin=PIPE, stdout=PIPE, text=True) as process:
        assert process.stdout.readline() == "open\n"
        yield process
        process.kill()


@pytest.fixture
def workers(tmp_path, released):
    world = World()
    with tessera.open(tmp_path / "store.db", runtime=world.runtime()) as store:
        yield Workers(tmp_path, store, world, released)
        assert store.verify().ok


@pytest.mark.costly
@pytest.mark.parametrize("deployment", [*EVERYWHERE, D1], indirect=True)
def test_a_retry_from_the_failure(deployment, tmp_path):
    key = deployment.key and deployment.owner.issue_key(scopes=["admin"]).key
    with tessera.open(deployment.url, key=key) as store:
        invoices = Invoices(store, tmp_path)
        handle = invoices.fail()
        assert [group.count for group in store.failures()] == [1, 1]
        store.undo_change(store.requeue_tasks([handle.task_id], from_failure=True).change_id)
        assert [each.steps for each in store.preview_requeue([handle.task_id])] == [["status", "delete"]]

        handle.retry(from_failure=True)
        invoices.work()

        assert (handle.state(), invoices.take_effects()) == ("done", CONTINUATION)
    assert deployment.owner.verify().ok


@pytest.mark.costly
@pytest.mark.parametrize("deployment", [*EVERYWHERE, D1], indirect=True)
def test_a_decision_about_a_stop_is_kept_by_each_engine_and_by_an_export(deployment):
    def flow(context):
        request = os.urandom(4).hex()
        context.step("ask", lambda: request)
        return [context.receive(), context.receive()]

    def send(store, message):
        app = tessera.App(store)
        handle = app.task(flow).enqueue(task_id="t")
        app.worker().run_once()
        handle.send(message)
        app.worker().run_once()
        return handle

    key = deployment.key and deployment.owner.issue_key(scopes=["admin"]).key
    with tessera.open(deployment.url, key=key) as store, temporary_store() as target:
        handle = send(store, 1)
        store.undo_change(store.requeue_tasks(["t"], on_change="rerun").change_id)
        handle.retry(on_change="reuse")
        assert deployment.owner.verify().ok
        target.import_lines(deployment.owner.export())

        assert send(target, 2).result(0) == [1, 2]


@pytest.mark.costly
@pytest.mark.parametrize("retried", ["before", "after"])
def test_export_and_import(tmp_path, retried):
    with temporary_store() as source, temporary_store() as target:
        handle = Invoices(source, tmp_path).fail()
        if retried == "before":
            handle.retry(from_failure=True)
        target.import_lines(source.export())

        invoices = Invoices(target, tmp_path)
        invoices.invoice.handle(handle.task_id).retry(from_failure=True)
        invoices.work()
        assert invoices.take_effects() == CONTINUATION


@pytest.mark.costly
@pytest.mark.parametrize("released", RELEASES, indirect=True)
def test_a_run_that_failed_under_a_release(request, released):
    released.communicate("0")
    workers = request.getfixturevalue("workers")
    invoices = workers.invoices
    handle = invoices.invoice.handle(workers.store.tasks().tasks[0].task_id)
    assert "will replay the failure" in workers.store.preview_requeue([handle.task_id])[0].warning
    with pytest.raises(InvalidState, match="Retry it once without"):
        handle.retry(from_failure=True)

    for from_failure in (False, True):
        handle.retry(from_failure=from_failure)
        invoices.work()
    assert (handle.state(), invoices.take_effects()) == ("done", CONTINUATION)


@pytest.mark.parametrize(
    ("released", "effects"), [(None, ["mark", "delete"]), ("0.5", ["delete"])], indirect=["released"]
)
def test_a_step_that_kills_its_process(workers, tmp_path, released, effects):
    handle = workers.crash("parse")
    assert not workers.run(is_released=released is not None)
    assert workers.invoices.take_effects() == effects

    (tmp_path / "kill parse").unlink()
    with pytest.raises(InvalidState, match="--from-failure"):
        handle.retry()
    handle.retry(from_failure=True)
    workers.invoices.work()
    assert (handle.state(), workers.invoices.take_effects()) == ("done", ["parse", "delete"])


@pytest.mark.costly
@pytest.mark.parametrize("released", ["0.5"], indirect=True)
def test_a_cleanup_that_a_released_worker_has_begun(workers, tmp_path):
    workers.crash("parse", "delete")
    assert workers.run(is_released=True)
    (tmp_path / "kill delete").unlink()
    assert not workers.run()
    assert workers.invoices.take_effects() == ["delete"] * 2


@pytest.mark.costly
def test_a_crash_outside_any_step(workers):
    workers.crash("between")
    assert [workers.run() for _ in range(3)] == [True, True, False]
    assert workers.invoices.take_effects() == ["mark", "delete"]


@pytest.mark.costly
def test_a_cleanup_that_crashes_gets_no_cleanup(workers):
    workers.crash("parse", "delete")
    assert [workers.run() for _ in range(5)] == [True] * 4 + [False]
    assert workers.invoices.take_effects() == ["mark"] + ["delete"] * 4
    assert len(workers.store.tasks(state="dead").tasks) == 2


@pytest.mark.parametrize("deployment", [EVERYWHERE[-1], D1], indirect=True)
def test_a_cleanup_on_a_remote_engine(deployment, tmp_path):
    world = World()
    with tessera.open(deployment.url, runtime=world.runtime()) as store:
        invoices = Invoices(store, tmp_path)
        handle = invoices.invoice.enqueue()
        worker = invoices.app.worker()
        for _ in ("the invoice", *range(3)):
            worker.run_once()
        while handle.state() != "dead":
            store.claim("invoices", "crashing")
            world.pass_seconds(3_600)
            store.reap()
        invoices.work()
        assert invoices.take_effects()[3:] == ["mark", "delete"]

        assert store.preview_requeue([handle.task_id])[0].steps == ["status", "delete"]
        handle.retry(from_failure=True)
        invoices.work()
        assert (handle.state(), invoices.take_effects()) == ("done", ["parse", "delete"])


@pytest.mark.costly
def test_a_crashing_handler_is_not_taken_for_a_crash_between_steps(workers):
    workers.crash("parse", "mark")
    assert [workers.run() for _ in range(3)] == [True] * 3
    (cleanup,) = workers.store.tasks(state="ready").tasks
    assert "withdrawn" not in [step.name for step in workers.store.steps(cleanup.task_id).steps]
