"""Workers and services of the last release leave a change to the merge worker."""

import pytest

import tessera
from tessera.changes.change import Work
from tessera.changes.events import Merged, Submitted
from tessera.changes.stored import Landed
from tessera.core.task_addresses import DEFAULT_LANDER
from tests.system.released.rolling.fleet import Fleet

WORKERS = {"direct": None, "remote": "node"}


def leave_a_routed_task(installations, url):
    def assert_passed_over():
        with fleet.under_load("node"):
            fleet.await_calls_by(*WORKERS)
        task = store.task("change")
        assert (task.state, task.route, task.attempts) == ("ready", DEFAULT_LANDER, lease.attempts)
        assert store.verify().findings == []

    def claim_landing(through):
        return through.claim("research", "lander", addresses=[DEFAULT_LANDER])

    fleet = Fleet(installations, url)
    installations.run(
        "old", url, "queues", "define", "research", "--heartbeat-seconds", "600", "--turns-by", "tenant"
    )
    fleet.start_node("node", "old")
    change = {"queue": "research", "kind": "research", "task_id": "change", "priority": 9}
    fleet.request("node", "POST", "/v1/tasks", json=change | {"brief": {"number": -1, "steps": 1}})
    with tessera.Client(fleet.url("node"), fleet.key) as old_service:
        token = fleet.request(
            "node", "POST", "/v1/tasks/claim", json={"queue": "research", "worker": "agent"}
        )
        for worker, node in WORKERS.items():
            fleet.start_worker(worker, "old", node)
        fleet.until(lambda: all("worker started" in fleet.running[name].log.read_text() for name in WORKERS))

        with tessera.open(url) as store:  # upgrades it
            submitted = Submitted(Work("b", "abcd"), lands=True)
            store.advance_code_change("change", submitted, fencing_token=token["fencing_token"])
            lease = store.task("change")
            assert_passed_over()

            lease = claim_landing(old_service)
            old_service.release("change", lease.fencing_token)
            old_service.edit_tasks(["change"], priority=10)
            assert_passed_over()

            merged = Merged(Landed("abcd", "main", "b"))
            store.advance_code_change("change", merged, fencing_token=claim_landing(store).fencing_token)
            assert old_service.task("change").state == "done"
            assert store.verify().findings == []
    assert fleet.exited() == []


@pytest.mark.costly
def test_on_sqlite(installations, tmp_path):
    leave_a_routed_task(installations, str(tmp_path / "store.db"))


@pytest.mark.empty_database
def test_on_postgres(installations, dsn):
    leave_a_routed_task(installations, dsn)
