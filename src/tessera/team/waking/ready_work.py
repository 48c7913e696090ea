"""Wake idle agents, by sending them a prompt, while tasks are claimable.

Each pass compares the claimable tasks with the *wakes* (prompts) that were sent, and corrects the difference.
The wake service stores those wakes, so a *bridge*, the process that runs this code, can stop at any moment,
and several can apply the same rule. An *endpoint* is an agent's session in the wake service.
"""

from __future__ import annotations

import hashlib
from collections.abc import Container, Iterable, Mapping
from pathlib import Path
from typing import Final

import msgspec

from tessera.core.errors import Forbidden, NotFound, ScopeDenied
from tessera.core.limits import CLAIMS_PER_BATCH_MAX
from tessera.core.loggers import get_logger
from tessera.core.runtime import Runtime
from tessera.library import Tessera
from tessera.queue.models import ClaimableTask
from tessera.team.waking.rules import READY, SENDER, Endpoint, Rule, recipients, reports_busy
from tessera.wake import states
from tessera.wake.client import Client
from tessera.wake.errors import IdempotencyConflict, WakeError
from tessera.wake.limits import PAGE_MAX
from tessera.wake.sessions import claude

log = get_logger("tessera.wake")
BUSY_REPORT_MS: Final = 300_000  # how long a hook's report holds, because none follows an interrupted turn
REMINDERS_UNTIL_REPORTED: Final = 2
RESPONSE_MS: Final = 30_000  # for a woken agent to claim, before it is reminded or another agent is woken
REMINDER_MS_MAX: Final = 900_000
_OPEN: Final = (states.PENDING, states.AWAITING_ACK)


