"""Size checks for records, retention, export, alerts, keys and workspaces."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from tessera.alerts import node_role, stored_alerts
from tessera.alerts.detection import Known, detect
from tessera.alerts.rules_file import Channel, Rule, Rules
from tessera.core import limits
from tessera.library import Tessera
from tessera.lite.models import Claimed
from tessera.testing import temporary_store
from tests.lite.workshop import ROLE, Steps, furnish, next_of, put
from tests.system.sizes.scene import QUEUE_SETTINGS, Scene, chunks, nonzero
from tests.system.sizes.table import case


def _writes(name: str, keys: Sequence[str], expected_version: int | None) -> list[dict[str, Any]]:
    return [dict(store=name, key=key, value=key, expected_version=expected_version) for key in keys]


def _put_records(store: Tessera, name: str, keys: list[str], expected_version: int | None = None) -> None:
    for batch in chunks(keys, limits.WRITES_PER_BATCH_MAX):
        store.put_records(_writes(name, batch, expected_version))


@case("put_records", "list_records", minimum=1, maximum=limits.WRITES_PER_BATCH_MAX, refusal="writes")
def write_and_replace_records(scene: Scene, size: int) -> None:
    """Every record of a batch gets its next version."""
    keys = scene.names(size)
    for expected, version in ((None, 1), (1, 2)):
        written = scene.store.put_records(_writes(scene.queue, keys, expected))
        assert [record.version for record in written] == [version] * size
    assert [record.key for record in scene.store.list_records(scene.queue).records] == keys


@case("remove_expired", "expired")
def retention_of_records(scene: Scene, size: int) -> None:
    """Replaced versions are removed and the latest stay."""
    keys = scene.names(size)
    _put_records(scene.store, scene.queue, [*keys, "never-replaced"])
    _put_records(scene.store, scene.queue, keys, 1)
    scene.world.pass_seconds(1)
    assert scene.store.expired("records", scene.queue, 0).number == size
    scene.store.set_retention("records", scene.queue, 0)
    assert scene.store.remove_expired() == size
    if size:
        assert [one.version for one in scene.store.record_history(scene.queue, keys[-1]).versions] == [2]
    scene.store.set_retention("records", scene.queue, None)


@case("remove_expired", "removed_task", "enqueue_batch")
def retention_of_tasks(scene: Scene, size: int) -> None:
    """Outputs, events and tasks are removed in turn. The ids stay taken."""
    ids = scene.submit(scene.leased(size))
    other = scene.with_queue(f"{scene.queue}-other")
    other.submit(other.leased(1))  # retention keeps the store's newest task and result
    scene.world.pass_seconds(1)
    for what in ("outputs", "events", "tasks"):
        scene.store.set_retention(what, scene.queue, 0)
        assert scene.store.remove_expired() >= size, what
        scene.store.set_retention(what, scene.queue, None)
    assert scene.ready(size) == ids
    assert scene.counts() == {}
    for task_id in ids[-1:]:
        assert [receipt.state for receipt in scene.store.removed_task(task_id).receipts] == ["done"]


@case("import_entries", "export_entries")
def import_and_export(scene: Scene, size: int) -> None:
    """Tasks with results, jobs, notes, dependencies and locks, and records, survive a round trip."""
    name = f"{scene.queue}-imported"
    with temporary_store(scene.world) as store:
        source = Scene(store, scene.world).with_queue(name)
        leases = source.leased(size)
        for lease in leases:
            store.register_job(lease.task_id, lease.fencing_token, f"{lease.task_id}-job", "model")
            store.update_job(f"{lease.task_id}-job", status="completed")
            store.note("a note", lease.task_id)
        ids = source.submit(leases)
        source.enqueue(source.spec(f"{one}-next", depends_on=[one], uses=[one]) for one in ids)
        _put_records(store, name, ids)
        scene.store.import_lines(store.export())
        expected = _tasks_in(store, name)
    assert len(expected) == 2 * size
    assert _tasks_in(scene.store, name) == expected
    if size:
        assert [one.key for one in scene.store.list_records(name, limit=limits.PAGE_MAX).records] == ids


def _tasks_in(store: Tessera, queue: str) -> list[dict[str, Any]]:
    return [line for line in store.export([queue], records=False) if line["type"] == "task"]


@case("import_entries", maximum=limits.PAGE_MAX, refusal="entries")
def one_import_request(scene: Scene, size: int) -> None:
    """A single request imports a page of tasks."""
    with temporary_store(scene.world) as store:
        store.define_queue(scene.queue, **QUEUE_SETTINGS)
        Scene(store, scene.world, scene.queue).ready(size)
        entries = _tasks_in(store, scene.queue)
    scene.store.import_entries(entries)
    assert scene.counts() == nonzero(ready=size)


def _deliver_alerts(scene: Scene, about: str, known: Known) -> tuple[list[stored_alerts.Sent], Known]:
    """Run the notifier's transactions until nothing is due; return the messages that it would send."""
    engine = scene.store.door._engine
    rule = Rule(about, (scene.queue,), ("desk",), None, 0, None)
    rules = Rules("alerts.toml", {"desk": Channel("desk")}, (rule,), None)
    assert engine.submit(node_role.take_role, "node").result()
    messages: list[stored_alerts.Sent] = []
    while True:
        found = engine.read(detect, rules, known, False)
        is_caught_up, known = found.place == known.place, found.known
        if found.changes or found.over:
            assert engine.submit(stored_alerts.store_found, "node", found).result()
        elif due := found.due.get("desk"):
            sent = engine.submit(stored_alerts.begin_to_send, "node", "desk", due, found.messages).result()
            engine.submit(stored_alerts.end_to_send, "desk", sent, True, True).result()
            messages += sent
        elif is_caught_up:
            return messages, known


