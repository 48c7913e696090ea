"""Claim tasks through a shared log: the first agent to log a claim gets the task.

A claim has three steps: choose a task (`reserve_claim`), append a message to the log, and record whether that
message was the first for the task (`settle_claim.py`). Choosing does not lock the task, so other agents may
choose it too. No database transaction stays open during the append, which can be slow. If the process dies
midway, `recover_claims` finishes the claim later.

Each response is stored for a limited time. During that time, a request with the same idempotency key gets the
stored response instead of claiming another task.

These are lite claims, for the queues of a workspace (a tenant). Each agent role has its own log, called a
topic, in the store or on the public Hedera ledger. Hedera is read through a mirror node, which can lag. The
functions that return `Operation` are generators. They yield steps, such as a transaction, and receive each
step's result (see `storage/operations.py`).

See docs/decisions/lite-claims.md#a-claim-has-three-steps.
"""

from __future__ import annotations

import hashlib
from functools import partial
from typing import Final

import msgspec
from msgspec import UNSET, Struct, UnsetType

from tessera.access.grants import Caller, sees_queue, sees_workspace
from tessera.access.guard import Guarded
from tessera.access.rows import WorkspaceRow
from tessera.claims.claim_message import Commitments, claim_message
from tessera.claims.local_log import LOCAL
from tessera.claims.models import ClaimAnswer, Claimed, ClaimNext, ClaimTask, Missed, NoTasks, Proof, Rejected
from tessera.claims.ordered_log import OrderedLog
from tessera.claims.rows import AgentRow, ClaimRow, RequestRow, RoleRow
from tessera.claims.rules import CLAIMED, RESERVED, eligible_roles, unmet_requirement, winner
from tessera.claims.settle_claim import Settle, Settled, claimed_response, settle_claim
from tessera.claims.workspaces import decode_names
from tessera.core.canonical_json import json_text
from tessera.core.errors import NotFound, TesseraError, Unauthorized, Unavailable
from tessera.core.limits import (
    CLAIM_POLL_SECONDS,
    CLAIM_POLLS_MAX,
    CLAIM_REPLAY_SECONDS,
    CLAIM_STEPS_SECONDS,
    CONTESTS_PER_CLAIM,
    LEASE_SECONDS_MAX,
    MISSED_RETRY_SECONDS,
    SECOND_US,
)
from tessera.core.names import EFFECT_RANK, LITE, RUNTIME
from tessera.core.runtime import Runtime
from tessera.core.states import LEASED, READY
from tessera.core.timestamps import rfc3339
from tessera.queue.claiming.candidates import retry_after_in_queue
from tessera.queue.lifecycle import overdue
from tessera.queue.rows import QueueRow, RequirementRow, TaskRow
from tessera.queue.state import briefs, tasks
from tessera.storage.operations import Operation, PauseStep, VerbStep
from tessera.storage.port import Overdue, Transaction

READ = EFFECT_RANK["read"]
_OTHER_LOG: Final = (
    "the role's topic is not in the configured log: set TESSERA_LITE_LOG, or define another role"
)
_NOT_LITE: Final = (
    "This operation is only for lite tasks, whose queue is in a workspace. Claim other tasks with `claim` "
    "(POST /v1/tasks/claim)."
)
ClaimRequest = ClaimNext | ClaimTask
StoredResponse = NoTasks | Missed | Rejected
_LEASE_ENDED = Rejected("idempotency_conflict", retryable=True, retry_after_seconds=1)
_DIFFERENT_OPTIONS = Rejected("idempotency_conflict", retryable=False)
_BUSY = Rejected("rate_limited", retryable=True, retry_after_seconds=MISSED_RETRY_SECONDS)
_MIRROR_BEHIND = Rejected(
    "rate_limited",
    retryable=True,
    retry_after_seconds=5,
    detail="The Hedera mirror node has not shown a claim that was sent. Retry with the same idempotency key. "
    "If this lasts, check that TESSERA_LITE_MIRROR is a working mirror of TESSERA_HEDERA_NETWORK.",
)


class Reserve(Struct, frozen=True):
    """An agent's claim request, with the tasks that it has tried so far.

    If another agent gets a task first, the same request tries the next task.

    Attributes:
        request: The caller's request.
        tried: The internal numbers (`serial`) of the tasks that this request has already tried.
        last: The claim id of the most recent try, if any.
        is_local: True if claims are logged in the store's own tables, and False if on Hedera.
        contests: The maximum number of tasks that one request may try.
        checked: The topics on Hedera that this request has found readable.
    """

    request: ClaimRequest
    tried: tuple[int, ...] = ()
    last: str | None = None
    is_local: bool = True
    contests: int = CONTESTS_PER_CLAIM
    checked: tuple[str, ...] = ()


