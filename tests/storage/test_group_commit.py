"""Tests for leadership and wake-ups in `GroupCommit`."""

from __future__ import annotations

import threading

from tessera.storage.jobs import Job
from tessera.storage.sqlite.thread_engine import GroupCommit, Waiter

TIMEOUT_SECONDS = 120  # seconds; more than any of these threads needs


def new_waiter() -> Waiter:
    """Return a waiter with a job."""
    return Waiter(Job(lambda tx, runtime: None, ()))


class Sleeper(threading.Thread):
    """A thread that joins the queue and records whether it became the leader."""

    def __init__(self, group: GroupCommit, waiter: Waiter) -> None:
        super().__init__(daemon=True)
        self.group = group
        self.waiter = waiter
        self.leads: bool | None = None
        waiting = len(group)
        self.start()
        while len(group) == waiting and self.is_alive():
            self.join(0.001)

    def run(self) -> None:
        """Join the queue."""
        self.leads = self.group.join(self.waiter)

    def became_leader(self) -> bool | None:
        """Wait for the thread to wake up, and return whether it became the leader."""
        self.join(TIMEOUT_SECONDS)
        return self.leads


def test_the_leader_takes_all_waiters() -> None:
    """The first thread leads, takes the others in order, and wakes them as followers."""
    group = GroupCommit()
    own = new_waiter()
    assert group.join(own)
    sleepers = [Sleeper(group, new_waiter()) for _ in range(3)]
    assert group.take(new_waiter(), 0) == [sleeper.waiter for sleeper in sleepers]
    group.leave(own)
    assert group.join(own)
    for sleeper in sleepers:
        sleeper.waiter.wake()
        assert sleeper.became_leader() is False


def test_the_first_waiter_leads_next() -> None:
    """Leaving promotes the first waiter, and leaving twice promotes only one."""
    group = GroupCommit()
    own = new_waiter()
    assert group.join(own)
    first = Sleeper(group, new_waiter())
    second = Sleeper(group, new_waiter())
    group.leave(own)
    group.leave(own)
    assert first.became_leader() is True
    assert group.take(new_waiter(), 0) == [second.waiter]
    second.waiter.wake()
    assert second.became_leader() is False


def test_an_exclusive_waiter_leads_alone() -> None:
    """A waiter without a job is never batched with others."""
    group = GroupCommit()
    own = new_waiter()
    assert group.join(own)
    before, alone, after = (Sleeper(group, waiter) for waiter in (new_waiter(), Waiter(None), new_waiter()))
    assert group.take(new_waiter(), 0) == [before.waiter]
    group.leave(own)
    assert alone.became_leader() is True
    group.leave(alone.waiter)
    assert after.became_leader() is True
    before.waiter.wake()


def test_an_exclusive_waiter_times_out() -> None:
    """A waiter without a job leaves the queue after its timeout."""
    group = GroupCommit()
    assert group.join(new_waiter())
    assert not group.join(Waiter(None), 0.001)
    assert len(group) == 0


def test_the_leader_waits_for_previous_followers() -> None:
    """A leader waits for as many followers as the last batch had. After a timeout, the next does not wait."""
    group = GroupCommit()
    own = new_waiter()
    assert group.join(own)
    known = Sleeper(group, new_waiter())
    assert group.take(new_waiter(), 0) == [known.waiter]

    returning = new_waiter()
    later = threading.Timer(0.01, lambda: group.join(returning))
    later.start()
    assert group.take(new_waiter(), TIMEOUT_SECONDS) == [returning]
    assert group.take(new_waiter(), 0.001) == []
    assert group.take(new_waiter(), TIMEOUT_SECONDS) == []
    known.waiter.wake()
    returning.wake()
    later.join(TIMEOUT_SECONDS)


def test_an_interrupted_waiter_leaves_the_queue() -> None:
    """A waiter that has left is neither batched nor promoted."""
    group = GroupCommit()
    own = new_waiter()
    assert group.join(own)
    gone = Sleeper(group, new_waiter())
    stays = Sleeper(group, new_waiter())
    group.leave(gone.waiter)
    group.leave(own)
    assert stays.became_leader() is True
    gone.waiter.wake()
    assert gone.became_leader() is False
