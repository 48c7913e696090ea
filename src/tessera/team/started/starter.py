"""Start agents for one lead, with the model that it asks for, and keep their supervisor running.

The *lead* is the agent in the user's terminal that delegates tasks, and the *supervisor* is the process that
runs the agents. The user's *consent* lists the `[[agents]]` blocks that may be started. Tasks reach a block
through its *address*.

Why: docs/decisions/team.md#a-lead-chooses-from-the-programs-own-models
"""

from __future__ import annotations

import re
import subprocess
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from msgspec.structs import replace

from tessera.changes import proofs
from tessera.changes.assignments import Assignment, Attachment
from tessera.core.errors import Forbidden, InvalidRequest, InvalidState
from tessera.core.limits import SECOND_US
from tessera.core.locations import repository_store
from tessera.core.runtime import Runtime
from tessera.core.text.safe_text import shortened
from tessera.monitoring.triage.agent_list import normalized
from tessera.team.started import autostart, launching
from tessera.team.started.launching import Launcher, list_models, repair
from tessera.team.started.records import (
    ANY,
    Consent,
    Listing,
    Offer,
    Place,
    Records,
    Repair,
    Start,
    Startable,
    Worktree,
)
from tessera.team.started.stalls import Situation
from tessera.wake.presence import Process, store_id

RESTART_SECONDS: Final = 3  # between two starts of the supervisor
RETRY_SECONDS: Final = 60  # between starts after a failure, or to replace another lead's supervisor
_NOT_SET_UP: Final = "the user has not allowed you to start agents in this repository"
_SET_UP: Final = "Ask the user to run `tessera team` in a terminal of their own. Do not run it yourself."
_FOR_USER: Final = "Tell the user, and call again once they have fixed it. Do not run that command yourself."
MODELS_SHOWN_MAX: Final = 30  # of each program
DESCRIPTION_CHARS_MAX: Final = 80
_CHOOSE_MODEL: Final = (
    "If a listed model is the one that the user means, call again with it, and its agent as `to`. Otherwise"
    " tell the user, and choose no other model for them."
)
_CHOOSE_EFFORT: Final = "Call again with a listed effort, or without one, and tell the user."


