"""Size checks for records, retention, export, alerts, keys and workspaces."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Any

from tessera.access.models import NAMES_PER_GRANT_MAX
from tessera.claims.models import ACCOUNTS_PER_ROLE_MAX, CAPABILITIES_MAX, ROLES_PER_AGENT_MAX, Claimed
from tessera.claims.recover_claims import CLAIMS_PER_RECOVERY_MAX
from tessera.core import limits
from tessera.library import Tessera
from tessera.monitoring.alerts import stored_alerts
from tessera.monitoring.alerts.detection import DetectorState, detect
from tessera.monitoring.alerts.rules_file import Channel, Rule, Rules
from tessera.testing import temporary_store
from tests.claims.workspace_helpers import ROLE, Steps, next_of, put, set_up_workspace
from tests.system.sizes.queue_fixture import QUEUE_SETTINGS, QueueFixture, chunks, nonzero
from tests.system.sizes.table import case


def _writes(name: str, keys: Sequence[str], expected_version: int | None) -> list[dict[str, Any]]:
    return [dict(store=name, key=key, value=key, expected_version=expected_version) for key in keys]


def _put_records(store: Tessera, name: str, keys: list[str], expected_version: int | None = None) -> None:
    for batch in chunks(keys, limits.WRITES_PER_BATCH_MAX):
        store.put_records(_writes(name, batch, expected_version))


@case("put_records", "list_records", minimum=1, maximum=limits.WRITES_PER_BATCH_MAX, error="writes")
def write_and_replace_records(fixture: QueueFixture, size: int) -> None:
    """Every record of a batch gets its next version."""
    keys = fixture.names(size)
    for expected, version in ((None, 1), (1, 2)):
        written = fixture.store.put_records(_writes(fixture.queue, keys, expected))
        assert [record.version for record in written] == [version] * size
    assert [record.key for record in fixture.store.list_records(fixture.queue).records] == keys


@case(
    "append_transcript",
    "transcript",
    maximum=limits.TRANSCRIPT_ENTRIES_PER_APPEND_MAX,
    error="entries",
)
def append_to_a_transcript(fixture: QueueFixture, size: int) -> None:
    """Every entry is stored once, also if the request is repeated. Retention removes them all."""
    (lease,) = fixture.leased(1)
    texts = fixture.names(size)
    entries = [{"kind": "output", "text": text} for text in texts]
    for _ in range(2):
        fixture.store.append_transcript(lease.task_id, lease.fencing_token, 1, entries)
    assert [entry.text for entry in fixture.store.transcript(lease.task_id).entries] == texts
    if size == limits.TRANSCRIPT_ENTRIES_PER_APPEND_MAX:
        large = [{"kind": "output", "text": "x" * limits.TRANSCRIPT_ENTRY_BYTES_MAX}] * 33
        fixture.store.append_transcript(lease.task_id, lease.fencing_token, size + 1, large)
    numbers = [line["number"] for line in _lines_in(fixture.store, fixture.queue, "transcript")]
    assert numbers == ([*range(1, size + 1)] if size < 100 else [*range(1, 116), *range(118, 134)])
    fixture.submit([lease])
    fixture.store.set_retention("transcripts", fixture.queue, 0)
    assert fixture.store.expired("transcripts", fixture.queue, 0).number == min(size, 1)
    fixture.store.remove_expired()
    assert fixture.store.transcript(lease.task_id).entries == []


@case("append_streams", "streams", minimum=1, maximum=limits.STREAMS_PER_REQUEST_MAX, error="appends")
def append_to_many_streams(fixture: QueueFixture, size: int) -> None:
    """Each reader gets its own task's chunk once, also if the request is repeated."""
    leases = fixture.leased(size)
    padding = " " * 30_000
    appends = [
        {"task_id": lease.task_id, "fencing_token": lease.fencing_token, "key": "k"}
        | {"parts": [{"step": "s", "name": "say", "chunks": f'["{lease.task_id}"{padding}]'}]}
        for lease in leases
    ]
    assert [fixture.store.append_streams(appends).stored for _ in range(2)] == [size, 0]
    pages = fixture.store.streams({"task_id": lease.task_id} for lease in leases).pages
    assert [[event.data for event in page.events] for page in pages] == [[lease.task_id] for lease in leases]


@case("start_step", maximum=limits.RESOURCES_PER_TASK_MAX, error="uses")
def start_a_step_with_many_resources(fixture: QueueFixture, size: int) -> None:
    """The step takes a permit for each resource."""
    (lease,) = fixture.leased(1)
    uses = fixture.names(size, "provider")
    start = partial(fixture.store.start_step, lease.task_id, lease.fencing_token)
    fixture.store.define_shared_limit(pattern := f"{fixture.queue}-provider*", at_once=1)
    try:
        assert start(uses=uses, permit="first").may_start
        assert start(uses=uses[-1:], permit="second").may_start == (size == 0)
    finally:
        fixture.store.remove_shared_limit(pattern)


