"""Conflicts between exclusive locks, and reservations for waiting locks."""

from __future__ import annotations

import os
import random
from dataclasses import dataclass
from hashlib import sha256

import pytest

from tessera.core.errors import StaleLease
from tests.queue.limits.scene import Scene, on_every_engine


def test_a_lock_excludes_tasks_that_use_something_inside(scene: Scene) -> None:
    """The conflict applies whichever task is leased first."""
    scene.put("lock", alone=["path:src"])
    scene.put("inside", uses=["path:src/api"])
    scene.put("beside", uses=["path:src2/api"])
    assert scene.claim(5) == ["lock", "beside"]
    scene.finish("lock")
    assert scene.claim_all() == ["inside"]
    scene.put("again", alone=["path:src"])
    assert scene.claim_all() == []
    scene.finish("inside")
    assert scene.claim_all() == ["again"]


def test_a_task_may_use_a_name_and_something_inside_it(scene: Scene) -> None:
    """The outer name's limit applies, and its use does not conflict with locks inside it."""
    scene.put("shared", uses=["repo", "repo/docs"])
    assert scene.claim_all() == ["shared"]
    scene.store.define_limit(scene.queue, resource="repo", at_once=3)
    for name in "abc":
        scene.put(name, uses=["repo"], alone=[f"repo/{name}"])
    assert scene.claim_all() == ["a", "b"]


def test_a_pause_does_not_reach_shared_names_inside(scene: Scene) -> None:
    """A pause on a parent resource still blocks locks inside it."""
    scene.store.pause_starts(scene.queue, 60, resource="org")
    scene.put("locks", alone=["org/a"])
    scene.put("shares", uses=["org/b"])
    assert scene.claim_all() == ["shares"]
    scene.world.pass_seconds(60)
    assert scene.claim_all() == ["locks"]


@on_every_engine
def test_the_longest_list_of_resources(scene: Scene) -> None:
    """32 shared and 32 exclusive names of 200 characters, which do not compress."""
    names = ["/".join(sha256(bytes([n, part])).hexdigest() for part in range(4))[:200] for n in range(64)]
    for name in ("first", "second"):
        scene.put(name, uses=names[:32], alone=names[32:])
    assert scene.claim_all() == ["first"]
    scene.finish("first")
    assert scene.claim_all() == ["second"]


@pytest.mark.parametrize(
    ("later", "priority"),
    [({"alone": ["src/b"]}, 100), ({"uses": ["src"]}, 0), ({"uses": ["src/b"]}, 0), ({"alone": ["docs"]}, 0)],
    ids=str,
)
def test_nothing_overtakes_a_waiting_lock(scene: Scene, later: dict[str, list[str]], priority: int) -> None:
    """Each of a task's locks is reserved, even against a group whose turn comes first."""
    scene.put("before", **later)
    scene.put("running", alone=["src/a"])
    assert scene.claim_all() == ["before", "running"]
    scene.finish("before")
    scene.put("wide", alone=["src", "docs/guide"], priority=priority)
    scene.put("later", **later)
    scene.put("elsewhere", alone=["tests"])
    assert scene.claim_all() == ["elsewhere"]
    assert scene.held_back() == 2
    scene.finish("running")
    assert scene.claim_all() == ["wide"]
    scene.finish("wide")
    assert scene.claim_all() == ["later"]


def test_a_batch_goes_by_priority_before_turns(scene: Scene) -> None:
    """A group of a higher priority supplies all its tasks first."""
    scene.put_all([scene.spec(f"low{n}", uses=[f"other{n}"]) for n in range(50)])
    for name in ("high1", "high2"):
        scene.put(name, uses=["a"], priority=9)
    assert scene.claim(2) == ["high1", "high2"]


def blocked_behind_wide(scene: Scene, **fields: object) -> None:
    """Let `narrow` wait behind `wide`, which waits for a lease."""
    scene.put("running", alone=["src/a"])
    scene.put("wide", alone=["src"], uses=["account"], kind="wide", **fields)
    scene.put("narrow", alone=["src/b"])
    assert scene.claim_all() == ["running"]


def test_a_higher_priority_passes_a_reservation(scene: Scene) -> None:
    """Priority ranks before age."""
    blocked_behind_wide(scene)
    scene.put("urgent", alone=["src/b"], priority=1)
    assert scene.claim_all() == ["urgent"]


@pytest.mark.parametrize(
    "how", ["cancel", "expire", "delay", "demote", "move", "pause resource", "pause kind"]
)
def test_a_reservation_ends_with_its_reason(scene: Scene, how: str) -> None:
    """The next claim gets the task that waited behind it."""
    store = scene.store
    wide = scene.id("wide")
    blocked_behind_wide(scene, cancel_after_seconds=30)
    match how:
        case "cancel":
            store.cancel(wide, "not needed")
        case "expire":
            scene.world.pass_seconds(30)
        case "delay":
            store.edit_tasks([wide], delay_seconds=20)
        case "demote":
            store.edit_tasks([wide], priority=-1)
        case "move":
            store.edit_tasks([wide], queue="q")
        case "pause resource":
            store.pause_starts(scene.queue, 3_600, resource="account")
        case _:
            store.pause_starts(scene.queue, 3_600, kind="wide")
    assert scene.claim_all() == ["narrow"]


