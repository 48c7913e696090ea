"""Set up a repository for leads and the agents that they start, or undo that.

A lead is the agent that the user talks to. It may start other agents only within the settings of `swarm.toml`
that the user has agreed to, which are stored as the consent. A lead can propose other settings for the user
to decide on. The supervisor is the background process that runs the started agents.

The consent is written last, so an interrupted set-up allows nothing.
"""

from __future__ import annotations

import os
import signal
from collections.abc import Iterable, Sequence
from contextlib import AbstractContextManager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

import click
from msgspec.structs import replace

from tessera.agent_programs import TESTED, marker_in
from tessera.cli.common import confinement, options
from tessera.cli.common.agent_files import confirm
from tessera.cli.common.confinement import warn
from tessera.cli.mcp import registration
from tessera.cli.team import git_crypt_question, summary, verifying
from tessera.cli.workers import plan_prompt
from tessera.core.errors import Forbidden, InvalidRequest
from tessera.core.locations import git_layout, repository_store
from tessera.core.runtime import Runtime, real_runtime
from tessera.library import Tessera
from tessera.repository import config
from tessera.repository.git import repository as git_repository
from tessera.repository.git import state_directory
from tessera.repository.git.checkout import Checkout
from tessera.repository.git.clone import content_of
from tessera.repository.sandbox import allowed_hosts
from tessera.team.agents.launching import left_out
from tessera.team.setup import agreed_settings, draft, edits, mcp_config
from tessera.team.started import launching, stalls
from tessera.team.started.records import Consent, Proposal, Records
from tessera.team.supervisor import cleanup, locks, supervisor, validation
from tessera.team.verification import macos_sandbox

_BRANCHES: Final = "landing.branch_per_change"
_KEPT: Final = f"as you last agreed, because {config.FILE} is missing. To write a new one: tessera init"
_NEEDS_REPOSITORY: Final = "a team works on a git repository"
AGENTS_PER_PROGRAM: Final = 3


class Answers(NamedTuple):
    """The flags with which the user answers questions in advance."""

    yes: bool
    no_sandbox: bool
    open_network: bool
    keep_settings: bool
    verify: bool
    accept_failures: bool
    branch_per_change: bool | None


def run(programs: list[str], url: str, key_file: str | None, answers: Answers) -> None:
    """Show what leads would be allowed and ask for consent, or else show the state of a complete set-up."""
    runtime = real_runtime()
    records = Records(registration.current_repository(_NEEDS_REPOSITORY))
    old_consent = records.consent()
    checkout = Checkout(_root(records, old_consent), runtime)
    clients = registration.choose_leads(records.repository, programs, is_set_up=old_consent is not None)

    # Work out the settings: those of the file, with the edits from the flags and from the lead's proposal.
    source = _find_settings(checkout, old_consent, programs, no_sandbox=answers.no_sandbox)
    _require_agents(source.settings, programs)
    requested, safest = _requested_and_safest(checkout, source.settings, answers)
    proposed = _leads_proposal(records, source.settings, answers)
    requested = {**proposed, **requested}
    chosen = {**requested, **safest.edits}
    settings = edits.applied(source.settings, chosen)
    key_file = str(Path(key_file).absolute()) if key_file else (old_consent.key_file if old_consent else None)
    pending = registration.pending_for_leads(records.repository, clients, url, key_file)
    is_same_checkout = old_consent is not None and old_consent.root == str(checkout.root)
    changed = agreed_settings.changes(old_consent, settings) if old_consent else []
    rows = summary.settings(settings, checkout, is_own=bool(source.draft))
    rows["settings"] = _KEPT if source.is_from_consent else ""
    files = [*([source.path] if source.draft or settings != source.settings else []), *pending.files]
    needs_answer = safest.needs_answer or (not answers.yes and git_crypt_question.is_open(checkout, settings))
    if is_same_checkout and not (files or changed or needs_answer or records.refusal()):
        _note(left_out.settings_notes(settings, checkout, os.environ))
        _note(left_out.repository_notes(settings, checkout))
        _show_state(records, checkout, key_file, rows, runtime, answers)
        return

    _require_user()
    rows |= summary.consequences(settings, files, changed)
    summary.show(f"A lead will start agents in {checkout.root} without asking you:", rows)
    validation.warn_of_missing_access(settings, checkout, warn)
    chosen = {**requested, **_ask_for_consent(records, safest, proposed, answers)}
    if old_consent is None and _prefers_branches(checkout, settings, answers):
        chosen = {**chosen, _BRANCHES: True}
    if not answers.yes:
        chosen = {**chosen, **git_crypt_question.ask(checkout, edits.applied(source.settings, chosen))}

    # The user has agreed, so make the changes.
    if old_consent and not is_same_checkout:
        _end_supervisor_of_old_location(records)
    settings = edits.applied(source.settings, chosen)
    created = source.save(chosen, old_consent.created if old_consent else "")
    state_directory.confirm_settings(checkout)
    registration.install_leads(records.repository, clients, url, key_file)
    _prepare(checkout, settings, runtime)
    consent = agreed_settings.renewed(old_consent, checkout.root, settings)
    added = list(dict.fromkeys([*consent.added_leads, *pending.new_clients]))
    with _opened(records, key_file) as store:
        supervisor.define_lead_queues(store)
        cancelled = _cancel_copied_tasks(records, checkout.root, store)
        records.save(replace(consent, key_file=key_file, created=created, added_leads=added))
        records.stopped.unlink(missing_ok=True)
        if proposed:
            records.discard_proposal()
        _resume(records, store)
    _warn(checkout, [*source.warnings, *cancelled, *pending.warnings])
    _note(left_out.repository_notes(settings, checkout))
    _verify(records, checkout, runtime, answers)
    _conclude(clients, consent)


