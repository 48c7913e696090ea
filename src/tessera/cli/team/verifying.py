"""Verify a team's settings while the user watches, explain the outcome, and ask what follows from it.

A verification runs the repository's setup, check (usually its tests) and commit hooks once in a fresh
worktree, before any agent works. If it `holds_changes`, no coding task starts. The user can agree to tests
that already fail, so that changes are merged despite them.
"""

from __future__ import annotations

import select
import sys
from collections.abc import Callable
from contextlib import suppress
from math import inf
from pathlib import Path
from typing import Final

import click
from msgspec.structs import replace

from tessera.cli.workers import plan_prompt
from tessera.core.errors import InvalidRequest
from tessera.core.limits import SECOND_US
from tessera.core.redaction import redact
from tessera.core.runtime import Runtime
from tessera.core.text.safe_text import visible
from tessera.repository.checks import results
from tessera.repository.config import TeamConfig
from tessera.repository.git import state_directory
from tessera.repository.git.checkout import HEADS, Checkout
from tessera.repository.sandbox import allowed_hosts
from tessera.team.agents.committing.commit_hooks import HOOKS
from tessera.team.setup import agreed_settings
from tessera.team.started.records import AGREEMENT, Records, Verification
from tessera.team.supervisor import verification_process
from tessera.team.verification import checkout_backup, diagnosis
from tessera.team.verification.baseline import current_verification, digest_of

POLL_SECONDS: Final = 0.1
UNATTENDED_SECONDS: Final = 20  # for which a script waits for the outcome
_REPAIR: Final = 'To have the settings repaired, ask your lead: "Repair Tessera\'s settings."'


def run(
    records: Records, checkout: Checkout, runtime: Runtime, *, again: bool, accepts: bool, asks: bool
) -> bool:
    """Verify the agreed settings, unless they have worked before. Return False if changes may not start.

    `again` runs the check in any case, and `accepts` agrees to the failing tests. Both wait for the outcome.
    If `asks` is false, there are no questions, and a long verification continues in the background.
    """
    settings = agreed_settings.approved(records).settings
    last = current_verification(records, settings)
    earlier = last
    is_outdated = last is None or _may_be_fixed(last, checkout, accepts=accepts)
    if again or (is_outdated and _is_needed(settings, checkout)):
        last = _verify(records, checkout, settings, runtime, waits=again or accepts, is_attended=asks)
    elif last and not last.is_clean:
        _show(last.describe())
    if last is None or last.is_clean:
        return last is not None or not again  # only a requested run fails for lack of an outcome
    last = _note_shown(records, last, None if again else earlier)
    state_path = state_directory.find(checkout)
    assert state_path is not None
    hosts = ", ".join(last.hosts)
    if hosts and asks and plan_prompt.agrees(f"May agents and commands connect to {hosts}?"):
        allowed_hosts.decide(state_path, last.hosts, is_allowed=True)
        return run(records, checkout, runtime, again=True, accepts=accepts, asks=asks)
    unagreed = set(last.failing) - results.read_known_failures(state_path).agreed
    if asks and not (accepts or last.comparison) and diagnosis.can_run_in_checkout(settings):
        last = _compare(records, checkout, runtime, settings, last)
    _conclude(last, state_path, is_agreed=not unagreed, accepts=accepts, asks=asks)
    return not last.holds_changes


def show(records: Records) -> None:
    """Print what the last verification of the agreed settings has found, if anything."""
    last = current_verification(records, agreed_settings.approved(records).settings)
    if last and not last.is_clean:
        _show(last.describe())


def _may_be_fixed(last: Verification, checkout: Checkout, *, accepts: bool) -> bool:
    """Return True if `last` has found a failure that may have been fixed since, also outside git."""
    if not (last.failing or last.obstacle):
        return False
    if checkout.git.resolve(HEADS + last.target) != last.commit:
        return True
    if last.obstacle or accepts:  # an obstacle suggests `--verify`, and the user accepts what they have seen
        return False
    return last.was_shown


def _note_shown(records: Records, last: Verification, earlier: Verification | None) -> Verification:
    """Store that the user has seen `last`. An `earlier` comparison of the same outcome still holds."""
    shown = replace(last, was_shown=True)
    if earlier and _outcome(earlier) == _outcome(last):
        shown = replace(shown, comparison=earlier.comparison, only_in_worktree=earlier.only_in_worktree)
    if records.verification() == last:
        records.save(shown)
    return shown