@case("record_costs", maximum=limits.STEPS_PER_RECORD_MAX, error="costs")
def record_many_costs(fixture: QueueFixture, size: int) -> None:
    """Each cost is charged once."""
    (lease,) = fixture.leased(1)
    costs = [{"key": f"c{n}", "cost_usd": 1, "permit": f"p{n}"} for n in range(size)]
    for _ in range(2):
        fixture.store.record_costs(lease.task_id, lease.fencing_token, costs)
    assert fixture.store.workflow_cost(lease.task_id).usd == size


@case("check_budget", maximum=1_000, error="shared_with", slow_from={"postgres": 1_000, "d1": 300})
def share_a_budget_with_many_tasks(fixture: QueueFixture, size: int) -> None:
    """Each task's cost counts once."""
    first, *others = fixture.leased(size + 1)
    for lease in others:
        fixture.store.record_costs(lease.task_id, lease.fencing_token, [{"key": "c", "cost_usd": 1}])
    budget = fixture.store.check_budget("task", first.task_id, shared_with=[each.task_id for each in others])
    assert budget.spent_usd == size


@case("answer")
def wake_many_tasks_with_more_budget(fixture: QueueFixture, size: int) -> None:
    """One answer wakes all children that wait for their parent's budget."""
    store = fixture.store
    (parent,) = fixture.leased(1, budget_usd=1)
    held = parent.task_id, parent.fencing_token
    store.record_steps(*held, [{"key": "a", "name": "a", "cost_usd": 1}])
    store.start_step(*held)
    children = [{"task_id": name, "brief": {}, "group": "g"} for name in fixture.names(size, "child")]
    store.update_waits(*held, children=children)
    wait = partial(store.update_waits, suspend=True, await_budget=True)
    fixture.each(lambda lease: wait(lease.task_id, lease.fencing_token), fixture.claim_all())
    assert fixture.claim_all() == []
    store.answer(store.questions(parent.task_id).questions[0].question_id, "allow")
    assert len(fixture.claim_all()) == size


@case("record_steps", "steps", minimum=1, maximum=limits.STEPS_PER_RECORD_MAX, error="steps")
def record_steps(fixture: QueueFixture, size: int) -> None:
    """Every step is stored and charged once, also if the request is repeated."""
    (lease,) = fixture.leased(1)
    keys = fixture.names(size)
    steps = [{"key": key, "name": "n", "output": "x" * 30_000, "cost_usd": 1} for key in keys]
    for existing in ([], keys):
        assert fixture.store.record_steps(lease.task_id, lease.fencing_token, steps).existing == existing
    first = fixture.store.steps(lease.task_id)
    rest = fixture.store.steps(lease.task_id, first.cursor)
    assert [step.key for step in first.steps + rest.steps] == keys
    assert fixture.store.costs(queue=fixture.queue).total_usd == size


@case("remove_expired", "expired")
def retention_of_records(fixture: QueueFixture, size: int) -> None:
    """Replaced versions are removed and the latest stay."""
    keys = fixture.names(size)
    _put_records(fixture.store, fixture.queue, [*keys, "never-replaced"])
    _put_records(fixture.store, fixture.queue, keys, 1)
    fixture.world.pass_seconds(1)
    assert fixture.store.expired("records", fixture.queue, 0).number == size
    fixture.store.set_retention("records", fixture.queue, 0)
    assert fixture.store.remove_expired() == size
    if size:
        assert [
            record.version for record in fixture.store.record_history(fixture.queue, keys[-1]).versions
        ] == [2]
    fixture.store.set_retention("records", fixture.queue, None)


@case("erase_tasks")
def erasure_of_tasks(fixture: QueueFixture, size: int) -> None:
    """Even the store's newest task goes. The ids stay taken."""
    ids = fixture.submit(fixture.leased(size))
    for start in range(0, size, 1_000):
        some = ids[start : start + 1_000]
        assert fixture.store.erase_tasks(some, purge=False).erased == len(some)
    assert fixture.ready(size) == ids
    assert fixture.counts() == {}


