"""Interrupted claims are finished or voided, and never won twice."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import closing

import pytest

from tessera.access.grants import OWNER
from tessera.claims.local_log import ROWS_PER_APPEND_MAX, LocalLog
from tessera.claims.models import Claimed, NoTasks, Rejected
from tessera.core.errors import Unauthorized, Unavailable
from tessera.library import Tessera
from tessera.storage.operations import run_steps
from tessera.testing import World
from tests.claims.workspace_helpers import (
    Steps,
    agents_key,
    assert_sound,
    claims,
    file_of,
    finish,
    fresh,
    log_rows,
    messages,
    next_of,
    one_of,
    put,
    set_up_workspace,
    won,
)

LATER = 61  # seconds after which a claim counts as abandoned


def recovered(store: Tessera) -> tuple[int, int, int]:
    """Run recovery and return the numbers of claimed, missed and void claims."""
    found = store.recover_claims()
    return found.claimed, found.missed, found.void


def test_claim_interrupted_before_its_message_is_voided(store: Tessera, world: World) -> None:
    """A claim whose message never arrived is voided, and the task can be claimed under a new token."""
    set_up_workspace(store)
    task_id = put(store)
    Steps(store, next_of(key="once")).until("append_message").die()
    assert recovered(store) == (0, 0, 0)
    world.pass_seconds(LATER)
    assert recovered(store) == (0, 0, 1)
    assert store.task(task_id).fencing_token == 1
    assert store.claim_next("drafts", "agt_ann", "once").fencing_token == 2
    assert [line.type for line in store.events(limit=1_000) if line.task_id == task_id] == [
        "enqueued",
        "contest_voided",
        "claimed",
    ]
    assert_sound(store)


def test_interrupted_winner_gets_its_lease(store: Tessera, world: World) -> None:
    """Recovery gives a winning claim its lease, which the agent retrieves with the same idempotency key."""
    set_up_workspace(store)
    task_id = put(store)
    agent = agents_key(store)
    left = Steps(store, next_of(key="once")).until("settle_claim")
    left.die()
    world.pass_seconds(LATER)
    assert recovered(store) == (1, 0, 0)
    found = store.claim_next("drafts", "agt_ann", "once")
    assert (found.task_id, found.brief, found.fencing_token) == (task_id, "the brief of it", 1)
    assert found.proof.sequence_number == 1
    assert isinstance(agent.claim_next("drafts", "agt_bob", fresh()), NoTasks)
    assert_sound(store)


def test_interrupted_loser_is_missed(store: Tessera, world: World) -> None:
    """A claim whose message came second is missed, and takes nothing from the winner."""
    set_up_workspace(store)
    task_id = put(store)
    left = Steps(store, next_of()).until("append_message")
    assert isinstance(Steps(store, one_of(task_id)).finish(), Claimed)
    left.take()
    left.die()
    world.pass_seconds(LATER)
    assert recovered(store) == (0, 1, 0)
    assert store.task(task_id).worker == "agt_bob"
    assert_sound(store)


def test_rival_waits_for_an_interrupted_winner(store: Tessera, world: World) -> None:
    """While an interrupted winner is unsettled, no agent gets the task. A rival can win it after the
    lease.
    """
    set_up_workspace(store)
    task_id = put(store)
    Steps(store, next_of("agt_ann", lease_seconds=60)).until("settle_claim").die()
    assert store.claim_next("drafts", "agt_bob", fresh()) == NoTasks("agt_bob", "drafts", 1)
    world.pass_seconds(LATER)
    store.recover_claims()
    assert store.task(task_id).worker == "agt_ann"
    world.pass_seconds(60)
    assert won(store, agent="agt_bob").task_id == task_id
    assert_sound(store)


def test_message_after_recovery_never_wins(store: Tessera, world: World) -> None:
    """A message sent after its claim was voided never wins."""
    set_up_workspace(store)
    task_id = put(store)
    slow = Steps(store, next_of(key="slow")).until("append_message")
    world.pass_seconds(LATER)
    store.recover_claims()
    assert slow.finish() == NoTasks("agt_ann", "drafts", 1)
    assert won(store, agent="agt_bob").task_id == task_id
    assert [claim.state for claim in claims(store)] == ["void", "claimed"]
    assert [message.fencing_token for message in messages(store)] == [1, 2]
    assert store.task(task_id).worker == "agt_bob"
    assert_sound(store)


def test_slow_process_gets_its_recovered_win(store: Tessera, world: World) -> None:
    """A process that resumes after recovery settled its claim gets that same win."""
    set_up_workspace(store)
    put(store), put(store)
    slow = Steps(store, next_of(key="slow")).until("settle_claim")
    world.pass_seconds(LATER)
    store.recover_claims()
    first = store.claim_next("drafts", "agt_ann", "slow")
    assert slow.finish().claim_id == first.claim_id
    assert len(messages(store)) == 1
    assert_sound(store)


def _revoke(store: Tessera) -> None:
    store.revoke_key(store.keys()[-1].key_id)


def _deactivate(store: Tessera) -> None:
    store.define_agent("ws_a", "agt_ann", ["role_writer"], active=False)


def _pause(store: Tessera) -> None:
    store.pause_queue("drafts")


@pytest.mark.parametrize("happens", [_revoke, _deactivate, _pause])
def test_disabled_winner_gets_no_lease(
    store: Tessera, world: World, happens: Callable[[Tessera], None]
) -> None:
    """A winner whose key, agent or queue was disabled gets no lease, and a new contest opens."""
    set_up_workspace(store)
    task_id = put(store)
    key = store.issue_key(scopes=["agent:runtime"], workspace_id="ws_a").key
    caller = store.as_key(key)._transport.caller()
    ann = Steps(store, next_of(), caller).until("settle_claim")
    happens(store)

    if happens is _revoke:
        with pytest.raises(Unauthorized):
            ann.finish()
    else:
        kind = Rejected if happens is _deactivate else NoTasks
        assert isinstance(ann.finish(), kind)

    assert store.task(task_id).state == "ready"
    store.resume_queue("drafts")
    assert won(store, agent="agt_bob").fencing_token == 2
    assert_sound(store)


@pytest.mark.parametrize("point", ["append_message", "settle_claim"])
def test_cancelled_task_is_skipped(store: Tessera, point: str) -> None:
    """If a task is cancelled between reserve and settle, the call continues with the next task."""
    set_up_workspace(store)
    first = put(store, priority=1)
    second = put(store)
    ann = Steps(store, next_of()).until(point)
    store.cancel(first, "no more")
    assert ann.finish().task_id == second
    assert [claim.state for claim in claims(store)] == ["void", "claimed"]
    assert_sound(store)


def test_lease_expiry_opens_a_new_contest(store: Tessera, world: World) -> None:
    """After a lease expires, the next claim is decided under a new token and ignores old messages."""
    set_up_workspace(store)
    task_id = put(store)
    first = won(store, lease_seconds=10)
    world.pass_seconds(10)
    second = won(store, agent="agt_bob")
    assert (second.task_id, second.fencing_token) == (task_id, 2)
    earlier, later = messages(store)
    assert (earlier.task, earlier.fencing_token, later.fencing_token) == (later.task, 1, 2)
    assert store.claims().claims[0].claim_id == first.claim_id
    assert_sound(store)


def test_foreign_and_repeated_messages(store: Tessera, world: World) -> None:
    """Copied and forged messages do not affect recovery, which uses each claim's own first message."""
    set_up_workspace(store)
    put(store)
    ann = Steps(store, next_of(key="once")).until("append_message")
    store_log = LocalLog()
    topic = next(claims(store)).topic_id
    engine = store._transport._engine
    message = next(_reserved(store)).encode()
    for _ in range(2):
        run_steps(store_log.append(topic, message), engine, OWNER)
    ann.die()
    world.pass_seconds(LATER)
    assert recovered(store) == (1, 0, 0)
    assert next(claims(store)).proof.sequence_number == 1
    assert len(log_rows(store, topic)) == 2
    assert_sound(store)


