"""The commands that check and maintain a store, such as `verify`, `backup`, `restore` and `doctor`.

A fencing token is the number that identifies a worker's lease on a task. After a restore, a new epoch makes
tokens and event numbers jump ahead, so that none is issued twice.

The decorators from `options` pass each command the store or its `url`, and `emit`, which prints a result with
the `@view` function for its type, or as JSON.
"""

from __future__ import annotations

import os
import re
import shlex
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any, BinaryIO, Final

import click

import tessera
from tessera import models
from tessera.cli.common import new_stores, options, text_layout
from tessera.cli.common.byte_streams import progress
from tessera.cli.common.text_layout import Group, Renderable, Text, view
from tessera.core.locations.store_paths import is_file, path_of
from tessera.core.text.safe_text import visible
from tessera.core.text.text_decoding import decoded_with_replacements

if TYPE_CHECKING:
    from tessera.library import Tessera

LEVELS: Final = {"fine": "green", "note": "yellow", "act": "bold red"}
TASK_SUBJECTS: Final = ("failures", "questions", "queues")  # `doctor` notes about tasks, not about the store
REPAIR_HINT: Final = (
    "Nothing was repaired. Stop all writers, save a copy of the store, then restore an earlier backup."
)


@contextmanager
def _existing(url: str) -> Iterator[Tessera]:
    """Open an existing store. Never create one."""
    from tessera.opening import existing, open_for_command

    existing(url)
    with open_for_command(url) as store:
        yield store


@click.command()
@click.argument("commit", required=False)
@click.option(
    "--trust",
    "keys",
    multiple=True,
    metavar="KEY|FILE",
    help="With COMMIT: trust only this public key, or those in this file. May be repeated.",
)
@click.option("--receipts", is_flag=True, help="With COMMIT: also compare the receipts with the store.")
@click.option(
    "--root",
    "roots",
    type=click.File("rb"),
    multiple=True,
    metavar="FILE",
    help="Also check the receipts of removed tasks against this saved signed root. May be repeated.",
)
@click.option("--repair-budgets", is_flag=True, help="First correct budgets that differ from their costs.")
@options.prints
@options.takes_url
def verify(
    url: str,
    emit: Any,
    commit: str | None,
    keys: tuple[str, ...],
    receipts: bool,
    roots: tuple[BinaryIO, ...],
    repair_budgets: bool,
) -> None:
    """Check the store's integrity, or the signed origin of a commit.

    Without COMMIT, the command checks the store: receipts (hashes of submitted results), other hashes, record
    versions, counts, budgets, leases, dependencies, the event log and the database file. All checks use one
    snapshot, so workers can keep running. By default, nothing is repaired. Exits 1 if there are problems, and
    lists the first few from each check.

    With COMMIT, or a range of commits, the command checks git history. When Tessera merges an agent's branch,
    it signs a statement that names the task, the agent and the resulting commit. Each commit and its files
    must match that statement. This needs no store and no network. The trusted keys are this machine's and
    those in the git setting `tessera.trustedKey`. Exits 1 if a commit does not match or has no statement.

    \b
    Example:
      tessera verify --json
      tessera verify v1.0..main --trust team-keys.txt
    """
    if commit is not None:
        from tessera.cli.maintenance import provenance

        if roots or repair_budgets:
            flag = "--root" if roots else "--repair-budgets"
            raise click.UsageError(
                f"{flag} cannot be combined with COMMIT: {flag} checks the store, and COMMIT checks git "
                "history. Run the two checks separately"
            )
        source = click.get_current_context().get_parameter_source("url")
        compares = receipts or source is click.core.ParameterSource.COMMANDLINE
        is_ok = provenance.verify(commit, keys, url if compares else None, emit)
        raise click.exceptions.Exit(0 if is_ok else 1)
    if keys or receipts:
        raise click.UsageError("--trust and --receipts need a COMMIT argument, as in: tessera verify HEAD")
    with _existing(url) as store, progress() as on_progress:
        for budget in store.repair_budgets() if repair_budgets else ():
            click.echo(visible(f"Corrected the budget {budget}."), err=True)
        saved = [re.sub(r"\r\n?", "\n", decoded_with_replacements(file.read())) for file in roots]
        verified = store.verify(tell=on_progress, roots=saved)
    emit(verified)
    if not verified.ok:
        raise click.exceptions.Exit(1)