class ReadyWork:
    """Applies one rule with `on = "ready"`. `source` identifies the store, for example by its URL."""

    def __init__(self, store: Tessera, source: str, client: Client, rule: Rule, runtime: Runtime) -> None:
        self._store = store
        self._rule = rule
        self._runtime = runtime
        identity = msgspec.json.encode([source, rule.wake, rule.queue, rule.kind])
        self._wakes = SentWakes(client, rule, f"{hashlib.sha256(identity).hexdigest()[:16]}:{rule.name}")
        self._tasks: dict[Task, int] = {}  # the claimable ones, with the time at which each was found
        self._busy_since_ms: dict[str, int] = {}

    def step(self, live: list[Endpoint]) -> list[str]:
        """Withdraw the wakes that have lost their reason, and wake one idle agent per claimable task.

        Return a description of each agent that ignores its wakes.
        """
        self._wakes.read()
        try:
            agents = recipients(live, self._rule.wake, self._rule.endpoint)
        except WakeError:
            self._wakes.withdraw(self._wakes.open)
            raise
        idle = self._idle(agents)
        present = {endpoint["endpoint_id"]: endpoint["name"] for endpoint in agents}
        if idle or self._wakes.open:  # else asking would reserve locks and resources that no agent can use
            self._find_tasks(len(agents))
            self._wakes.withdraw(
                wake
                for wake in self._wakes.open
                if wake.endpoint_id not in present or self._is_obsolete(wake)
            )
            while self._wake_one({agent: present[agent] for agent in idle}, present):
                self._wakes.read()
        troubles = {
            endpoint["name"]: self._approval_problem(endpoint) or self.trouble(endpoint["endpoint_id"])
            for endpoint in agents
        }
        return [f"{name} {trouble}" for name, trouble in troubles.items() if trouble]

    def trouble(self, agent: str) -> str | None:
        """Describe how an agent has failed to act on its wakes, or return None."""
        count = self._ignored_wakes(agent)
        if count <= REMINDERS_UNTIL_REPORTED:
            return None
        task_id = self._wakes.latest[agent].reason.task.task_id
        return f"was woken {count} times for task {task_id}, but does not claim it or keeps releasing it"

    def _approval_problem(self, agent: Endpoint) -> str | None:
        """Explain it if Claude Code holds an open wake for approval."""
        is_open = any(wake.endpoint_id == agent["endpoint_id"] for wake in self._wakes.open)
        if not is_open or agent["harness"] != claude.PROGRAM or agent["kind"] != states.FOUND_KIND:
            return None
        is_held = claude.holds_wake(Path(agent["target"]["home"]), agent["target"]["session_id"])
        return claude.HOLDS_WAKE if is_held else None

    def _claimable(self, limit: int) -> list[ClaimableTask]:
        kinds = None if self._rule.kind is None else [self._rule.kind]
        return self._store.claimable(self._rule.queue, kinds, limit=limit, runner="program")

    def _may_wake(self, agent: str, task: Task) -> bool:
        last = self._wakes.latest.get(agent)
        return last is None or last.allows_another(self._tasks, self._now_ms())

    def _find_tasks(self, agents: int) -> None:
        claimable = self._claimable(min(agents, CLAIMS_PER_BATCH_MAX))
        known = {(task.task_id, task.attempts): task for task in self._tasks}
        tasks = [
            known.get((candidate.task_id, candidate.attempts)) or self._with_progress(candidate)
            for candidate in claimable
        ]
        self._tasks = {task: self._tasks.get(task, self._now_ms()) for task in tasks}

    def _with_progress(self, claimable: ClaimableTask) -> Task:
        if not claimable.attempts:
            return Task(claimable.queue, claimable.task_id, 0)
        try:
            task = self._store.task(claimable.task_id)
            progress = task.failures + task.parks + len(task.children)
        except (Forbidden, NotFound, ScopeDenied):  # the key may claim the task, but not read it
            progress = claimable.attempts
        return Task(claimable.queue, claimable.task_id, claimable.attempts, progress)

    def _is_obsolete(self, wake: Wake) -> bool:
        return all(task.queue != wake.reason.task.queue for task in self._tasks)

    def _ignored_wakes(self, agent: str) -> int:
        last = self._wakes.latest.get(agent)
        return last.reason.reminders + 1 if last and last.undone(self._tasks) else 0

    def _wake_one(self, idle: Mapping[str, str], trusted: Container[str]) -> bool:
        """Wake an idle agent for a task that none is expected to claim. Return True if one was woken.

        Args:
            idle: The names of the idle agents, by endpoint id.
            trusted: The endpoints whose recent wakes may still lead to a claim.
        """
        now_ms = self._now_ms()
        latest = self._wakes.latest
        covered = [
            wake.reason.task
            for wake in latest.values()
            if wake.endpoint_id in trusted and wake.may_lead_to_claim(now_ms)
        ]
        task = next((task for task in self._tasks if task not in covered), None)
        free = [endpoint_id for endpoint_id in idle if task is not None and self._may_wake(endpoint_id, task)]
        if task is None or not free:
            return False
        agent = min(free, key=lambda endpoint_id: latest[endpoint_id].seq if endpoint_id in latest else 0)
        if not self._wakes.send(agent, Reason(task, self._ignored_wakes(agent))):
            return False
        log.info("rule %s: waking %s for task %s", self._rule.name, idle[agent], task.task_id)
        return True

    def _idle(self, agents: list[Endpoint]) -> list[str]:
        """Return the ids of the agents that are not known to be busy."""
        now_ms = self._runtime.elapsed_us() // 1_000
        before = self._busy_since_ms
        self._busy_since_ms = {
            # The status of a session comes from its program, and is always current.
            endpoint["endpoint_id"]: now_ms
            if endpoint.get("session")
            else before.get(endpoint["endpoint_id"], now_ms)
            for endpoint in filter(reports_busy, agents)
        }
        busy = {
            agent for agent, since_ms in self._busy_since_ms.items() if now_ms - since_ms < BUSY_REPORT_MS
        }
        return [endpoint["endpoint_id"] for endpoint in agents if endpoint["endpoint_id"] not in busy]

    def _now_ms(self) -> int:
        return self._runtime.now_us() // 1_000


class Task(msgspec.Struct, frozen=True):
    """A claimable task. `progress` rises when it fails, is parked or splits, but not when it is released."""

    queue: str
    task_id: str
    attempts: int
    progress: int = 0


class Reason(msgspec.Struct, frozen=True):
    """A wake's metadata: its task, and how many wakes in a row the agent had ignored before."""

    task: Task
    reminders: int


