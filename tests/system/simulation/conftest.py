"""Fixtures for scripted scenarios. In these tests, every duration is simulated."""

import pytest

import tessera


@pytest.fixture
def store(cluster):
    """The test's own connection. The leases of its queue `q` expire after 20 s without a heartbeat."""
    cluster.store.define_queue("q", heartbeat_seconds=5, miss_limit=4, backoff_base_seconds=0)
    return cluster.store


@pytest.fixture
def node(cluster):
    return cluster.node()


@pytest.fixture
def app(node):
    """An app on `node`, with default settings."""
    return tessera.App(node.store)


@pytest.fixture
def start_app(app, node):
    """A function that starts the worker of `app`."""
    return lambda **settings: node.run(lambda: app.worker(**node.settings, **settings))


@pytest.fixture
def start_handler(store, node):
    """A function that enqueues a task on `q`, starts a worker with a plain handler, and returns the id."""

    def start(handler, **settings):
        worker = tessera.Worker("q", node.store, **node.settings, **settings)
        worker.handles()(handler)
        node.run(lambda: worker)
        return store.enqueue(queue="q", kind="k", brief={})

    return start