@click.command()
@click.argument("file")
@click.option("--force", is_flag=True, help="Overwrite FILE if it exists.")
@click.option("--unsound", is_flag=True, help="Keep the backup even if it fails verification.")
@options.prints
@options.takes_url
def backup(url: str, emit: Any, file: str, force: bool, unsound: bool) -> None:
    """Back up the store to a file.

    The backup is a consistent snapshot, so workers can keep running. It is written to a temporary file and
    verified first: if the backup fails, FILE is unchanged. A SQLite store of an older version is not
    upgraded, so that version can restore the backup.

    Mail is not included. To back it up, copy its directory while no agent is sending: TESSERA_CATALOG, or by
    default ~/.local/state/tessera/catalog.

    \b
    Example:
      tessera backup nightly.db
    """
    from tessera.core.runtime import real_runtime
    from tessera.maintenance import backup as backups

    runtime = real_runtime()
    if is_file(url) and backups.has_older_format(path := path_of(url), runtime):
        with progress() as on_progress:
            result = backups.backup(
                path, file, runtime, force=force, unsound=unsound, on_progress=on_progress
            )
    else:
        with _existing(url) as store, progress() as on_progress:
            result = store.backup(file, force=force, unsound=unsound, tell=on_progress)
    emit(result)
    if not options.wants_json():
        click.echo(_mail_notice(file))  # not on stderr, which schedulers such as cron treat as a problem


def _mail_notice(file: str) -> str:
    """Return a note that a backup lacks mail, with the command that copies it if there is any."""
    from tessera.core.locations.default_catalog import default_catalog

    catalog = default_catalog()
    if not os.path.isdir(catalog):
        return "Mail is not included: it has its own directory."
    command = shlex.join(["tar", "-cf", os.path.abspath(f"{file}.mail.tar"), "-C", catalog, "."])
    return f"Mail is not included. To back it up, run this while no agent is sending:\n  {command}"


@click.command()
@click.argument("file")
@click.option("--force", is_flag=True, help="Replace an existing store, unless it is in use.")
@click.option("--unsound", is_flag=True, help="Restore the backup even if it fails verification.")
@options.prints
@options.takes_url
def restore(url: str, emit: Any, file: str, force: bool, unsound: bool) -> None:
    """Restore a store from a backup.

    FILE must come from `tessera backup`. To load a file from `tessera export`, use `tessera import`.

    Releases all leases, and rejects workers that still hold an old fencing token. Fencing tokens and event
    numbers jump far ahead, so that numbers issued between the backup and the restore are not reused.

    \b
    Example:
      tessera restore nightly.db --store ./tessera.db
    """
    with progress() as on_progress:
        restored = tessera.restore(file, url, force=force, unsound=unsound, tell=on_progress)
    if is_file(url) and not restored.replaced:
        new_stores.report(restored.store)
    emit(restored)


@click.command("new-epoch")
@click.option("--yes", is_flag=True, help="Skip the confirmation prompt, which only appears on a terminal.")
@options.prints
@options.takes_url
def new_epoch(url: str, emit: Any, yes: bool) -> None:
    """Invalidate all leases and fencing tokens.

    Run this after restoring a store without `tessera restore`, for example with pg_restore, point-in-time
    recovery or a disk snapshot. Stop all workers and services that use the store first.

    The command releases all leases. New fencing tokens and event numbers will be higher than any that were
    issued before.

    \b
    Example:
      tessera new-epoch --store postgresql://tessera@db.example.com/tessera
    """
    from tessera.opening import existing

    existing(url)
    if not yes and sys.stdin.isatty():
        click.confirm("Release all leases and invalidate all fencing tokens?", abort=True, err=True)
    emit(tessera.new_epoch(url))