class Wake(msgspec.Struct, frozen=True, rename={"reason": "metadata"}):
    """A stored wake."""

    seq: int
    message_id: str
    endpoint_id: str
    state: str
    total_attempts: int
    deferred_reason: str | None
    updated_at: int
    reason: Reason

    @property
    def is_open(self) -> bool:
        """True if the agent has not started on the wake, but still may."""
        return self.state in _OPEN

    def may_lead_to_claim(self, now_ms: int) -> bool:
        """Return True if the wake's agent can still be expected to claim a task."""
        is_stuck = self.state == states.FAILED or self.deferred_reason is not None or self.total_attempts > 1
        return not is_stuck and 0 <= now_ms - self.updated_at < RESPONSE_MS

    def is_lost(self, now_ms: int) -> bool:
        """Return True if an idle agent should long have started on the wake. The user may have denied it."""
        return self.state == states.AWAITING_ACK and now_ms - self.updated_at > 2 * RESPONSE_MS

    def undone(self, tasks: Iterable[Task]) -> Task | None:
        """Return the wake's task if it is among `tasks`, although the wake may have reached its agent."""
        woken_for = self.reason.task
        matches = (
            task for task in tasks if (task.task_id, task.progress) == (woken_for.task_id, woken_for.progress)
        )
        return next(matches, None) if self.total_attempts else None

    def allows_another(self, tasks: dict[Task, int], now_ms: int) -> bool:
        """Return True if the wake's agent may be woken again. `tasks` maps each to when it was found."""
        since_ms = self.updated_at
        pause_ms = 0
        if task := self.undone(tasks):
            pause_ms = min(RESPONSE_MS << self.reason.reminders, REMINDER_MS_MAX)
            if task != self.reason.task:  # it was claimed and released, so other agents go first
                since_ms = tasks[task]
        elif self.state == states.FAILED and self.total_attempts:  # it may still be in the agent's input
            pause_ms = RESPONSE_MS
        return not self.is_open and not 0 <= now_ms - since_ms < pause_ms


class SentWakes:
    """The wakes with one correlation id.

    Attributes:
        rule: Gives new wakes their text.
        latest: Each endpoint's last wake.
        open: The wakes that were open when they were last read.
    """

    def __init__(self, client: Client, rule: Rule, correlation_id: str) -> None:
        self._client = client
        self.rule = rule
        self._id = correlation_id
        self.latest: dict[str, Wake] = {}
        self.open: list[Wake] = []
        self._last_seq = 0

    def read(self) -> None:
        """Read the wakes that are new, or were still open."""
        after = min([self._last_seq, *(wake.seq - 1 for wake in self.open)])
        wakes = list[Wake]()
        selection = {"client_id": SENDER["client_id"], "correlation_id": self._id}
        while True:
            page = self._client.call("history", after=after, limit=PAGE_MAX, **selection)
            wakes += msgspec.convert(page["messages"], list[Wake])
            after = page["next"]
            if after is None:
                break
        self.latest |= {wake.endpoint_id: wake for wake in wakes}
        self.open = [wake for wake in wakes if wake.is_open]
        self._last_seq = page["high_water"]

    def follow_only(self, endpoint_ids: Container[str]) -> None:
        """Stop rereading the open wakes of other endpoints, which may stay open for ever."""
        self.open = [wake for wake in self.open if wake.endpoint_id in endpoint_ids]

    def withdraw(self, wakes: Iterable[Wake]) -> None:
        """Withdraw wakes that are still open."""
        for wake in wakes:
            self._client.call("withdraw", message_id=wake.message_id)

    def send(self, endpoint_id: str, reason: Reason) -> bool:
        """Send a wake. Return False if another bridge has sent one for this rule since the last `read`."""
        newest = max((wake.seq for wake in self.latest.values()), default=0)
        try:
            response = self._client.call(
                "send",
                idempotency_key=f"{self._id}:after:{newest}",
                correlation_id=self._id,
                target_repo=self.rule.wake,
                endpoint_id=endpoint_id,
                body=self.rule.render(READY, reason.task.queue, reason.task.task_id, self._last_seq + 1),
                metadata=msgspec.to_builtins(reason),
                **SENDER,
            )
            return not response["deduplicated"]
        except IdempotencyConflict:
            return False
