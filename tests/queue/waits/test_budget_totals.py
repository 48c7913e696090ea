"""A budget equals the sum of its charges, and `verify` checks that, on each engine."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace

import psycopg
import pytest
from click.testing import CliRunner

import tessera
from tessera.cli.maintenance.commands import verify
from tessera.core.limits import DAY_SECONDS
from tessera.testing import World
from tests.queue.waits.conftest import REMOTE
from tests.queue.waits.family import Family
from tests.queue.waits.spending import lease_for, remove_tasks, spend
from tests.support import raw_sql
from tests.support.waiting import until
from tests.system.model.engines import Postgres, Sqlite

SCOPES = ("family", "label", "queue", "task")
WAITING = "select from pg_stat_activity where wait_event_type = 'Lock' and datname = current_database()"


def spent(store, lease, scope):
    """Return a budget's dollars. The first call creates its row."""
    if scope == "label":
        store.start_step(lease.task_id, lease.fencing_token)
        return store.budget(lease.queue, "a").spent_usd
    return store.check_budget(scope, lease.queue if scope == "queue" else lease.task_id).spent_usd


def is_blocked(url):
    if not url.startswith("postgresql"):
        return False
    with psycopg.connect(url) as connection:
        return connection.execute(WAITING).rowcount


@pytest.mark.parametrize("url", REMOTE, indirect=True)
@pytest.mark.parametrize("scope", SCOPES)
@pytest.mark.parametrize("through", ["record_steps", "record_costs", "update_job"])
def test_a_charge_counts_while_its_budget_is_created(url, family, scope, through):
    """The charge arrives after the recorded costs have been added up, and before the row is stored."""
    store = family.store
    charges = []
    store.define_budget(family.queue, usd=100)
    paying = lease_for(family, "a")
    asking = lease_for(family, "a") if scope == "label" else paying
    store.register_job(paying.task_id, 1, family.queue, "model")
    charge = {
        "record_steps": lambda: store.record_steps(paying.task_id, 1, [dict(key="k", name="n", cost_usd=1)]),
        "record_costs": lambda: spend(family, 1, paying),
        "update_job": lambda: store.update_job(family.queue, cost_usd=1),
    }[through]

    def reach(point):
        if point in ("check_budget.written", "start_step.written") and not charges:
            charges.append(threads.submit(charge))
            until(lambda: charges[0].done() or is_blocked(url))

    runtime = replace(family.world.runtime(), crash_point=reach)
    with ThreadPoolExecutor() as threads, tessera.open(url, runtime=runtime) as other:
        spent(other, asking, scope)
    charges[0].result()
    assert spent(store, asking, scope) == 1


@pytest.fixture(params=["sqlite", REMOTE[0]])
def charged(request):
    """A new store's URL, a family in it, and a lease that has charged $3 to a budget of each scope."""
    world = World()
    with Sqlite() if request.param == "sqlite" else Postgres(request.getfixturevalue("postgres")) as stores:
        url = stores.new_store()
        with tessera.open(url, runtime=world.runtime()) as store:
            family = Family(store, world, "q")
            store.define_budget("q", usd=100)
            lease = lease_for(family, "a")
            spend(family, 1, lease)
            assert [spent(store, lease, scope) for scope in SCOPES] == [1] * 4
            spend(family, 2, lease)
            yield url, family, lease
            assert store.verify().findings == []


def change_budgets(url, assignment):
    with closing(raw_sql.connect(str(url))) as connection:
        connection.execute(f"update budgets set {assignment}")


@pytest.mark.parametrize(
    "damage", ["spent_usd = 2.99", "spent_usd = 4", "spent_tokens = 19", "spent_tokens = 21"]
)
def test_a_wrong_total_is_found_and_repaired(charged, damage):
    url, family, lease = charged
    change_budgets(url, damage)
    findings = family.store.verify().findings

    assert [each.thing.partition(":")[0] for each in findings] == [f"budget {scope}" for scope in SCOPES]
    assert "recorded costs are $3 and 20 tokens: run `tessera verify --repair-budgets`" in findings[0].says
    assert len(family.store.repair_budgets()) == 4
    assert [spent(family.store, lease, scope) for scope in SCOPES] == [3] * 4


def test_a_workflow_that_has_missed_a_childs_charge_is_found(charged):
    url, family, _ = charged
    lease = family.lease
    spend(family, 5)  # before the workflow has a budget
    family.store.start_step(lease.task_id, 1, budget_usd=50)
    family.store.split(lease.task_id, 1, [{"brief": {}, "kind": "part"}])
    spend(family, 2, family.claim("part"))
    assert family.store.verify().ok
    change_budgets(url, "spent_usd = 1 where scope = 'workflow'")
    assert len(family.store.repair_budgets()) == 1


def test_a_missed_charge_is_found_after_retention(charged):
    url, family, lease = charged
    family.submit(lease)
    remove_tasks(family)
    assert family.store.verify().ok
    change_budgets(url, "spent_usd = 2 where scope = 'label'")
    assert family.store.repair_budgets() == ["label:q=a:month"]
    assert family.store.budget("q", "a").spent_usd == 3


def test_a_requeue_and_a_move_raise_no_alarm(charged):
    _, family, lease = charged
    family.store.submit(lease.task_id, 1, None, "key", False, "failed", retry=False)
    successor = family.store.requeue(lease.task_id)
    lease = family.claim("run")
    spend(family, 4, lease)
    assert family.store.verify().ok
    family.store.release(successor, lease.fencing_token)
    family.store.define_queue("other")
    family.store.check_budget("queue", "other")
    assert family.store.edit_tasks([successor], queue="other").edited


@pytest.mark.parametrize("final_usd", [1, 9])
def test_a_job_that_spans_two_periods_raises_no_alarm(charged, final_usd):
    _, family, lease = charged
    family.store.register_job(lease.task_id, 1, "long", "model")
    family.store.update_job("long", cost_usd=5)
    family.world.pass_seconds(31 * DAY_SECONDS)
    family.store.update_job("long", cost_usd=final_usd)


@pytest.mark.parametrize("has_budget", [False, True])
def test_an_import_raises_no_alarm(charged, harness, has_budget):
    _, family, _ = charged
    if has_budget:
        harness.store.check_budget("queue", "q")
    harness.store.import_lines(family.store.export())
    assert harness.store.verify().findings == []


def test_a_wrong_total_prevents_no_backup_and_the_command_repairs_it(harness, lease, tmp_path):
    harness.store.record_costs("t", 1, [{"key": "k", "cost_usd": 3}])
    harness.store.check_budget("queue", "q")
    change_budgets(tmp_path / "store.db", "spent_usd = 2")
    harness.store.backup(tmp_path / "copy.db")
    arguments = ["--store", str(tmp_path / "store.db")]

    assert CliRunner().invoke(verify, arguments).exit_code == 1
    repaired = CliRunner().invoke(verify, [*arguments, "--repair-budgets"])
    assert (repaired.exit_code, repaired.stderr) == (0, "Corrected the budget queue:q:total.\n")
