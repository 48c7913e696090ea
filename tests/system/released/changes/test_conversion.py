"""Each chain of tasks that 0.9 or an earlier version has stored becomes one change."""

import os
import subprocess
import sys

import msgspec
import pytest
from click.testing import CliRunner

import tessera
from tessera.changes.change import Ending, Phase
from tessera.changes.events import Merged, SentBack, Submitted
from tessera.changes.stored import Landed
from tessera.cli.main import main
from tessera.core.errors import StaleLease
from tessera.core.task_addresses import DEFAULT_LANDER
from tests.system.released.changes.old_team import (
    LANDED,
    LANDINGS,
    QUEUE,
    OldTeam,
    migrate,
    upgraded,
    work_of,
)

OPEN_IN_SMALL_STEPS = """
import sys, tessera
from tessera.maintenance.old_changes import conversion
conversion.TASKS_PER_PAGE = 2
tessera.open(sys.argv[1])
"""
MERGED = Merged(Landed(LANDED, "main", "b"))
REVIEW = {"purpose": "review", "subject": {"commit": "abcd"}, "input_schema": {"enum": ["yes"]}}


@pytest.fixture
def path(tmp_path):
    return str(tmp_path / "store.db")


@pytest.fixture
def old(path):
    with tessera.open(path) as store:
        yield OldTeam(store)


@pytest.fixture
def upgrade(path):
    """A function that upgrades the store, which must still be sound when the test ends."""
    opened = []

    def open_store():
        opened.append(upgraded(path))
        assert_sound(opened[-1])
        return opened[-1]

    yield open_store
    for store in opened:
        with store:
            assert_sound(store)


def assert_sound(store):
    assert store.verify().findings == []
    assert store.counts(recount=True).agree


def decoded(document):
    return msgspec.json.decode(msgspec.json.encode(document))


def claim_landing(store):
    return store.claim(QUEUE, "lander", addresses=[DEFAULT_LANDER])


def report(store, lease, event, **fields):
    return store.advance_code_change(lease.task_id, event, fencing_token=lease.fencing_token, **fields)


def summary(store):
    changes = store.code_changes(queue=QUEUE).changes
    return {
        each.change.change_id: (each.task.state, each.change.phase, each.change.ending) for each in changes
    }


def add_every_state(old):
    """Store a chain in each state, and return the summary that they must have."""
    store = old.store
    old.land(old.finish(old.send_back(old.finish(old.add("landed")), "landed")))
    old.submit(old.finish(old.add("accepted")), {"accepted_by": "ann", "landed": None})
    old.submit(old.finish(old.add("refused")), {"branch": "b", "why": "No", "landed": None})
    old.fail(old.finish(old.add("unlanded")))
    old.fail(old.send_back(old.finish(old.add("failed")), "failed"))
    store.cancel(old.finish(old.add("cancelled")), "Not now")
    store.cancel(old.finish(old.add("dropped")), "Dropped, because the user has picked another attempt")
    store.cancel(old.add("replaced"), "Replaced by a newer version from its plan")
    old.submit(old.add("read"), {"answer": "Looked", "branch": None})
    old.submit(old.add("kept"), {"answer": "Wrote", **work_of("kept")})
    old.submit(old.add("ticked"), {"answer": "Nothing to do", "branch": None})
    old.land(old.start(old.enqueue_landing("ticked", "tick", unchanged="b" * 40)))
    old.park(old.finish(old.add("asking")), "Land it?", **REVIEW)
    old.finish(old.add("landing"))
    old.send_back(old.finish(old.add("repairing")), "repairing")
    old.park(old.send_back(old.finish(old.add("taken")), "taken", "take-over"), "Taken over")
    old.add("working")
    store.enqueue(
        queue=QUEUE, kind="task", brief={"text": "Later"}, task_id="needing", needs=["landing", "landed"]
    )
    return {
        "landed": ("done", "landing", "landed"),
        "accepted": ("done", "landing", "unchanged"),
        "refused": ("cancelled", "landing", "rejected"),
        "unlanded": ("dead", "landing", None),
        "failed": ("dead", "working", None),
        "cancelled": ("cancelled", "landing", None),
        "dropped": ("cancelled", "landing", "dropped"),
        "replaced": ("cancelled", "working", "replaced"),
        "read": ("done", "working", "unchanged"),
        "kept": ("done", "working", "kept"),
        "ticked": ("done", "landing", "unchanged"),
        "asking": ("waiting", "landing", None),
        "landing": ("ready", "landing", None),
        "repairing": ("leased", "working", None),
        "taken": ("waiting", "taken-over", None),
        "working": ("leased", "working", None),
        "needing": ("waiting", "working", None),
    }