def remove(url: str, key_file: str | None, *, yes: bool) -> None:
    """Withdraw the consent, stop the started agents, and remove what the set-up added."""
    records = Records(registration.current_repository(_NEEDS_REPOSITORY))
    consent = records.consent()
    if consent is None:
        click.echo("This repository is not set up with `tessera team`.")
        return
    if not yes:
        confirm("Stop the started agents, and undo the set-up?")
    supervisor.stop_started_agents(records.repository.root, signal.SIGTERM)
    registration.remove_leads(records.repository, consent.added_leads, url, key_file or consent.key_file)
    root = Path(consent.root)
    is_generated = consent.created and content_of(root / config.FILE) == consent.created.encode()
    is_in_use = locks.is_held(locks.up_lock(root))
    location = repository_store.default_location(records.repository)
    records.remove()
    runtime = real_runtime()
    if is_generated and records.belongs(root) and not is_in_use:
        checkout = Checkout(root, runtime)
        if not checkout.git.succeeds("ls-files", "--error-unmatch", config.FILE):
            (root / config.FILE).unlink()
        cleanup.remove_everything(checkout, config.Workspace(), "", [], click.echo, runtime)
    else:
        if records.belongs(root):
            cleanup.remove_spare_files(Checkout(root, runtime), click.echo, runtime)
        if (root / config.FILE).exists():
            click.echo(f"kept: {config.FILE}. To remove it and the agents' worktrees: tessera down --undo")
    kept = options.without_password(location)
    click.echo(f"Removed. Restart any running agents. Tasks and results stay in {kept}.")


def _show_state(
    records: Records,
    checkout: Checkout,
    key_file: str | None,
    rows: summary.Rows,
    runtime: Runtime,
    answers: Answers,
) -> None:
    """For a set-up that needs no change: resume unfinished work, print the state, and verify if necessary."""
    with _opened(records, key_file) as store:
        _resume(records, store)
        summary.show(f"A lead may start agents in {checkout.root}:", rows | summary.state(records, store))
    if marker_in(os.environ) and not (answers.verify or answers.accept_failures):
        verifying.show(records)
    else:
        _verify(records, checkout, runtime, answers)


def _ask_for_consent(
    records: Records, safest: confinement.Proposal, proposed: dict[str, object], answers: Answers
) -> edits.Edits:
    """Return the edits of the confinement that the user accepts. A refusal discards the lead's proposal."""
    if proposed:
        heading = f"This includes your lead's proposal for {config.FILE}:"
        click.echo("\n  ".join([heading, *Proposal(proposed).lines]))
    try:
        if safest.needs_answer:
            return safest.ask("Allow this")
        if not answers.yes:
            confirm("Allow this?")
    except click.Abort:
        if proposed:
            records.discard_proposal()
            click.echo("The proposal was discarded.", err=True)
        raise
    return safest.edits