class Unchecked(Struct, frozen=True):
    """A topic on Hedera that must be readable after the sequence number `after` before a claim is stored."""

    topic_id: str
    after: int


class Reserved(Struct, frozen=True):
    """An agent's claim on a chosen task, ready to be appended to the log that orders rival claims.

    Attributes:
        task: The hashed task id, as it appears in the log.
        accounts: The accounts trusted to write to the log. If empty, only Tessera's own.
    """

    claim: ClaimRow
    task: str
    accounts: list[str]


class ClaimTarget(Struct, frozen=True):
    """What an agent asked to claim: any task in a queue, or one specific task."""

    queue: QueueRow
    workspace_id: str
    task: TaskRow | None

    @property
    def scope(self) -> str:
        """The namespace of the agent's idempotency key: `queue:NAME` or `task:ID`."""
        return f"queue:{self.queue.name}" if self.task is None else f"task:{self.task.task_id}"


class Pending(Struct, frozen=True):
    """A marker that a claim with the same idempotency key is in progress, so the caller should poll."""


def claim_next(request: ClaimNext, log: OrderedLog = LOCAL) -> Operation[ClaimAnswer]:
    """Lease a workspace queue's next lite task to an agent, trying another task if a rival agent is faster.

    Only a few tasks are tried. A retry with the same idempotency key returns the same lease, unless the lease
    has ended.
    """
    return (yield from _claim(request, log))


def claim_task(request: ClaimTask, log: OrderedLog = LOCAL) -> Operation[ClaimAnswer]:
    """Try to claim a specific lite task, that is, a task in a workspace's queue.

    Return `Missed` if the task is taken or not available. Other tasks cannot be claimed by id: use `claim`.
    """
    return (yield from _claim(request, log))


def _claim(request: ClaimRequest, log: OrderedLog) -> Operation[ClaimAnswer]:
    tried: tuple[int, ...] = ()
    last_claim_id: str | None = None
    checked: tuple[str, ...] = ()
    for _ in range(CLAIM_POLLS_MAX):
        reserved: Reserved | Unchecked | Pending | ClaimAnswer = yield VerbStep(
            _RESERVE, Reserve(request, tried, last_claim_id, log.is_local, log.contests, checked)
        )
        if isinstance(reserved, Unchecked):
            if not (yield from log.is_current(reserved.topic_id, reserved.after)):
                return _MIRROR_BEHIND
            checked += (reserved.topic_id,)
            continue
        if isinstance(reserved, Pending):
            yield PauseStep(CLAIM_POLL_SECONDS)
            continue
        if not isinstance(reserved, Reserved):
            return reserved
        settled = yield from _contend(reserved, log)
        if settled is None:
            break
        if settled.answer is not None:
            return settled.answer
        if settled.why == "unauthorized":
            raise Unauthorized
        if settled.why == "inactive_agent":
            return Rejected("inactive_agent", retryable=False)
        tried = (*tried, reserved.claim.serial)
        last_claim_id = reserved.claim.claim_id
    return _BUSY if log.is_local else _MIRROR_BEHIND


def _contend(reserved: Reserved, log: OrderedLog) -> Operation[Settled | None]:
    """Append an agent's claim to `log`, and grant the lease if no other agent claimed the task first.

    Return None if the new entry cannot be read back in time. The claim then stays unfinished until recovery
    runs.
    """
    claim = reserved.claim
    if reserved.accounts and (yield from log.payer()) not in reserved.accounts:
        yield VerbStep(settle_claim, Settle(claim.claim_id, proof=None, winner=None))
        raise Unavailable(
            "cannot claim the task, because the account that Tessera uses to log claims is not on the "
            "agent role's allowlist: add the account's id to the role's `accounts`",
            definite=True,
        )
    try:
        entered = yield from log.enter(claim.topic_id, claim.message.encode(), claim.after_sequence)
    except TesseraError as error:
        if error.definite:
            yield VerbStep(settle_claim, Settle(claim.claim_id, proof=None, winner=None))
        raise
    proof, rows = entered
    if rows is None:
        return None
    won = winner(rows, reserved.accounts or [_payer_of(proof)], reserved.task, claim.fencing_token)
    winner_id = None if won is None else won.claim.claim_id
    return (yield VerbStep(settle_claim, Settle(claim.claim_id, proof, winner_id)))


def _payer_of(proof: Proof) -> str:
    """Return the sender's account id from `proof.transaction_id`, which has the form `account@time`."""
    return proof.transaction_id.partition("@")[0]


