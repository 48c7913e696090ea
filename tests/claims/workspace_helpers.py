"""Helpers for tests of lite claims: workspace setup, common steps, and step-by-step operations."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from itertools import count
from typing import Any

import apsw

from tessera.access.grants import OWNER
from tessera.claims.claim_message import Commitments, LiteClaim, decode
from tessera.claims.claim_next import claim_next, claim_task
from tessera.claims.local_log import LocalLog
from tessera.claims.models import Claimed, ClaimNext, ClaimTask, TopicMessage
from tessera.claims.rules import winners
from tessera.library import Tessera
from tessera.storage.operations import Operation, PauseStep, ReadStep, VerbStep
from tests.support.raw_sql import open_sqlite

ROLE = "role_writer"
SECRETS = ("the title", "the brief of it", "what it starts from")
_numbers = count(1)


def set_up_workspace(
    store: Tessera, workspace_id: str = "ws_a", queue: str = "drafts", *agents: str, **role: Any
) -> None:
    """Define a workspace with a queue, a role and agents, by default `agt_ann` and `agt_bob`."""
    store.define_queue(queue, backoff_base_seconds=0)
    store.define_workspace(workspace_id, workspace_id)
    store.assign_queue(workspace_id, queue)
    store.define_role(workspace_id, ROLE, "Writer", **role)
    for agent in agents or ("agt_ann", "agt_bob"):
        store.define_agent(workspace_id, agent, [ROLE], ["english"])


def put(store: Tessera, workspace_id: str = "ws_a", queue: str = "drafts", **fields: Any) -> str:
    """Add a task to the workspace's queue."""
    title, brief, given = SECRETS
    spec = dict(
        workspace_id=workspace_id,
        queue_id=queue,
        title=title,
        brief=brief,
        input={"x": given},
        required_role_id=ROLE,
    )
    return store.define_lite_task({**spec, **fields})


def agents_key(store: Tessera, workspace_id: str = "ws_a", **grant: Any) -> Tessera:
    """Return a client that uses a new API key for the workspace."""
    body = {"scopes": ["agent:runtime"], "workspace_id": workspace_id, **grant}
    return store.as_key(store.issue_key(**body).key)


def fresh(word: str = "once") -> str:
    """Return an unused idempotency key."""
    return f"{word}-{next(_numbers)}"


def won(store: Tessera, queue: str = "drafts", agent: str = "agt_ann", **more: Any) -> Claimed:
    """Make a claim and assert that it wins."""
    answer = store.claim_next(queue, agent, fresh(), **more)
    assert isinstance(answer, Claimed), answer
    return answer


def file_of(store: Tessera) -> apsw.Connection:
    """Open a direct connection to the store's database file."""
    return open_sqlite(store._transport._engine._writer.connection.filename)


def messages(store: Tessera) -> list[LiteClaim]:
    """Return the messages in the local log, in order."""
    with closing(file_of(store)) as file:
        rows = file.execute("select message from topic_messages order by consensus_ns").fetchall()
    found = [decode(bytes(message)) for (message,) in rows]
    assert None not in found
    return [item for item in found if item is not None]


def log_rows(store: Tessera, topic_id: str) -> list[TopicMessage]:
    """A topic's rows."""
    rows: list[TopicMessage] = []
    while page := finish(store, LocalLog().read(topic_id, rows[-1].sequence_number if rows else 0)):
        rows += page
    return rows


def commitment(store: Tessera, kind: Any, name: str, workspace_id: str = "ws_a") -> str:
    """Return a workspace's commitment to an id."""
    with closing(file_of(store)) as file:
        secret = file.execute("select secret from workspaces where workspace_id = ?", (workspace_id,)).get
    return Commitments(bytes.fromhex(secret)).of(kind, name)


def next_of(agent: str = "agt_ann", queue: str = "drafts", key: str = "", **more: Any) -> Operation[Any]:
    """Create a claim-next operation without starting it."""
    return claim_next(ClaimNext(queue_id=queue, agent_id=agent, idempotency_key=key or fresh(), **more))


def one_of(task_id: str, agent: str = "agt_bob", key: str = "", **more: Any) -> Operation[Any]:
    """Create a direct claim operation without starting it."""
    return claim_task(ClaimTask(task_id=task_id, agent_id=agent, idempotency_key=key or fresh(), **more))


class Steps:
    """An operation that is advanced one step at a time, so that tests can interleave others."""

    def __init__(self, store: Tessera, act: Operation[Any], caller: Any = OWNER) -> None:
        self._engine = store._transport._engine
        self._act = act
        self._caller = caller
        self.answer: Any = None
        self.over = False
        self.taken: list[str] = []
        self._step: Any = None
        self._advance(lambda: next(act))

    def take(self) -> None:
        """Take one step."""
        step = self._step
        self.taken.append(getattr(getattr(step, "verb", None), "__name__", type(step).__name__))
        try:
            came = self._outcome(step)
        except Exception as error:  # the operation handles a failed step's error
            failure = error
            self._advance(lambda: self._act.throw(failure))
        else:
            self._advance(lambda: self._act.send(came))

    def until(self, verb: str) -> Steps:
        """Advance until the given step is next."""
        while not self.over and getattr(getattr(self._step, "verb", None), "__name__", "") != verb:
            self.take()
        assert not self.over, f"the act ended with {self.answer} before {verb}"
        return self

    def finish(self) -> Any:
        """Run the remaining steps and return the response."""
        while not self.over:
            self.take()
        return self.answer

    def die(self) -> None:
        """Abandon the operation, as if its process had crashed."""
        self._act.close()
        self.over = True

    def _outcome(self, step: Any) -> Any:
        if isinstance(step, VerbStep):
            return self._engine.submit(step.verb, self._caller, step.ask).result()
        if isinstance(step, ReadStep):
            return self._engine.read(step.verb, self._caller, step.ask)
        return None if isinstance(step, PauseStep) else step.compute()

    def _advance(self, go: Any) -> None:
        try:
            self._step = go()
        except StopIteration as end:
            self.answer = end.value
            self.over = True


def finish(store: Tessera, act: Operation[Any]) -> Any:
    """Run an operation to completion and return its result."""
    return Steps(store, act).finish()


def claims(store: Tessera) -> Iterator[Any]:
    """Every claim of the store."""
    yield from store.claims(limit=1_000).claims


def assert_sound(store: Tessera) -> None:
    """Assert that the store verifies and that the log agrees with the claims.

    Every lease was won in the log, no contest has two leases, and no decided contest is left open.
    """
    assert store.counts(recount=True).agree
    assert store.verify().ok
    assert store.verify_topics().ok
    known = list(claims(store))
    contests = [(claim.task_id, claim.fencing_token) for claim in known if claim.state == "claimed"]
    assert len(set(contests)) == len(contests)
    names = {claim.claim_id: claim.state for claim in known}
    for topic_id in {claim.topic_id for claim in known}:
        rows = log_rows(store, topic_id)
        payers = {row.payer_account_id for row in rows}
        decided = {found.claim.claim_id for found in winners(rows, payers).values()}
        ours = {claim.claim_id for claim in known if claim.topic_id == topic_id and claim.state == "claimed"}
        assert ours <= decided
        assert not {name for name in decided if names[name] == "missed"}