def ended_tasks(store, task_ids=None):
    """Return all that is stored of the ended tasks, apart from their link to an earlier task."""
    ended = [task for task in store.tasks().tasks if task.state in ("done", "dead", "cancelled")]
    return {
        task.task_id: (
            msgspec.json.encode(msgspec.structs.replace(task, requeued_from=None)),
            msgspec.json.encode(list(store.results(task.task_id))),
            msgspec.json.encode(store.handover(task.task_id).checkpoint),
        )
        for task in ended
        if task_ids is None or task.task_id in task_ids
    }


@pytest.mark.costly
def test_each_chain_is_one_change_and_its_ended_tasks_are_unchanged(url):
    with tessera.open(url) as store:
        expected = add_every_state(OldTeam(store))
        before = ended_tasks(store)
        old_ids = [task.task_id for task in store.tasks().tasks]
        events = store.events(limit=1_000)

    with upgraded(url) as store:
        assert summary(store) == expected
        assert len(store.code_changes().changes) == len(expected)
        assert ended_tasks(store, before) == before
        assert store.events(limit=1_000)[: len(events)] == events
        for task_id in old_ids:
            found = store.code_change(task_id)
            assert found.change.change_id == task_id.rpartition(":")[2]
            assert task_id in found.task_ids
            assert store.task(task_id, follow=True).task_id == found.task.task_id
        assert_sound(store)
        converted = store.tasks().tasks
    with tessera.open(url) as store:
        assert store.tasks().tasks == converted


def test_an_old_export_is_converted_and_a_new_one_is_not(old, tmp_path):
    expected = add_every_state(old) | dict.fromkeys(("working", "repairing"), ("ready", "working", None))
    header, *lines = old.store.export()
    lines = [{name: value for name, value in line.items() if name != "coding_agents"} for line in lines]

    with tessera.open(tmp_path / "first.db") as first, tessera.open(tmp_path / "second.db") as second:
        first.import_lines([header | {"format": 8}, *lines])
        assert first.import_lines([header | {"format": 8}, *lines]).imported == 0
        second.import_lines(first.export())

        assert summary(first) == summary(second) == expected
        assert second.tasks().tasks == first.tasks().tasks
        assert second.code_change("land:landed") == first.code_change("landed")
        assert not any(queue.paused for queue in first.queues())
        assert_sound(first)
        assert_sound(second)


def test_a_landed_change_has_its_rounds_and_its_result(old, upgrade, path):
    landing = old.finish(old.add("c", title="Fix", labels={"area": "web"}))
    old.save(landing, {"verdict": 1})
    old.land(old.finish(old.send_back(landing, "c", "reviewer")))
    old.store.cancel(old.finish(old.add("never")), "Not now")

    store = upgrade()

    found = store.code_change("land:again1:c")
    first, second = decoded(found.rounds)
    assert (found.title, found.task.labels, decoded(found.task.brief)) == (
        "Fix",
        {"area": "web"},
        {"text": "c"},
    )
    assert found.task_ids[:4] == ["c", "land:c", "again1:c", "land:again1:c"]
    assert (found.change.round, found.change.commit, found.change.returned.causes) == (
        1,
        LANDED,
        ("reviewer",),
    )
    assert (first["why"], first["landing"], first["agent"]["session"]) == ("Fix it", {"verdict": 1}, "c")
    assert ("diff" in first["output"], "diff" in second["output"]) == (False, True)
    assert {"answer": "Did again1:c", "landed": LANDED}.items() <= store.result("c", 0).items()
    codes = [
        CliRunner().invoke(main, ["tasks", "wait", each, "--store", path]).exit_code
        for each in ("c", "never")
    ]
    assert codes == [0, 1]