def reserve_claim(
    tx: Transaction, runtime: Runtime, caller: Caller, reserve: Reserve
) -> Reserved | Unchecked | Pending | ClaimAnswer:
    """Choose a task for the agent, and store the agent's intent to claim it.

    The task is not locked yet, so other agents can still compete for it. If no task is chosen, return a
    response that says why, such as `NoTasks`.

    A repeated request gets the original response. While the original is still in progress, return `Pending`.
    """
    target = _resolve_target(tx, caller, reserve.request)
    if isinstance(target, Rejected):
        return target
    previous = _previous_response(tx, caller, target, reserve.request, reserve.last)
    if previous is not None:
        return previous
    decided = _decide(tx, runtime, caller, target, reserve)
    if isinstance(decided, Reserved) and not (reserve.is_local or decided.claim.topic_id in reserve.checked):
        return Unchecked(decided.claim.topic_id, decided.claim.after_sequence)
    runtime.crash_point("reserve_claim.read")

    if isinstance(decided, Reserved):
        until = tx.now + CLAIM_STEPS_SECONDS * SECOND_US
        _save_request(tx, target, reserve.request, until, claim_id=decided.claim.claim_id)
        tx.save("reserve_claim", decided.claim)
    else:
        _save_response(tx, target, reserve.request, decided)
    runtime.crash_point("reserve_claim.written")
    return decided


def _resolve_target(tx: Transaction, caller: Caller, request: ClaimRequest) -> ClaimTarget | Rejected:
    """Resolve the requested queue or task. Anything that the caller may not see is treated as missing."""
    if RUNTIME not in caller.scopes:
        return Rejected("unauthorized_scope", retryable=False, detail=_not_lite_advice(tx, caller, request))
    task: TaskRow | None = None
    queue: QueueRow | None
    if isinstance(request, ClaimTask):
        task = tasks.get_task(tx, caller, request.task_id)
        queue = tasks.queue_of(tx, task)
        if queue.workspace_id is None:
            raise NotFound(_NOT_LITE)
    else:
        queue = tx.one("queue_named", name=request.queue_id)
        if queue is None or not sees_workspace(caller, queue.workspace_id):
            return Rejected("queue_not_found", retryable=False)
    if queue.workspace_id is None:
        return Rejected("queue_not_found", retryable=False)
    covers_kind = caller.kinds is None or LITE in caller.kinds
    covers_effect = caller.effects is None or READ in caller.effects
    if not (covers_kind and covers_effect and sees_queue(caller, queue.name)):
        return Rejected("unauthorized_scope", retryable=False)
    return ClaimTarget(queue, queue.workspace_id, task)


def _not_lite_advice(tx: Transaction, caller: Caller, request: ClaimRequest) -> str | UnsetType:
    """Return what to do if the request names an ordinary task or queue that the caller can see."""
    if isinstance(request, ClaimTask):
        task = tx.one("task_named", task_id=request.task_id)
        queue = task and tasks.queue_of(tx, task)
    else:
        queue = tx.one("queue_named", name=request.queue_id)
    is_visible = queue and sees_workspace(caller, None) and sees_queue(caller, queue.name)
    return _NOT_LITE if is_visible and queue.workspace_id is None else UNSET


def _decide(
    tx: Transaction, runtime: Runtime, caller: Caller, target: ClaimTarget, reserve: Reserve
) -> Reserved | NoTasks | Missed | Rejected:
    """Check that the agent is active and eligible, and choose a task for it to claim.

    Return `Rejected` if the request is not allowed, `NoTasks` if the queue has nothing to offer, and `Missed`
    if the one requested task is not available.
    """
    agent: AgentRow | None = tx.one(
        "agent_named", workspace_id=target.workspace_id, agent_id=reserve.request.agent_id
    )
    if agent is None:
        return Rejected("agent_not_in_workspace", retryable=False)
    if not agent.active:
        return Rejected("inactive_agent", retryable=False)
    seconds = reserve.request.lease_seconds
    if seconds is not None and not 1 <= seconds <= LEASE_SECONDS_MAX:
        return Rejected("invalid_lease", retryable=False)
    roles = eligible_roles(decode_names(agent.role_ids), reserve.request.role_ids)
    if not roles:
        return Rejected("role_not_assigned", retryable=False)
    overdue.require_none(tx, target.queue)
    if len(reserve.tried) >= (reserve.contests if isinstance(reserve.request, ClaimNext) else 1):
        return _no_task(tx, target, reserve)
    task = _candidate(tx, target, agent, roles, reserve)
    if not isinstance(task, TaskRow):
        return task
    if briefs.intact(tx, task) is None:
        # The task's input is corrupt. The engine dead-letters the task, then runs the operation again.
        raise Overdue(partial(overdue.dead_letter_unreadable, task.serial))
    return _build_claim(tx, runtime, caller, target, task, reserve)


