"""Old and new workers with overlapping modules start, crash and stop, and keep each other's declarations."""

import pytest
from msgspec import to_builtins

from tessera.monitoring.declarations import mismatches, read_ledger
from tessera.queue.declared import RECORD
from tests.durable.projects import forget_modules, imported, stored, task
from tests.support.long_runs import costly_after
from tests.support.simulation.cluster import simulated

PROVIDER = "app.limit('provider', at_once={})\n"
# The source and the declarations of each module, in three releases.
RELEASES = [
    {
        "reports": (task("digest", every=900) + PROVIDER.format(1), {"q.digest": 900, "provider": 1}),
        "mails": (task("send", at_once=2) + "app.budget('tenant', usd=5)", {"send": 2, "tenant": 5}),
        "limits": ("", {}),
    },
    {
        "reports": (task("digest", every=600) + task("audit", every=700), {"q.digest": 600, "q.audit": 700}),
        "mails": (task("send") + "app.budget('tenant', usd=7)", {"tenant": 7}),
        "limits": (PROVIDER.format(2), {"provider": 2}),
    },
    {
        "reports": (task("digest") + task("prune"), {}),
        "mails": (task("send", at_once=4) + task("audit", every=800), {"send": 4, "q.audit": 800}),
        "limits": (PROVIDER.format(3), {"provider": 3}),
    },
]
MODULES = list(RELEASES[0])


@pytest.fixture(autouse=True)
def _unload():
    yield
    forget_modules()


def start(cluster, release, modules):
    """Start a worker. Its node `declares` something from its first claim until it is told to stop."""
    node = cluster.node(has_watchdog=False)
    chosen = {name: RELEASES[release][name] for name in modules}
    node.declares = None

    def on_send(operation, request):
        if operation == "claim_batch" and node.declares is None:
            node.declares = {name for _, declared in chosen.values() for name in declared}

    def create_worker():
        app = imported(node.store, **{name: source for name, (source, _) in chosen.items()})
        return app.worker(**node.settings, poll_seconds=30)

    node.on_send = on_send
    node.run(create_worker)
    return node


def stop(cluster, node):
    cluster.until(lambda: node.declares is not None)
    node.declares = set()
    node.worker.stop()


def declarations(release):
    return {name: value for _, declared in RELEASES[release].values() for name, value in declared.items()}


@pytest.mark.parametrize("seed", costly_after(1, range(6)))
def test_no_declaration_of_running_code_is_missing(tmp_path, seed):
    with simulated(str(tmp_path / "store.db"), seed) as cluster:
        random = cluster.random
        newest = 0
        imported(cluster.store, **{name: source for name, (source, _) in RELEASES[0].items()}).setup()
        for step in range(30):
            running = [node for node in cluster.nodes if node.is_alive]
            action = random.choice(["start", "start", "stop", "crash"]) if running else "start"
            if step in (10, 20):
                newest += 1
                deployed = start(cluster, newest, MODULES)
                cluster.until(lambda node=deployed: node.declares is not None)
            elif action == "start":
                start(cluster, random.randint(0, newest), random.sample(MODULES, random.randint(0, 3)))
            elif action == "stop":
                stop(cluster, random.choice(running))
            else:
                random.choice(running).kill()
            cluster.sleep(random.choice([0, 0.01, 0.1, 0.3, 5, 70]))

            needed = {name for node in cluster.nodes if node.is_alive for name in node.declares or ()}
            assert needed <= stored(cluster.store).keys()

        for node in cluster.nodes:
            node.kill()
        start(cluster, newest, MODULES)
        cluster.sleep(90)
        assert (stored(cluster.store), mismatches(cluster.store)) == (declarations(newest), [])


def test_a_deployment_and_its_rollback(cluster):
    store = cluster.store
    old = start(cluster, 0, MODULES)
    cluster.sleep(5)
    new = start(cluster, 1, MODULES)
    cluster.sleep(60)
    assert (stored(store), mismatches(store)) == (declarations(0) | declarations(1), [])

    stop(cluster, old)
    cluster.sleep(21)
    assert stored(store) == declarations(1)

    stop(cluster, new)
    start(cluster, 0, MODULES)
    cluster.sleep(5)
    assert stored(store) == declarations(0) | declarations(1)
    orphan, rollback = mismatches(store)
    assert (orphan.command, rollback.command[:17]) == (
        "tessera schedules remove q.audit",
        "tessera rollback ",
    )

    ledger, revision = read_ledger(store)
    ledger.roll_back(rollback.command[17:])
    store.put_record(*RECORD, to_builtins(ledger), revision)
    cluster.sleep(21)
    assert (stored(store), mismatches(store)) == (declarations(0), [])
