"""A change is one task, which passes between an agent's worker and the merge worker."""

import pytest
from msgspec import UNSET, to_builtins

from tessera.changes.change import RETURNED, Cause, Ending, Phase
from tessera.changes.events import Accepted, Merged, Redirected, SentBack, Stopped, Submitted
from tessera.core.names import CALL_KIND, LANDING_KIND
from tessera.core.task_addresses import DEFAULT_LANDER
from tessera.errors import Forbidden, InvalidState, StaleLease
from tests.queue.changes.conftest import LANDED, LANDER, WORK, on_every_engine, on_sqlite
from tests.support.refusals import refused

pytestmark = pytest.mark.costly


@on_every_engine
def test_a_change_ends_when_it_has_landed(team):
    store = team.store
    lease = team.leased(task_id="a", alone=["src"], labels={"by": "ada"})
    team.enqueue(task_id="b", needs=["a"])
    store.heartbeat("a", lease.fencing_token, checkpoint={"session": 1})
    assert team.submit(lease, answer="first", diff="+1") == team.submit(lease, answer="repeated")
    assert store.task("a").route == DEFAULT_LANDER
    assert store.backlog("q", by_recipient=True).recipients == {DEFAULT_LANDER: 1}
    assert store.claim("q", "w") is None

    landing = team.claim_landing()
    assert store.handover("a").checkpoint is None
    store.heartbeat("a", landing.fencing_token, checkpoint={"review": 1})
    team.report(landing, SentBack("the check fails", has_failed=True))
    assert store.claim("q", "merger", **LANDER) is None
    team.submit(team.claim(), answer="second", diff="+2")
    landing = team.claim_landing()
    assert team.state("b") == "waiting"
    receipt = team.land(landing).receipt
    assert team.land(landing).receipt.sha256 == receipt.sha256

    found = store.code_change("a")
    assert (found.change.ending, found.change.round, found.change.commit) == (Ending.LANDED, 1, "beef")
    assert found.task.labels == {"by": "ada"}
    assert [(each.output, each.agent, each.landing, each.why) for each in found.rounds] == [
        ({"answer": "first"}, {"session": 1}, {"review": 1}, "the check fails"),
        ({"answer": "second", "diff": "+2"}, None, None, None),
    ]
    (dependency,) = team.claim().dependencies
    assert dependency.output == {"answer": "second", "diff": "+2", **to_builtins(LANDED)}
    assert (team.counts().done, receipt.idempotency_key) == (1, f"a:{landing.fencing_token}")


@on_every_engine
def test_a_landing_holds_no_locks_and_obeys_no_limits(team):
    store = team.store
    store.define_limit("q", at_once=1)
    team.submit(team.leased(task_id="a", alone=["src"]))
    other = team.leased(task_id="b", alone=["src"])
    team.report(team.claim_landing(), SentBack("it conflicts", Cause.CONFLICT))
    store.define_limit("q")
    assert store.claim("q", "w") is None
    team.submit(other)
    team.claim_landing()
    assert (team.claim().task_id, store.task("a").priority) == ("a", 1)


@on_every_engine
def test_a_redirect_ends_the_lease_and_keeps_its_locks_until_the_worker_stops(team):
    store = team.store
    team.enqueue(task_id="a", alone=["src"], recipient="claude")
    team.fail(team.claim(addresses=["claude"]))
    lease = team.claim(addresses=["claude"])
    store.advance_code_change("a", Redirected("use a list", recipient="codex"), round=0)
    with pytest.raises(StaleLease):
        team.submit(lease)
    assert store.claim("q", "w", addresses=["claude", "codex"]) is None
    with pytest.raises(StaleLease):
        store.release("a", lease.fencing_token)
    assert store.claim("q", "w", addresses=["claude"]) is None
    assert (team.claim(addresses=["codex"]).failures, store.task("a").last_error) == (0, None)
    assert [task.task_id for task in store.tasks(labels={"tessera:to": "codex"})] == ["a"]
    assert not store.tasks(labels={"tessera:to": "claude"}).tasks


@on_every_engine
def test_a_redirect_withdraws_questions_and_delays_but_not_dependencies(team):
    store = team.store
    store.park("a", team.landing("a").fencing_token, "Land it?", purpose="landing")
    team.enqueue(task_id="b", needs=["a"])
    team.enqueue(task_id="c", delay_seconds=600)
    team.world.pass_seconds(1)
    states = [store.advance_code_change(task_id, Redirected("again")).state for task_id in "abc"]
    assert states == ["ready", "waiting", "ready"]
    (question,) = store.questions("a").questions
    change = store.code_change("a").change
    assert question.withdrawn_at == change.since > question.asked_at
    assert (change.phase, change.parks_before, change.returned.commit) == (Phase.WORKING, 1, WORK.commit)
    assert [lease.task_id for lease in store.claim_batch("q", "w", 3)] == ["a", "c"]