def _candidate(
    tx: Transaction, target: ClaimTarget, agent: AgentRow, roles: frozenset[str], reserve: Reserve
) -> TaskRow | NoTasks | Missed | Rejected:
    """Return the task that the agent should try to claim, or a response that says why there is none."""
    capabilities = frozenset(decode_names(agent.capabilities))
    if target.task is not None:
        required: RequirementRow = tx.one("requirement_numbered", requirement=target.task.requirement)
        unmet = unmet_requirement(required.role_id, decode_names(required.capabilities), roles, capabilities)
        if unmet is not None:
            return Rejected(unmet, retryable=False)
        is_available = target.task.state == READY and target.task.due is None and not target.queue.paused
        return target.task if is_available else _no_task(tx, target, reserve)
    requirements: list[RequirementRow] = tx.all("requirements_of_queue", queue=target.queue.queue)
    checked = [
        (entry, unmet_requirement(entry.role_id, decode_names(entry.capabilities), roles, capabilities))
        for entry in requirements
    ]
    if requirements and all(unmet == "role_not_assigned" for _, unmet in checked):
        return Rejected("role_not_assigned", retryable=False)
    if target.queue.paused:
        return _no_task(tx, target, reserve)
    met = [entry.requirement for entry, unmet in checked if unmet is None]
    task = _first_task(tx, met, reserve.tried)
    if task is not None:
        return task
    lacking_capability = [entry.requirement for entry, unmet in checked if unmet == "missing_capability"]
    if not reserve.tried and _first_task(tx, lacking_capability, tried=()) is not None:
        return Rejected("missing_capability", retryable=False)
    return _no_task(tx, target, reserve)


def _first_task(tx: Transaction, requirements: list[int], tried: tuple[int, ...]) -> TaskRow | None:
    """Return the next ready task, preferring one that no other agent is trying to claim."""
    if not requirements:
        return None
    statement = "heads_to_win"
    params = dict[str, object](requirements=json_text(requirements))
    if len(requirements) == 1:
        statement = "head_to_win"
        params = dict(requirement=requirements[0])
    for contested in (0, 1):  # 1 also allows tasks with a claim in progress
        task: TaskRow | None = tx.one(statement, contested=contested, tried=json_text(list(tried)), **params)
        if task is not None:
            return task
    return None


def _no_task(tx: Transaction, target: ClaimTarget, reserve: Reserve) -> NoTasks | Missed:
    seconds = MISSED_RETRY_SECONDS if reserve.tried else retry_after_in_queue(tx, target.queue)
    if target.task is not None:
        return Missed(
            agent_id=reserve.request.agent_id, task_id=target.task.task_id, retry_after_seconds=seconds
        )
    return NoTasks(agent_id=reserve.request.agent_id, queue_id=target.queue.name, retry_after_seconds=seconds)


def _build_claim(
    tx: Transaction, runtime: Runtime, caller: Caller, target: ClaimTarget, task: TaskRow, reserve: Reserve
) -> Reserved:
    """Build the database row and the claim message for an agent's attempt to claim `task`.

    Both contain the fencing token that the lease will have if the attempt succeeds.
    """
    request = reserve.request
    required: RequirementRow = tx.one("requirement_numbered", requirement=task.requirement)
    role: RoleRow = tx.one("role_named", workspace_id=target.workspace_id, role_id=required.role_id)
    workspace: WorkspaceRow = tx.one("workspace_named", workspace_id=target.workspace_id)
    commitments = Commitments(bytes.fromhex(workspace.secret))
    # A local topic has the id that is derived from its role.
    if reserve.is_local != (role.topic_id == commitments.topic(role.role_id)):
        raise Unavailable(_OTHER_LOG, definite=True)
    token = task.fencing_token + 1
    lease_seconds = request.lease_seconds or role.lease_seconds or target.queue.lease_seconds
    claim_id = runtime.new_id("clm_")
    key_sha256 = _key_hash(request)
    message = claim_message(
        commitments,
        claim_id=claim_id,
        workspace_id=target.workspace_id,
        queue_id=target.queue.name,
        role_id=role.role_id,
        task_id=task.task_id,
        agent_id=request.agent_id,
        fencing_token=token,
        lease_seconds=lease_seconds,
        idempotency_key=key_sha256,
        created_at=rfc3339(tx.now),
    )
    after = tx.one("contest_starts_after", serial=task.serial, fencing_token=token, topic_id=role.topic_id)
    claim = ClaimRow(
        claim_id=claim_id,
        workspace_id=target.workspace_id,
        serial=task.serial,
        fencing_token=token,
        role_id=role.role_id,
        agent_id=request.agent_id,
        key_id=caller.key_id,
        target=target.scope,
        lease_seconds=lease_seconds,
        idempotency_sha256=key_sha256,
        state=RESERVED,
        reserved_at=tx.now,
        settled_at=None,
        event_id=None,
        message=message.decode(),
        topic_id=role.topic_id,
        after_sequence=after.value,
        sequence_number=None,
        consensus_timestamp=None,
        running_hash=None,
        transaction_id=None,
        proof_status=None,
    )
    return Reserved(claim, commitments.of("task", task.task_id), decode_names(role.accounts))