@on_every_engine
def test_a_reservation_ends_when_its_parent_is_cancelled(scene: Scene) -> None:
    """Descendants are cancelled in bulk, on a path of their own."""
    scene.put("running", alone=["src/a"])
    scene.put("parent")
    assert scene.claim_all() == ["running", "parent"]
    scene.store.split(scene.id("parent"), 1, [{"brief": {}, "alone": ["src"], "priority": 1}])
    scene.put("narrow", alone=["src/b"])
    assert scene.claim_all() == []
    scene.store.cancel(scene.id("parent"), "not needed")
    assert scene.claim_all() == ["narrow"]


def test_a_reservation_outlasts_a_rate_limit(scene: Scene) -> None:
    """The limit reopens within a minute, and the wide task finds its place free."""
    scene.store.define_limit(scene.queue, resource="account", per_minute=1)
    scene.put("first", uses=["account"])
    assert scene.claim_all() == ["first"]
    blocked_behind_wide(scene)
    scene.finish("running")
    assert scene.claim_all() == []
    scene.world.pass_seconds(60)
    assert scene.claim_all() == ["wide"]


@on_every_engine
def test_only_a_task_with_a_worker_reserves(scene: Scene) -> None:
    """An unclaimed kind reserves nothing, and a reservation outlives its worker by at most 90 seconds."""
    scene.put("running", alone=["src/a"])
    scene.put("wide", alone=["src"], kind="wide")
    scene.put("unhindered", alone=["src/b"])
    assert scene.claim_all(kinds=["k"]) == ["running", "unhindered"]
    scene.put("narrow", alone=["src/c"])
    for _ in range(3):
        assert scene.claim(kinds=["wide"]) == []
        scene.world.pass_seconds(59)
        assert scene.claim(kinds=["k"]) == []
    scene.finish("running", "unhindered")
    assert scene.claim(kinds=["k"]) == []
    scene.world.pass_seconds(31)
    assert scene.claim(kinds=["k"]) == ["narrow"]


def within(inner: str, outer: str) -> bool:
    """Return True if a name equals another or is nested inside it."""
    return f"{inner}/".startswith(f"{outer}/")


@dataclass
class Task:
    """The task fields that the locking rules depend on."""

    name: str
    kind: str
    uses: list[str]
    alone: list[str]
    priority: int

    def locks_out(self, other: Task) -> bool:
        """Return True if one of this task's locks conflicts with another task."""
        return any(
            any(within(name, lock) for name in other.uses + other.alone)
            or any(within(lock, name) for name in other.alone)
            for lock in self.alone
        )

    def ranks_before(self, other: Task) -> bool:
        """Return True if this task has a higher priority, or the same priority and is older."""
        return (-self.priority, self.name) < (-other.priority, other.name)