@click.command("upgrade-store")
@options.takes_url
def upgrade_store(url: str) -> None:
    """Upgrade the store's tables and search index to this version of Tessera.

    Services, workers and `enqueue` upgrade the tables automatically. Run it to choose the moment,
    or to use a database role that owns the tables. Back up first: processes of the last release keep working
    if they have the store open, but no older version can open it again.

    \b
    Example:
      tessera upgrade-store
    """
    from tessera.data.recall import index
    from tessera.opening import LocalTransport, existing
    from tessera.search import indexing
    from tessera.storage.operations import run_steps

    existing(url)
    with tessera.open(url) as store, progress() as on_progress:
        if isinstance(store._transport, LocalTransport):  # a service completes its own index
            index.finish_backfill(store._transport.engine, on_progress)
            run_steps(indexing.catch_up(on_progress), store._transport.engine, None)
    click.echo("The store is up to date.")


@click.command()
@options.prints
@options.takes_url
def doctor(url: str, emit: Any) -> None:
    """Diagnose problems with the store and suggest fixes.

    Checks the database file, disk space, locks, the clock, and whether expired leases and due retries are
    being processed, and explains why tasks wait for an agent. In a repository with a `swarm.toml`, also
    states what the sandbox enforces. Changes nothing. Exits 1 if a problem needs action.

    After you install a new version, run this first. It lists the upgrade steps that apply to this store and
    repository, without upgrading the store. With --json, they are the notes with the subject `upgrade`.

    \b
    Example:
      tessera doctor
    """
    from msgspec.structs import replace

    from tessera.cli.maintenance import upgrade_steps

    diagnosis = tessera.doctor(url)
    here = Path.cwd()
    if any((directory / "swarm.toml").exists() for directory in (here, *here.parents)):
        from tessera.cli.maintenance import team_advice

        diagnosis = team_advice.added_to(diagnosis, url, here)
    if diagnosis.times is not None:  # the store is sound, and opening it will not upgrade it
        from tessera.cli.monitoring import agent_advice

        diagnosis = agent_advice.added_to(diagnosis, url)
    emit(replace(diagnosis, advice=[*diagnosis.advice, *upgrade_steps.of_directory(here)]))
    if not diagnosis.ok:
        raise click.exceptions.Exit(1)


@click.command()
@options.prints
@options.takes_store
def purge(store: Tessera, emit: Any) -> None:
    """Remove what remains of deleted data from a SQLite file.

    The commands that erase data do this themselves, unless they print a warning. The file is rewritten, which
    needs free disk space of twice its size. Other writers wait meanwhile, and get an error after five
    seconds.

    \b
    Example:
      tessera purge
    """
    response = store.purge()
    text = "Purged the file and its log." if response.purged else "Only SQLite files need a purge."
    options.report(emit, response, text)


@view
def _render_verified(response: models.Verified) -> Renderable:
    """Show the result of `tessera verify`: a table of checks, followed by the problems found."""
    rows = ((check.name, check.looked_at, check.wrong) for check in response.checks)
    table = text_layout.table("check, checked, problems", rows, none="Nothing was checked.")
    if response.ok:
        return Group(table, Text("The store passed all checks.", "green"))
    lines = (
        Text(visible(f"{finding.check}: {finding.thing} {finding.says}")) for finding in response.findings
    )
    return Group(table, Text("The store FAILED verification:", "bold red"), *lines, Text(REPAIR_HINT))


@view
def _render_backed_up(response: models.BackedUp) -> Renderable:
    """Show the backup's path, size and last event."""
    extent = (
        "no events"
        if response.last_event_at is None
        else f"up to event {response.last_seq} at {response.last_event_at}"
    )
    return Text(
        visible(f"{response.file}: {response.bytes:,} bytes, {_verdict(response.verified)}, {extent}.")
    )