def test_a_landing_keeps_its_question_its_answers_and_its_checkpoint(old, upgrade):
    landing = old.finish(old.add("c", alone=["db"], sender="lead"))
    old.park(landing, "May it?")
    old.store.resume(landing, "allow")
    old.save(old.start(landing), {"advance": {"base": "a", "commit": "b", "tip": "b"}})
    old.park(landing, "Land it?", **REVIEW)
    (question,) = old.store.questions(open=True).questions

    store = upgrade()

    task_id = store.code_change("c").task.task_id
    assert [task.task_id for task in store.sent_tasks("lead").tasks] == [task_id]
    with pytest.raises(tessera.errors.InvalidRequest):
        store.answer(question.question_id, "perhaps")
    store.answer(question.question_id, "yes")
    assert store.claim(QUEUE, "agent") is None
    lease = claim_landing(store)
    handover = store.handover(task_id)
    assert [each.input for each in lease.inputs] == ["allow", "yes"]
    assert [(each.task_id, each.answer) for each in handover.questions] == [
        (task_id, "allow"),
        (task_id, "yes"),
    ]
    assert (handover.checkpoint["advance"]["commit"], lease.dependencies) == ("b", [])

    report(store, lease, SentBack("Conflict"))
    assert store.claim(QUEUE, "agent").task_id == task_id
    assert [lease.alone for worker in store.workers() for lease in worker.tasks] == [["db"]]


def test_an_agent_keeps_its_task_and_its_lease(old, upgrade):
    again = old.send_back(old.finish(old.add("c", sender="lead")), "c")
    old.save(again, {"session": "s"})

    store = upgrade()

    found = store.code_change("c")
    assert (found.task.task_id, decoded(found.checkpoint)) == (again, {"session": "s"})
    assert [task.task_id for task in store.sent_tasks("lead").tasks] == [again]
    store.advance_code_change(again, Submitted(None, lands=True), fencing_token=old.token(again), output={})
    assert store.code_change("c").change.phase is Phase.LANDING


@pytest.mark.parametrize("is_repaired", [False, True])
def test_waiters_wait_for_the_delivery(old, upgrade, is_repaired):
    store = old.store
    old.add("parent")
    store.split("parent", old.token("parent"), [{"kind": "task", "brief": {}, "task_id": "c"}])
    old.start("c")
    store.enqueue(queue=QUEUE, kind="tessera.join", brief={}, task_id="join", depends_on=["c"], priority=9)
    landing = old.finish("c")
    old.submit(old.start("join"), {"unlanded": ["c"]})
    if is_repaired:
        old.start("parent")
        again = old.send_back(landing, "c")
        store.release("parent", old.token("parent"))
    for task_id, needed in (("direct", "c"), ("joined", "join")):
        store.enqueue(queue=QUEUE, kind="task", brief={}, task_id=task_id, depends_on=[needed])

    store = upgrade()

    store.enqueue(queue=QUEUE, kind="task", brief={}, task_id="later", needs=["c"])
    assert store.claim(QUEUE, "agent") is None
    if is_repaired:
        store.advance_code_change(
            again, Submitted(None, lands=True), fencing_token=old.token(again), output={}
        )
    report(store, claim_landing(store), MERGED)
    leases = {lease.task_id: lease for lease in store.claim_batch(QUEUE, "agent", 9)}
    assert leases.keys() == {"parent", "direct", "joined", "later"}
    outcomes = [*leases["parent"].children, *leases["direct"].dependencies, *leases["later"].dependencies]
    assert [each.output["landed"] for each in outcomes] == [LANDED] * 3


def test_a_retry_continues_a_failed_landing_and_unblocks_its_dependent(old, upgrade):
    landing = old.finish(old.add("c"))
    old.save(landing, {"review": None})
    old.fail(landing)
    old.add("blocked", depends_on=["c"])
    old.park("blocked", "It needs c", purpose="dependency", subject={"task": "c"})

    store = upgrade()

    assert len(store.find_tasks(state="dead", unresolved=True).tasks) == 1
    store.requeue(landing)
    lease = claim_landing(store)
    assert (store.handover(lease.task_id).checkpoint, lease.dependencies) == ({"review": None}, [])
    report(store, lease, MERGED)
    assert store.claim(QUEUE, "agent").task_id == "blocked"


