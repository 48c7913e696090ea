"""Changes are listed, exported, removed and erased with their tasks."""

import pytest

import tessera
from tessera.changes.change import Phase
from tessera.changes.events import SentBack
from tessera.changes.names import JOIN_KIND
from tessera.core.paging import all_items
from tessera.errors import NotFound
from tessera.storage.sqlite.readers import SqliteSnapshot
from tests.queue.changes.conftest import LANDER, on_every_engine, on_sqlite
from tests.support.refusals import dump

pytestmark = pytest.mark.costly


def listed(store, **filters):
    return [found.change.change_id for found in all_items(store.code_changes, limit=2, **filters)]


@on_every_engine
def test_a_list_has_each_change_once(team):
    store = team.store
    team.dead(task_id="retried")
    team.land(team.landing("landed"))
    team.landing("landing")
    team.enqueue(task_id="join", kind=JOIN_KIND)
    team.enqueue(task_id="waiting", needs=["landing", "landed"])
    team.enqueue(team.queue("plain"), task_id="plain")
    retry = team.retry("retried")
    assert listed(store) == listed(store, queue="q") == ["retried", "landed", "landing", "waiting"]
    assert sorted(listed(store, unfinished=True)) == ["landing", "retried", "waiting"]
    assert listed(store, phase=Phase.LANDING, unfinished=True) == ["landing"]
    named = ["waiting", retry, "retried", "plain", "unknown", "landed"]
    assert listed(store, task_ids=named) == ["retried", "landed", "waiting"]
    for found in store.code_changes():
        assert store.code_change(found.task.task_id).task == store.task(found.task.task_id)
    store.define_queue("q", coding_agents=False)
    assert listed(store) == ["landed", "landing"]


@on_sqlite
def test_a_page_takes_a_bounded_number_of_statements(team, monkeypatch):
    for first in range(0, 10_000, 1_000):
        ids = [f"t{number}" for number in range(first, first + 1_000)]
        specs = [{"queue": "q", "kind": "k", "brief": {}, "task_id": task_id} for task_id in ids]
        team.store.enqueue_batch([specs[0], *(spec | {"needs": ids[:1]} for spec in specs[1:])])
    statements = []

    def counted(method):
        def run(tx, name, /, **params):
            statements.append(name)
            return method(tx, name, **params)

        return run

    with monkeypatch.context() as patch:
        patch.setattr(SqliteSnapshot, "all", counted(SqliteSnapshot.all))
        patch.setattr(SqliteSnapshot, "one", counted(SqliteSnapshot.one))
        assert len([*all_items(team.store.code_changes, limit=1_000)]) == 10_000
    assert 0 < len([name for name in statements if name != "queue_numbered"]) <= 10 * 60  # that one is cached


@on_every_engine
def test_an_export_has_the_state_the_rounds_and_the_route(team, tmp_path):
    team.report(team.landing("a", alone=["src"]), SentBack("the check fails"))
    team.submit(team.claim())
    lines = list(team.store.export())
    with tessera.open(str(tmp_path / "copy.db"), runtime=team.world.runtime()) as copy:
        copy.import_lines(lines)
        copy.import_lines(lines)
        assert copy.code_change("a") == team.store.code_change("a")
        assert copy.claim("q", "w") is None
        copy.advance_code_change("a", SentBack("again"), copy.claim("q", "m", **LANDER).fencing_token)
        assert copy.claim("q", "w").task_id == "a"
        copy.enqueue("q", "k", {}, alone=["src"])
        assert copy.claim("q", "w") is None


@on_every_engine
def test_retention_removes_outputs_and_keeps_where_the_work_landed(team):
    store = team.store
    team.land(team.landing("a"))
    team.land(team.landing("newest"))
    team.world.pass_seconds(10)
    store.set_retention("outputs", "q", 0)
    store.remove_expired()
    assert [each.output for each in store.code_change("a").rounds] == [None]
    store.set_retention("tasks", "q", 0)
    store.remove_expired()
    with pytest.raises(NotFound) as removed:
        store.task("a", follow=True)
    outcome = {"ending": "landed", "landed": "beef", "into": "main", "pushed_to": None}
    assert removed.value.extra["ending"]["outcome"] == outcome


@on_sqlite
def test_erasure_leaves_nothing_of_a_change(team):
    team.report(team.landing("a", alone=["customer:private"]), SentBack("private reason"))
    team.submit(team.claim(), answer="private answer")
    team.store.cancel("a", "later")
    team.retry("a")
    team.land(team.claim_landing())
    team.store.erase_tasks(["a"])
    assert "private" not in repr(dump(team.path))


@on_every_engine
def test_a_worker_is_listed_with_the_queues_in_which_it_takes_only_its_own_tasks(team):
    team.store.announce_worker("merger", ["q", team.queue("checks")], 1, **LANDER)
    (worker,) = team.store.agents_and_workers().workers
    assert (worker.queues, worker.only_addressed) == (["checks", "q"], ["q"])