def _leads_proposal(records: Records, settings: config.TeamConfig, answers: Answers) -> dict[str, object]:
    """Return the settings that a lead has proposed, if the user is to decide on them now."""
    proposal = records.proposal()
    if proposal is None or marker_in(os.environ) or answers.yes or answers.verify or answers.accept_failures:
        return {}
    with suppress(InvalidRequest):  # it no longer suits the file
        if edits.with_proposal(settings, proposal) != settings:
            return proposal.settings
    records.discard_proposal()
    return {}


def _prefers_branches(checkout: Checkout, settings: config.TeamConfig, answers: Answers) -> bool:
    """Ask where changes land, if the repository has a remote on which pull requests could be opened."""
    is_decided = answers.yes or answers.branch_per_change is not None or settings.landing.branch_per_change
    if is_decided or settings.landing.into or not (plan_prompt.is_possible() and checkout.git.text("remote")):
        return False
    return click.confirm("Commit each change to a new branch instead, for a pull request?", default=False)


def _require_user() -> None:
    if marker := marker_in(os.environ):
        raise Forbidden(
            f"only the user can allow agents to be started, but {marker} shows that an agent runs this"
            " command. Run `tessera team` in a terminal of your own"
        )


def _verify(records: Records, checkout: Checkout, runtime: Runtime, answers: Answers) -> None:
    _require_user()
    asks = plan_prompt.is_possible() and not answers.yes
    works = verifying.run(
        records, checkout, runtime, again=answers.verify, accepts=answers.accept_failures, asks=asks
    )
    if answers.verify and not works:
        raise click.exceptions.Exit(1)


def _root(records: Records, earlier: Consent | None) -> Path:
    """Return the checkout whose `swarm.toml` applies. A linked worktree comes last, as it may be deleted."""
    repository = records.repository
    known = [Path(earlier.root)] if earlier and records.belongs(Path(earlier.root)) else []
    checkouts = list(filter(git_layout.is_checkout, (*known, repository.main, repository.root)))
    return next((directory for directory in checkouts if (directory / config.FILE).exists()), checkouts[0])


def _requested_and_safest(
    checkout: Checkout, settings: config.TeamConfig, answers: Answers
) -> tuple[edits.Edits, confinement.Proposal]:
    """Return the edits that the flags request, and what is left for the user to decide."""
    requested: dict[str, object] = {
        **(confinement.NO_SANDBOX if answers.no_sandbox else {}),
        **(confinement.OPEN_NETWORK if answers.open_network else {}),
    }
    if answers.branch_per_change not in (None, settings.landing.branch_per_change):
        requested[_BRANCHES] = answers.branch_per_change
    is_decided = answers.keep_settings or answers.no_sandbox  # without a sandbox, the rest protects nothing
    unsafe = [] if is_decided else confinement.unconfirmed(checkout, settings)
    undecided = [setting for setting in unsafe if setting.name not in requested]
    return requested, confinement.propose(edits.applied(settings, requested), undecided)


def _resume(records: Records, store: Tessera) -> None:
    """Start the supervisor if work is unfinished. An agent does not, as it may be in a sandbox."""
    has_work = stalls.Situation(records).checkout or any(stalls.unfinished(records, store))
    agreed_settings.approved(records)  # called for its side effect: it saves limits that the file has lowered
    if (
        has_work
        and not marker_in(os.environ)
        and (problem := launching.start_supervisor(records, os.environ, renews=True))
    ):
        click.echo(f"warning: no agent continues the work. {problem}", err=True)


def _require_agents(settings: config.TeamConfig, programs: list[str]) -> None:
    startable = agreed_settings.startable(settings)
    if not startable:
        raise InvalidRequest(
            f"{config.FILE} has no agents that a lead can start: add an [[agents]] block without `live` and"
            " `effect_classes`"
        )
    listed = {block.runs for block in settings.agents}
    if unknown := [name for name in programs if name not in (*TESTED, *listed)]:
        raise InvalidRequest(f"{config.FILE} exists: to start {unknown[0]}, add an [[agents]] block to it")


def _prepare(checkout: Checkout, settings: config.TeamConfig, runtime: Runtime) -> None:
    """Store the agreed hosts. Create the private clone and install the adapters, so that no task waits."""
    repository = git_repository.Repository(checkout, runtime, settings.landing, forge=settings.forge)
    if settings.sandbox.network == "packages":
        allowed_hosts.remember(checkout, settings.workspace, repository.clone.state)
    try:
        validation.require_programs(settings, warn)
    except InvalidRequest as error:  # the other programs work, and the lead gets an error for this one
        click.echo(f"warning: {error.detail}", err=True)
    macos_sandbox.require_working(repository, settings, warn)