def test_role_that_excludes_the_payer_fails_the_claim(store: Tessera) -> None:
    """If the role's accounts exclude the store's payer, the claim fails without sending a message."""
    set_up_workspace(store, accounts=["0.0.7"])
    task_id = put(store)
    with pytest.raises(Unavailable, match="is not on the agent role's allowlist"):
        store.claim_next("drafts", "agt_ann", "once")
    assert messages(store) == []
    assert store.task(task_id).state == "ready"
    own = finish(store, LocalLog().payer())
    store.define_role("ws_a", "role_writer", "Writer", accounts=[own, "0.0.7"])
    assert won(store).task_id == task_id
    assert_sound(store)


def test_damaged_brief_is_dead_lettered(store: Tessera, world: World) -> None:
    """A task with a damaged brief is dead-lettered, and the claim continues with the next task."""
    set_up_workspace(store)
    first = put(store, priority=1)
    second = put(store)
    with closing(file_of(store)) as file:
        (serial,) = file.execute("select serial from tasks where task_id = ?", (first,)).fetchone()
        file.execute("update briefs set brief = '{}' where serial = ?", (serial,))
    assert won(store).task_id == second
    assert store.task(first).state == "dead"
    assert len(messages(store)) == 1


def _reserved(store: Tessera) -> Iterator[str]:
    with closing(file_of(store)) as file:
        yield from [text for (text,) in file.execute("select message from claims where state = 0")]


def test_claim_survives_a_transient_read_failure(store: Tessera) -> None:
    """A claim in a long contest still wins if reading the contest's messages fails at first."""
    set_up_workspace(store)
    put(store)
    ann = Steps(store, next_of()).until("append_message")
    topic = store.workspace("ws_a").roles[0].topic_id
    for number in range(ROWS_PER_APPEND_MAX + 1):
        finish(store, LocalLog().append(topic, b"%d" % number))
    ann.until("read_topic")
    outcome = ann._outcome

    def refused(_step: object) -> None:
        raise Unavailable("the look was cut short", definite=True)

    ann._outcome = refused
    ann.take()
    ann._outcome = outcome
    assert ann.finish().status == "claimed"
    assert_sound(store)
