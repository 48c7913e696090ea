"""A frozen service keeps connections open but never responds, so the worker must act on its own clock."""

import signal
import threading

import pytest

import tessera
from tessera.testing import serving
from tests.support.waiting import until
from tests.support.workers import running


@pytest.mark.costly
def test_a_handler_learns_of_expiry_and_the_worker_stops(tmp_path):
    lost = threading.Event()
    with tessera.open(path := tmp_path / "store.db") as owner, serving(path) as service:
        owner.define_queue("q", heartbeat_seconds=1, miss_limit=3, backoff_base_seconds=0)
        owner.enqueue(queue="q", kind="k", brief={})
        worker = tessera.Worker("q", service.url, key=owner.issue_key().key)

        @worker.handles()
        def freeze_the_service(lease, context):
            service.process.send_signal(signal.SIGSTOP)
            with pytest.raises(tessera.errors.StaleLease):
                context.wait(600)
            lost.set()

        try:
            with running(worker):
                until(lost.is_set)
        finally:
            service.process.send_signal(signal.SIGCONT)