@case("remove_expired", "removed_task", "enqueue_batch")
def retention_of_tasks(fixture: QueueFixture, size: int) -> None:
    """Outputs, events and tasks are removed in turn. The ids stay taken."""
    ids = fixture.submit(fixture.leased(size))
    other = fixture.with_queue(f"{fixture.queue}-other")
    other.submit(other.leased(1))
    fixture.world.pass_seconds(1)
    for what in ("outputs", "events", "tasks"):
        fixture.store.set_retention(what, fixture.queue, 0)
        assert fixture.store.remove_expired() >= size, what
        fixture.store.set_retention(what, fixture.queue, None)
    assert fixture.ready(size) == ids
    assert fixture.counts() == {}
    for task_id in ids[-1:]:
        assert [receipt.state for receipt in fixture.store.removed_task(task_id).receipts] == ["done"]


@case("import_entries", "export_entries")
def import_and_export(fixture: QueueFixture, size: int) -> None:
    """Tasks with results, jobs, notes, dependencies and locks, and records, survive a round trip."""
    name = f"{fixture.queue}-imported"
    with temporary_store(fixture.world) as store:
        source = QueueFixture(store, fixture.world).with_queue(name)
        leases = source.leased(size)
        for lease in leases:
            store.register_job(lease.task_id, lease.fencing_token, f"{lease.task_id}-job", "model")
            store.update_job(f"{lease.task_id}-job", status="completed")
            store.note("a note", lease.task_id)
        for lease in leases[:9]:
            store.append_transcript(lease.task_id, lease.fencing_token, 1, [{"kind": "exit", "text": "0"}])
        ids = source.submit(leases)
        source.enqueue(
            source.spec(f"{task_id}-next", depends_on=[task_id], uses=[task_id]) for task_id in ids
        )
        _put_records(store, name, ids)
        fixture.store.import_lines(store.export())
        expected = _tasks_in(store, name)
        transcripts = _lines_in(store, name, "transcript")
    assert _lines_in(fixture.store, name, "transcript") == transcripts
    assert len(expected) == 2 * size
    assert _tasks_in(fixture.store, name) == expected
    if size:
        assert [
            record.key for record in fixture.store.list_records(name, limit=limits.PAGE_MAX).records
        ] == ids


def _tasks_in(store: Tessera, queue: str) -> list[dict[str, Any]]:
    return _lines_in(store, queue, "task")


def _lines_in(store: Tessera, queue: str, type: str) -> list[dict[str, Any]]:
    return [line for line in store.export([queue], records=False) if line["type"] == type]


@case("import_entries", maximum=limits.PAGE_MAX, error="entries")
def one_import_request(fixture: QueueFixture, size: int) -> None:
    """A single request imports a page of tasks."""
    with temporary_store(fixture.world) as store:
        store.define_queue(fixture.queue, **QUEUE_SETTINGS)
        QueueFixture(store, fixture.world, fixture.queue).ready(size)
        entries = _tasks_in(store, fixture.queue)
    fixture.store.import_entries(entries)
    assert fixture.counts() == nonzero(ready=size)


def _deliver_alerts(
    fixture: QueueFixture, about: str, known: DetectorState
) -> tuple[list[stored_alerts.Delivery], DetectorState]:
    """Run the notifier's transactions until nothing is due; return the messages that it would send."""
    engine = fixture.store.door._engine
    rule = Rule(about, (fixture.queue,), ("desk",), None, 0, None)
    rules = Rules("alerts.toml", {"desk": Channel("desk")}, (rule,), None)
    assert engine.submit(stored_alerts.take_role, "node").result()
    messages: list[stored_alerts.Delivery] = []
    while True:
        found = engine.read(detect, rules, known, False)
        is_caught_up, known = found.place == known.place, found.known
        if found.changes or found.closed:
            assert engine.submit(stored_alerts.save_poll, "node", found).result()
        elif due := found.due.get("desk"):
            sent = engine.submit(stored_alerts.begin_delivery, "node", "desk", due, found.messages).result()
            engine.submit(stored_alerts.finish_delivery, "desk", sent, True, True).result()
            messages += sent
        elif is_caught_up:
            return messages, known


@case("alerts", "park", "reap", "questions")
def questions_time_out_together(fixture: QueueFixture, size: int) -> None:
    """Every parked task opens an alert, and all alerts close when the parks time out."""
    leases = fixture.leased(size)
    fixture.each(
        lambda lease: fixture.store.park(lease.task_id, lease.fencing_token, "which one?", 1), leases
    )
    assert len(fixture.store.questions(queue=fixture.queue, limit=limits.PAGE_MAX).questions) == size
    opened, known = _deliver_alerts(fixture, "question", DetectorState())
    assert [message.is_closing for message in opened] == [False] * size
    fixture.world.pass_seconds(1)
    fixture.store.reap()
    assert fixture.counts() == nonzero(ready=size)
    closed, _ = _deliver_alerts(fixture, "question", known)
    assert [message.alert.outcome for message in closed] == ["not answered in time"] * size


