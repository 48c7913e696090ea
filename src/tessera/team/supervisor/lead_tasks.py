"""Route the tasks that leads delegate to a supervisor's workers, and report why a task does not start.

All leads share one queue, and each task has the address of the agents that may take it. A task that is never
claimed cannot ask a question, so the supervisor writes the reason into its report, which the leads read.

A *lead* is the agent in the user's terminal. A *lander* is the merge worker. An *obstacle* is a reason
why no agent of an address can start, such as a spent budget.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

from msgspec.structs import replace

from tessera.changes.change import Phase
from tessera.changes.lookups import all_changes
from tessera.changes.models import StoredChange
from tessera.changes.names import LIMITS_QUEUE
from tessera.core.errors import Forbidden, NotFound, TesseraError
from tessera.core.grouping import group_by
from tessera.core.names import TEAM_QUEUE
from tessera.core.runtime import Runtime
from tessera.core.task_addresses import DEFAULT_LANDER
from tessera.core.timestamps import rfc3339
from tessera.landing.lifecycle import other_clones
from tessera.landing.review import unchecked
from tessera.library import Tessera
from tessera.queue.models import Question
from tessera.repository import blockers
from tessera.repository.config import Agents, Provenance, TeamConfig
from tessera.repository.git.clone import SNAPSHOT_REFS
from tessera.repository.git.repository import Repository
from tessera.repository.worker_spec import WorkerSpec
from tessera.team.agents.agent_limits import LimitApprovals, account_pauses
from tessera.team.agents.daily_budget import Allowance, Ledger, is_subscription
from tessera.team.agents.launching.choices import choices_of
from tessera.team.setup import agreed_settings
from tessera.team.started import stalls
from tessera.team.started.records import ANY, Consent, Records, SupervisorReport
from tessera.team.supervisor import specs
from tessera.team.verification import gate
from tessera.team.verification.baseline import digest_of
from tessera.wake.presence import this_process


class LeadTasks:
    """The tasks of one repository's leads, as its supervisor sees them."""

    def __init__(self, records: Records, consent: Consent, runtime: Runtime, *, is_on_demand: bool) -> None:
        self._records = records
        self._consent = consent
        self._runtime = runtime
        self._report = SupervisorReport(this_process(), is_on_demand)
        self._routes: list[_Route] = []
        self._settings_digest = ""

    def assign_to(
        self, store: Tessera, settings: TeamConfig, workers: Sequence[WorkerSpec]
    ) -> list[WorkerSpec]:
        """Return the settings of the agent `workers`, changed so that they also take the leads' tasks."""
        self._settings_digest = digest_of(settings)
        if not unchecked.is_missing(settings.landing):
            unchecked.release(store, TEAM_QUEUE)
        budgets = agreed_settings.with_budget(settings).budgets
        root = Path(self._consent.root)
        ledger = Ledger(root, self._runtime)
        allowance = Allowance(
            ledger, settings.budget, is_included=False, slots=1, store=store, by_queue=budgets
        )
        # This withdraws the question about a budget that has been raised, for which no worker would start.
        LimitApprovals(store, TEAM_QUEUE, lambda _: None, self._runtime).may_start(allowance, TEAM_QUEUE)
        block_names = {other_clones.worker_name(name, root): name for name in settings.named_blocks}
        # `tessera up` lands the tasks of its own queues itself, even if one has the name of the leads' queue.
        adopts = self._report.is_on_demand or TEAM_QUEUE not in settings.queues
        lander = self._consent.lander("" if settings.review.agent else ANY) if adopts else ""
        assigned = []
        for spec in workers:
            assert spec.agents is not None
            names = (block_names.get(spec.name, ""), spec.agents.executable, ANY)
            addressed = replace(
                spec,
                queues=tuple(dict.fromkeys((*spec.queues, TEAM_QUEUE))),
                addresses=tuple(map(self._consent.address, names)),
                lander=lander,
                budgets=spec.budgets | budgets,
            )
            assigned.append(addressed if spec.agents.is_startable else spec)
        self._routes += (self._route(to, spec, spec.agents) for spec in assigned for to in spec.addresses)
        return assigned

    def lander_spec(self, settings: TeamConfig) -> WorkerSpec:
        """Return the settings of the worker that reviews and lands the changes, in their leads' branches."""
        consent = self._consent
        root = Path(consent.root)
        lead_settings = only_for_lead_tasks(agreed_settings.with_budget(settings))
        reviewers: dict[str, Agents] = {}
        for name, block in specs.reviewers_in(lead_settings).items():
            for reviewer in (name, block.executable, ANY):
                reviewers.setdefault(consent.lander(reviewer), block)
        spec = replace(
            specs.lander_spec(lead_settings, root),
            name=other_clones.worker_name("team-landing", root),
            forge=settings.forge and replace(settings.forge, pull_requests=None, issues=None),
            provenance=Provenance(publish=False),
            addresses=(consent.lander(), DEFAULT_LANDER, *reviewers),
            reviewers=reviewers,
        )
        needed = {to: [reviewers.get(to, settings.review.agent)] for to in spec.addresses}
        programs = [block for block in reviewers.values() if block.program]
        if not settings.review.agent:  # this address stands for the default review
            needed[consent.lander(ANY)] = [*programs] if programs and settings.review.by_default else [None]
            needed[DEFAULT_LANDER] = needed[consent.lander(ANY)]
        self._routes += (self._route(to, spec, block) for to, blocks in needed.items() for block in blocks)
        return spec

    def _route(self, address: str, spec: WorkerSpec, block: Agents | None) -> _Route:
        is_included = block is not None and is_subscription(block.executable, block.model)
        ledger = Ledger(Path(self._consent.root), self._runtime)
        allowance = Allowance(ledger, spec.budget, is_included, spec.slots, store=None, by_queue={})
        return _Route(address, spec.name, block, allowance)

    def report(self, store: Tessera, broken: Mapping[str, str]) -> set[str]:
        """Report why agents do not start. Return the addresses whose tasks can start.

        `broken` has the reason for each worker that cannot run.
        """
        self._release_changes(store)
        obstacles = _Obstacles(store, broken, self._runtime.now_us())
        routes = group_by(self._routes, lambda route: route.address)
        held = {to: candidates[0] for to, candidates in routes.items() if all(map(obstacles.of, candidates))}
        self.publish(
            obstacles={to: obstacles.of(held[to]) if to in held else "" for to in routes},
            questions={to: asked.question_id for to in held if (asked := obstacles.question(held[to]))},
            trouble="",
        )
        return routes.keys() - held.keys()

    def _release_changes(self, store: Tessera) -> None:
        """Resume this repository's changes that wait for an outdated verification."""
        root = Path(self._consent.root)
        with suppress(TesseraError):  # this key may not read questions
            for asked in list(gate.outdated(store, self._records, self._settings_digest, root)):
                if stalls.is_teams(store.task(asked.task_id).labels, self._consent.team):
                    blockers.withdraw(store, asked)

    def publish(self, **fields: Any) -> None:
        """Change fields of the supervisor's report, and save it."""
        self._report = replace(self._report, **fields)
        if self._records.supervisor() != self._report:
            with suppress(OSError):  # a full disk must not stop the agents
                self._records.save(self._report)

    def has_work(self, store: Tessera) -> bool:
        """Return True if a task of this repository is running, or can start without a person or a pause."""
        return any(self._runnable(store))

    def is_landing(self, store: Tessera) -> bool:
        """Return True if such a task is with the merge worker."""
        return any(found.change.phase is Phase.LANDING for found in self._runnable(store))

    def _runnable(self, store: Tessera) -> Iterator[StoredChange]:
        served = {address for address, obstacle in (self._report.obstacles or {}).items() if not obstacle}
        blocked = {asked.task_id for asked in blockers.open_questions(store, TEAM_QUEUE)}
        for found in self.unfinished(store):
            can_start = found.task.state == "ready" and self.address_of(found) in served
            if (can_start or found.task.state == "leased") and found.task.task_id not in blocked:
                yield found

    def address_of(self, found: StoredChange) -> str:
        """Return the address of the workers that a change needs now: its agents, or else its lander."""
        return found.task.route or stalls.address_of(found.task.labels, self._consent)

    def release_snapshots(self, store: Tessera, repository: Repository) -> None:
        """Let git collect the snapshots, unless a task is unfinished. Retries work for two more weeks."""
        git = repository.clone.git
        if (refs := git.refs(SNAPSHOT_REFS)) and not self.unfinished(store):
            git.run("update-ref", "--stdin", stdin="".join(f"delete {ref}\n" for ref in refs).encode())

    def unfinished(self, store: Tessera) -> list[StoredChange]:
        """Return this repository's unfinished changes. Others may share the queue."""
        changes = all_changes(store, TEAM_QUEUE, unfinished=True)
        return [found for found in changes if stalls.is_teams(found.task.labels, self._consent.team)]