def test_a_round_after_a_landed_one_is_a_follow_up(old, upgrade):
    old.land(old.finish(old.send_back(old.finish(old.add("c", sender="lead")), "c")))
    old.next_round("c", ["merge-queue", "redo"], branch="")

    store = upgrade()

    first, second = (each.change for each in store.code_changes().changes)
    assert (first.change_id, first.ending, first.followed_by) == ("c", Ending.LANDED, "again2:c")
    assert (second.change_id, second.round, second.follows) == ("again2:c", 0, "c")
    assert second.returned.causes == ("redo",)
    assert [task.task_id for task in store.sent_tasks("lead").tasks] == ["again2:c"]


def test_a_reopened_pull_request_goes_on_landing(old, upgrade):
    old.submit(old.finish(old.add("c")), {"branch": "b", "why": "Closed", "landed": None})
    old.next_round("c", ["resumed"], pull_request={"branch": "tessera-pr/c", "number": 7})

    store = upgrade()

    found = store.code_change("c")
    assert (found.change.round, found.change.work.commit) == (0, work_of("c")["commit"])
    assert decoded(found.checkpoint)["pull_request"]["record"]["number"] == 7
    assert claim_landing(store).task_id == found.task.task_id


def test_the_shapes_of_early_releases(old, upgrade):
    """They counted rounds without causes. Both a round and a landing can have retries."""
    landing = old.finish(old.add("c"))
    old.fail(landing)
    retry = old.start(old.store.requeue(landing))
    old.fail(old.send_back(retry, "c", causes=[]))
    old.finish(old.start(old.store.requeue("again1:c")))

    found = upgrade().code_change(retry)

    assert (found.change.change_id, found.change.returned.causes) == ("c", ("merge-queue",))
    assert (found.change.phase, found.task.state, len(found.task_ids)) == (Phase.LANDING, "ready", 7)


def test_a_closed_issue_is_withdrawn_or_replaced(old, upgrade):
    for task_id in ("shop-issue-1", "shop-issue-1.2", "shop-issue-2"):
        old.fail(old.finish(old.add(task_id)))
        old.store.note("Closed", task_id, kind="issue_closed")
    old.store.note("Open", "shop-issue-2", kind="issue_reopened")

    endings = [ending for *_, ending in summary(upgrade()).values()]

    assert endings == [Ending.REPLACED, Ending.WITHDRAWN, None]


def test_a_running_team_of_0_9_lands_nothing_twice_and_loses_nothing(old, upgrade, path):
    landing = old.finish(old.add("landing"))
    old.add("working")
    old.add("crashing")
    old.enqueue_landing("crashing")
    upgrade()

    with pytest.raises(StaleLease):  # it announces a move before it makes one
        old.save(landing, {"move": {"task_id": landing, "attempt": 1, "commit": LANDED}})
    old.finish("working")

    with tessera.open(path) as store:
        assert summary(store) == {
            "landing": ("ready", "landing", None),
            "working": ("ready", "landing", None),
            "crashing": ("ready", "working", None),
        }
        assert store.claim(LANDINGS, "old-worker") is None


@pytest.mark.costly
def test_a_killed_conversion_continues(old, path):
    expected = add_every_state(old)
    migrate(path)
    command = [sys.executable, "-c", OPEN_IN_SMALL_STEPS, path]

    killed = subprocess.run(command, env=os.environ | {"TESSERA_CRASH_AT": "migrate.written:5"}, check=False)

    assert killed.returncode != 0
    assert summary(old.store)["landed"] == expected["landed"]
    assert summary(old.store) != expected
    with tessera.open(path) as store:
        assert summary(store) == expected
        assert_sound(store)


@pytest.mark.costly
def test_a_service_converts_its_store(old, path):
    expected = add_every_state(old)
    migrate(path)
    command = [sys.executable, "-m", "tessera", "serve", "--store", path, "--port", "0"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as service:
        service.stdout.readline()
        service.terminate()

    assert summary(old.store) == expected


def test_a_store_without_teams_is_left_alone(path):
    with tessera.open(path) as store:
        store.define_queue("flights")
        store.enqueue(queue="flights", kind="land", brief={}, task_id="land:1")
        before = store.tasks().tasks, list(store.queues())

    with upgraded(path) as store:
        assert (store.tasks().tasks, list(store.queues())) == before
