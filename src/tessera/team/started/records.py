"""The records that leads, the supervisor and `tessera team` exchange, mostly as files in the git directory.

A *lead* is the agent in the user's terminal that delegates tasks, and the *supervisor* is the process that
runs agents for them. The *consent* is the settings that the user has agreed to. A *verification* is a trial
run of the setup and the tests, before any agent is paid.

Why: docs/decisions/team.md#a-lead-starts-the-teams-agents
Why: docs/decisions/team.md#the-environment-is-verified
"""

from __future__ import annotations

import hashlib
import json
import os
from collections.abc import Iterator, Mapping
from fnmatch import fnmatchcase
from pathlib import Path, PurePosixPath
from typing import Any, Final, Literal, NamedTuple

import msgspec

from tessera.changes.assignments import Assignment
from tessera.core.documents import lenient
from tessera.core.locations.repository_store import TEAM_CONSENT, Repository, repository_of
from tessera.core.system.disk_writes import write_atomically
from tessera.core.system.identity import host_name
from tessera.core.task_addresses import LANDER_PREFIX, reserved_address
from tessera.wake.presence import Process

ANY: Final = "*"  # in place of a name, in the address of every agent
Worktree = Literal["read", "change"]
TEAM_COMMAND: Final = "tessera team"
_TEAM_ID_CHARS: Final = 6
_NOT_ALLOWED: Final = (
    "No consent is stored for starting agents in this repository. To give it, run `tessera team`."
)
_MOVED: Final = (
    "This repository has moved, or is a copy. To start agents in it, run `tessera team` in its new location,"
    " and restart the lead there."
)
_UNSAFE: Final = (
    "Tessera 0.8 set this team up with settings that are not safe. Its work waits until you decide on them:"
    " run `tessera team`."
)
_STOPPED: Final = "The agents were stopped with `tessera down`. To let them continue, run `tessera team`."
PROPOSABLE_SETTINGS: Final = (
    *(
        "workspace.install",
        "workspace.setup",
        "workspace.teardown",
        "workspace.env",
        "workspace.copy",
        "workspace.timeout_seconds",
    ),
    *("landing.check", "landing.junit", "landing.timeout_seconds"),
    *("sandbox.read", "sandbox.env", "sandbox.hosts"),
)
START_ANYWAY: Final = "start changes"  # the action in the subject of a waiting change's question
AGREEMENT: Final = "Let changes land while these tests fail, if no other test does?"
REPAIR: Final = (
    "If the settings are the cause, read how the project is set up (README, CI files, Procfile, .envrc,"
    " .cursor/worktrees.json), and call propose_settings."
)
_SECRET_FILES: Final = (".env*", ".npmrc", "settings.local.json")


class Startable(msgspec.Struct, frozen=True):
    """An `[[agents]]` block whose agents a lead may start."""

    name: str
    program: str
    model: str | None = None
    is_subscription: bool = False  # as of the consent


class Consent(msgspec.Struct, frozen=True):
    """What the user has agreed to. Do not rename fields."""

    root: str  # the checkout whose `swarm.toml` applies
    team: str  # an id that distinguishes this repository's agents from others on the same store
    settings: dict[str, Any]  # as they were shown
    agents: list[Startable]
    key_file: str | None = None
    created: str = ""  # the text of the `swarm.toml` that `tessera team` wrote, if it did
    added_leads: list[str] = []  # the programs that had no set-up before
    reviewer: str = ""  # the program that `swarm.toml` has review every change
    is_confirmed: bool = False  # False if version 0.8 stored it, which chose unsafe settings automatically

    def address(self, name: str) -> str:
        """Return the recipient that stands for a block, a program or `ANY`."""
        return reserved_address(name, self.team)

    def lander(self, reviewer: str = "") -> str:
        """Return the recipient of the landings that a block or a program reviews, or that none does."""
        return reserved_address(LANDER_PREFIX + reviewer, self.team)


class SupervisorReport(msgspec.Struct, frozen=True):
    """The last report of the process that runs the team's agents. It may outlast that process."""

    process: Process
    is_on_demand: bool  # a lead has started it in the background; otherwise it is `tessera up`
    obstacles: dict[str, str] | None = None  # for each of its addresses, why no agent starts, or ""
    problem: str = ""  # why it could not run
    trouble: str = ""  # why it cannot work now, although it runs
    questions: dict[str, str] = {}  # by address, the id of the question that is its obstacle
    directories: list[str] = []  # in which the agents need disk space
    notice: str = ""  # which edits of `swarm.toml` are not in effect
    is_resting: bool = False  # every task waits, so another process may take over


class Place(msgspec.Struct, frozen=True):
    """Where a lead wants a change to land. By default, the user's settings decide."""

    branch: str = ""
    uncommitted: bool | None = None  # None if the lead has not decided about the user's edits
    base: str = ""  # of a new branch, instead of the lead's own
    needs_branch: bool = False  # a new one, even if `branch` names none
    is_follow_up: bool = False  # `branch` is the target of an earlier round, and so may be the user's
    request: str = ""  # its other arguments, which distinguish two requests with the same text