class RandomRun:
    """Random operations on a queue, each claim checked against the rules as the guide states them."""

    AT_ONCE = {"account:a": 1, "account:b": 2}
    PATHS = ("p", "p/x", "p/y", "p/x/1", "p/x/2", "r", "r/z")

    def __init__(self, scene: Scene, seed: int) -> None:
        self.scene = scene
        self.random = random.Random(seed)
        self.ready: dict[str, Task] = {}
        self.leased: dict[str, Task] = {}
        self.paused: set[str] = set()
        self.made = 0
        for resource, at_once in self.AT_ONCE.items():
            scene.store.define_limit(scene.queue, resource=resource, at_once=at_once)
        scene.store.define_limit(scene.queue, kind="k1", at_once=2)
        self.has_worker: set[str] = set()  # kinds that were claimed while one of their tasks needed a lock

    def step(self) -> None:
        """Run one random operation."""
        self.random.choice(
            [self.enqueue] * 3 + [self.claim] * 4 + [self.end] * 3 + [self.change, self.pause]
        )()

    def enqueue(self) -> None:
        """Enqueue a few tasks."""
        pick = self.random
        for _ in range(pick.choice([1, 1, 4])):
            self.made += 1
            uses = pick.sample([*self.AT_ONCE, "account:c", "p", "p/x/1", "r/z"], pick.choice([0, 1, 1, 2]))
            alone = pick.sample(self.PATHS, pick.choice([0, 1, 1, 2]))
            alone = [one for one in alone if not any(one != other and within(one, other) for other in alone)]
            uses = [one for one in uses if one not in alone]
            task = Task(f"t{self.made:04}", pick.choice(["k0", "k1"]), uses, alone, pick.choice([0, 0, 1]))
            self.scene.put(task.name, kind=task.kind, uses=uses, alone=alone, priority=task.priority)
            self.ready[task.name] = task

    def claim(self) -> None:
        """Claim, and check that no rule is broken and no startable task is left waiting."""
        kinds = self.random.choice([None, None, ["k0"], ["k1"]])
        wanted = [task for task in self.ready.values() if kinds is None or task.kind in kinds]
        self.has_worker |= {task.kind for task in wanted if task.alone}
        names = self.scene.claim(self.random.choice([1, 1, 3]), kinds=kinds)
        for name in names:
            assert self.may_start(self.ready[name]), self.ready[name]
            higher = [task for task in wanted if task.priority > self.ready[name].priority]
            assert [task for task in higher if task.name in self.ready and self.may_start(task)] == []
            self.leased[name] = self.ready.pop(name)
        assert names or [task for task in wanted if self.may_start(task)] == []
        assert self.scene.held_back() == sum(not self.may_start(task) for task in self.ready.values())

    def is_paused(self, task: Task) -> bool:
        """Return True if a pause blocks a task."""
        return any(name in task.uses or any(within(one, name) for one in task.alone) for name in self.paused)

    def may_start(self, task: Task) -> bool:
        """Return True if no lease, limit, pause or reservation blocks a task."""
        leased = self.leased.values()
        limits = [(name, at_once) for name, at_once in self.AT_ONCE.items() if name in task.uses]
        return not (
            self.is_paused(task)
            or (task.kind == "k1" and sum(other.kind == "k1" for other in leased) >= 2)
            or any(sum(name in other.uses for other in leased) >= at_once for name, at_once in limits)
            or any(other.locks_out(task) or task.locks_out(other) for other in leased)
            or any(
                other.ranks_before(task)
                and other.locks_out(task)
                and other.kind in self.has_worker
                and not self.is_paused(other)
                for other in self.ready.values()
            )
        )

    def end(self) -> None:
        """End a lease in one of several ways."""
        if not self.leased:
            return
        task = self.leased.pop(self.random.choice(sorted(self.leased)))
        store = self.scene.store
        lease = self.scene.leases[task.name]
        match self.random.randrange(6):
            case 0:
                store.release(lease.task_id, lease.fencing_token)
                self.ready[task.name] = task
            case 1:
                store.cancel(lease.task_id, "enough")
                with pytest.raises(StaleLease):  # its worker has stopped
                    store.release(lease.task_id, lease.fencing_token)
            case 2:
                store.park(lease.task_id, lease.fencing_token, "why?")
            case _:
                self.scene.finish(task.name)

    def change(self) -> None:
        """Cancel a ready task, or change its priority."""
        if not self.ready:
            return
        task = self.ready[self.random.choice(sorted(self.ready))]
        if self.random.randrange(2):
            self.scene.store.cancel(self.scene.id(self.ready.pop(task.name).name), "enough")
        else:
            task.priority = 1 - task.priority
            self.scene.store.edit_tasks([self.scene.id(task.name)], priority=task.priority)

    def pause(self) -> None:
        """Pause a resource, or end its pause."""
        name = self.random.choice(sorted(self.paused) * 4 + ["account:c", "p", "p/x"])
        self.paused ^= {name}
        self.scene.store.pause_starts(self.scene.queue, 600 * (name in self.paused), resource=name)


@pytest.mark.costly
@on_every_engine
def test_claims_follow_the_rules(scene: Scene) -> None:
    """Seeded random runs. Set TESSERA_LOCK_RUNS for more."""
    runs, steps = {"sqlite": (2, 250), "postgres": (1, 150), "d1": (1, 30)}[scene.engine]
    for seed in range(int(os.environ.get("TESSERA_LOCK_RUNS", runs))):
        run = RandomRun(Scene(scene.engine, scene.store, scene.world, f"{scene.queue}.{seed}"), seed)
        for _ in range(steps):
            run.step()


@pytest.mark.parametrize("mode", ["alone", "uses"])
@pytest.mark.parametrize(
    ("held", "wanted"),
    [("src", "./src"), ("lib/../src", "src/api"), ("src//api/.", "./src/api/"), (".", "src"), ("/", "/a//b")],
)
def test_a_lock_covers_every_spelling_of_its_path(scene, held, wanted, mode):
    scene.put("lock", alone=[f"path:{held}"])
    scene.put("same", **{mode: [f"path:{wanted}"]})
    assert scene.claim_all() == ["lock"]
    scene.finish("lock")
    assert scene.claim_all() == ["same"]


@on_every_engine
def test_a_schedule_needs_no_lock_to_keep_its_tasks_apart(scene):
    store = scene.store
    name = scene.queue
    store.define_schedule(name, task={"queue": name, "kind": "k", "brief": {}}, every_seconds=3_600)
    ids = [store.run_schedule(name) for _ in range(120)]
    store.cancel_tasks(ids[1::2], "no need")
    store.remove_schedule(name)

    assert [lease.task_id for lease in store.claim_batch(name, "w", 10)] == ids[:1]