def _key_hash(request: ClaimRequest) -> str:
    """Return the hash under which a request's idempotency key is stored."""
    return hashlib.sha256(request.idempotency_key.encode()).hexdigest()


def _body_hash(request: ClaimRequest) -> str:
    """Hash a request's options, to detect an idempotency key that is reused with different options."""
    options = {"role_ids": request.role_ids, "lease_seconds": request.lease_seconds}
    return hashlib.sha256(json_text(options).encode()).hexdigest()


def _previous_response(
    tx: Transaction, caller: Caller, target: ClaimTarget, request: ClaimRequest, last: str | None
) -> ClaimAnswer | Pending | None:
    """Look up a request's idempotency key, and return the stored response if there is one.

    Return `Pending` if a claim with the same key is in progress, or None if the new claim should proceed.

    A request that loses one task to another agent may try the next task. Pass the lost claim's id as `last`,
    so that the new try is not mistaken for a duplicate.
    """
    row: RequestRow | None = tx.one(
        "request_keyed",
        workspace_id=target.workspace_id,
        agent_id=request.agent_id,
        target=target.scope,
        idempotency_sha256=_key_hash(request),
    )
    if row is None:
        return None
    claim: ClaimRow | None = None
    if row.claim_id is not None:
        claim = tx.one("claim_named", claim_id=row.claim_id)
    if claim is not None and claim.claim_id == last and claim.state != CLAIMED:
        return None
    in_progress = claim is not None and claim.state == RESERVED
    if row.until <= tx.now and not in_progress:
        return None
    if row.body_sha256 != _body_hash(request):
        return _DIFFERENT_OPTIONS
    if row.answer is not None:
        return msgspec.json.decode(row.answer, type=StoredResponse)
    if claim is not None and claim.state == CLAIMED:
        return _replay_claim(tx, caller, claim)
    return Pending()


def _save_request(
    tx: Transaction, target: ClaimTarget, request: ClaimRequest, until: int, **fields: str | None
) -> None:
    """Store an idempotency record, which holds either a response or the id of a claim in progress."""
    row = RequestRow(
        workspace_id=target.workspace_id,
        agent_id=request.agent_id,
        target=target.scope,
        idempotency_sha256=_key_hash(request),
        body_sha256=_body_hash(request),
        claim_id=fields.get("claim_id"),
        answer=fields.get("answer"),
        until=until,
    )
    tx.save("save_request", row)


def _save_response(
    tx: Transaction, target: ClaimTarget, request: ClaimRequest, answer: StoredResponse
) -> None:
    """Store the response to a claim that got no lease, so that a repeated request gets the same response.

    A rejection is kept for a day. Any other response is kept for its `retry_after_seconds`.
    """
    seconds = CLAIM_REPLAY_SECONDS if isinstance(answer, Rejected) else answer.retry_after_seconds
    _save_request(
        tx, target, request, tx.now + seconds * SECOND_US, answer=msgspec.json.encode(answer).decode()
    )


def _replay_claim(tx: Transaction, caller: Caller, claim: ClaimRow) -> Claimed | Rejected:
    """Return the response of a successful claim again, for a repeated request.

    Returns a rejection instead if the lease has ended or is held by a different API key.
    """
    task: TaskRow = tx.one("task_numbered", serial=claim.serial)
    is_live = (
        task.state == LEASED
        and task.fencing_token == claim.fencing_token
        and task.expires_at is not None
        and tx.now < task.expires_at
    )
    if not is_live or task.key_id != caller.key_id:
        return _LEASE_ENDED
    return claimed_response(tx, task, claim, briefs.for_holder(tx, task))


_RESERVE = Guarded(reserve_claim)