def _verdict(result: models.Verified) -> str:
    return "verified" if result.ok else "FAILED verification (run `tessera verify` for details)"


@view
def _render_restored(response: models.Restored) -> Renderable:
    """Show what a restore changed and what the user should check next."""
    instant = response.epoch.last_event_at or "the store's creation"
    lines = [
        f"Restored {response.store} from {response.file}, as of {instant}.",
        "Later changes are not included.",
        *_epoch_lines(response.epoch),
        "Record versions continue from the backup. Clients that read later versions must read them again.",
    ]
    # otherwise the revocations were copied from the replaced store
    if response.moved_aside or not response.replaced:
        lines.append(
            "API keys that were revoked after the backup are valid again. Check `tessera keys list`."
        )
    if response.moved_aside:
        lines.append(f"The damaged store was moved to {response.moved_aside}.")
    return Text(visible("\n".join(lines)))


@view
def _render_epoch(response: models.Epoch) -> Renderable:
    """Show the result of `tessera new-epoch`, which invalidates all leases and fencing tokens."""
    return Text(visible("\n".join(_epoch_lines(response))))


def _epoch_lines(epoch: models.Epoch) -> list[str]:
    return [
        f"Leases released: {epoch.leases_ended}. Their tasks are queued again, and no failure was counted.",
        f"Event numbers and the fencing tokens of unfinished tasks ({epoch.tokens_raised}) continue from",
        f"{epoch.epoch}. Earlier tokens are rejected, and no number is reused.",
        f"Unused approvals expired: {epoch.approvals_ended}. API keys revoked again: {epoch.keys_revoked}.",
    ]


@view
def _render_moved(response: models.Moved) -> Renderable:
    """Show the result of a migration and the next step."""
    lines = [
        f"Copied and compared {response.rows:,} rows from {response.source} to {response.target}: "
        f"{_verdict(response.verified)}.",
        "Point TESSERA_STORE or --store at the new store. The old store is unchanged, but stop using it:",
        "the two would diverge and issue conflicting fencing tokens and event numbers.",
    ]
    return Text(visible("\n".join(lines)))


@view
def _render_imported(response: models.Imported) -> Renderable:
    """Show the import's totals and the reason for each skipped entry."""
    lines = [f"{response.imported} imported, {response.known} already present."]
    lines += [f"skipped: {name}: {reason}" for name, reason in response.passed_over.items()]
    return Text(visible("\n".join(lines)))


@view
def _render_diagnosis(response: models.Diagnosis) -> Renderable:
    """Show one line per check, with the suggested fix under each problem, and then the upgrade steps."""
    from tessera.maintenance.upgrade_steps import SUBJECT

    steps = [advice for advice in response.advice if advice.subject == SUBJECT]
    lines = []
    for advice in (advice for advice in response.advice if advice not in steps):
        lines.append(
            Text.assemble(
                (f"{advice.level:<5}", LEVELS[advice.level]),
                (visible(f"{advice.subject}: {advice.says}"), ""),
            )
        )
        if advice.do:
            lines.append(Text(visible(f"      -> {advice.do}")))
    if steps:
        lines.append(Text("Upgrade steps:", "bold"))
    for number, step in enumerate(steps, 1):
        lines.append(Text(visible(f"{number:>3}. {step.says}\n      -> {step.do}")))
    if not response.ok:
        summary = "Action is needed: see the lines marked `act`."
    elif steps:
        summary = "Take the upgrade steps in this order. Those for your own programs are in the changelog."
    elif any(advice.subject in TASK_SUBJECTS for advice in response.advice):
        summary = "The store is healthy, but some tasks need attention: see the notes."
    else:
        summary = "No action is needed."
    return Group(*lines, Text(summary, "green" if response.ok else "bold red"))