@case("alerts", "park", "reap", "questions")
def questions_time_out_together(scene: Scene, size: int) -> None:
    """Every parked task opens an alert, and all alerts close when the parks time out."""
    leases = scene.leased(size)
    scene.each(lambda lease: scene.store.park(lease.task_id, lease.fencing_token, "which one?", 1), leases)
    assert len(scene.store.questions(queue=scene.queue, limit=limits.PAGE_MAX).questions) == size
    opened, known = _deliver_alerts(scene, "question", Known())
    assert [message.is_end for message in opened] == [False] * size
    scene.world.pass_seconds(1)
    scene.store.reap()
    assert scene.counts() == nonzero(ready=size)
    closed, _ = _deliver_alerts(scene, "question", known)
    assert [message.alert.outcome for message in closed] == ["not answered in time"] * size


@case("alerts", "dismiss_tasks")
def tasks_die_together(scene: Scene, size: int) -> None:
    """Tasks with the same error share one alert, which closes when they are dismissed."""
    _, known = _deliver_alerts(scene, "dead", Known())
    ids = scene.dead(size)
    opened, known = _deliver_alerts(scene, "dead", known)
    scene.store.dismiss_tasks(ids)
    closed, _ = _deliver_alerts(scene, "dead", known)
    assert [message.alert.outcome for message in opened + closed] == ([None, "dismissed"] if size else [])


@case("issue_key", "issue_approval", minimum=1, maximum=limits.NAMES_PER_GRANT_MAX, refusal="queues|kinds")
def names_in_a_grant(scene: Scene, size: int) -> None:
    """The last queue and the last kind of a key's lists are covered."""
    queues, kinds = ([*scene.names(size), last][1:] for last in (scene.queue, "k"))
    grant = {"queues": queues, "kinds": kinds, "effect_classes": ["read", "public"]}
    key = scene.store.issue_key(approval=scene.store.issue_approval(**grant).approval, **grant)
    ids = scene.ready(1)
    assert [scene.store.as_key(key.key).claim(scene.queue, "worker").task_id] == ids


def _workspace(scene: Scene) -> str:
    workspace = f"ws_{scene.queue}"
    furnish(scene.store, workspace, scene.queue)
    return workspace


@case("define_agent", "define_lite_task", maximum=limits.CAPABILITIES_MAX, refusal="capabilities")
def capabilities_of_an_agent(scene: Scene, size: int) -> None:
    """A task that needs every capability and depends on as many tasks is claimed."""
    workspace, capabilities = _workspace(scene), scene.names(size)
    scene.store.define_agent(workspace, "agt_ann", [ROLE], capabilities)
    ids = scene.each(lambda _: put(scene.store, workspace, scene.queue), range(size))
    task_id = put(scene.store, workspace, scene.queue, required_capabilities=capabilities, depends_on=ids)
    scene.store.cancel_tasks(ids, "not needed")
    claimed = scene.store.claim_task(task_id, "agt_ann", scene.queue)
    assert sorted(outcome.task_id for outcome in claimed.dependencies) == sorted(ids)


@case("define_agent", "claim_next", "claim_task", maximum=limits.ROLES_PER_AGENT_MAX, refusal="role_ids")
def roles_of_an_agent(scene: Scene, size: int) -> None:
    """An agent claims the task of its last role, and nothing without a role."""
    workspace, roles = _workspace(scene), [f"role_{number}" for number in range(size)]
    for role in roles if size <= limits.ROLES_PER_AGENT_MAX else ():
        scene.store.define_role(workspace, role, role)
    scene.store.define_agent(workspace, "agt_ann", roles)
    put(scene.store, workspace, scene.queue, required_role_id=[ROLE, *roles][-1])
    assert isinstance(scene.store.claim_next(scene.queue, "agt_ann", scene.queue, roles), Claimed) == (
        size > 0
    )


@case("define_role", maximum=limits.ACCOUNTS_PER_ROLE_MAX, refusal="accounts")
def accounts_of_a_role(scene: Scene, size: int) -> None:
    """Every account is stored."""
    accounts = [f"0.0.{1_000 + number}" for number in range(size)]
    assert (
        scene.store.define_role(_workspace(scene), "role_other", "Other", accounts=accounts).accounts
        == accounts
    )


@case("recover_claims", maximum=limits.CLAIMS_PER_RECOVERY_MAX, slow_from={"postgres": 100, "d1": 100})
def abandoned_claims(scene: Scene, size: int) -> None:
    """Recovery finishes every claim that won but was not completed, a page per call."""
    workspace = _workspace(scene)
    scene.each(lambda _: put(scene.store, workspace, scene.queue), range(size))
    for key in scene.names(size):
        Steps(scene.store, next_of(queue=scene.queue, key=key)).until("settle_claim")
    scene.world.pass_seconds(limits.CLAIM_STEPS_SECONDS + 1)
    pages = [len(page) for page in chunks(range(size), limits.CLAIMS_PER_RECOVERY_MAX)]
    assert [scene.store.recover_claims().claimed for _ in range(len(pages) + 1)] == [*pages, 0]
    assert scene.counts() == nonzero(leased=size)