@case("alerts", "dismiss_tasks")
def tasks_die_together(fixture: QueueFixture, size: int) -> None:
    """Tasks with the same error share one alert, which closes when they are dismissed."""
    _, known = _deliver_alerts(fixture, "dead", DetectorState())
    ids = fixture.dead(size)
    opened, known = _deliver_alerts(fixture, "dead", known)
    fixture.store.dismiss_tasks(ids)
    closed, _ = _deliver_alerts(fixture, "dead", known)
    assert [message.alert.outcome for message in opened + closed] == ([None, "dismissed"] if size else [])


@case("issue_key", "issue_approval", minimum=1, maximum=NAMES_PER_GRANT_MAX, error="queues|kinds")
def names_in_a_grant(fixture: QueueFixture, size: int) -> None:
    """The last queue and the last kind of a key's lists are covered."""
    queues, kinds = ([*fixture.names(size), last][1:] for last in (fixture.queue, "k"))
    grant = {"queues": queues, "kinds": kinds, "effect_classes": ["read", "public"]}
    key = fixture.store.issue_key(approval=fixture.store.issue_approval(**grant).approval, **grant)
    ids = fixture.ready(1)
    assert [fixture.store.as_key(key.key).claim(fixture.queue, "worker").task_id] == ids


def _workspace(fixture: QueueFixture) -> str:
    workspace = f"ws_{fixture.queue}"
    set_up_workspace(fixture.store, workspace, fixture.queue)
    return workspace


@case("define_agent", "define_lite_task", maximum=CAPABILITIES_MAX, error="capabilities")
def capabilities_of_an_agent(fixture: QueueFixture, size: int) -> None:
    """A task that needs every capability and depends on as many tasks is claimed."""
    workspace = _workspace(fixture)
    capabilities = fixture.names(size)
    fixture.store.define_agent(workspace, "agt_ann", [ROLE], capabilities)
    ids = fixture.each(lambda _: put(fixture.store, workspace, fixture.queue), range(size))
    task_id = put(fixture.store, workspace, fixture.queue, required_capabilities=capabilities, depends_on=ids)
    fixture.store.cancel_tasks(ids, "not needed")
    claimed = fixture.store.claim_task(task_id, "agt_ann", fixture.queue)
    assert sorted(outcome.task_id for outcome in claimed.dependencies) == sorted(ids)


@case("define_agent", "claim_next", "claim_task", maximum=ROLES_PER_AGENT_MAX, error="role_ids")
def roles_of_an_agent(fixture: QueueFixture, size: int) -> None:
    """An agent claims the task of its last role, and nothing without a role."""
    workspace = _workspace(fixture)
    roles = [f"role_{number}" for number in range(size)]
    for role in roles if size <= ROLES_PER_AGENT_MAX else ():
        fixture.store.define_role(workspace, role, role)
    fixture.store.define_agent(workspace, "agt_ann", roles)
    put(fixture.store, workspace, fixture.queue, required_role_id=[ROLE, *roles][-1])
    assert isinstance(fixture.store.claim_next(fixture.queue, "agt_ann", fixture.queue, roles), Claimed) == (
        size > 0
    )


@case("define_role", maximum=ACCOUNTS_PER_ROLE_MAX, error="accounts")
def accounts_of_a_role(fixture: QueueFixture, size: int) -> None:
    """Every account is stored."""
    accounts = [f"0.0.{1_000 + number}" for number in range(size)]
    assert (
        fixture.store.define_role(_workspace(fixture), "role_other", "Other", accounts=accounts).accounts
        == accounts
    )


@case("recover_claims", maximum=CLAIMS_PER_RECOVERY_MAX, slow_from={"postgres": 100, "d1": 100})
def abandoned_claims(fixture: QueueFixture, size: int) -> None:
    """Recovery finishes every claim that won but was not completed, a page per call."""
    workspace = _workspace(fixture)
    fixture.each(lambda _: put(fixture.store, workspace, fixture.queue), range(size))
    for key in fixture.names(size):
        Steps(fixture.store, next_of(queue=fixture.queue, key=key)).until("settle_claim")
    fixture.world.pass_seconds(limits.CLAIM_STEPS_SECONDS + 1)
    pages = [len(page) for page in chunks(range(size), CLAIMS_PER_RECOVERY_MAX)]
    assert [fixture.store.recover_claims().claimed for _ in range(len(pages) + 1)] == [*pages, 0]
    assert fixture.counts() == nonzero(leased=size)