def _outcome(verification: Verification) -> tuple[object, ...]:
    return verification.commit, verification.findings, bool(verification.obstacle)


def _is_needed(settings: TeamConfig, checkout: Checkout) -> bool:
    hooks = checkout.hooks_directory()
    has_hooks = settings.landing.hooks and any((hooks / name).is_file() for name in HOOKS)
    return settings.landing.preflight != "skip" and bool(
        settings.workspace.commands or settings.landing.parts or has_hooks
    )


def _verify(
    records: Records,
    checkout: Checkout,
    settings: TeamConfig,
    runtime: Runtime,
    *,
    waits: bool,
    is_attended: bool,
) -> Verification | None:
    """Run the verification in a separate process. Return its outcome, unless the user leaves before."""
    try:
        target = settings.landing.into or Checkout(Path.cwd()).current_branch()
    except InvalidRequest:
        click.echo("No branch is checked out, so the check is verified before the first change starts.")
        return None
    earlier = records.verification()
    leave = " Press Enter to leave it to finish in the background." if is_attended else ""
    click.echo(f"Verifying the setup, the check and the hooks on {target}.{leave}")
    is_running = verification_process.start(records, checkout.root, target, digest_of(settings))
    seconds = inf if is_attended or waits else UNATTENDED_SECONDS
    if not _follow(is_running, records.verification_log, seconds, runtime):
        click.echo("It continues in the background, and changes wait for it. For the outcome: tessera team")
        return None
    last = current_verification(records, settings)
    if last is None or last == earlier:
        if waits:
            raise InvalidRequest("the verification has not finished: fix the cause above, and run it again")
        return None
    _show(last.describe() or "The setup and the hooks work.")
    return last


def _follow(is_running: Callable[[], bool], log: Path, seconds: float, runtime: Runtime) -> bool:
    """Print a process's log until it exits. Return False after `seconds`, Enter or Ctrl-C."""
    until_us = runtime.elapsed_us() + seconds * SECOND_US
    keyboard = [sys.stdin] if plan_prompt.is_possible() else []
    with suppress(KeyboardInterrupt), log.open(errors="replace") as lines:
        while runtime.elapsed_us() < until_us:
            has_exited = not is_running()
            click.echo(visible(redact(lines.read())), nl=False, err=True)
            if has_exited:
                return True
            if select.select(keyboard, [], [], POLL_SECONDS)[0]:
                break  # the line is left for the shell, as it may be the user's next command
    return False


def _compare(
    records: Records, checkout: Checkout, runtime: Runtime, settings: TeamConfig, last: Verification
) -> Verification:
    """Offer a run in the checkout, once for each verification."""
    _show(f"A run in your checkout shows what only works there. The check is: {settings.landing.tests}")
    result = replace(last, comparison=("It was not compared with your checkout.",))
    if plan_prompt.agrees("Run the check in your checkout too, without a sandbox?"):
        try:
            with checkout_backup.saving(checkout, runtime, _show):
                own = diagnosis.run_in_checkout(checkout.root, settings, click.echo)
        except checkout_backup.NotSaved as error:
            _show(f"The check has not run in your checkout, because {error}")
        else:
            result = diagnosis.with_comparison(last, own)
            _show("\n".join(result.comparison))
    if records.verification() == last:
        records.save(result)
    return result


def _conclude(last: Verification, state_path: Path, *, is_agreed: bool, accepts: bool, asks: bool) -> None:
    if last.causes or last.obstacle or last.only_in_worktree:
        click.echo(_REPAIR)
    if last.holds_changes:
        click.echo("No change starts until this works, unless you allow it when your lead asks. Reviews run.")
        click.echo("To try again: tessera team --verify")
    elif last.failing and not (is_agreed or last.obstacle):
        if accepts or (asks and not last.only_in_worktree and plan_prompt.agrees(AGREEMENT)):
            results.accept_failures(state_path, last.failing)
            click.echo("Changes land if no other test fails. The failing ones give no protection.")
        else:
            click.echo("You are asked before a change lands. To agree now: tessera team --accept-failures")


def _show(text: str) -> None:
    click.echo(visible(redact(text)))