class Starter:
    """One lead's access to its repository's supervisor. The methods block."""

    def __init__(
        self, directory: Path, environ: Callable[[], Mapping[str, str]], store: str, runtime: Runtime
    ) -> None:
        """Prepare for a lead in `directory`. `store` is the `store_id` of the store that it has joined."""
        repository = repository_store.repository_of(directory)
        self._records = Records(repository) if repository else None
        self._directory = directory
        self._launcher = Launcher(directory)
        self._environ = environ
        self._store = store
        self._runtime = runtime
        autostart.serve_agent(environ)
        self._started_us = runtime.elapsed_us() - RETRY_SECONDS * SECOND_US
        self._own: Process | None = None  # the supervisor that has this lead's environment
        self.notice = ""  # of the last `prepare`: edits of `swarm.toml` that are not in effect, and failures
        self._baselines: set[str] = set()  # the reports of failing tests that the lead has already received

    @property
    def is_set_up(self) -> bool:
        """True if the user has run `tessera team` in the repository."""
        return bool(self._records and self._records.consent())

    @property
    def has_subscription(self) -> bool:
        """True if a subscription pays for some of the agents, so that their dollars are only list prices."""
        consent = self._records and self._records.consent()
        return bool(consent and any(agent.is_subscription for agent in consent.agents))

    def offer(self) -> str:
        """Return a sentence on how to have an agent started."""
        consent = self._records and self._records.consent()
        if not consent:
            return "After the user has run `tessera team`, you can start agents with delegate's worktree."
        names = ", ".join(map(_described, consent.agents))
        return f"With worktree, delegate starts a new agent, and takes a model. You can start: {names}."

    def recipient(self, to: str | None, own_program: str | None = None) -> str:
        """Return the address of the agents that `to` names. Raise an error if there are none.

        The default is the lead's own program, because the others may be installed but never used.
        """
        consent = self._consent()
        default_name = next((agent.program for agent in consent.agents if agent.program == own_program), ANY)
        return consent.address(_known_name(consent, "to", to or default_name))

    def choose(
        self, to: str | None, model: str | None, effort: str | None, own_program: str | None = None
    ) -> tuple[str, str]:
        """Return the address of agents that have a model and an effort, and the value for `Assignment.model`.

        Without `to`, any program may have the model, and the lead's own is preferred. Raise `InvalidRequest`,
        with the programs' lists, if none has them.
        """
        if not (model or effort):
            return self.recipient(to, own_program), ""
        consent = self._consent()
        name = _known_name(consent, "to", to or ANY)
        agents = [agent for agent in consent.agents if name in (ANY, agent.name, agent.program)]
        agents.sort(key=lambda agent: agent.program != own_program)
        if model:
            selections = [select_model(agents, model, lambda block: self._offer(Listing(block)))]
        else:  # an effort alone is no reason to start another program
            own = [agent for agent in agents if agent.program == own_program]
            selections = [Selection(agent, "") for agent in own or agents]
        selection = select_effort(selections, effort, self._offer) if effort else selections[0]
        return consent.address(selection.agent.name), selection.model

    def _offer(self, request: Listing) -> Offer:
        return list_models(request, self._directory, self._environ())

    def lander(self, review: str | None) -> str:
        """Return the address of the merge worker for `review`. Raise an error if it cannot."""
        consent = self._consent()
        if not review:
            return consent.lander("" if consent.reviewer else ANY)
        if normalized(review) == normalized(consent.reviewer):
            return consent.lander()
        if consent.reviewer:
            raise InvalidRequest(
                f"review: the user's swarm.toml has {consent.reviewer} review every change",
                next="Call again without review, and tell the user.",
            )
        return consent.lander("" if normalized(review) == "none" else _known_name(consent, "review", review))

    def require_sandbox(self) -> None:
        """Raise `InvalidRequest` if the team has no sandbox, in which a proof could run."""
        if (self._consent().settings.get("sandbox") or {}).get("enabled") is False:
            raise InvalidRequest(
                f"proof: {proofs.NO_SANDBOX}",
                next="Call again without proof, and ask in the text for a test that fails without the change."
                " Only the user can turn the sandbox on.",
            )

    def has_branch(self, name: str) -> bool:
        """Return True if the lead's repository has a branch."""
        if self._records is None:
            return False
        argv = ("git", "-C", self._records.repository.state, "show-ref", "--verify", f"refs/heads/{name}")
        try:
            return subprocess.run(argv, capture_output=True, check=False).returncode == 0  # noqa: S603
        except OSError:
            return False

    def prepare(
        self, worktree: Worktree, text: str, place: Place | None = None, attached: Sequence[Attachment] = ()
    ) -> Assignment:
        """Start the supervisor, and return the assignment of a task on the lead's checkout as it is now."""
        self._consent()
        if not self._directory.is_dir():
            raise InvalidState(
                f"worktree: your directory {self._directory} no longer exists, so it has no files to give",
                next="Ask the user to restart you in a checkout of the repository.",
            )
        before = self._supervisor()
        paths = tuple(each.path for each in attached)
        request = Start(
            worktree, renews=before != self._own, text=text, place=place or Place(), attached=paths
        )
        started = self._launcher.launch(request, self._environ())
        self._note_start(before)
        news = "" if started.baseline in self._baselines else started.baseline
        self._baselines.add(started.baseline)
        self.notice = "\n".join(filter(None, (started.notice, news)))
        if started.call is None:
            raise InvalidState(f"no agent was started: {started.problem}", next=started.advice or _FOR_USER)
        return replace(started.call, is_read_only=worktree == "read")

    def repair(self, request: Repair) -> str:
        """Store, try or apply proposed settings, and return the outcome."""
        if not self.is_set_up:
            raise Forbidden(_NOT_SET_UP, next=_SET_UP)
        response = repair(request, self._directory, self._environ())
        if response.problem:
            raise InvalidRequest(response.problem)
        return response.text

    def keep_running(self) -> None:
        """Start the supervisor for this lead's runnable tasks."""
        now_us = self._runtime.elapsed_us()
        if not (self._records and self.is_set_up):
            return
        before = self._supervisor()
        renews = before != self._own
        if not (self._records.needs_start(renews=renews) and self._uses_repository_store()):
            return
        report = self._records.supervisor()
        seconds = RETRY_SECONDS if before or (report and report.problem) else RESTART_SECONDS
        if now_us >= self._started_us + seconds * SECOND_US:
            launching.start_supervisor(self._records, self._environ(), renews=renews)
            self._note_start(before)
            self._started_us = self._runtime.elapsed_us()

    def situation(self) -> Situation | None:
        """Return the current state of the started agents, or None outside a repository."""
        return Situation(self._records) if self._records else None

    def _supervisor(self) -> Process | None:
        report = self._records and self._records.running()
        return report.process if report else None

    def _note_start(self, before: Process | None) -> None:
        if (current := self._supervisor()) != before:
            self._own = current

    def _uses_repository_store(self) -> bool:
        location = self._records and repository_store.recorded(self._records.repository)
        return bool(location) and store_id(location or "") == self._store

    def _consent(self) -> Consent:
        consent = self._records and self._records.consent()
        if self._records is None or not consent:
            raise Forbidden(f"worktree: {_NOT_SET_UP}", next=_SET_UP)
        if not self._uses_repository_store():
            raise InvalidState(
                "worktree: this session does not use the repository's store, where started agents get tasks",
                next="Ask the user to restart you without TESSERA_STORE.",
            )
        return consent


