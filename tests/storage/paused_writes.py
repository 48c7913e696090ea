"""Operations on limits and budgets, and PostgreSQL transactions that pause before they commit."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager

import msgspec

from tessera.access.grants import OWNER
from tessera.core.runtime import real_runtime
from tessera.opening import decode_operation
from tessera.storage.jobs import Job
from tessera.storage.postgres.database import Database
from tessera.storage.postgres.dsn import Dsn
from tessera.storage.postgres.writer import Writer


def leased(store, tenant, **fields):
    store.enqueue(queue="q", kind="k", brief={}, labels={"tenant": tenant, "stage": "live"}, **fields)
    return store.claim("q", "w")


def start(store, lease, permit, uses="x"):
    return store.start_step(lease.task_id, 1, uses=list(uses), permit=permit, join_line=True, hold=True)


def job(operation, lease=None, **fields):
    held = dict(task_id=lease.task_id, fencing_token=1) if lease else {}
    verb, request = decode_operation(operation, msgspec.json.encode(held | fields))
    return Job(verb, (OWNER, request))


@contextmanager
def writer_of(dsn, runtime=None):
    with (
        closing(Database(Dsn(dsn), runtime or real_runtime())) as database,
        closing(Writer(database)) as writer,
    ):
        yield writer


@contextmanager
def paused(dsn, *jobs):
    """Keep a transaction open after its writes, but before it locks the event log to commit."""
    is_paused = threading.Event()
    may_commit = threading.Event()

    def commit_later():
        writer.flush()
        is_paused.set()
        while not may_commit.wait(0.2):  # the server disconnects an idle transaction
            writer.pipeline.run(writer.prepared("log_end"))
        Writer._commit(writer)

    with writer_of(dsn) as writer, ThreadPoolExecutor() as threads:
        writer._commit = commit_later
        running = threads.submit(writer.run, list(jobs))
        try:
            assert is_paused.wait(60)
            yield
        finally:
            may_commit.set()
        running.result()