class Start(msgspec.Struct, frozen=True):
    """A request to start the supervisor, unless it runs."""

    worktree: Worktree | None = None  # also describe the lead's checkout for such a task
    renews: bool = False  # replace one that is resting, because the caller's environment may have a new key
    text: str = ""  # of the task, which may name files
    place: Place = Place()
    attached: tuple[str, ...] = ()  # the paths of the files that come with the task


class Started(msgspec.Struct, frozen=True):
    """The response to `Start`."""

    problem: str = ""  # why no agent can start, and what the user can do
    call: Assignment | None = None  # of the task
    notice: str = ""  # which edits of `swarm.toml` are not in effect
    baseline: str = ""  # for a change: what fails on its target already
    advice: str = ""  # what the lead can do about `problem` without the user


class Listing(msgspec.Struct, frozen=True):
    """A request for the `Offer` of an `[[agents]]` block."""

    block: str
    model: str = ""  # whose efforts to list; default: the block's own


class Offer(msgspec.Struct, frozen=True):
    """The models and efforts that a lead may choose for an `[[agents]]` block."""

    problem: str = ""  # why there are no models
    models: dict[str, str] = {}  # the display name of each id
    descriptions: dict[str, str] = {}  # by id, in the program's words
    efforts: tuple[str, ...] = ()


class Proposal(msgspec.Struct, frozen=True):
    """New values of `swarm.toml`, by a name in `PROPOSABLE_SETTINGS`. None restores the default."""

    settings: dict[str, Any]

    @property
    def lines(self) -> list[str]:
        """A line for each setting, in printable ASCII, so that no character can hide another."""
        lines = (f"{name} = {json.dumps(value)}" for name, value in self.settings.items())
        return [line.replace("\x7f", "\\u007f") for line in lines]


class Repair(msgspec.Struct, frozen=True):
    """A request to store a proposal, and also to try it, or to apply it after the user has accepted it."""

    proposal: Proposal
    step: Literal["store", "try", "accept"]


class Repaired(msgspec.Struct, frozen=True):
    """The response to `Repair`."""

    problem: str = ""
    text: str = ""  # for the lead


class Verification(msgspec.Struct, frozen=True):
    """The outcome of one run of the setup, the hooks and the check on the target branch."""

    settings: str  # a digest of those that decide the outcome
    target: str
    commit: str
    finished_at: int  # in microseconds
    summary: str = ""  # such as "212 passed, 3 skipped"
    obstacle: str = ""  # why no change can land, unless it removes this failure
    test_count: int = 0
    failing: tuple[str, ...] = ()
    skipped: tuple[str, ...] = ()
    findings: tuple[str, ...] = ()  # sentences that name those tests
    output: str = ""  # the end of what the failing tests have printed
    causes: tuple[str, ...] = ()  # sentences on what the worktree lacks
    comparison: tuple[str, ...] = ()  # sentences on a run in the user's checkout
    only_in_worktree: tuple[str, ...] = ()  # the failing tests that pass in the user's checkout
    hosts: tuple[str, ...] = ()  # whose blocking seems to be the obstacle
    has_failed_setup: bool = False
    has_failed_hook: bool = False
    goes_ahead: bool = False  # the user lets changes start despite the obstacle
    was_shown: bool = False  # by `tessera team`

    @property
    def holds_changes(self) -> bool:
        """True if no agent may start a change."""
        return bool(self.obstacle) and not self.goes_ahead

    @property
    def is_clean(self) -> bool:
        """True if nothing has failed or was skipped."""
        return not (self.obstacle or self.findings)

    def describe(self) -> str:
        """Return the outcome, and its likely causes."""
        return "\n".join(self._lines())

    def _lines(self) -> Iterator[str]:
        if self.summary:
            fails = " fails after" if self.obstacle and not self.has_failed_hook else ":"
            yield f"The check on {self.target} ({self.commit[:12]}){fails} {self.summary}."
        yield from self.findings
        yield from filter(None, [self.obstacle])
        yield from self.comparison
        if self.causes:
            yield "Likely causes:"
            yield from (f"- {cause}" for cause in self.causes)