@on_every_engine
def test_a_retry_continues_in_its_phase_unless_it_starts_from_scratch(team):
    store = team.store
    lease = team.landing("a", alone=["src"])
    store.heartbeat("a", lease.fencing_token, checkpoint={"pull_request": 7})
    assert team.report(lease, Stopped(Ending.REJECTED, "not wanted")).state == "cancelled"
    assert store.code_change("a").change.ending is Ending.REJECTED
    second = team.retry("a")
    found = store.code_change("a")
    assert (found.task_ids, found.change.change_id, found.change.ending) == (["a", second], "a", None)
    assert (found.checkpoint, found.rounds[0].task_id) == ({"pull_request": 7}, "a")
    assert team.claim_landing().task_id == second

    store.cancel(second, "start over")
    third = team.retry(second, from_scratch=True)
    found = store.code_change(second)
    assert (found.change.change_id, found.change.phase, found.rounds) == ("a", Phase.WORKING, [])
    assert (team.claim().task_id, found.task.route) == (third, UNSET)
    team.enqueue(alone=["src"])
    assert store.claim("q", "w") is None


@on_every_engine
def test_a_follow_up_is_a_new_task_for_which_unstarted_dependents_wait(team):
    store = team.store
    team.land(team.landing("a", sender="lead"))
    team.enqueue(task_id="b", needs=["a"])
    new_id = store.advance_code_change("a", Redirected("add a test", title="Add a test")).task_id
    old, new = (store.code_change(task_id) for task_id in ("a", new_id))
    assert (old.change.ending, old.change.followed_by) == (Ending.LANDED, new_id)
    assert (new.change.follows, new.title, new.task.brief) == ("a", "Add a test", old.task.brief)
    assert new_id in [task.task_id for task in store.sent_tasks("lead").tasks]
    assert (team.state("b"), store.task("b").depends_on) == ("waiting", ["a", new_id])
    with pytest.raises(InvalidState, match=f"continued as {new_id}"):
        store.advance_code_change("a", Redirected("once more"))
    team.report(team.claim(), Submitted(None, lands=False), {"answer": "It has one."})
    assert [each.state for each in team.claim().dependencies] == ["done", "done"]


@on_every_engine
def test_a_failed_change_can_be_stopped_but_not_redirected(team):
    store = team.store
    team.dead(task_id="a")
    with pytest.raises(InvalidState, match="tessera retry a"):
        store.advance_code_change("a", Redirected("again"))
    assert store.advance_code_change("a", Stopped(Ending.WITHDRAWN, "closed")).state == "dead"
    found = store.code_change("a")
    assert (found.change.ending, found.task.cancel_reason) == (Ending.WITHDRAWN, "closed")


@on_every_engine
def test_a_workflow_reads_why_its_landing_was_sent_back(team):
    store = team.store
    for name in ("calls", "calls.landing", "other"):
        team.queue(name)
    team.report(team.leased("calls", kind=CALL_KIND, task_id="call"), Submitted(WORK, lands=False), {})
    stranger = team.enqueue("other", kind=LANDING_KIND, brief={"task": "call"})
    assert store.code_change(stranger).change.work is None
    lease = team.leased("calls.landing", kind=LANDING_KIND, brief={"task": "call"})
    assert store.code_change(lease.task_id).change.work == WORK
    team.report(lease, SentBack("it conflicts"))
    (result,) = store.results(lease.task_id)
    assert (result.output["sent_back_as"], result.output["landed"]) == ("again1:call", None)
    repair = team.enqueue("calls", kind=CALL_KIND, brief={RETURNED: result.output[RETURNED]})
    change = store.code_change(repair).change
    assert (change.round, change.returned.why, change.returned.tasks) == (1, "it conflicts", ("call",))
    assert len(store.code_changes().changes) == 4


@on_every_engine
def test_a_dependent_that_a_worker_has_parked_resumes_with_the_retry(team):
    store = team.store
    team.dead(task_id="a")
    lease = team.leased(task_id="b", after=["a"])
    store.park("b", lease.fencing_token, "It needs a.", purpose="dependency", subject={"task": "a"})
    retry = team.retry("a")
    assert (store.task("b").wait_reason, store.task("b").depends_on) == ("dependencies", [retry])
    store.cancel(retry, "not yet")
    store.park("b", team.claim().fencing_token, "It needs a.", purpose="dependency", subject={"task": "a"})
    team.retry(retry)
    assert store.task("b").wait_reason == "dependencies"