def _known_name(consent: Consent, argument: str, wanted: str) -> str:
    """Return the block or program that a tool's argument names."""
    for agent in consent.agents:
        for known in (ANY, agent.name, agent.program):
            if normalized(wanted) == normalized(known):
                return known
    names = ", ".join(map(_described, consent.agents))
    as_model = "If it is a model, pass it as delegate's `model` instead. " if argument == "to" else ""
    raise InvalidRequest(
        f"{argument}: no agent of that name can be started, only {names}",
        next=f"{as_model}If the user wants this agent, ask them to add it to swarm.toml and run"
        " `tessera team`.",
    )


def _described(agent: Startable) -> str:
    return f"{agent.name} ({', '.join(filter(None, (agent.program, agent.model)))})"


class Selection(NamedTuple):
    """A block, and the program's id of a model. The id is empty if the block's own `model` applies."""

    agent: Startable
    model: str


def select_model(agents: Sequence[Startable], wanted: str, offer_of: Callable[[str], Offer]) -> Selection:
    """Return the first of `agents` that has the model `wanted`. `offer_of` takes the name of a block.

    Raise `InvalidRequest` with what each of them offers instead.
    """
    for agent in agents:
        if agent.model and _model_key(agent.model, agent) == _model_key(wanted, agent):
            return Selection(agent, "")
    lines = []
    for agent in agents:
        fixed = f"the user's swarm.toml sets its model to {agent.model}, which cannot be overridden"
        offer = Offer(fixed) if agent.model else offer_of(agent.name)
        if model := _find_model(offer, wanted, agent):
            return Selection(agent, model)
        is_only = sum(each.program == agent.program for each in agents) == 1
        name = agent.program if is_only and agent.name.startswith(f"{agent.program}-") else agent.name
        lines.append(f"{name}: {offer.problem or _listed_models(offer, wanted)}")
    raise InvalidRequest("\n".join([f"model: {wanted} is not available.", *lines]), next=_CHOOSE_MODEL)


def select_effort(
    selections: Sequence[Selection], wanted: str, offer_of: Callable[[Listing], Offer]
) -> Selection:
    """Return the first of `selections` whose model has the effort `wanted`, or raise `InvalidRequest`."""
    lines = []
    for selection in selections:
        offer = offer_of(Listing(selection.agent.name, selection.model))
        if wanted in offer.efforts:
            return selection
        offered = ", ".join(offer.efforts) or offer.problem or "its model has no choice of effort"
        lines.append(f"{selection.agent.name}: {offered}")
    heading = f"effort: {shortened(wanted, DESCRIPTION_CHARS_MAX)} is not available."
    raise InvalidRequest("\n".join([heading, *lines]), next=_CHOOSE_EFFORT)


def _find_model(offer: Offer, wanted: str, agent: Startable) -> str | None:
    """Return the only model with this id or display name. A part of a name selects nothing."""
    if wanted in offer.models:
        return wanted
    key = _model_key(wanted, agent)
    matches = [
        model_id
        for model_id, name in offer.models.items()
        if key in (_model_key(model_id, agent), _model_key(name, agent))
    ]
    return matches[0] if len(matches) == 1 else None


def _model_key(name: str, agent: Startable) -> list[str]:
    """Return the words of a name without that of its program: "claude-opus-5-5" is like "Opus 5.5"."""
    return [word for word in _words(name) if word != agent.program]


def _words(name: str) -> list[str]:
    return re.findall(r"[^\W_]+", name.casefold())


def _listed_models(offer: Offer, wanted: str) -> str:
    """List the ids, with those first that share the most letters with `wanted` in whole words."""
    words = set(_words(wanted))
    ids = sorted(offer.models, key=lambda model_id: -len("".join(words.intersection(_words(model_id)))))
    more = f" and {len(ids) - MODELS_SHOWN_MAX:,} more" if len(ids) > MODELS_SHOWN_MAX else ""
    described = {
        model_id: f"{model_id} ({shortened(text, DESCRIPTION_CHARS_MAX)})"
        for model_id, text in offer.descriptions.items()
    }
    return ", ".join(described.get(model_id, model_id) for model_id in ids[:MODELS_SHOWN_MAX]) + more
