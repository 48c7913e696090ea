"""Only the merge worker's key lands a change, and nothing that a retry or an erasure needs is missed."""

from contextlib import closing

import pytest

import tessera
from tessera.changes.assignments import Assignment, Merge, with_assignment
from tessera.changes.change import Cause
from tessera.changes.events import Redirected, Submitted
from tessera.errors import Forbidden
from tests.queue.changes.conftest import LANDER, WORK, on_every_engine, on_sqlite
from tests.support.raw_sql import connect, dicts


@on_sqlite
def test_a_key_for_the_agents_queue_alone_cannot_claim_a_landing(team):
    store = team.store
    team.submit(team.leased(task_id="a"))
    agent, merger = (store.as_key(store.issue_key(queues=names).key) for names in (["q"], ["q", "q.landing"]))

    with pytest.raises(Forbidden):
        agent.claim("q", "agent", **LANDER)
    assert merger.claim("q", "merger", **LANDER).task_id == "a"


@on_sqlite
def test_a_further_round_keeps_the_reviewers_and_a_lead_cannot_choose_its_commit(team):
    store = team.store
    merge = Merge("main", needs_approval=True, has_default_review=True)
    team.submit(team.leased(task_id="a", brief=with_assignment({}, Assignment(merge=merge))))
    lead = store.as_key(store.issue_key(scopes=["delegate"]).key)

    for event in (Redirected("Mine", Cause.HAND_BACK), Redirected("Mine", work=WORK)):
        with pytest.raises(Forbidden, match="choose the commit"):
            lead.advance_code_change("a", event)
    lead.advance_code_change("a", Redirected("Move", assignment=Assignment(merge=Merge("other"))))

    moved = store.code_change("a").change.assignment.merge
    assert (moved.target, moved.needs_approval, moved.has_default_review) == ("other", True, True)


@pytest.mark.costly
@on_every_engine
def test_retention_keeps_the_work_of_a_failed_landing_until_it_is_retried(team):
    store = team.store
    lease = team.landing("a")
    store.submit("a", lease.fencing_token, None, "key", ok=False, error="rejected", retry=False)
    store.set_retention("outputs", "q", 0)

    store.remove_expired()

    assert store.code_change(team.retry("a")).rounds[-1].output == {"answer": "done"}


@pytest.mark.costly
@pytest.mark.parametrize("url", ["sqlite", "postgres"], indirect=True)
def test_a_change_goes_with_its_task_also_if_an_older_version_deletes_that(url):
    with tessera.open(url) as store:
        store.define_queue("q", coding_agents=True)
        store.enqueue(queue="q", kind="code", brief={}, task_id="a")
        token = store.claim("q", "agent").fencing_token
        store.advance_code_change("a", Submitted(WORK, lands=True), token, {"answer": "secret"})

    with closing(connect(url)) as connection:
        connection.execute("delete from tasks")
        assert dicts(connection, "select * from code_changes") == []
        assert dicts(connection, "select * from code_rounds") == []