def only_for_lead_tasks(settings: TeamConfig) -> TeamConfig:
    """Return settings whose agents take only the leads' tasks, and use no remote."""
    blocks = (replace(block, queue=None, queues=(TEAM_QUEUE,)) for block in settings.agents)
    return replace(settings, agents=tuple(blocks), landing=replace(settings.landing, push=None))


class _Route(NamedTuple):
    """A worker that takes the tasks of an address, and the agents that it needs for them, if any."""

    address: str
    worker: str
    block: Agents | None
    allowance: Allowance


class _Obstacles:
    """The open questions and the paused accounts at one moment."""

    def __init__(self, store: Tessera, broken: Mapping[str, str], now_us: int) -> None:
        """Read them from the store. `broken` has the reason for each worker that cannot run."""
        self._broken = broken
        self._now_us = now_us
        self._questions: list[Question] = []
        self._pauses: Mapping[str, tuple[int, str]] = {}
        with suppress(Forbidden, NotFound):
            self._questions = list(blockers.all_open_questions(store, LIMITS_QUEUE))
            self._pauses = account_pauses(store)

    def of(self, route: _Route) -> str:
        """Describe a broken worker, a spent budget, repeated failures or a pause. Return "" without one."""
        asked = self.question(route)
        return self._broken.get(route.worker) or (asked.question if asked else self._pause(route))

    def question(self, route: _Route) -> Question | None:
        """Return the question whose answer a working route waits for, if any."""
        for asked in self._questions if route.block and route.worker not in self._broken else ():
            is_about_own_failures = (asked.purpose, asked.asked_by) == ("failures", route.worker)
            if (
                is_about_own_failures
                or asked.subject.get("queue") == TEAM_QUEUE
                or route.allowance.is_held_by(asked.subject)
            ):
                return asked
        return None

    def _pause(self, route: _Route) -> str:
        """Describe a usage limit or an outage, unless the agents have another account."""
        if route.block is None:
            return ""
        # A choice waits for the later of its account's and its model's pause. The earliest choice counts.
        end_us, reason = min(
            max(self._pauses.get(scope, (0, "")) for scope in choice.scopes)
            for choice in choices_of(route.block)
        )
        if end_us <= self._now_us:
            return ""
        return (
            f"{route.block.executable} is paused until {rfc3339(end_us)[:16]} UTC, and then continues by"
            f" itself. To get a result sooner, use another program. {reason}"
        )