class Records:
    """One repository's files. A file that is damaged counts as missing."""

    def __init__(self, repository: Repository) -> None:
        self.repository = repository
        self.lock = repository.state / "team.lock"
        self.log = repository.state / "team.log"
        self.stopped = repository.state / "team.stopped"  # exists after `tessera down`
        self.limits = repository.state / "team-limits.json"  # the settings that `swarm.toml` last had
        self.verifier = repository.state / "team-verifier.lock"  # of the process that `tessera team` starts
        self.verification_lock = repository.state / "team-verification.lock"
        self.verification_log = repository.state / "team-verification.log"
        self._verification = repository.state / "team-verification.json"
        self._trial = repository.state / "team-verification-trial.json"
        self._proposal = repository.state / "team-proposal.json"
        self._consent = repository.state / TEAM_CONSENT
        self._supervisor = repository.state / "team-supervisor.json"

    def consent(self) -> Consent | None:
        """Return the user's consent, which may be outdated, or None."""
        return lenient.read(self._consent, Consent)

    def verification(self) -> Verification | None:
        """Return the last verification, which may be of other settings, or None."""
        return lenient.read(self._verification, Verification)

    def trial(self) -> Verification | None:
        """Return the last verification of proposed settings, or None."""
        return lenient.read(self._trial, Verification)

    def save_trial(self, trial: Verification) -> None:
        """Replace the last verification of proposed settings."""
        write_atomically(self._trial, msgspec.json.encode(trial), sync=False)

    def proposal(self) -> Proposal | None:
        """Return a lead's last proposal, unless the user has decided on it."""
        return lenient.read(self._proposal, Proposal)

    def discard_proposal(self) -> None:
        """Delete a lead's proposal."""
        self._proposal.unlink(missing_ok=True)

    def belongs(self, root: Path) -> bool:
        """Return True if `root` is a checkout of the repository, and not of one from which it was copied."""
        repository = repository_of(root)
        return repository is not None and repository.state == self.repository.state

    def missing_consent(self) -> str:
        """Return why no consent applies here, with the remedy, or "" if one does."""
        consent = self.consent()
        if consent is None:
            return _NOT_ALLOWED if self.repository.state.parent.exists() else _MOVED
        if not self.belongs(Path(consent.root)):
            return _MOVED
        return _UNSAFE if not consent.is_confirmed and find_unsafe_settings(consent.settings) else ""

    def refusal(self) -> str:
        """Return why no agent may start, with the remedy, or "" if the user allows it."""
        return self.missing_consent() or (_STOPPED if self.stopped.exists() else "")

    def supervisor(self) -> SupervisorReport | None:
        """Return the supervisor's last report, or None."""
        return lenient.read(self._supervisor, SupervisorReport)

    def running(self) -> SupervisorReport | None:
        """Return the report of the supervisor that is running now, or None."""
        report = self.supervisor()
        return report if report and report.process.is_running() else None

    def needs_start(self, *, renews: bool) -> bool:
        """Return True if no supervisor runs, or if it is resting and the caller `renews` such a one."""
        report = self.running()
        return report is None or (renews and report.is_resting)

    def save(self, record: Consent | SupervisorReport | Verification | Proposal) -> None:
        """Replace the record of the same type."""
        paths = {
            Consent: self._consent,
            SupervisorReport: self._supervisor,
            Verification: self._verification,
            Proposal: self._proposal,
        }
        write_atomically(paths[type(record)], msgspec.json.encode(record), sync=isinstance(record, Consent))

    def forget_supervisor(self) -> None:
        """Delete the report of a supervisor that exits."""
        self._supervisor.unlink(missing_ok=True)

    def remove(self) -> None:
        """Withdraw the consent, and delete the other files."""
        for path in (
            self._consent,
            self._supervisor,
            self.repository.state / "team.exited",  # of version 0.9
            self._proposal,
            self.limits,
            self.stopped,
            self.log,
            self.lock,
            *self.repository.state.glob("team-verifi*"),
        ):
            path.unlink(missing_ok=True)


def own_agents(repository: Repository | None) -> str | None:
    """Return the recipient that stands for any started agent of a repository, or None if it has no team."""
    consent = Records(repository).consent() if repository else None
    return consent.address(ANY) if consent else None


def team_id(root: Path) -> str:
    """Return the id of a team that is first set up in the checkout `root`."""
    return hashlib.sha256(os.fsencode(f"{host_name()}:{root}")).hexdigest()[:_TEAM_ID_CHARS]


def relay(question_id: str) -> str:
    """Return the instruction to a lead for a question that only its user may answer."""
    return (
        "Only the user can decide. Show them the question, then call answer with only question_id"
        f" {question_id}, which asks them."
    )


class Unsafe(NamedTuple):
    """A setting with an unsafe `value`, and the `safe` one. None stands for the default."""

    name: str
    value: object
    effect: str
    safe: object = None


def find_unsafe_settings(settings: Mapping[str, Any]) -> list[Unsafe]:
    """Return the unsafe values among a team's settings."""
    sandbox = settings.get("sandbox") or {}
    copied = settings.get("workspace", {}).get("copy", ())
    secrets = [pattern for pattern in copied if _is_secret(pattern)]
    unsafe = []
    if sandbox.get("enabled") is False:
        unsafe.append(Unsafe("sandbox.enabled", False, "agents run with all of your permissions"))
    if sandbox.get("network") == "open":
        unsafe.append(Unsafe("sandbox.network", "open", "agents can send what they read to any server"))
    if secrets:
        others = [pattern for pattern in copied if pattern not in secrets]
        unsafe.append(Unsafe("workspace.copy", secrets, "agents can read these files", others or None))
    return unsafe


def _is_secret(pattern: str) -> bool:
    return any(fnmatchcase(PurePosixPath(pattern).name, secret) for secret in _SECRET_FILES)