def _opened(records: Records, key_file: str | None) -> AbstractContextManager[Tessera]:
    url = repository_store.default_location(records.repository)
    return options.opened(url, key_file and options.read_key(key_file), makes=False)


def _warn(checkout: Checkout, warnings: list[str]) -> None:
    if locks.is_held(locks.up_lock(checkout.root)):
        warnings.append("`tessera up` is running with earlier settings: restart it, or stop it")
    for warning in warnings:
        click.echo(f"warning: {warning}", err=True)


def _note(notes: Iterable[str]) -> None:
    for note in notes:
        click.echo(f"note: {note}", err=True)


def _conclude(clients: list[str], consent: Consent) -> None:
    """Print how to start using the team."""
    lead = clients[0]
    other = next((agent for agent in consent.agents if agent.program != lead), consent.agents[0])
    command = mcp_config.start_command(lead, registration.SERVER, is_allowed=True)
    click.echo(f"Start or restart `{command}` here, and ask it: Have {other.program} review my changes.")
    click.echo(f"To watch the team in a browser: {summary.WEB_UI}")


@dataclass(frozen=True)
class _SettingsSource:
    """A team's settings. `draft` is the text of a new `swarm.toml`, which has not been written yet."""

    path: Path
    settings: config.TeamConfig
    draft: str = ""
    warnings: Sequence[str] = ()
    is_from_consent: bool = False

    def save(self, chosen: edits.Edits, created: str) -> str:
        """Write the draft and the edits. Return the updated `created`, the text that Tessera generated."""
        if self.draft:
            created = edits.in_text(self.draft, chosen)
            self.path.write_text(created, encoding="utf-8")
        elif edits.applied(self.settings, chosen) != self.settings and not self.is_from_consent:
            created = edits.write_and_track(self.path, chosen, created)
        return created


def _find_settings(
    checkout: Checkout, earlier: Consent | None, programs: list[str], *, no_sandbox: bool
) -> _SettingsSource:
    """Return a checkout's settings. The other arguments matter only if it has no `swarm.toml`."""
    path = checkout.root / config.FILE
    if path.exists():
        return _SettingsSource(path, agreed_settings.read(checkout.root))
    if earlier:  # a new file would be in the way of `git stash pop`
        with suppress(InvalidRequest):  # the consent is of another version
            return _SettingsSource(path, agreed_settings.agreed(earlier), is_from_consent=True)
    return _drafted(checkout, programs or draft.default_programs(), no_sandbox=no_sandbox)


def _drafted(checkout: Checkout, programs: list[str], *, no_sandbox: bool) -> _SettingsSource:
    """Return the settings that `tessera init` would write."""
    choices = draft.Choices(dict.fromkeys(programs), AGENTS_PER_PROGRAM)
    drafted = draft.create(checkout, choices, False if no_sandbox else None, warn)
    warnings = [
        f"the sandbox hides private settings in {name}. If installing packages needs them, uncomment"
        f" `read` under [sandbox] in {config.FILE}, and run `tessera team` again"
        for name in drafted.sandbox.registry_files
    ]
    settings = agreed_settings.as_agreed_to(drafted.settings, checkout.root)
    return _SettingsSource(checkout.root / config.FILE, settings, drafted.text, warnings)


def _end_supervisor_of_old_location(records: Records) -> None:
    """Stop the supervisor that was started before the repository moved. In a copy, only delete its record."""
    running = records.running()
    if running is None or running.is_on_demand:
        locks.end(records.lock, signal.SIGTERM)  # a moved file is still locked, and a copied one is not
    records.forget_supervisor()


def _cancel_copied_tasks(records: Records, root: Path, store: Tessera) -> list[str]:
    """Cancel the original's unfinished tasks in a copy of its store. Return a warning if there were any."""
    consent = records.consent()
    original = agreed_settings.original_of(consent, root) if consent else None
    if original is None:
        return []
    if repository_store.recorded(original.repository) == repository_store.recorded(records.repository):
        return []  # both use the same store
    task_ids = [task.task_id for task in stalls.unfinished(records, store)]
    place = original.repository.root
    for task_id in task_ids:
        store.cancel_tasks([task_id], f"This repository is a copy. The task continues in {place}")
    warning = f"this is a copy, so its unfinished tasks are cancelled. They continue in {place}"
    return [warning] if task_ids else []