@on_sqlite
def test_needs_holds_for_agents_too(team):
    team.dead(task_id="a")
    team.enqueue(task_id="b", needs=["a"])
    team.store.cancel("b", "later")
    retry = team.retry("b")
    assert team.store.claim("q", "w", runner="swarm") is None
    assert team.store.questions(retry).questions[0].subject == {"task": "a"}


@on_sqlite
def test_a_spent_budget_does_not_hold_back_a_landing(team):
    lease = team.leased(task_id="a", budget_usd=1)
    team.store.record_costs("a", lease.fencing_token, [{"key": "agent", "cost_usd": 2}])
    team.submit(lease)
    team.report(team.claim_landing(), SentBack("the check fails"))
    assert team.store.claim("q", "w") is None


@on_sqlite
def test_an_edit_keeps_the_route(team):
    team.submit(team.leased(task_id="a", alone=["src"]))
    team.store.edit_tasks(["a"], priority=5)
    assert team.store.claim("q", "w") is None
    assert team.report(team.claim_landing(), Accepted("ada")).state == "done"
    assert team.store.results("a")[0].output == {"answer": "done", "landed": None, "accepted_by": "ada"}


@on_sqlite
def test_an_author_cannot_review_even_after_a_retry(team):
    store = team.store
    author = store.as_key(store.issue_key(queues=["q"]).key)
    team.enqueue(task_id="a")
    author.advance_code_change("a", Submitted(WORK, lands=True), author.claim("q", "agent").fencing_token)
    store.cancel("a", "later")
    retry = team.retry("a")
    schema = {"type": "object"}
    token = team.claim_landing().fencing_token
    store.park(retry, token, "Review", input_schema=schema, purpose="review", subject={"tasks": "a"})
    with pytest.raises(Forbidden, match="submitted the change"):
        author.resume(retry, {})


@on_sqlite
def test_it_is_too_late_to_stop_a_change_that_is_moving_its_target(team):
    lease = team.landing("a")
    move = {"task_id": "a", "attempt": lease.attempts, "commit": "beef"}
    team.store.heartbeat("a", lease.fencing_token, checkpoint={"move": move})
    for event in (Stopped(Ending.WITHDRAWN, "closed"), Redirected("again")):
        assert "too late" in refused(team, "invalid_state", team.store.advance_code_change, "a", event).detail
    refused(team, "invalid_state", team.store.cancel, "a", "no")


@on_sqlite
def test_refusals(team):
    store = team.store
    plain = team.enqueue(team.queue("plain"))
    token = team.leased(task_id="a", effect_class="write-repo").fencing_token
    elsewhere = store.as_key(store.issue_key(queues=["plain"]).key)
    key = store.as_key(store.issue_key(queues=["q"]).key)
    submitted = Submitted(WORK, lands=True)
    refused(team, "invalid_request", store.code_change, "")
    refused(team, "not_found", store.code_change, "unknown")
    refused(team, "forbidden", elsewhere.code_change, "a")
    refused(team, "invalid_state", store.code_change, plain)
    assert store.code_change(plain, any_queue=True).change.change_id == plain
    refused(team, "invalid_request", store.code_changes, phase="sleeping")
    refused(team, "not_found", store.code_changes, "unknown")
    refused(team, "forbidden", elsewhere.code_changes, "q")
    assert elsewhere.code_changes().changes == elsewhere.code_changes(task_ids=["a"]).changes == []
    refused(team, "invalid_request", store.advance_code_change, "a", submitted)
    refused(team, "not_found", store.advance_code_change, "unknown", submitted, token)
    refused(team, "forbidden", elsewhere.advance_code_change, "a", Redirected("again"))
    refused(team, "scope_denied", key.advance_code_change, "a", Redirected("again"))
    refused(team, "stale_lease", store.advance_code_change, "a", submitted, token + 1)
    refused(team, "invalid_state", store.advance_code_change, "a", Merged(LANDED), token)
    refused(team, "invalid_state", store.advance_code_change, "a", Redirected("again"), round=1)
    store.submit(plain, team.claim("plain").fencing_token, None, f"a:{token}")
    refused(team, "idempotency_conflict", store.advance_code_change, "a", Submitted(None, lands=False), token)
    refused(team, "invalid_request", store.pick_attempt, "a", 0)
    refused(team, "not_found", store.pick_attempt, "unknown", token)
    refused(team, "forbidden", elsewhere.pick_attempt, "a", token)
    refused(team, "scope_denied", key.pick_attempt, "a", token)
    refused(team, "stale_lease", store.pick_attempt, "a", token + 1)
    refused(team, "invalid_state", store.pick_attempt, "a", token)
    refused(team, "invalid_request", store.claim, "q", "w", only_addressed=["q"])
