"""The complete description of one worker process, built from `swarm.toml` or from command-line flags.

An agent worker runs agents on tasks. A merge worker *lands* their branches, which means that it checks them
and merges them into the target branch. The task that does so for one branch is a *landing*.
"""

from __future__ import annotations

from msgspec import Struct

from tessera.repository.config import (
    Agents,
    Budget,
    DailyBudget,
    Forge,
    Landing,
    Provenance,
    Review,
    Sandbox,
    Workspace,
)


class WorkerSpec(Struct, frozen=True):
    """The settings of one worker process: an agent worker if `agents` is set, or else a merge worker."""

    name: str
    repository: str  # a directory of the user's checkout
    queues: tuple[str, ...]  # the queues of the user's tasks, also for a worker that lands branches
    agents: Agents | None = None  # None for a worker that lands branches
    argv: tuple[str, ...] = ()  # runs in place of `agents.command`, without a shell
    resumes: tuple[Agents, ...] = ()  # other programs whose unfinished conversations this worker continues
    lands: bool = True  # hand each finished branch to the merge worker
    budget: DailyBudget = DailyBudget()
    budgets: dict[str, Budget] = {}  # by queue
    slots: int = 4  # how many of the repository's agents may run concurrently; a guess without a supervisor
    workspace: Workspace = Workspace()
    landing: Landing = Landing()  # `landing.into` is also the branch from which tasks start
    is_supervised: bool = False  # `tessera up` would restart the worker, so it reports problems instead
    poll_seconds: float = 2
    sandbox: Sandbox = Sandbox()
    review: Review = Review()
    forge: Forge | None = None
    provenance: Provenance = Provenance(publish=False)
    state: str = ""  # the state directory, in which a supervised worker logs
    drains: bool = False  # the command is meant to end by itself, perhaps with no person at hand
    addresses: tuple[str, ...] = ()  # it also takes the tasks that have one of these recipients
    lander: str = ""  # the address of the merge worker for the changes that it adopts; see `Adopted`
    reviewers: dict[str, Agents] = {}  # of leads' changes, by the address of their merge worker
